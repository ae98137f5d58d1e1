package subject

import (
	"errors"
	"path/filepath"
	"testing"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/store/journal"
)

// WriteTinyJournal durably creates the log directory dir with a ring that wraps, and is often full, under any
// load. No broker may run there yet.
func WriteTinyJournal(t testing.TB, dir string) {
	t.Helper()
	fsys, ring := env.Real().FS, make([]byte, 256<<10)
	err := errors.Join(fsys.MkdirAll(dir), fsys.SyncDir(filepath.Dir(dir)))
	if err := errors.Join(err, env.WriteFile(fsys, dir, journal.RingName, ring)); err != nil {
		t.Fatal(err)
	}
}
