package env

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"time"
)

const separator = string(os.PathSeparator)

// OS is the FS of the operating system.
type OS struct{}

func (OS) Create(name string) (File, error) {
	return open(name, os.O_RDWR|os.O_CREATE|os.O_EXCL)
}

func (OS) Open(name string) (File, error) { return open(name, os.O_RDWR) }

func (OS) OpenRead(name string) (File, error) { return open(name, os.O_RDONLY) }

func open(name string, flag int) (File, error) {
	f, err := openFile(name, flag)
	if err != nil {
		return nil, err
	}
	return OSFile{f}, nil
}

// ReadOnlyOS is an OS on which all modifications fail, for inspection tools.
type ReadOnlyOS struct{ OS }

var errReadOnly = errors.New("file system is opened read-only")

func (ReadOnlyOS) Open(name string) (File, error)   { return open(name, os.O_RDONLY) }
func (ReadOnlyOS) Create(name string) (File, error) { return nil, readOnlyError("create", name) }
func (ReadOnlyOS) Link(from, _ string) error        { return readOnlyError("link", from) }
func (ReadOnlyOS) Rename(from, _ string) error      { return readOnlyError("rename", from) }
func (ReadOnlyOS) Remove(name string) error         { return readOnlyError("remove", name) }
func (ReadOnlyOS) RemoveAll(name string) error      { return readOnlyError("remove", name) }
func (ReadOnlyOS) MkdirAll(dir string) error        { return readOnlyError("mkdir", dir) }

func (ReadOnlyOS) SetModTime(name string, _ time.Time) error { return readOnlyError("chtimes", name) }

// Lock locks an existing file. It returns fs.ErrNotExist instead of creating one.
func (ReadOnlyOS) Lock(name string) (io.Closer, error) {
	f, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	if err := lockFile(f); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

func readOnlyError(op, name string) error { return &fs.PathError{Op: op, Path: name, Err: errReadOnly} }

func (OS) Link(from, to string) error                { return os.Link(from, to) }
func (OS) Rename(from, to string) error              { return rename(from, to) }
func (OS) Remove(name string) error                  { return os.Remove(name) }
func (OS) RemoveAll(name string) error               { return os.RemoveAll(name) }
func (OS) MkdirAll(dir string) error                 { return os.MkdirAll(dir, 0o755) }
func (OS) ReadDir(dir string) ([]fs.DirEntry, error) { return os.ReadDir(dir) }
func (OS) Stat(name string) (fs.FileInfo, error)     { return os.Stat(name) }

func (OS) SetModTime(name string, t time.Time) error { return os.Chtimes(name, time.Time{}, t) }

func (OS) SyncDir(dir string) error { return syncDir(dir) }

func (OS) Space(dir string) (total, free int64, err error) { return space(dir) }

// OpenVolume opens the mounted file system that holds dir, so that one call can sync all its files.
func (OS) OpenVolume(dir string) (Volume, error) { return openVolume(dir) }

func (OS) FindDevice(dir string) Device { return findDevice(dir) }

// RingBytes returns 64 MiB, which a small cloud volume reads in half a second, or less on a volume below 4 GiB.
// It returns 0 for a file system in memory.
func (OS) RingBytes(dir string) int64 {
	const bytesMin, bytesMax, partsOfVolume = 64 << 10, 64 << 20, 64
	if isInMemory(dir) {
		return 0
	}
	total, _, err := space(dir)
	if err != nil {
		return bytesMax
	}
	return min(max(total/partsOfVolume, bytesMin), bytesMax)
}

func (OS) Lock(name string) (io.Closer, error) {
	f, err := os.OpenFile(name, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	if err := lockFile(f); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// OSFile is a File backed by an *os.File, which is exposed for sendfile.
type OSFile struct{ *os.File }

// Sync makes the content durable, along with the metadata needed to read it. After a failure, reads show
// what the disk has. Otherwise the next start would find the lost bytes in the page cache, and trust them.
func (o OSFile) Sync() error {
	err := syncContent(o.File)
	if err != nil {
		DropCachedPages(o)
	}
	return err
}

func (o OSFile) Size() (int64, error) {
	info, err := o.Stat()
	if err != nil {
		return 0, err
	}
	return info.Size(), nil
}
