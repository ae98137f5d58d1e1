package records

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"os"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/recordjson"
)

// anyPartition, as a record's partition, lets the partitioner choose.
const anyPartition int32 = recordjson.AnyPartition

// maxLineBytes limits the length of an input line. No broker accepts a record this large.
const maxLineBytes = 256 << 20

// line is one line of input, without its line ending, or one JSON value, and where it begins.
type line struct {
	source string // file name or "<stdin>"
	number int64  // 1-based
	text   []byte
}

func (l line) location() string { return fmt.Sprintf("%s:%d", l.source, l.number) }

// recordParser converts a line to a record. The record may alias text.
type recordParser func(text []byte) (*kgo.Record, error)

// textParser parses a line as a value, or as a key, a separator and a value.
type textParser struct {
	key       *string // the key of every record; nil for none
	separator string  // between key and value; empty if lines have no key
	tombstone bool    // convert an empty value to null
}

func (p textParser) parse(text []byte) (*kgo.Record, error) {
	r := &kgo.Record{Value: text, Partition: anyPartition}
	if p.key != nil {
		r.Key = []byte(*p.key)
	}
	if p.separator != "" {
		key, value, ok := bytes.Cut(text, []byte(p.separator))
		if !ok {
			return nil, fmt.Errorf("the line has no key separator %q", p.separator)
		}
		r.Key, r.Value = key, value
	}
	if p.tombstone && len(r.Value) == 0 {
		r.Value = nil
	}
	return r, nil
}

// splitter divides an input into the texts of its records. With an error, the line has only its number.
type splitter func(*bufio.Reader) iter.Seq2[line, error]

// readLines sends the lines of the named files to the channel until the input ends or ctx is done.
// An empty list or the name "-" means stdin.
func readLines(ctx context.Context, stdin io.Reader, files []string, split splitter, to chan<- line) error {
	if len(files) == 0 {
		files = []string{"-"}
	}
	for _, name := range files {
		if err := readFileLines(ctx, stdin, name, split, to); err != nil {
			return err
		}
	}
	return nil
}

func readFileLines(ctx context.Context, stdin io.Reader, name string, split splitter, to chan<- line) error {
	source, in := name, stdin
	if name == "-" {
		source = "<stdin>"
	} else {
		f, err := os.Open(name)
		if err != nil {
			return &admin.Error{Message: err.Error(), Err: err}
		}
		defer f.Close()
		in = f
	}
	r := bufio.NewReaderSize(in, 256<<10)
	switch first, err := r.Peek(1); { // a longer peek could wait for a terminal's second line
	case errors.Is(err, io.EOF):
		return nil
	case err != nil:
		return fmt.Errorf("%s: %w", source, err)
	case first[0] >= 0xef: // may start a byte order mark, which Excel and Windows PowerShell write
		r = bufio.NewReader(command.DecodeByteOrderMark(r))
	}
	for l, err := range split(r) {
		l.source = source
		if err != nil {
			return fmt.Errorf("%s: %w", l.location(), err)
		}
		select {
		case to <- l:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// splitLines is a splitter. The last line does not need a trailing newline, and a trailing newline
// does not start another line.
func splitLines(r *bufio.Reader) iter.Seq2[line, error] {
	return func(yield func(line, error) bool) {
		for n := int64(1); ; n++ {
			text, err := readLine(r)
			l := line{number: n, text: text}
			if errors.Is(err, io.EOF) {
				if len(text) > 0 {
					yield(l, nil)
				}
				return
			}
			if !yield(l, err) || err != nil {
				return
			}
		}
	}
}

// splitJSON is a splitter for JSON values, each of which may span several lines.
func splitJSON(r *bufio.Reader) iter.Seq2[line, error] {
	return func(yield func(line, error) bool) {
		limited := &io.LimitedReader{R: r}
		var pending bytes.Buffer // what the decoder has read after the last value
		decoder := json.NewDecoder(io.TeeReader(limited, &pending))
		number := int64(1)
		skip := func(n int) { number += int64(bytes.Count(pending.Next(n), []byte("\n"))) }
		for {
			limited.N = maxLineBytes
			var value json.RawMessage
			err := decoder.Decode(&value)
			if errors.Is(err, io.EOF) && limited.N > 0 {
				return
			}
			skip(pending.Len() - len(bytes.TrimLeft(pending.Bytes(), " \t\r\n")))
			l := line{number: number, text: value}
			skip(len(value))
			switch {
			case limited.N == 0:
				err = fmt.Errorf("the value is longer than %s", command.FormatBytes(maxLineBytes))
			case err != nil:
				err = fmt.Errorf("the value is not valid JSON: %w", err)
			case !mayFollowJSON(pending.Bytes()):
				err = errors.New("the value is not valid JSON: other text follows it on its line")
			}
			if !yield(l, err) || err != nil {
				return
			}
		}
	}
}

// mayFollowJSON reports whether rest ends the line, or starts an object or array. Otherwise a line such
// as 2027-01-31 would pass for several numbers.
func mayFollowJSON(rest []byte) bool {
	rest = bytes.TrimLeft(rest, " \t\r")
	return len(rest) == 0 || rest[0] == '\n' || rest[0] == '{' || rest[0] == '['
}

// readLine returns the next line, without its LF or CRLF, in a newly allocated slice.
func readLine(r *bufio.Reader) ([]byte, error) {
	text := []byte{} // never nil: an empty line is an empty value, not a null one
	for {
		part, err := r.ReadSlice('\n')
		if len(text)+len(part) > maxLineBytes {
			return nil, fmt.Errorf("the line is longer than %s", command.FormatBytes(maxLineBytes))
		}
		text = append(text, part...)
		if errors.Is(err, bufio.ErrBufferFull) {
			continue
		}
		if cut, ok := bytes.CutSuffix(text, []byte("\r\n")); ok {
			return cut, err
		}
		return bytes.TrimSuffix(text, []byte("\n")), err
	}
}
