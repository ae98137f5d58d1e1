package disk

import (
	"errors"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/moldau/moldau/streams/state"
)

// TestFullDisk checks that Open and Apply fail cleanly on a full disk and succeed once there is
// space.
func TestFullDisk(t *testing.T) {
	t.Parallel()
	fs := vfs.NewMem()
	e := mustOpen(t, fs)
	var b state.Batch
	b.Set([]byte("k"), make([]byte, 3<<20))
	if err := e.Apply(&b); err != nil {
		t.Fatal(err)
	}
	if err := e.Close(); err != nil {
		t.Fatal(err)
	}
	fs.TestingSetDiskUsage(vfs.DiskUsage{AvailBytes: memTableBytes, TotalBytes: 1 << 30})
	_, err := open(fs, "state", Options{})
	if err == nil || !strings.Contains(err.Error(), "12 MiB are free and 16 MiB needed") ||
		!errors.Is(err, state.ErrNoSpace) {
		t.Fatalf("Open on a full disk: %v", err)
	}
	fs.TestingSetDiskUsage(vfs.DiskUsage{AvailBytes: 2 * memTableBytes, TotalBytes: 1 << 30})
	e = mustOpen(t, fs)
	if _, has, err := e.Get([]byte("k"), nil); !has || err != nil {
		t.Errorf("data was lost; err = %v", err)
	}
	b.Reset()
	b.Set([]byte("k"), nil)
	if err := e.Apply(&b); !errors.Is(err, state.ErrNoSpace) {
		t.Errorf("Apply on a full disk: %v", err)
	}
	if value, _, err := e.Get([]byte("k"), nil); len(value) == 0 || err != nil {
		t.Errorf("failed Apply changed the data; err = %v", err)
	}
	fs.TestingSetDiskUsage(vfs.DiskUsage{AvailBytes: 1 << 30, TotalBytes: 1 << 30})
	if err := e.Apply(&b); err != nil {
		t.Errorf("Apply with free space: %v", err)
	}
	if err := e.Close(); err != nil {
		t.Fatal(err)
	}
}
