//go:build !linux

package env

import (
	"errors"
	"io"
)

// DirectReader returns f, because direct I/O is not supported on this platform.
func DirectReader(f File) io.ReaderAt { return f }

// BypassPageCache does nothing on this platform. On Linux it makes a file bypass the page cache.
func BypassPageCache(File) {}

// DirectMemory returns n bytes, and a function that frees them. On Linux they are aligned for BypassPageCache.
func DirectMemory(n int) (b []byte, free func()) { return make([]byte, n), func() {} }

// Resident returns true, because page cache residency is unknown on this platform.
func Resident(File, int64, int) bool { return true }

// DirectBuffer is a stub on platforms without direct I/O support.
type DirectBuffer struct{}

// Load fails with errors.ErrUnsupported.
func (*DirectBuffer) Load(File, int64, int) ([]byte, error) { return nil, errors.ErrUnsupported }

// Prefetch does nothing on this platform. On Linux it reads a range into the page cache.
func Prefetch(File, int64, int) {}

// SetReadAhead does nothing on this platform.
func SetReadAhead(File, bool) {}

// DropCachedPages does nothing on this platform.
func DropCachedPages(File) {}

// DeviceID returns 0, because the file's device is unknown on this platform.
func DeviceID(File) uint64 { return 0 }
