package disk

import (
	"errors"
	"fmt"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/moldau/moldau/streams/state"
)

// checkFreeSpace returns an ErrNoSpace where less than so much is free on the disk of a directory. It comes before Pebble needs it: that tries again for ever
// to write a table, without a pause, and ends with a log or a manifest that it cannot write.
func checkFreeSpace(fs vfs.FS, dir string, bytes uint64) error {
	disk, err := fs.GetDiskUsage(dir)
	if errors.Is(err, vfs.ErrUnsupported) {
		return nil
	} else if err != nil {
		return err
	}
	if disk.AvailBytes < bytes {
		return fmt.Errorf("%w: %d MiB are free and %d MiB needed; make room, or use a directory on another disk", state.ErrNoSpace,
			disk.AvailBytes>>20, (bytes+1<<20-1)>>20)
	}
	return nil
}

// checkSpaceToOpen is what it takes to open the engine in a directory: Pebble makes tables of what its log has, and begins another.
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
