//go:build !linux

package cold

import "errors"

// errSystem is the error of the functions that evict files from the page cache and measure their
// cached bytes, which exist only for Linux.
var errSystem = errors.New("page cache statistics require Linux 6.5 or later")

func syncDisks() {}

func evict([]string) error { return errSystem }

func cachedBytes([]string) (in, size int64, err error) { return 0, 0, errSystem }
