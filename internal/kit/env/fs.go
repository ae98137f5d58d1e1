package env

import (
	"errors"
	"io"
	"io/fs"
	"time"
)

// FS is the file system interface used by storage code. Names are OS paths. As in package os,
// errors match fs.ErrNotExist and fs.ErrExist.
//
// Only synced data is guaranteed to survive a power loss: File.Sync syncs a file's content, and
// SyncDir syncs the creation, renaming and removal of directory entries.
type FS interface {
	// Create creates a file for reading and writing. It fails with fs.ErrExist if the file exists.
	Create(name string) (File, error)
	// Open opens an existing file for reading and writing.
	Open(name string) (File, error)
	// OpenRead opens an existing file read-only.
	OpenRead(name string) (File, error)
	// Link creates to as a hard link to from. It fails with fs.ErrExist if to exists.
	Link(from, to string) error
	// Rename replaces to if that is a file. Open files may be renamed and removed, but on Windows a
	// directory that has any fails with ErrInUse.
	Rename(from, to string) error
	Remove(name string) error
	// RemoveAll removes name recursively. It succeeds if name does not exist.
	RemoveAll(name string) error
	MkdirAll(dir string) error
	// ReadDir lists a directory, sorted by name. On Windows, the size and the time in the entry of an
	// open file may be outdated; those of Stat are not.
	ReadDir(dir string) ([]fs.DirEntry, error)
	Stat(name string) (fs.FileInfo, error)
	// SetModTime sets the modification time of a file. A crash may undo that.
	SetModTime(name string, t time.Time) error
	// SyncDir makes the entries of dir durable.
	SyncDir(dir string) error
	// Lock takes an exclusive lock on the named file, creating it if needed. It fails with
	// ErrLocked if the lock is held by this or another process. The lock is released by Close or
	// when the process exits.
	Lock(name string) (io.Closer, error)
	// Space returns the total size of dir's volume and the space available to this process, in
	// bytes. Neither includes the free space that is reserved for root.
	Space(dir string) (total, free int64, err error)
	// OpenVolume returns the volume that holds dir. It fails with errors.ErrUnsupported if the
	// system cannot sync a whole volume and report errors; the caller must then sync files
	// individually.
	OpenVolume(dir string) (Volume, error)
	// FindDevice returns the block device that holds dir, or nil if the system has no counters for it,
	// as for a network file system.
	FindDevice(dir string) Device
	// RingBytes returns a suitable size for a file in dir that is overwritten in a circle, to make syncs cheaper.
	// It is 0 if they cost nothing.
	RingBytes(dir string) int64
}

// Device returns the current counters of a block device, or zeros if they cannot be read. It does not
// wait for the device.
type Device func() DeviceCounters

// DeviceCounters holds the work that a block device has completed for all programs.
type DeviceCounters struct {
	Operations, Bytes int64         // of reads and writes
	Active            time.Duration // the time during which it had an operation in progress
}

// Volume is a mounted file system that can be synced as a whole.
type Volume interface {
	// Sync makes all earlier writes to the volume durable, both content and directory entries, from
	// any process. An error may stem from any file written since OpenVolume or the previous Sync,
	// and is reported only once. After an error, all previously unsynced data must be considered
	// lost.
	Sync() error
	// WriteBack writes the dirty pages in n bytes of the named file from byte off on, and waits for them.
	// That makes nothing durable. It reports no error, and hides none from the next sync of the file or
	// of the volume.
	WriteBack(name string, off, n int64)
	// DirtyBytes returns an upper bound of the data that Sync would have to write, for all programs.
	// Linux counts it only for all volumes together. It is math.MaxInt64 if it is unknown.
	DirtyBytes() int64
	io.Closer
}

// ErrLocked is returned by FS.Lock if the lock is already held.
var ErrLocked = errors.New("locked by another process")

// ErrInUse is returned by FS.Rename on Windows while some process has a file open that prevents the
// rename. Nothing has changed, and the call may be retried.
var ErrInUse = errors.New("a file is in use")

// File is an open file. ReadAt and WriteAt may be called concurrently.
type File interface {
	io.ReaderAt
	io.WriterAt
	io.Closer
	Name() string
	Size() (int64, error)
	Truncate(size int64) error
	// Sync makes the content durable. After an error the unsynced bytes are lost, so it must not be
	// retried.
	Sync() error
}

// ReadFile returns the content of a file. It fails if the file is larger than limit bytes.
func ReadFile(fsys FS, name string, limit int64) ([]byte, error) {
	f, err := fsys.OpenRead(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	size, err := f.Size()
	if err != nil {
		return nil, err
	}
	if size > limit {
		return nil, &fs.PathError{Op: "read", Path: name, Err: ErrFileTooLarge}
	}
	b := make([]byte, size)
	n, err := f.ReadAt(b, 0)
	endsAtEOF := errors.Is(err, io.EOF) && n == len(b) // ReadAt may return io.EOF with the last byte
	if err != nil && !endsAtEOF {
		return nil, err
	}
	return b, nil
}

// ErrFileTooLarge means that a file exceeds the limit given to ReadFile.
var ErrFileTooLarge = errors.New("file exceeds the size limit")

// WriteFile atomically replaces the named file in dir: it writes and syncs a temporary file,
// renames it and syncs the directory. If the error satisfies NoSpace, which means a full volume or
// quota, the old content is intact, no extra space is used, and the call may be retried.
func WriteFile(fsys FS, dir, name string, data []byte) error {
	return ReplaceFile(fsys, dir, name, func(f io.WriterAt) error {
		_, err := f.WriteAt(data, 0)
		return err
	})
}

// ReplaceFile is like WriteFile for content that write produces piece by piece.
func ReplaceFile(fsys FS, dir, name string, write func(io.WriterAt) error) error {
	path := dir + separator + name
	tmp := path + ".tmp"
	if err := fsys.Remove(tmp); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	f, err := fsys.Create(tmp)
	if err != nil {
		return err
	}
	if err = write(f); err == nil {
		err = f.Sync()
	}
	if cerr := f.Close(); err == nil {
		err = cerr
	}
	if err == nil {
		err = fsys.Rename(tmp, path)
	}
	if err != nil {
		_ = fsys.Remove(tmp) // free its space; on failure, the next attempt or startup removes it
		return err
	}
	err = fsys.SyncDir(dir)
	if NoSpace(err) {
		err = errors.New(err.Error()) // hide NoSpace: a failed sync must not be retried
	}
	return err
}
