package logdir_test

import (
	"errors"
	"io"
	"testing"

	"github.com/moldau/moldau/internal/kit/env/memfs"
	. "github.com/moldau/moldau/internal/store/logdir"
)

// A directory cannot be opened until it is fully populated. Populating it again starts from
// scratch, and a finished directory is never emptied.
func TestPopulate(t *testing.T) {
	fsys := memfs.New()
	d, err := BeginPopulate(fsys, "/data", "populate")
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(d.Claim(testIdentity), fsys.MkdirAll("/data/orders-0"), d.Close()); err != nil {
		t.Fatal(err)
	}
	fsys = fsys.Crash(memfs.All, 0)
	_, err = Open(fsys, "/data")
	wantError(t, err, "/data", "is not complete", "populate", "run it again")
	if !errors.Is(err, ErrForeign) {
		t.Error("the error does not wrap ErrForeign")
	}
	if d, err = BeginPopulate(fsys, "/data", "populate again"); err != nil {
		t.Fatal(err)
	}
	if _, ok := d.Identity(); ok {
		t.Error("the directory kept the identity of the interrupted attempt")
	}
	if ps, err := d.Partitions(); err != nil || len(ps) > 0 {
		t.Errorf("the directory kept the partitions of the interrupted attempt: %v, %v", ps, err)
	}
	if err := errors.Join(d.Claim(testIdentity), d.FinishPopulate(), d.Close()); err != nil {
		t.Fatal(err)
	}
	fsys = fsys.Crash(memfs.None, 0)
	if d, err = Open(fsys, "/data"); err != nil {
		t.Fatal(err)
	}
	if err := d.Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := BeginPopulate(fsys, "/data", "populate"); !errors.Is(err, ErrNotEmpty) {
		t.Errorf("populating a finished directory: %v, want ErrNotEmpty", err)
	}
	d, err = Inspect(fsys, "/data")
	if err != nil {
		t.Fatal(err)
	}
	if id, ok := d.Identity(); !ok || id != testIdentity {
		t.Errorf("identity is %+v, want the claimed one", id)
	}
}

// filledBeforeLock is a file system on which another process writes just before the lock is taken.
type filledBeforeLock struct{ *memfs.FS }

func (f filledBeforeLock) Lock(name string) (io.Closer, error) {
	if err := f.MkdirAll("/data/orders-0"); err != nil {
		return nil, err
	}
	return f.FS.Lock(name)
}

func TestPopulateKeepsADirectoryThatWasFilledMeanwhile(t *testing.T) {
	if _, err := BeginPopulate(filledBeforeLock{memfs.New()}, "/data", "populate"); !errors.Is(err, ErrNotEmpty) {
		t.Errorf("got %v, want ErrNotEmpty", err)
	}
}
