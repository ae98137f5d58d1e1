package subject

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/moldau/moldau/internal/store/journal"
)

// WriteTinyJournal gives the log directory dir a ring that wraps, and is often full, under any load. No broker
// may run there yet.
func WriteTinyJournal(t testing.TB, dir string) {
	t.Helper()
	const ringBytes = 256 << 10
	err := os.MkdirAll(dir, 0o750)
	var ring *os.File
	if err == nil {
		ring, err = os.Create(filepath.Join(dir, journal.RingName))
	}
	if err == nil {
		_, err = ring.Write(make([]byte, ringBytes))
		err = errors.Join(err, ring.Sync(), ring.Close())
	}
	if err != nil {
		t.Fatal(err)
	}
}
