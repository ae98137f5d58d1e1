//go:build !linux

package env

import (
	"errors"
	"io"
)

// DirectReader returns f, because direct I/O is not supported on this platform.
func DirectReader(f File) io.ReaderAt { return f }

// Resident returns true, because page cache residency is unknown on this platform.
func Resident(File, int64, int) bool { return true }

// DirectBuffer is a stub on platforms without direct I/O support.
type DirectBuffer struct{}

// Load fails with errors.ErrUnsupported.
func (*DirectBuffer) Load(File, int64, int) ([]byte, error) { return nil, errors.ErrUnsupported }
