//go:build !linux

package cold

import "errors"

var errSystem = errors.New("page cache statistics require Linux 6.5 or later")

func syncDisks() {}

func evict([]string) error { return errSystem }

func cachedBytes([]string) (in, size int64, err error) { return 0, 0, errSystem }
