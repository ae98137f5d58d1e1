package pageviews

import (
	"bufio"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"
)

// Line is one parsed request. Its strings are substrings of the input.
type Line struct {
	Host     string
	Time     time.Time
	Method   string
	Path     string
	Status   int
	Bytes    int64 // of the body; 0 where the log has a dash
	Referrer string
	Agent    string
}

// Parse reads one line of the combined format, with or without its line break.
func Parse(s string) (Line, error) {
	var l Line
	rest := strings.TrimRight(s, "\r\n")
	cut := func(sep string) (before string) {
		var ok bool
		before, rest, ok = strings.Cut(rest, sep)
		if !ok {
			rest = "" // makes the check below fail
		}
		return before
	}
	l.Host = cut(" ")
	cut("[") // skips the identity and the user
	stamp := cut(`] "`)
	l.Method = cut(" ")
	l.Path = cut(" ")
	cut(`" `) // skips the protocol
	status, size := cut(" "), cut(` "`)
	l.Referrer = cut(`" "`)
	agent, ok := strings.CutSuffix(rest, `"`)
	l.Agent = agent
	if !ok || l.Path == "" {
		return Line{}, fmt.Errorf("%.200q is not in the combined log format", s)
	}
	var err error
	if l.Time, err = time.Parse(stampFormat, stamp); err != nil {
		return Line{}, fmt.Errorf("time of access log line: %w", err)
	}
	if l.Status, err = strconv.Atoi(status); err != nil {
		return Line{}, fmt.Errorf("status of access log line: %w", err)
	}
	if size != "-" {
		if l.Bytes, err = strconv.ParseInt(size, 10, 64); err != nil {
			return Line{}, fmt.Errorf("size of access log line: %w", err)
		}
	}
	return l, nil
}

// UnmarshalText is Parse.
func (l *Line) UnmarshalText(b []byte) (err error) {
	*l, err = Parse(string(b))
	return err
}

// MarshalText formats l as a log line without a line break.
func (l Line) MarshalText() ([]byte, error) {
	size := "-"
	if l.Bytes > 0 {
		size = strconv.FormatInt(l.Bytes, 10)
	}
	return fmt.Appendf(nil, `%s - - [%s] "%s %s HTTP/1.1" %d %s "%s" "%s"`,
		l.Host, l.Time.Format(stampFormat), l.Method, l.Path, l.Status, size, l.Referrer, l.Agent), nil
}

// Reader reads an access log line by line:
//
//	for r.Next() {
//		views[r.Line().Path]++
//	}
//	if err := r.Err(); err != nil { … }
type Reader struct {
	scanner *bufio.Scanner
	line    Line
	text    string
	number  int // of the current line, from 1
	err     error
}

// NewReader returns a Reader for r. Lines are limited to 64 KiB.
func NewReader(r io.Reader) *Reader { return &Reader{scanner: bufio.NewScanner(r)} }

// Next advances to the next line. It returns false at the end of the log or after an error.
func (r *Reader) Next() bool {
	if r.err != nil || !r.scanner.Scan() {
		return false
	}
	r.number++
	r.text = r.scanner.Text()
	r.line, r.err = Parse(r.text)
	if r.err != nil {
		r.err = fmt.Errorf("line %d: %w", r.number, r.err)
	}
	return r.err == nil
}

// Line returns the current line.
func (r *Reader) Line() Line { return r.line }

// Text returns the current line unparsed, without its line break.
func (r *Reader) Text() string { return r.text }

// Err returns the error that stopped Next, or nil at the end of the log.
func (r *Reader) Err() error {
	if r.err != nil {
		return r.err
	}
	if err := r.scanner.Err(); err != nil {
		return fmt.Errorf("read access log after line %d: %w", r.number, err)
	}
	return nil
}
