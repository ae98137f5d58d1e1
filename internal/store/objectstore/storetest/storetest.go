// Package storetest checks that an implementation meets the contract of objectstore.Store.
package storetest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/store/objectstore"
)

// Run tests s, which must be empty.
func Run(t *testing.T, s objectstore.Store) {
	t.Run("Check", func(t *testing.T) { testCheck(t, s) })
	t.Run("Ranges", func(t *testing.T) { testRanges(t, s) })
	t.Run("ReplaceAndDelete", func(t *testing.T) { testReplaceAndDelete(t, s) })
	t.Run("List", func(t *testing.T) { testList(t, s) })
	t.Run("FailedSource", func(t *testing.T) { testFailedSource(t, s) })
	t.Run("Canceled", func(t *testing.T) { testCanceled(t, s) })
	t.Run("Concurrent", func(t *testing.T) { testConcurrent(t, s) })
}

// Data returns n reproducible random bytes.
func Data(n int) []byte {
	data := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{byte(n)}).Read(data) // it never fails
	return data
}

// Put stores an object or fails the test.
func Put(t testing.TB, s objectstore.Store, key string, data []byte) {
	t.Helper()
	if err := objectstore.PutBytes(t.Context(), s, key, data); err != nil {
		t.Fatal(err)
	}
}

// List returns the sizes of the objects below prefix by key, or fails the test.
func List(t testing.TB, s objectstore.Store, prefix string) map[string]int64 {
	t.Helper()
	sizes := map[string]int64{}
	for object, err := range s.List(t.Context(), prefix) {
		if _, repeated := sizes[object.Key]; err != nil || repeated {
			t.Fatalf("listing %q: %+v, repeated %t, error %v", prefix, object, repeated, err)
		}
		sizes[object.Key] = object.Size
	}
	return sizes
}

func testCheck(t *testing.T, s objectstore.Store) {
	if err := objectstore.Check(t.Context(), s, "1"); err != nil {
		t.Fatal(err)
	}
	if left := List(t, s, ""); len(left) > 0 {
		t.Errorf("Check left %v", left)
	}
}

func testRanges(t *testing.T, s objectstore.Store) {
	for _, size := range []int64{0, 1, 1000, 17<<20 + 3} { // the last spans several chunks of a server
		key := fmt.Sprint("ranges/", size)
		data := Data(int(size))
		Put(t, s, key, data)
		if got, err := s.Stat(t.Context(), key); got != size || err != nil {
			t.Errorf("Stat(%s) = %d, %v", key, got, err)
		}
		for _, r := range [][2]int64{
			{0, size},
			{0, 0},
			{0, 1},
			{size / 3, size / 2},
			{max(size-1, 0), 1},
			{size, 0},
			{size, 1},
			{size + 1, 0},
			{size / 2, size + 1},
		} {
			offset, length := r[0], r[1]
			body, err := s.Get(t.Context(), key, offset, length)
			tooLong := offset+length > size
			if tooLong != errors.Is(err, objectstore.ErrRange) || (!tooLong && err != nil) {
				t.Errorf("Get(%s, %d, %d): %v", key, offset, length, err)
			} else if err == nil {
				got, err := io.ReadAll(body)
				err = errors.Join(err, body.Close())
				if err != nil || !bytes.Equal(got, data[offset:offset+length]) {
					t.Errorf("Get(%s, %d, %d) returned %d wrong bytes, error %v", key, offset, length, len(got), err)
				}
			}
		}
	}
}

func testReplaceAndDelete(t *testing.T, s objectstore.Store) {
	const key = "replace/a b+c=%41&é"
	for _, data := range []string{"the first version", "second"} {
		Put(t, s, key, []byte(data))
		if got, err := objectstore.ReadAll(t.Context(), s, key, 100); string(got) != data || err != nil {
			t.Errorf("read %q, %v; want %q", got, err, data)
		}
	}
	if _, err := objectstore.ReadAll(t.Context(), s, key, 5); err == nil {
		t.Error("ReadAll ignored its limit")
	}
	if got := List(t, s, "replace/"); !maps.Equal(got, map[string]int64{key: 6}) {
		t.Errorf("listed %v", got)
	}
	for range 2 {
		if err := s.Delete(t.Context(), key); err != nil {
			t.Error(err)
		}
		expectMissing(t, s, key)
	}
}

func expectMissing(t *testing.T, s objectstore.Store, key string) {
	t.Helper()
	if _, err := s.Stat(t.Context(), key); !errors.Is(err, objectstore.ErrNotFound) {
		t.Errorf("Stat(%s): %v, want ErrNotFound", key, err)
	}
	if _, err := s.Get(t.Context(), key, 0, 1); !errors.Is(err, objectstore.ErrNotFound) {
		t.Errorf("Get(%s): %v, want ErrNotFound", key, err)
	}
}

func testList(t *testing.T, s objectstore.Store) {
	all := map[string]int64{"list/t-1/a": 1, "list/t-1/deep/er/b": 2, "list/t-1-0/a": 3, "list/t-10/a": 0, "list/z": 5}
	for key, size := range all {
		Put(t, s, key, Data(int(size)))
	}
	for _, prefix := range []string{"list/", "list/t-1/", "list/t-1/deep/", "list/t/", "absent/"} {
		want := maps.Clone(all)
		maps.DeleteFunc(want, func(key string, _ int64) bool { return !strings.HasPrefix(key, prefix) })
		if got := List(t, s, prefix); !maps.Equal(got, want) {
			t.Errorf("List(%s) = %v, want %v", prefix, got, want)
		}
	}
	if err := firstListError(t.Context(), s, "list/t-1"); err == nil {
		t.Error("List accepted a prefix without a final slash")
	}
	for object, err := range s.List(t.Context(), "list/") {
		if err = errors.Join(err, s.Delete(t.Context(), object.Key)); err != nil {
			t.Fatal(err)
		}
	}
	if left := List(t, s, "list/"); len(left) > 0 {
		t.Errorf("deleting during a listing left %v", left)
	}
}

func firstListError(ctx context.Context, s objectstore.Store, prefix string) error {
	for _, err := range s.List(ctx, prefix) {
		return err
	}
	return nil
}

// failingReader returns err after it has delivered a number of bytes.
type failingReader struct {
	remaining int
	err       error
}

func (r *failingReader) ReadAt(p []byte, _ int64) (int, error) {
	r.remaining -= len(p)
	if r.remaining < 0 {
		return 0, r.err
	}
	clear(p)
	return len(p), nil
}

// A Put whose source fails, in any pass over it, returns that error and stores nothing.
func testFailedSource(t *testing.T, s objectstore.Store) {
	const size = 3 << 20
	failure := errors.New("the source failed")
	for _, failAfter := range []int{0, size / 2, size * 3 / 2} {
		for _, cause := range []error{failure, io.EOF} {
			key := fmt.Sprint("failed/", failAfter)
			source := &failingReader{failAfter, cause}
			err := s.Put(t.Context(), key, source, size)
			if source.remaining >= 0 && err == nil { // the store reads only once
				continue
			}
			hidesCause := cause == failure && !errors.Is(err, failure)
			if err == nil || errors.Is(err, objectstore.ErrUnavailable) || hidesCause {
				t.Errorf("Put with %q after %d bytes: %v", cause, failAfter, err)
			}
			expectMissing(t, s, key)
		}
	}
}

func testCanceled(t *testing.T, s objectstore.Store) {
	const key = "canceled/a"
	Put(t, s, key, []byte("a"))
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	_, statErr := s.Stat(ctx, key)
	for operation, err := range map[string]error{
		"put":    objectstore.PutBytes(ctx, s, key, []byte("bb")),
		"get":    objectstore.ReadAt(ctx, s, key, make([]byte, 1), 0),
		"stat":   statErr,
		"delete": s.Delete(ctx, key),
		"list":   firstListError(ctx, s, "canceled/"),
	} {
		if !errors.Is(err, context.Canceled) {
			t.Errorf("%s: %v, want context.Canceled", operation, err)
		}
	}
}

// Writers are not disturbed by others that empty the same folder.
func testConcurrent(t *testing.T, s objectstore.Store) {
	const workers = 4
	err := env.Real().Parallel("writer", workers /* calls */, workers /* at a time */, func(worker int) error {
		for i := range 10 {
			key := fmt.Sprintf("concurrent/folder/%d-%d", worker, i)
			data := Data(1000 + worker)
			err := objectstore.PutBytes(t.Context(), s, key, data)
			got, readErr := objectstore.ReadAll(t.Context(), s, key, 2000)
			if err = errors.Join(err, readErr, s.Delete(t.Context(), key)); err != nil {
				return err
			}
			if !bytes.Equal(got, data) {
				return fmt.Errorf("%s has %d wrong bytes", key, len(got))
			}
		}
		return nil
	})
	if err != nil {
		t.Error(err)
	}
}
