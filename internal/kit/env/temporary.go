package env

import (
	"errors"
	"io/fs"
)

// Temporary is an FS for data that need not survive a power loss. Its syncs succeed without touching the disk.
type Temporary struct{ FS }

// Create implements FS.
func (t Temporary) Create(name string) (File, error) { return asTemporary(t.FS.Create(name)) }

// Open implements FS.
func (t Temporary) Open(name string) (File, error) { return asTemporary(t.FS.Open(name)) }

// SyncDir implements FS.
func (Temporary) SyncDir(string) error { return nil }

// OpenVolume implements FS.
func (Temporary) OpenVolume(dir string) (Volume, error) {
	return nil, &fs.PathError{Op: "sync volume", Path: dir, Err: errors.ErrUnsupported}
}

// RingBytes implements FS.
func (Temporary) RingBytes(string) int64 { return 0 }

type temporaryFile struct{ File }

func asTemporary(f File, err error) (File, error) {
	if err != nil {
		return nil, err
	}
	return temporaryFile{f}, nil
}

func (temporaryFile) Sync() error { return nil }

// Unwrap returns the underlying file.
func (f temporaryFile) Unwrap() File { return f.File }
