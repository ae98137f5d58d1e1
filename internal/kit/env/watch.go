package env

import (
	"errors"
	"io/fs"
	"syscall"
)

// Watch is fsys with failed hearing of each change of the disk that failed, and full of each that found no space, before the
// call returns: whoever learns of a failure from the call knows that failed has run. Names that are absent, taken
// (by a directory that is not empty, too) or too long, files that are closed, and too many open ones are the caller's affair and none of the disk's. A sync without space has lost what it was
// to write, and counts as failed. Both may be called from any goroutine, and must not block.
func Watch(fsys FS, onFailure, onFull func(error)) FS {
	return watchedFS{fsys, watcher{onFailure, onFull}}
}

type watcher struct{ onFailure, onFull func(error) }

// observeWrite hears the outcome of a change and returns it.
func (w watcher) observeWrite(err error) error {
	switch {
	case err == nil:
	case NoSpace(err):
		w.onFull(err)
	default:
		w.observeSync(err)
	}
	return err
}

// observeSync is changed for a sync.
func (w watcher) observeSync(err error) error {
	if err == nil {
		return nil
	}
	for _, benign := range [...]error{fs.ErrNotExist, fs.ErrExist, fs.ErrClosed, syscall.ENAMETOOLONG, syscall.EMFILE, syscall.ENFILE} {
		if errors.Is(err, benign) {
			return err
		}
	}
	w.onFailure(err)
	return err
}

type watchedFS struct {
	FS
	watcher
}

func (w watchedFS) Create(name string) (File, error) { return w.watch(w.FS.Create(name)) }

func (w watchedFS) Open(name string) (File, error) {
	f, err := w.FS.Open(name)
	if err != nil {
		return nil, err
	}
	return &watchedFile{f, w.watcher}, nil
}

func (w watchedFS) watch(f File, err error) (File, error) {
	if w.observeWrite(err) != nil {
		return nil, err
	}
	return &watchedFile{f, w.watcher}, nil
}

func (w watchedFS) Rename(from, to string) error { return w.observeWrite(w.FS.Rename(from, to)) }
func (w watchedFS) Remove(name string) error     { return w.observeWrite(w.FS.Remove(name)) }
func (w watchedFS) RemoveAll(name string) error  { return w.observeWrite(w.FS.RemoveAll(name)) }
func (w watchedFS) MkdirAll(dir string) error    { return w.observeWrite(w.FS.MkdirAll(dir)) }
func (w watchedFS) SyncDir(dir string) error     { return w.observeSync(w.FS.SyncDir(dir)) }

func (w watchedFS) OpenVolume(dir string) (Volume, error) {
	v, err := w.FS.OpenVolume(dir)
	if err != nil {
		return nil, err
	}
	return watchedVolume{v, w.watcher}, nil
}

type watchedVolume struct {
	Volume
	watcher
}

func (v watchedVolume) Sync() error { return v.observeSync(v.Volume.Sync()) }

type watchedFile struct {
	File
	watcher
}

func (f *watchedFile) WriteAt(p []byte, off int64) (int, error) {
	n, err := f.File.WriteAt(p, off)
	return n, f.observeWrite(err)
}

func (f *watchedFile) Truncate(size int64) error { return f.observeWrite(f.File.Truncate(size)) }
func (f *watchedFile) Sync() error               { return f.observeSync(f.File.Sync()) }

// Unwrap is the file that is watched.
func (f *watchedFile) Unwrap() File { return f.File }
