package storetest

import (
	"bytes"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/moldau/moldau/internal/store/objectstore"
)

// RunBucket is Run with the further operations of a bucket.
func RunBucket(t *testing.T, b objectstore.Bucket) {
	Run(t, b)
	t.Run("Create", func(t *testing.T) { testCreate(t, b) })
	t.Run("Copy", func(t *testing.T) { testCopy(t, b) })
	t.Run("Folders", func(t *testing.T) { testFolders(t, b) })
}

func testCreate(t *testing.T, b objectstore.Bucket) {
	const key = "create/a"
	if err := b.Create(t.Context(), key, []byte("first")); err != nil {
		t.Fatal(err)
	}
	if err := b.Create(t.Context(), key, []byte("second")); !errors.Is(err, objectstore.ErrExists) {
		t.Errorf("the second Create: %v, want ErrExists", err)
	}
	if got, err := objectstore.ReadAll(t.Context(), b, key, 10); string(got) != "first" {
		t.Errorf("read %q, %v", got, err)
	}
}

func testCopy(t *testing.T, b objectstore.Bucket) {
	const from, to = "copy/from/a b", "copy/to/a b"
	data := Data(3 << 20)
	Put(t, b, from, data)
	if err := errors.Join(b.Copy(t.Context(), from, to), b.Delete(t.Context(), from)); err != nil {
		t.Fatal(err)
	}
	if got, err := objectstore.ReadAll(t.Context(), b, to, int64(len(data))); !bytes.Equal(got, data) {
		t.Errorf("the copy has %d wrong bytes, error %v", len(got), err)
	}
	if err := b.Copy(t.Context(), from, "copy/again"); !errors.Is(err, objectstore.ErrNotFound) {
		t.Errorf("Copy of a missing object: %v, want ErrNotFound", err)
	}
}

func testFolders(t *testing.T, b objectstore.Bucket) {
	for _, key := range []string{"top-1/a", "top-1/b", "top-2/deep/a", "top-file"} {
		Put(t, b, key, []byte("a"))
	}
	got, err := b.Folders(t.Context())
	got = slices.DeleteFunc(got, func(name string) bool { return !strings.HasPrefix(name, "top") })
	slices.Sort(got)
	if !slices.Equal(got, []string{"top-1", "top-2"}) || err != nil {
		t.Errorf("Folders = %q, %v", got, err)
	}
}
