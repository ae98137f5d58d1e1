package disk

import (
	"errors"
	"fmt"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/moldau/moldau/streams/state"
)

// checkFreeSpace returns state.ErrNoSpace if fewer than bytes are free in dir. Pebble must not run
// into a full disk: it retries a table write forever without backoff, and a failed WAL or manifest
// write is fatal.
func checkFreeSpace(fs vfs.FS, dir string, bytes uint64) error {
	disk, err := fs.GetDiskUsage(dir)
	if errors.Is(err, vfs.ErrUnsupported) {
		return nil
	} else if err != nil {
		return err
	}
	if disk.AvailBytes < bytes {
		return fmt.Errorf("%w: %d MiB are free and %d MiB needed; free up space or use a directory on another disk",
			state.ErrNoSpace,
			disk.AvailBytes>>20, (bytes+1<<20-1)>>20 /* rounded up */)
	}
	return nil
}

// checkSpaceToOpen creates dir and checks that Pebble has space to flush the existing WAL files and
// start a new one.
func checkSpaceToOpen(fs vfs.FS, dir string) error {
	if err := fs.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	names, err := fs.List(dir)
	if err != nil {
		return err
	}
	need := uint64(memTableBytes)
	for _, name := range names {
		if !strings.HasSuffix(name, ".log") {
			continue
		}
		log, err := fs.Stat(fs.PathJoin(dir, name))
		if err != nil {
			return err
		}
		need += uint64(log.Size())
	}
	return checkFreeSpace(fs, dir, need)
}
