package disk

import (
	"fmt"
	"io"
	"log/slog"
	"sync"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// walFS is the file system that Pebble sees. Pebble knows two ways to commit: not to wait at all, where the last batches
// are still in memory when a process is killed, and to wait for a sync. Here a sync of its log does nothing, so a commit
// waits for the write alone. A log is synced when it is full and the next one begins, so that after a loss of power there
// is no hole between two of them.
type walFS struct {
	vfs.FS
	mu struct {
		sync.Mutex
		wal *walFile // the one that is written; nil if none is open
	}
}

const walCategory vfs.DiskWriteCategory = "pebble-wal" // Pebble's name for what it writes to its log

func (fs *walFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	return fs.wrap(category)(fs.FS.Create(name, category))
}

func (fs *walFS) ReuseForWrite(old, name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	return fs.wrap(category)(fs.FS.ReuseForWrite(old, name, category))
}

// Unwrap implements vfs.FS.
func (fs *walFS) Unwrap() vfs.FS { return fs.FS }

func (fs *walFS) wrap(category vfs.DiskWriteCategory) func(vfs.File, error) (vfs.File, error) {
	return func(f vfs.File, err error) (vfs.File, error) {
		if err != nil || category != walCategory {
			return f, err
		}
		fs.mu.Lock()
		defer fs.mu.Unlock()
		fs.mu.wal = &walFile{File: f, files: fs}
		return fs.mu.wal, nil
	}
}

// syncWAL syncs what was written to the log so far.
func (fs *walFS) syncWAL() error {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	if fs.mu.wal == nil {
		return nil
	}
	return fs.mu.wal.File.Sync()
}

type walFile struct {
	vfs.File
	files *walFS
}

func (f *walFile) Sync() error     { return nil }
func (f *walFile) SyncData() error { return nil }

func (f *walFile) Close() error {
	f.files.mu.Lock()
	defer f.files.mu.Unlock()
	if f.files.mu.wal == f {
		f.files.mu.wal = nil
	}
	if err := f.File.Sync(); err != nil {
		_ = f.File.Close()
		return err
	}
	return f.File.Close()
}

// fatalError is what Pebble cannot go on from, as a log that cannot be written.
type fatalError struct{ msg string }

func (f *fatalError) Error() string { return f.msg }

// logger is told by Pebble what it would end the process for. Here the engine breaks: a failure in Apply becomes its error,
// and all later ones; one in the background ends the process with a panic that says what it was, since nothing can be
// written any more and nobody is there to be told.
type logger struct {
	engine *Engine
	log    *slog.Logger
}

func (l logger) Infof(string, ...any) {}

func (l logger) Errorf(format string, args ...any) {
	l.log.Warn("state", "dir", l.engine.dir, "err", fmt.Sprintf(format, args...))
}

func (l logger) Fatalf(format string, args ...any) {
	f := &fatalError{fmt.Sprintf(format, args...)}
	l.engine.fatal.Store(f)
	panic(f)
}

func (e *Engine) recoverFatal(err *error) {
	switch f := recover().(type) {
	case nil:
	case *fatalError:
		*err = e.wrap(f)
	default:
		panic(f)
	}
}

// Lock implements vfs.FS. The system's own words do not say who has the directory.
func (f *walFS) Lock(name string) (io.Closer, error) {
	lock, err := f.FS.Lock(name)
	if err != nil {
		return nil, fmt.Errorf("it is open already, and each process needs a directory of its own: %w", err)
	}
	return lock, nil
}
