package objectstore

import (
	"errors"
	"fmt"
	"io"
)

// rangeResponse is the successful response to an HTTP request for a range that is not empty.
type rangeResponse struct {
	body          io.ReadCloser
	contentLength int64 // -1 if unknown
	contentRange  string
}

func formatRange(offset, length int64) string {
	return fmt.Sprintf("bytes=%d-%d", offset, offset+length-1)
}

// open returns a reader of the requested range and the size of the whole object, or closes the body.
// The reader passes its errors through classify.
func (r rangeResponse) open(offset, length int64, classify func(error) error) (_ io.ReadCloser, size int64, err error) {
	// Some servers send a range with status 200, so only Content-Range tells what the body is. An
	// empty body holds no range, whatever that header says, and counts as an empty object.
	first := int64(0)
	last := r.contentLength - 1
	size = r.contentLength
	if r.contentRange != "" && r.contentLength != 0 {
		if _, err := fmt.Sscanf(r.contentRange, "bytes %d-%d/%d", &first, &last, &size); err != nil {
			size = -1 // unknown
		}
	}
	if size >= 0 {
		err = checkRange(offset, length, size) // servers shorten a range that is too long
	}
	coversRange := size >= 0 && first == offset && last >= offset+length-1
	if err == nil && !coversRange {
		err = fmt.Errorf("%w: the server does not support range requests: it sent Content-Range %q for %d bytes at %d",
			ErrEndpoint, r.contentRange, length, offset)
	}
	if err != nil {
		return nil, 0, errors.Join(err, r.body.Close())
	}
	return &bodyReader{ReadCloser: r.body, remaining: length, classify: classify}, size, nil
}

// bodyReader reads the body of a response. It fails if the body ends early.
type bodyReader struct {
	io.ReadCloser
	remaining int64
	classify  func(error) error
}

func (r *bodyReader) Read(p []byte) (int, error) {
	if r.remaining == 0 {
		return 0, io.EOF
	}
	n, err := r.ReadCloser.Read(p[:min(int64(len(p)), r.remaining)])
	r.remaining -= int64(n)
	if err == nil || r.remaining == 0 {
		return n, nil
	}
	// The cause is not wrapped: a caller could mistake an EOF error for a truncated object.
	return n, r.classify(fmt.Errorf("the response ended %d bytes early: %v", r.remaining, err))
}
