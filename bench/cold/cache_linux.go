package cold

import (
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// syncDisks writes back all dirty pages, which cannot be evicted from the page cache until then.
func syncDisks() { unix.Sync() }

// evict drops files from the page cache. It fails if more than 2% of their bytes remain.
func evict(names []string) error {
	for _, name := range names {
		f, err := os.Open(name)
		if err != nil {
			return err
		}
		err = unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED)
		_ = f.Close() // read-only
		if err != nil {
			return fmt.Errorf("evict %s from the page cache: %w", name, err)
		}
	}
	cached, size, err := cachedBytes(names)
	if err == nil && cached > size/50 { // 2%
		err = fmt.Errorf("%d of %d MiB stay in the page cache: is the directory on a disk?", cached>>20, size>>20)
	}
	return err
}

// cachedBytes returns how many bytes of the files are in the page cache, and their total size.
func cachedBytes(names []string) (cached, size int64, err error) {
	for _, name := range names {
		f, err := os.Open(name)
		if err != nil {
			return 0, 0, err
		}
		var found unix.Cachestat_t
		err = unix.Cachestat(uint(f.Fd()), &unix.CachestatRange{}, &found, 0) // the whole file
		if errors.Is(err, unix.ENOSYS) {
			err = fmt.Errorf("page cache statistics require Linux 6.5 or later: %w", err)
		}
		s, statErr := f.Stat()
		_ = f.Close() // read-only
		if err = errors.Join(err, statErr); err != nil {
			return 0, 0, fmt.Errorf("get page cache statistics of %s: %w", name, err)
		}
		cached += int64(found.Cache) * int64(os.Getpagesize())
		size += s.Size()
	}
	return cached, size, nil
}
