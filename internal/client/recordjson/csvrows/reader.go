// Package csvrows turns the rows of a CSV file into JSON objects, whose members are named by its header.
//
// Without a schema, each cell is a string with the same text. A schema gives the columns their types. What
// could be read in two ways is an error that names the option which decides it.
package csvrows

import (
	"bufio"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/moldau/moldau/internal/kit/timetext"
)

// Options say how to read a file. All but RowBytesMax may be zero.
type Options struct {
	Delimiter    rune     // 0 detects a comma, a semicolon or a tab
	HeaderLine   int      // from 1; 0 takes the first row below any title
	Columns      []string // take the place of the header, if the file has one at HeaderLine
	Fields       *Fields  // nil without a schema
	Times        timetext.Parser
	DecimalComma bool // numbers are written as 1,5
	RowBytesMax  int64
}

// Reader reads the rows of one file.
type Reader struct {
	// TitleLines is the number of lines that were skipped because they look like a title.
	TitleLines int

	options Options
	limited *io.LimitedReader
	quotes  *quoteHider
	rows    *csv.Reader
	header  []string
	columns []column
	// headerLine is the last line before the rows, if Options.Columns names them.
	headerLine int
}

// Error is a fault of the file.
type Error struct {
	Line int
	Err  error
	// IsLocal means that it concerns only one row, so that reading can continue.
	IsLocal bool
}

func (e *Error) Error() string { return e.Err.Error() }
func (e *Error) Unwrap() error { return e.Err }

var errNotUTF8 = errors.New(`the text is not in UTF-8; name its encoding, as in --encoding windows-1252`)

// NewReader reads up to the header. It returns io.EOF for a file without a row. The layout is inferred from
// what fits the buffer of in.
func NewReader(in *bufio.Reader, o Options) (*Reader, error) {
	l, err := inferLayout(in, o)
	if err != nil {
		return nil, err
	}
	r := &Reader{TitleLines: l.titleLines, options: o, quotes: newQuoteHider(in, l.delimiter)}
	r.limited = &io.LimitedReader{R: r.quotes}
	r.rows = newCSVReader(r.limited, l.delimiter)
	r.rows.ReuseRecord = true
	if o.Columns != nil {
		r.headerLine = l.headerLine
		if err := r.setHeader(o.Columns); err != nil {
			return nil, fmt.Errorf("--columns: %w", err)
		}
		return r, nil
	}
	for {
		cells, line, err := r.readRow()
		if fault, ok := errors.AsType[*Error](err); ok && fault.IsLocal && line < l.headerLine {
			continue // a title may have a stray quote
		}
		if err != nil {
			return nil, err
		}
		if line >= l.headerLine {
			if err := r.setHeader(cells); err != nil {
				return nil, &Error{Line: line, Err: err}
			}
			return r, nil
		}
	}
}

func newCSVReader(in io.Reader, delimiter rune) *csv.Reader {
	rows := csv.NewReader(in)
	rows.Comma = delimiter
	rows.FieldsPerRecord = -1
	return rows
}

// readRow returns the next row that is not empty, and its first line.
func (r *Reader) readRow() (cells []string, line int, err error) {
	for {
		r.limited.N = r.options.RowBytesMax
		cells, err = r.rows.Read()
		r.quotes.restore(cells)
		if invalid, ok := errors.AsType[*csv.ParseError](err); ok {
			line = invalid.StartLine
			err = &Error{
				Line:    line,
				Err:     fmt.Errorf("%w; a cell in quotes must end with one, and double its own", invalid.Err),
				IsLocal: invalid.Line == line,
			}
		} else if len(cells) > 0 {
			line, _ = r.rows.FieldPos(0)
		}
		if r.limited.N == 0 {
			err = &Error{Line: line, Err: errors.New("the row is too long for a record; a quote may be unclosed")}
		}
		if err != nil || (countFilled(cells) > 0 && line > r.headerLine) {
			return cells, line, err
		}
	}
}

func isBlank(cell string) bool { return strings.TrimSpace(cell) == "" }

func (r *Reader) setHeader(cells []string) error {
	r.header = slices.Clone(cells)
	// In a typed file such as "id, name", the space belongs to the delimiter.
	isUnspaced := func(cell string) bool { return !strings.HasPrefix(cell, " ") }
	r.rows.TrimLeadingSpace = len(cells) > 1 && r.rows.Comma != '\t' && !slices.ContainsFunc(cells[1:], isUnspaced)
	isTaken := map[string]bool{}
	for i, cell := range cells {
		name := strings.TrimSpace(cell)
		if err := r.checkName(name, len(cells)); err != nil {
			return err
		}
		c := column{heading: name}
		// pandas leaves its first column, the index, without a name.
		if name != "" || (i == 0 && r.options.Fields == nil) {
			field, err := r.options.Fields.find(name)
			if err != nil {
				return err
			}
			if isTaken[field.name] {
				return fmt.Errorf("the header has the column %.40q twice", field.name)
			}
			isTaken[field.name] = true
			c.setField(field, &r.options)
		}
		r.columns = append(r.columns, c)
	}
	return nil
}

func (r *Reader) checkName(name string, columns int) error {
	switch {
	case !utf8.ValidString(name) || strings.Contains(name, "\x00"):
		return errNotUTF8
	case strings.Contains(name, "\r"):
		return errors.New("the lines end with a carriage return alone; save the file with LF or CRLF")
	case r.options.Columns != nil:
	case r.options.HeaderLine == 0 && looksLikeData(name):
		return fmt.Errorf("the header has %.40q, which looks like data; name the columns with --columns, "+
			"or the line of the header with --header-line", name)
	case r.options.Delimiter == 0 && columns == 1 && strings.ContainsAny(name, "|,;\t"):
		return errors.New("cannot tell what separates the columns; name it with --delimiter")
	}
	return nil
}

// looksLikeData reports whether a cell is a number, a date, a time, an email address or a URL.
func looksLikeData(cell string) bool {
	user, host, _ := strings.Cut(cell, "@")
	isAddress := user != "" && strings.Contains(host, ".") && !strings.Contains(cell, " ")
	if isAddress || strings.HasPrefix(cell, "http://") || strings.HasPrefix(cell, "https://") {
		return true
	}
	return strings.ContainsAny(cell, "0123456789") && strings.Trim(cell, "0123456789+-.,/:TZ ") == "" &&
		!strings.ContainsAny(cell[:1], "TZ")
}

// AppendNext appends the next row as a JSON object, and returns its first line. The error is io.EOF, an
// *Error, or that of the input.
func (r *Reader) AppendNext(dst []byte) (_ []byte, line int, err error) {
	cells, line, err := r.readRow()
	for err == nil && r.isHeader(cells) { // of files that were joined
		cells, line, err = r.readRow()
	}
	if err != nil {
		return nil, line, err
	}
	if dst, err = r.appendObject(dst, cells); err != nil {
		return nil, line, &Error{Line: line, Err: err, IsLocal: true}
	}
	return dst, line, nil
}

func (r *Reader) isHeader(cells []string) bool {
	return len(cells) > 1 && strings.TrimPrefix(cells[0], "\ufeff") == r.header[0] &&
		slices.Equal(cells[1:], r.header[1:])
}

func (r *Reader) appendObject(dst []byte, cells []string) (_ []byte, err error) {
	isNamed := func(c column) bool { return c.prefix != nil }
	if len(cells) < len(r.columns) && slices.ContainsFunc(r.columns[len(cells):], isNamed) {
		return nil, fmt.Errorf("the row has %d of the header's %d cells", len(cells), len(r.columns))
	}
	start := len(dst)
	for i, cell := range cells {
		if i < len(r.columns) && isNamed(r.columns[i]) {
			if dst, err = r.columns[i].appendMember(dst, cell); err != nil {
				return nil, fmt.Errorf("column %.40q: %w", r.columns[i].heading, err)
			}
		} else if !isBlank(cell) {
			return nil, fmt.Errorf("cell %d has %.40q, but the header has no name for it; "+
				"a cell that contains %q must be in quotes", i+1, cell, r.rows.Comma)
		}
	}
	if len(dst) == start {
		return append(dst, "{}"...), nil
	}
	dst[start] = '{' // instead of the comma before the first member
	return append(dst, '}'), nil
}
