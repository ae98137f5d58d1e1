package objectstore_test

import (
	"errors"
	"io/fs"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/env/memfs"
	"github.com/moldau/moldau/internal/store/objectstore"
	"github.com/moldau/moldau/internal/store/objectstore/storetest"
)

func openFile(t *testing.T, fsys env.FS, root string) objectstore.Store {
	t.Helper()
	e := env.Real()
	e.FS = fsys
	s, err := objectstore.Open(e, "file://"+root, objectstore.Options{})
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func TestFileContract(t *testing.T) {
	t.Run("OS", func(t *testing.T) {
		storetest.Run(t, openFile(t, env.OS{}, "/"+strings.TrimPrefix(filepath.ToSlash(t.TempDir()), "/")))
	})
	t.Run("memfs", func(t *testing.T) { storetest.Run(t, openFile(t, memfs.NewLikeWindows(), "/new/root")) })
}

// After a power loss at any write, an object is complete or absent, and it exists if Put succeeded.
// A later Put removes the incomplete file.
func TestFileCrashAnywhere(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const root, key, content = "/new/root", "a/b/key", "content"
		for at, done := 0, false; !done; at++ {
			fsys, changes := memfs.NewLikeWindows(), 0
			fsys.SetHook(func(op memfs.Op) error {
				if op.Changes() {
					changes++
					if changes > at {
						return errors.New("crash")
					}
				}
				return nil
			})
			done = objectstore.PutBytes(t.Context(), openFile(t, fsys, root), key, []byte(content)) == nil
			time.Sleep(24 * time.Hour)
			for _, keep := range memfs.Keeps {
				after := fsys.Crash(keep, uint64(at))
				s := openFile(t, after, root)
				got, err := objectstore.ReadAll(t.Context(), s, key, 100)
				if string(got) != content && (done || !errors.Is(err, objectstore.ErrNotFound)) {
					t.Errorf("change %d, %v: read %q, %v", at, keep, got, err)
				}
				if listed := storetest.List(t, s, ""); len(listed) != min(len(got), 1) {
					t.Errorf("change %d, %v: listed %v", at, keep, listed)
				}
				storetest.Put(t, s, "other", nil)
				if left, err := after.ReadDir(root + "/.incomplete"); len(left) > 0 || err != nil {
					t.Errorf("change %d, %v: incomplete files %v, %v", at, keep, left, err)
				}
			}
		}
	})
}

// An unmounted volume does not look like an empty store, and nothing is written in its place.
func TestFileRootDisappears(t *testing.T) {
	fsys := memfs.NewLikeWindows()
	s := openFile(t, fsys, "/root")
	storetest.Put(t, s, "a/key", nil)
	if err := fsys.Rename("/root", "/elsewhere"); err != nil {
		t.Fatal(err)
	}
	_, err := s.Stat(t.Context(), "a/key")
	for i, err := range []error{
		err, s.Delete(t.Context(), "a/key"), objectstore.PutBytes(t.Context(), s, "b", nil),
		objectstore.Check(t.Context(), s, "1"),
	} {
		if !errors.Is(err, objectstore.ErrNoBucket) {
			t.Errorf("operation %d: %v", i, err)
		}
	}
}

func TestFilePermission(t *testing.T) {
	fsys := memfs.NewLikeWindows()
	fsys.SetHook(func(memfs.Op) error { return fs.ErrPermission })
	err := objectstore.Check(t.Context(), openFile(t, fsys, "/root"), "1")
	if !errors.Is(err, objectstore.ErrPermission) {
		t.Error(err)
	}
}

func TestInvalidKeys(t *testing.T) {
	s := openFile(t, memfs.NewLikeWindows(), "/root")
	for _, key := range []string{"", ".", "/a", "a/", "a//b", "../a", `a\b`, strings.Repeat("a", 256)} {
		if err := objectstore.PutBytes(t.Context(), s, key, nil); err == nil {
			t.Errorf("Put accepted the key %q", key)
		}
	}
}

func TestParseURL(t *testing.T) {
	const host = "acme.dfs.core.windows.net"
	for url, want := range map[string]objectstore.Location{
		"s3://bucket":           {Scheme: "s3", Bucket: "bucket"},
		"s3://bucket/":          {Scheme: "s3", Bucket: "bucket"},
		"s3://bucket/a/b":       {Scheme: "s3", Bucket: "bucket", Path: "a/b/"},
		"s3://bucket/a/":        {Scheme: "s3", Bucket: "bucket", Path: "a/"},
		"file:///mnt/a%20b/":    {Path: filepath.FromSlash("/mnt/a b")},
		"file://relative/path":  {},
		"file:///":              {},
		"/mnt/path":             {},
		"s3://host:9000/bucket": {},
		"s3://bucket/a/../b":    {},
		"s3://id:secret@bucket": {},
		"gs://bucket/a":         {Scheme: "gs", Bucket: "bucket", Path: "a/"},

		"abfss://logs@" + host + "/a":           {Scheme: "abfss", Bucket: "logs", Host: host, Path: "a/"},
		"abfss://" + host + "/a":                {},
		"abfss://logs:secret@" + host:           {},
		"abfss://logs@" + host + "?sig=secret":  {},
		"abfss://logs@" + host + ".example.com": {},
	} {
		got, err := objectstore.ParseURL(url)
		if got != want || (err != nil) != (want == objectstore.Location{}) ||
			(err != nil && strings.Contains(err.Error(), "secret")) {
			t.Errorf("ParseURL(%s) = %+v, %v", url, got, err)
		}
	}
}
