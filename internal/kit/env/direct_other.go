//go:build !linux

package env

import (
	"errors"
	"io"
)

// Cold returns a reader of f that leaves the page cache as it finds it; this system offers none.
func Cold(f File) io.ReaderAt { return f }

// Resident would report whether bytes of f are in the page cache; this system does not tell.
func Resident(File, int64, int) bool { return true }

// ColdBuffer would be memory into which files are read past the page cache.
type ColdBuffer struct{}

// Load fails with errors.ErrUnsupported.
func (*ColdBuffer) Load(File, int64, int) ([]byte, error) { return nil, errors.ErrUnsupported }
