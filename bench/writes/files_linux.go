package writes

import (
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// deviceBytesWritten returns what the block devices of some directories have written so far. A device that
// several of them share counts once.
func deviceBytesWritten(dirs []string) (total int64, err error) {
	const sectorsField, sectorBytes = 6, 512 // see Documentation/block/stat.rst of Linux
	isCounted := map[string]bool{}
	for _, dir := range dirs {
		var st unix.Stat_t
		if err := unix.Stat(dir, &st); err != nil {
			return 0, fmt.Errorf("find the device of %s: %w", dir, err)
		}
		path := fmt.Sprintf("/sys/dev/block/%d:%d/stat", unix.Major(st.Dev), unix.Minor(st.Dev))
		if _, err := os.Stat(path); err != nil || isCounted[path] { // Btrfs and overlays name no device
			continue
		}
		isCounted[path] = true
		fields, err := readNumbers(path, "" /* prefix */, sectorsField+1)
		if err != nil {
			return 0, err
		}
		total += fields[sectorsField] * sectorBytes
	}
	return total, nil
}

// evict removes the clean pages of a file from the page cache.
func evict(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	return unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED)
}
