package records

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"iter"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/recordjson/csvrows"
	"github.com/moldau/moldau/internal/kit/jsonvalue"
)

// textBytesMax limits the text of a record that may have recordBytesMax. Names, escapes and indentation
// make JSON several times as large as its encoding.
func textBytesMax(recordBytesMax int32) int64 { return 8 * max(int64(recordBytesMax), 1<<20) }

func tooLong(what string, bytesMax int64, hint string) error {
	return &admin.Error{
		Message: fmt.Sprintf("the %s is longer than %s, which is too much for --max-message-bytes",
			what, command.FormatBytes(float64(bytesMax))),
		Hint: hint,
	}
}

const jsonArrayHint = "if it is an array of records, add --json-array"

// splitLines divides at LF and CRLF. The last line needs no ending, and an ending starts no further line.
// isOmitted may be nil.
func splitLines(bytesMax int64, isOmitted func(text []byte) bool) splitter {
	return func(r *bufio.Reader) iter.Seq2[line, error] {
		return func(yield func(line, error) bool) {
			for n := int64(1); ; n++ {
				text, err := readLine(r, bytesMax)
				isLast := errors.Is(err, io.EOF)
				if err != nil && !isLast {
					yield(line{number: n}, err)
					return
				}
				isRecord := (len(text) > 0 || !isLast) && (isOmitted == nil || !isOmitted(text))
				if (isRecord && !yield(line{number: n, text: text}, nil)) || isLast {
					return
				}
			}
		}
	}
}

// readLine returns the next line without its ending. It is valid until the next read.
func readLine(r *bufio.Reader, bytesMax int64) ([]byte, error) {
	text, err := r.ReadSlice('\n')
	if errors.Is(err, bufio.ErrBufferFull) {
		text = bytes.Clone(text)
	}
	for errors.Is(err, bufio.ErrBufferFull) {
		if int64(len(text)) > bytesMax {
			return nil, tooLong("line", bytesMax, jsonArrayHint)
		}
		var part []byte
		part, err = r.ReadSlice('\n')
		text = append(text, part...)
	}
	if cut, ok := bytes.CutSuffix(text, []byte("\r\n")); ok {
		return cut, err
	}
	return bytes.TrimSuffix(text, []byte("\n")), err
}

// splitJSON divides into JSON values, each of which may span several lines. hint is for input that does not
// start with JSON.
func splitJSON(bytesMax int64, opensArrays bool, hint string) splitter {
	return func(r *bufio.Reader) iter.Seq2[line, error] {
		return func(yield func(line, error) bool) {
			values := jsonvalue.NewSplitter(r, bytesMax)
			values.OpensArrays = opensArrays
			for {
				text, number, err := values.Next()
				switch {
				case errors.Is(err, io.EOF):
					return
				case errors.Is(err, jsonvalue.ErrTooLong):
					err = tooLong("value", bytesMax, jsonArrayHint)
				case errors.Is(err, jsonvalue.ErrInvalid) && number == 1:
					err = &admin.Error{Message: err.Error(), Hint: hint, Err: err}
				}
				if !yield(line{number: number, text: text}, err) || err != nil {
					return
				}
			}
		}
	}
}

// splitCSV yields each row as a JSON object. It reports a title that it skips to notices.
func splitCSV(o csvrows.Options, notices io.Writer) splitter {
	return func(r *bufio.Reader) iter.Seq2[line, error] {
		return func(yield func(line, error) bool) {
			rows, err := csvrows.NewReader(r, o)
			if err == nil && rows.TitleLines > 0 {
				fmt.Fprintf(notices, "moldau: the header is taken from line %d, below a title; "+
					"--header-line names another\n", rows.TitleLines+1)
			}
			var text []byte
			number := 1
			for err == nil {
				text, number, err = rows.AppendNext(text[:0])
				l := line{number: int64(number), text: text}
				if fault, ok := errors.AsType[*csvrows.Error](err); ok && fault.IsLocal {
					l.err, err = err, nil
				}
				if err == nil && !yield(l, nil) {
					return
				}
			}
			if fault, ok := errors.AsType[*csvrows.Error](err); ok {
				number = fault.Line
			}
			if !errors.Is(err, io.EOF) {
				yield(line{number: int64(number)}, err)
			}
		}
	}
}
