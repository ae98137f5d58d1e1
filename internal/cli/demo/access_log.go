package demo

import (
	"bufio"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/moldau/moldau/examples/pageviews"
)

// lineBytesMax limits a line, so that it fits in a record batch.
const lineBytesMax = 256 << 10

// accessLog is a web server's access log that can be read repeatedly.
type accessLog struct {
	name string
	open func() (io.ReadCloser, error)
}

// generatedLog returns a log of the given number of simulated requests.
func generatedLog(lines int) accessLog {
	return accessLog{"a generated access log", func() (io.ReadCloser, error) {
		r, w := io.Pipe()
		go func() { w.CloseWithError(pageviews.Generate(w, 1 /* seed */, lines)) }() // exits when r is closed
		return r, nil
	}}
}

// fileLog returns the log in a file, which may be compressed with gzip. Lines that a running server
// appends later are ignored, so that every read gives the same lines.
func fileLog(f *os.File) (accessLog, error) {
	info, err := f.Stat()
	if err != nil {
		return accessLog{}, err
	}
	if !info.Mode().IsRegular() {
		return accessLog{}, fmt.Errorf("%s is not a regular file; the demo reads it twice", f.Name())
	}
	return accessLog{f.Name(), func() (io.ReadCloser, error) {
		r := bufio.NewReader(io.NewSectionReader(f, 0, info.Size()))
		const gzipMagic = "\x1f\x8b"
		if magic, _ := r.Peek(2); string(magic) == gzipMagic {
			return gzip.NewReader(r)
		}
		return io.NopCloser(r), nil
	}}, nil
}

// eachView calls fn for each line that holds a request, and returns the number of other lines.
// A line that exceeds lineBytesMax counts as one of those.
func (l accessLog) eachView(fn func(page, line string)) (skipped int, err error) {
	r, err := l.open()
	if err != nil {
		return 0, fmt.Errorf("read %s: %w", l.name, err)
	}
	defer r.Close()
	lines := bufio.NewReaderSize(r, lineBytesMax)
	for err == nil {
		var raw []byte
		raw, err = lines.ReadSlice('\n')
		empty := len(raw) == 0
		line := strings.TrimRight(string(raw), "\r\n")
		// Skip the rest of a line that is too long.
		for errors.Is(err, bufio.ErrBufferFull) {
			line = ""
			_, err = lines.ReadSlice('\n')
		}
		if page, ok := requestedPage(line); ok {
			fn(page, line)
		} else if !empty {
			skipped++
		}
	}
	if !errors.Is(err, io.EOF) {
		return 0, fmt.Errorf("read %s: %w", l.name, err)
	}
	return skipped, nil
}

// requestedPage returns the path, without its query, from the first quoted field of a line. That
// field is the request in the common and combined formats: "GET /path?query HTTP/1.1". Real logs
// also hold lines without a request, for example from port scanners.
func requestedPage(line string) (page string, ok bool) {
	_, request, _ := strings.Cut(line, `"`)
	request, _, quoted := strings.Cut(request, `"`)
	method, target, _ := strings.Cut(request, " ")
	target, _, _ = strings.Cut(target, " ")
	page, _, _ = strings.Cut(target, "?")
	scheme, rest, absolute := strings.Cut(page, "://")
	if absolute && !strings.Contains(scheme, "/") { // as sent to a proxy
		_, path, _ := strings.Cut(rest, "/")
		page = "/" + path
	}
	isMethod := method != "" && strings.Trim(method, "ABCDEFGHIJKLMNOPQRSTUVWXYZ") == ""
	return page, quoted && page != "" && isMethod
}

// countDirectly counts the views per page without a broker.
func (l accessLog) countDirectly() (views map[string]int, total, skipped int, err error) {
	views = make(map[string]int)
	skipped, err = l.eachView(func(page, _ string) {
		views[strings.Clone(page)]++ // each assignment stores the key, which must not retain the line
		total++
	})
	if err == nil && total == 0 {
		err = fmt.Errorf(`%s holds no requests; expected the log format of nginx or Apache httpd, with "GET /path HTTP/1.1" in each line`, l.name)
	}
	return views, total, skipped, err
}
