package objectstore

import (
	"context"
	"errors"
	"fmt"
	"io"
)

// rangeReader reads a range of a file or of the argument of Put. Unlike io.SectionReader, it fails
// if the range is incomplete or the context is done.
type rangeReader struct {
	ctx         context.Context
	source      io.ReaderAt
	offset, end int64
}

func newRangeReader(ctx context.Context, source io.ReaderAt, offset, length int64) *rangeReader {
	return &rangeReader{ctx: ctx, source: source, offset: offset, end: offset + length}
}

func (r *rangeReader) Read(p []byte) (int, error) {
	if r.offset == r.end {
		return 0, io.EOF
	}
	if err := r.ctx.Err(); err != nil {
		return 0, err
	}
	p = p[:min(int64(len(p)), r.end-r.offset)]
	n, err := r.source.ReadAt(p, r.offset)
	r.offset += int64(n)
	if err == nil || errors.Is(err, io.EOF) {
		if n == len(p) {
			return n, nil
		}
		err = io.ErrUnexpectedEOF
	}
	return n, sourceError{fmt.Errorf("read at byte %d of %d: %w", r.offset, r.end, err)}
}

// sourceError is a failure of the source of a rangeReader. A Put that fails with it says nothing
// about the store.
type sourceError struct{ error }

func (e sourceError) Unwrap() error { return e.error }
