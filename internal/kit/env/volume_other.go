//go:build !linux

package env

import (
	"errors"
	"io/fs"
	"os"
)

// syncContent makes the content of f durable. Only Linux uses the cheaper fdatasync.
func syncContent(f *os.File) error { return f.Sync() }

// openVolume fails, because syncing a whole volume is supported only on Linux.
func openVolume(dir string) (Volume, error) {
	return nil, &fs.PathError{Op: "sync volume", Path: dir, Err: errors.ErrUnsupported}
}

// StartWriteback does nothing on this platform. On Linux it starts to write the file's dirty pages.
func StartWriteback(File) {}

// findDevice returns nil, because only the counters of Linux are supported.
func findDevice(string) Device { return nil }

// Preallocates returns false. On Linux it recognizes XFS, which reserves space for growing files.
func Preallocates(string) bool { return false }

func isInMemory(string) bool { return false }

// Preallocated returns 0. On Linux it returns the space that a file occupies beyond its end.
func Preallocated(fs.FileInfo) int64 { return 0 }
