// Package memstore is an in-memory object store for tests. It injects outages, latency, lost
// responses and corruption, and lists objects in a shuffled order.
//
// The store starts no goroutines and holds no lock while it waits, so it works under
// testing/synctest. Without latency it is deterministic and never blocks, as the simulator requires.
package memstore

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"iter"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/store/objectstore"
)

// Store implements objectstore.Store. All methods may be called concurrently.
type Store struct {
	bucket *bucket
	mu     struct {
		sync.Mutex
		down      bool
		clock     env.Clock
		latency   time.Duration
		hook      func(Op) error
		requests  map[string]int
		bytesRead int64
	}
}

var _ objectstore.Store = (*Store)(nil)

// bucket holds the objects. Their content is never modified in place.
type bucket struct {
	sync.Mutex
	objects map[string][]byte
}

// Op describes a request, for SetHook.
type Op struct {
	Kind           string // put, get, stat, delete or list
	Key            string // the prefix of a list
	Offset, Length int64  // of a get or a put
}

// ErrLostResponse is the error with which a hook fails a request after it has taken effect.
var ErrLostResponse = fmt.Errorf("%w: the response was lost", objectstore.ErrUnavailable)

// New returns an empty store.
func New() *Store { return newClient(&bucket{objects: map[string][]byte{}}) }

// Client returns a store with the same objects as s, and with its own faults and counters.
func (s *Store) Client() *Store { return newClient(s.bucket) }

func newClient(b *bucket) *Store {
	s := &Store{bucket: b}
	s.mu.requests = map[string]int{}
	return s
}

// SetDown starts or ends an outage, in which all requests fail with objectstore.ErrUnavailable.
func (s *Store) SetDown(down bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.down = down
}

// SetLatency delays each request by d on clock.
func (s *Store) SetLatency(clock env.Clock, d time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.clock, s.mu.latency = clock, d
}

// SetHook sets a function that runs before each request, or removes it if hook is nil. The hook may
// block and may use the store. If it returns an error, the request fails with that error and has no
// effect, except as specified by ErrLostResponse.
func (s *Store) SetHook(hook func(Op) error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.hook = hook
}

// Requests returns the number of requests of an Op.Kind, including those that failed.
func (s *Store) Requests(kind string) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.requests[kind]
}

// BytesRead returns the total length of the ranges that Get has returned.
func (s *Store) BytesRead() int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.bytesRead
}

// Keys returns the sorted keys that begin with prefix. It is not a request, so it ignores faults.
func (s *Store) Keys(prefix string) []string {
	var keys []string
	for _, object := range s.bucket.list(prefix) {
		keys = append(keys, object.Key)
	}
	slices.Sort(keys)
	return keys
}

// Corrupt inverts the byte at position of an object. It panics if there is no such byte.
func (s *Store) Corrupt(key string, position int64) {
	s.bucket.Lock()
	defer s.bucket.Unlock()
	data := bytes.Clone(s.bucket.objects[key])
	data[position] ^= 0xff
	s.bucket.objects[key] = data
}

// Truncate shortens an object to size bytes. It panics if the object is shorter.
func (s *Store) Truncate(key string, size int64) {
	s.bucket.Lock()
	defer s.bucket.Unlock()
	s.bucket.objects[key] = slices.Clip(s.bucket.objects[key])[:size]
}

// do runs a request, subject to the faults.
func (s *Store) do(ctx context.Context, op Op, apply func() error) error {
	err := s.injectFaults(ctx, op)
	if err == nil {
		err = apply()
	} else if errors.Is(err, ErrLostResponse) {
		_ = apply() // the result was in the lost response
	}
	if err != nil {
		return fmt.Errorf("%s %s: %w", op.Kind, op.Key, err)
	}
	return nil
}

func (s *Store) injectFaults(ctx context.Context, op Op) error {
	s.mu.Lock()
	s.mu.requests[op.Kind]++
	down := s.mu.down
	clock := s.mu.clock
	latency := s.mu.latency
	hook := s.mu.hook
	s.mu.Unlock()
	err := ctx.Err()
	if err == nil && latency > 0 {
		err = env.Sleep(ctx, clock, latency)
	}
	switch {
	case err != nil:
		return err
	case down:
		return objectstore.ErrUnavailable
	case hook != nil:
		return hook(op)
	}
	return nil
}

func (s *Store) Put(ctx context.Context, key string, r io.ReaderAt, size int64) error {
	return s.do(ctx, Op{Kind: "put", Key: key, Length: size}, func() error {
		data := make([]byte, size)
		if _, err := io.ReadFull(io.NewSectionReader(r, 0, size), data); err != nil {
			return err
		}
		s.bucket.Lock()
		defer s.bucket.Unlock()
		s.bucket.objects[key] = data
		return nil
	})
}

func (s *Store) Get(ctx context.Context, key string, offset, length int64) (io.ReadCloser, error) {
	var data []byte
	err := s.do(ctx, Op{Kind: "get", Key: key, Offset: offset, Length: length}, func() (err error) {
		data, err = s.bucket.get(key)
		isInRange := offset >= 0 && length >= 0 && length <= int64(len(data))-offset
		if err == nil && !isInRange {
			err = fmt.Errorf("%w: it has %d bytes", objectstore.ErrRange, len(data))
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.bytesRead += length
	return io.NopCloser(bytes.NewReader(data[offset : offset+length])), nil
}

func (s *Store) Stat(ctx context.Context, key string) (int64, error) {
	var data []byte
	err := s.do(ctx, Op{Kind: "stat", Key: key}, func() (err error) {
		data, err = s.bucket.get(key)
		return err
	})
	if err != nil {
		return 0, err
	}
	return int64(len(data)), nil
}

func (s *Store) Delete(ctx context.Context, key string) error {
	return s.do(ctx, Op{Kind: "delete", Key: key}, func() error {
		s.bucket.Lock()
		defer s.bucket.Unlock()
		delete(s.bucket.objects, key)
		return nil
	})
}

// List orders the objects by a hash of their keys.
func (s *Store) List(ctx context.Context, prefix string) iter.Seq2[objectstore.Object, error] {
	return func(yield func(objectstore.Object, error) bool) {
		var objects []objectstore.Object
		err := s.do(ctx, Op{Kind: "list", Key: prefix}, func() error {
			if prefix != "" && !strings.HasSuffix(prefix, "/") {
				return errors.New("the prefix must end with a slash")
			}
			objects = s.bucket.list(prefix)
			return nil
		})
		if err != nil {
			yield(objectstore.Object{}, err)
			return
		}
		slices.SortFunc(objects, func(a, b objectstore.Object) int {
			hashA := crc32.ChecksumIEEE([]byte(a.Key))
			hashB := crc32.ChecksumIEEE([]byte(b.Key))
			return cmp.Or(cmp.Compare(hashA, hashB), cmp.Compare(a.Key, b.Key))
		})
		for _, object := range objects {
			if !yield(object, nil) {
				return
			}
		}
	}
}

// Close does nothing, so that a restarted broker can use the store again.
func (s *Store) Close() {}

func (b *bucket) get(key string) ([]byte, error) {
	b.Lock()
	defer b.Unlock()
	data, ok := b.objects[key]
	if !ok {
		return nil, objectstore.ErrNotFound
	}
	return data, nil
}

// list returns the objects whose keys begin with prefix, in a random order.
func (b *bucket) list(prefix string) []objectstore.Object {
	b.Lock()
	defer b.Unlock()
	var objects []objectstore.Object
	for key, data := range b.objects {
		if strings.HasPrefix(key, prefix) {
			objects = append(objects, objectstore.Object{Key: key, Size: int64(len(data))})
		}
	}
	return objects
}
