package records

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"os"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/admin"
)

// line is the text of one record, and where it begins: a line without its ending, a JSON value, or a CSV row
// as JSON.
type line struct {
	source string // file name or "<stdin>"
	number int64  // 1-based
	text   []byte
	err    error // why this record cannot be read; later ones can
}

func (l *line) location() string { return fmt.Sprintf("%s:%d", l.source, l.number) }

// splitter divides an input into the texts of its records, each of which is valid until the next. An error
// ends the input, and its line has only a number.
type splitter func(*bufio.Reader) iter.Seq2[line, error]

const (
	readBytes     = 256 << 10
	chunkLinesMax = 1024
)

// lineReader reads the input of `produce`, and passes it on in chunks. It sends a chunk before each read,
// which may block, so no line waits for a later one.
type lineReader struct {
	stdin   io.Reader
	split   splitter
	charset encoding.Encoding // may be nil
	to      chan<- []line

	chunk      []line
	chunkBytes int
	texts      []byte // the block in which the texts of lines are kept
}

// readFiles reads until the input ends or ctx is done. An empty list or the name "-" means stdin.
func (r *lineReader) readFiles(ctx context.Context, names []string) error {
	if len(names) == 0 {
		names = []string{"-"}
	}
	// A misspelled name or a damaged archive must not end an import halfway.
	for _, name := range names {
		if err := checkFile(name); err != nil {
			return err
		}
	}
	for _, name := range names {
		err := r.readFile(ctx, name)
		if err := cmp.Or(r.sendChunk(ctx), err); err != nil { // the lines before an error are produced
			return err
		}
	}
	return nil
}

// checkFile reads a gzip file to its end, because only the checksum there shows that it is intact.
func checkFile(name string) error {
	if name == "-" {
		return nil
	}
	info, err := os.Stat(name)
	if err != nil {
		return &admin.Error{Message: err.Error(), Err: err}
	}
	if !info.Mode().IsRegular() { // a pipe can be read only once
		return nil
	}
	f, err := os.Open(name)
	if err != nil {
		return err
	}
	defer f.Close()
	content, isCompressed, err := unpack(bufio.NewReader(f))
	if isCompressed && err == nil {
		_, err = io.Copy(io.Discard, content)
	}
	if err != nil {
		return command.WithLocation(name, err)
	}
	return nil
}

func (r *lineReader) readFile(ctx context.Context, name string) error {
	source, in := "<stdin>", r.stdin
	if name != "-" {
		f, err := os.Open(name)
		if err != nil {
			return err
		}
		defer f.Close()
		source, in = name, f
	}
	text, err := openText(readFunc(func(b []byte) (int, error) {
		if err := r.sendChunk(ctx); err != nil {
			return 0, err
		}
		return in.Read(b)
	}), r.charset)
	if err != nil {
		return command.WithLocation(source, err)
	}
	for l, err := range r.split(text) {
		l.source = source
		if err != nil {
			return command.WithLocation(l.location(), err)
		}
		if r.charset != nil && l.err == nil && bytes.ContainsRune(l.text, '\ufffd') { // as a decoder marks them
			l.err = errors.New("the text has bytes that its --encoding lacks")
		}
		l.text = r.keep(l.text)
		r.chunk = append(r.chunk, l)
		r.chunkBytes += len(l.text)
		if len(r.chunk) == chunkLinesMax || r.chunkBytes >= readBytes {
			if err := r.sendChunk(ctx); err != nil {
				return err
			}
		}
	}
	return nil
}

type readFunc func([]byte) (int, error)

func (f readFunc) Read(b []byte) (int, error) { return f(b) }

// openText unpacks in, and converts it to UTF-8 if it has a byte order mark, as Excel and Windows PowerShell
// write, or else from charset, which may be nil.
func openText(in io.Reader, charset encoding.Encoding) (*bufio.Reader, error) {
	content, _, err := unpack(bufio.NewReaderSize(in, readBytes))
	if err != nil {
		return nil, err
	}
	if charset != nil {
		content = transform.NewReader(content, unicode.BOMOverride(charset.NewDecoder()))
	}
	text := bufio.NewReaderSize(content, readBytes)
	// A longer peek could wait for a terminal's second line.
	first, err := text.Peek(1)
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	if len(first) > 0 && first[0] >= 0xef {
		return bufio.NewReaderSize(command.DecodeByteOrderMark(text), readBytes), nil
	}
	return text, nil
}

// keep returns a copy of text. It is never nil, because an empty line is an empty value and not a null one.
func (r *lineReader) keep(text []byte) []byte {
	if len(text) >= cap(r.texts)-len(r.texts) {
		r.texts = make([]byte, 0, max(readBytes, len(text)))
	}
	start := len(r.texts)
	r.texts = append(r.texts, text...)
	return r.texts[start:len(r.texts):len(r.texts)]
}

func (r *lineReader) sendChunk(ctx context.Context) error {
	if len(r.chunk) == 0 {
		return ctx.Err()
	}
	chunk := r.chunk
	r.chunkBytes = 0
	r.chunk = make([]line, 0, len(chunk)+len(chunk)/8)
	select {
	case r.to <- chunk:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
