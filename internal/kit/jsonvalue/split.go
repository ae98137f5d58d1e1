package jsonvalue

import (
	"bytes"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"io"
)

// ErrTooLong means that a value exceeds the limit of a Splitter.
var ErrTooLong = errors.New("the value is too long")

// ErrInvalid is wrapped by the errors for text that is not JSON.
var ErrInvalid = errors.New("the value is not valid JSON")

// Splitter divides a stream into JSON values, each of which may span several lines.
type Splitter struct {
	// OpensArrays returns the items of an array at the top level, without their white space, instead of
	// the array.
	OpensArrays bool

	bytesMax int64
	limited  io.LimitedReader
	decoder  jsontext.Decoder
	pending  bytes.Buffer // what the decoder has read from offset on
	offset   int64
	line     int64 // at offset
}

// NewSplitter returns a Splitter for values of about bytesMax at most.
func NewSplitter(r io.Reader, bytesMax int64) *Splitter {
	s := &Splitter{bytesMax: bytesMax, limited: io.LimitedReader{R: r}, line: 1}
	reset(&s.decoder, io.TeeReader(&s.limited, &s.pending))
	return s
}

// Next returns the next value, which is valid until the following call, and its first line. At the end,
// the error is io.EOF. Any error is final.
func (s *Splitter) Next() (value []byte, line int64, err error) {
	s.limited.N = s.bytesMax
	text, err := s.read()
	if err != nil {
		s.skip(s.pending.Len() - len(bytes.TrimLeft(s.pending.Bytes(), " \t\r\n,")))
		return nil, s.line, s.explain(err)
	}
	s.skip(int(s.decoder.InputOffset()-s.offset) - len(text))
	line = s.line
	s.skip(len(text))
	if s.decoder.StackDepth() > 0 {
		if bytes.ContainsAny(text, " \t\r\n") {
			text = text.Clone()
			err = text.Compact()
		}
		return text, line, err
	}
	if !mayFollow(s.pending.Bytes()) {
		return nil, line, fmt.Errorf("%w: other text follows it on its line", ErrInvalid)
	}
	return text, line, nil
}

func (s *Splitter) read() (jsontext.Value, error) {
	for s.OpensArrays {
		kind, isInArray := s.decoder.PeekKind(), s.decoder.StackDepth() > 0
		isBracket := (kind == '[' && !isInArray) || (kind == ']' && isInArray)
		if !isBracket {
			break
		}
		if _, err := s.decoder.ReadToken(); err != nil {
			return nil, err
		}
		s.skip(int(s.decoder.InputOffset() - s.offset))
	}
	return s.decoder.ReadValue()
}

// skip counts the lines of the next n pending bytes.
func (s *Splitter) skip(n int) {
	s.line += int64(bytes.Count(s.pending.Next(n), []byte("\n")))
	s.offset += int64(n)
}

func (s *Splitter) explain(err error) error {
	if s.limited.N == 0 {
		return ErrTooLong
	}
	if invalid, ok := errors.AsType[*jsontext.SyntacticError](err); ok {
		return fmt.Errorf("%w: %w", ErrInvalid, invalid.Err)
	}
	return err
}

// mayFollow reports whether rest ends the line, or starts an object or array. Otherwise a line such as
// 2027-01-31 would pass for several numbers.
func mayFollow(rest []byte) bool {
	rest = bytes.TrimLeft(rest, " \t\r")
	return len(rest) == 0 || rest[0] == '\n' || rest[0] == '{' || rest[0] == '['
}
