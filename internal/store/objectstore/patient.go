package objectstore

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"net"
	"sync/atomic"
	"time"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/redact"
)

// CommandPatience is the Options.Patience of commands, which have nobody to repeat their work.
const CommandPatience = time.Minute

const patientBackoffMin, patientBackoffMax = 500 * time.Millisecond, 2 * time.Second

// patientBucket repeats each request that fails with ErrUnavailable.
type patientBucket struct {
	next       Bucket
	clock      env.Clock
	patience   time.Duration
	wasReached atomic.Bool // by any request
}

// WithPatience returns a bucket that repeats each request to b while b is unavailable, until patience
// has passed since the request's first failure. Downloads and listings continue where they broke.
//
// It does not wait for an address that has never accepted a connection, which is probably mistyped.
func WithPatience(b Bucket, clock env.Clock, patience time.Duration) Bucket {
	return &patientBucket{next: b, clock: clock, patience: patience}
}

// noServerError means that a host does not exist or refuses connections.
type noServerError struct{ error }

func (e noServerError) Unwrap() error { return e.error }

// requestFailure returns the error for a request that got no response. It never quotes the URL, which
// may contain a SAS token.
func requestFailure(host string, cause error) error {
	err := fmt.Errorf("%w: request to %s failed: %v", ErrUnavailable, host, redact.WithoutURL(cause))
	if op, ok := errors.AsType[*net.OpError](cause); ok && op.Op == "dial" && !op.Timeout() {
		return noServerError{err}
	}
	return err
}

func (b *patientBucket) retry(ctx context.Context, request func() error) error {
	var end time.Time
	for backoff := patientBackoffMin; ; backoff = min(2*backoff, patientBackoffMax) {
		err := request()
		if !errors.As(err, new(noServerError)) {
			b.wasReached.Store(true)
		}
		if !errors.Is(err, ErrUnavailable) || !b.wasReached.Load() {
			return err
		}
		now := b.clock.Now()
		if end.IsZero() {
			end = now.Add(b.patience)
		}
		if !now.Before(end) {
			return err
		}
		if canceled := env.Sleep(ctx, b.clock, backoff); errors.Is(canceled, context.Canceled) {
			return canceled
		} else if canceled != nil { // the outage explains why the caller's time has run out
			return err
		}
	}
}

func (b *patientBucket) Put(ctx context.Context, key string, r io.ReaderAt, size int64) error {
	return b.retry(ctx, func() error { return b.next.Put(ctx, key, r, size) })
}

func (b *patientBucket) Create(ctx context.Context, key string, data []byte) error {
	return b.retry(ctx, func() error { return b.next.Create(ctx, key, data) })
}

func (b *patientBucket) Copy(ctx context.Context, from, to string) error {
	return b.retry(ctx, func() error { return b.next.Copy(ctx, from, to) })
}

func (b *patientBucket) Delete(ctx context.Context, key string) error {
	return b.retry(ctx, func() error { return b.next.Delete(ctx, key) })
}

func (b *patientBucket) Stat(ctx context.Context, key string) (size int64, err error) {
	err = b.retry(ctx, func() (err error) {
		size, err = b.next.Stat(ctx, key)
		return err
	})
	return size, err
}

func (b *patientBucket) Folders(ctx context.Context) (names []string, err error) {
	err = b.retry(ctx, func() (err error) {
		names, err = b.next.Folders(ctx)
		return err
	})
	return names, err
}

// List starts again after a failure. Listings have no order, so it remembers the keys that it has yielded.
func (b *patientBucket) List(ctx context.Context, prefix string) iter.Seq2[Object, error] {
	return func(yield func(Object, error) bool) {
		isYielded := make(map[string]bool)
		err := b.retry(ctx, func() error {
			for object, err := range b.next.List(ctx, prefix) {
				if err != nil {
					return err
				}
				if !isYielded[object.Key] && !yield(object, nil) {
					break
				}
				isYielded[object.Key] = true
			}
			return nil
		})
		if err != nil {
			yield(Object{}, err)
		}
	}
}

func (b *patientBucket) Get(ctx context.Context, key string, offset, length int64) (io.ReadCloser, error) {
	r := &patientReader{ctx: ctx, bucket: b, key: key, offset: offset, end: offset + length}
	if err := b.retry(ctx, r.open); err != nil {
		return nil, err
	}
	return r, nil
}

func (b *patientBucket) Close() { b.next.Close() }

// patientReader reads a range with one request. If the connection breaks, it continues with another.
// The store reports a response that ends early as an error, and never as io.EOF.
type patientReader struct {
	ctx         context.Context
	bucket      *patientBucket
	key         string
	offset, end int64
	body        io.ReadCloser // nil if no request is open
}

func (r *patientReader) open() error {
	body, err := r.bucket.next.Get(r.ctx, r.key, r.offset, r.end-r.offset)
	if err == nil {
		r.body = body
	}
	return err
}

func (r *patientReader) Read(p []byte) (n int, err error) {
	if r.offset == r.end {
		return 0, io.EOF
	}
	err = r.bucket.retry(r.ctx, func() (err error) {
		if r.body == nil {
			if err := r.open(); err != nil {
				return err
			}
		}
		if n, err = r.body.Read(p); err != nil {
			_ = r.Close() // the request has ended
		}
		r.offset += int64(n)
		if n > 0 {
			return nil // after an error, the next Read continues with a new request
		}
		return err
	})
	return n, err
}

func (r *patientReader) Close() (err error) {
	if r.body != nil {
		err = r.body.Close()
		r.body = nil
	}
	return err
}
