// Package memfs is an in-memory file system for tests that can simulate power loss and I/O errors.
//
// It tracks the visible state, the durable state and every change in between. File.Sync makes a
// file's content durable, and SyncDir a directory's entries. Crash returns the durable state plus a
// selectable subset of the unsynced changes.
package memfs

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/moldau/moldau/internal/kit/env"
)

// Op describes a file system call, for FS.SetHook.
type Op struct {
	// Kind is create, open, link, rename, remove, mkdir, syncdir, syncvolume, write, writeback, truncate,
	// sync or read.
	Kind string
	Name string
	To   string // of a link or a rename
	Off  int64  // of a read or write; for a truncate, the new size
	Len  int    // of a read or write
}

func (o Op) String() string {
	switch o.Kind {
	case "rename", "link":
		return fmt.Sprintf("%s %s %s", o.Kind, o.Name, o.To)
	case "write", "writeback", "read":
		return fmt.Sprintf("%s %s %d+%d", o.Kind, o.Name, o.Off, o.Len)
	}
	return o.Kind + " " + o.Name
}

// Changes reports whether the call can change the visible or durable state.
func (o Op) Changes() bool { return o.Kind != "read" && o.Kind != "open" && o.Kind != "writeback" }

// ShortWrite is an error that a hook returns to fail a write after its first N bytes.
type ShortWrite struct {
	N   int
	Err error
}

func (s ShortWrite) Error() string { return s.Err.Error() }
func (s ShortWrite) Unwrap() error { return s.Err }

// FS implements env.FS. It may be used by many goroutines.
type FS struct {
	// Capacity limits the total size of all files in bytes; 0 means no limit. A write that exceeds
	// it is partial and fails with ENOSPC.
	Capacity int64
	// SyncTime is how long a sync of a file, a directory or the volume takes before anything is
	// durable.
	SyncTime time.Duration
	// Now supplies modification times. If nil, they are the zero time.
	Now func() time.Time
	// LikeWindows makes names keep their letter case but match in any, and refuses to rename a
	// directory that has open files.
	LikeWindows bool
	// Device is the result of FindDevice for every directory. It may be nil.
	Device env.Device
	// DirtyBytes is the result of Volume.DirtyBytes.
	DirtyBytes atomic.Int64

	hook atomic.Pointer[func(Op) error] // nil without one

	mu     sync.Mutex
	root   *node           // a node is a file or a directory
	locked map[string]bool // the paths that Lock holds
	opened int             // the number of open files and volumes
}

var _ env.FS = (*FS)(nil)

// New returns an empty file system.
func New() *FS { return &FS{root: newDir(), locked: map[string]bool{}} }

// NewLikeWindows returns an empty file system with LikeWindows set.
func NewLikeWindows() *FS {
	f := New()
	f.LikeWindows = true
	return f
}

// Opened is the number of files that are open.
func (f *FS) Opened() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.opened
}

// SetHook makes hook run before each call of a kind that Op lists, and nil removes it. If it
// returns an error, the call fails with that error and has no effect, except as specified by
// ShortWrite. Calls may be in progress.
func (f *FS) SetHook(hook func(Op) error) {
	if hook == nil {
		f.hook.Store(nil)
		return
	}
	f.hook.Store(&hook)
}

func (f *FS) beforeOp(op Op) error {
	if hook := f.hook.Load(); hook != nil {
		if err := (*hook)(op); err != nil {
			return err
		}
	}
	isSync := op.Kind == "sync" || op.Kind == "syncdir" || op.Kind == "syncvolume"
	if isSync && f.SyncTime > 0 {
		time.Sleep(f.SyncTime)
	}
	return nil
}

func pathError(op, name string, err error) error { return &fs.PathError{Op: op, Path: name, Err: err} }

func split(name string) []string {
	name = strings.Trim(filepath.ToSlash(filepath.Clean(name)), "/")
	if name == "" || name == "." {
		return nil
	}
	return strings.Split(name, "/")
}

// parent returns the directory that contains name, or nil if it does not exist, and the last path
// element as that directory spells it.
func (f *FS) parent(name string) (*node, string) {
	parts := split(name)
	if len(parts) == 0 {
		return nil, ""
	}
	n := f.root
	for _, p := range parts[:len(parts)-1] {
		n = n.children[f.spelling(n, p)]
		if n == nil || !n.dir {
			return nil, ""
		}
	}
	return n, f.spelling(n, parts[len(parts)-1])
}

// spelling returns the entry of dir that name matches, or name if there is none.
func (f *FS) spelling(dir *node, name string) string {
	if !f.LikeWindows || dir.children[name] != nil {
		return name
	}
	for entry := range dir.children {
		if strings.EqualFold(entry, name) {
			return entry
		}
	}
	return name
}

func (f *FS) find(name string) *node {
	if len(split(name)) == 0 {
		return f.root
	}
	if dir, last := f.parent(name); dir != nil {
		return dir.children[last]
	}
	return nil
}

func (f *FS) now() time.Time {
	if f.Now == nil {
		return time.Time{}
	}
	return f.Now()
}

func (f *FS) Create(name string) (env.File, error) {
	if err := f.beforeOp(Op{Kind: "create", Name: name}); err != nil {
		return nil, pathError("create", name, err)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	dir, last := f.parent(name)
	if dir == nil {
		return nil, pathError("create", name, fs.ErrNotExist)
	}
	if dir.children[last] != nil {
		return nil, pathError("create", name, fs.ErrExist)
	}
	n := &node{modified: f.now()}
	// A dirChange maps names to their new nodes, or to nil for a removal. It is durable only after
	// a sync.
	dir.changeEntries(dirChange{last: n})
	f.opened++
	n.opened++
	return &file{fs: f, node: n, name: name}, nil
}

func (f *FS) Open(name string) (env.File, error) {
	if err := f.beforeOp(Op{Kind: "open", Name: name}); err != nil {
		return nil, pathError("open", name, err)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	n := f.find(name)
	if n == nil || n.dir {
		return nil, pathError("open", name, fs.ErrNotExist)
	}
	f.opened++
	n.opened++
	return &file{fs: f, node: n, name: name}, nil
}

// OpenRead opens a file whose writes fail.
func (f *FS) OpenRead(name string) (env.File, error) {
	opened, err := f.Open(name)
	if err == nil {
		opened.(*file).readOnly = true
	}
	return opened, err
}

// Link creates a hard link.
func (f *FS) Link(from, to string) error {
	if err := f.beforeOp(Op{Kind: "link", Name: from, To: to}); err != nil {
		return pathError("link", from, err)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	n := f.find(from)
	dir, last := f.parent(to)
	switch {
	case n == nil || n.dir || dir == nil:
		return pathError("link", from, fs.ErrNotExist)
	case dir.children[last] != nil:
		return pathError("link", to, fs.ErrExist)
	}
	n.linked = true
	dir.changeEntries(dirChange{last: n})
	return nil
}

func (f *FS) SetModTime(name string, t time.Time) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	n := f.find(name)
	if n == nil {
		return pathError("chtimes", name, fs.ErrNotExist)
	}
	n.modified = t
	return nil
}

func (f *FS) Rename(from, to string) error {
	if err := f.beforeOp(Op{Kind: "rename", Name: from, To: to}); err != nil {
		return pathError("rename", from, err)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	fromDir, fromName := f.parent(from)
	toDir, toName := f.parent(to)
	if fromDir == nil || toDir == nil || fromDir.children[fromName] == nil {
		return pathError("rename", from, fs.ErrNotExist)
	}
	if err := checkReplace(fromDir.children[fromName], toDir.children[toName]); err != nil {
		return pathError("rename", from, err)
	}
	if isBelow(split(to), split(from)) {
		return pathError("rename", from, fs.ErrInvalid)
	}
	n := fromDir.children[fromName]
	switch {
	case f.LikeWindows && n.hasOpenFiles():
		return pathError("rename", from, env.ErrInUse)
	case fromDir != toDir: // the two directories persist their changes independently
		fromDir.changeEntries(dirChange{fromName: nil})
		toDir.changeEntries(dirChange{toName: n})
	case fromName != toName:
		fromDir.changeEntries(dirChange{fromName: nil, toName: n})
	}
	return nil
}

func isBelow(path, dir []string) bool {
	return len(path) > len(dir) && slices.Equal(path[:len(dir)], dir)
}

// checkReplace returns an error if a rename cannot replace old, which may be nil, with n.
func checkReplace(n, old *node) error {
	switch {
	case old == nil || old == n:
		return nil
	case n.dir != old.dir:
		return errors.New("cannot replace a file with a directory or a directory with a file")
	case len(old.children) > 0:
		return errors.New("directory not empty")
	}
	return nil
}

func (f *FS) Remove(name string) error {
	return f.remove(name, func(n *node) error {
		switch {
		case n == nil:
			return fs.ErrNotExist
		case len(n.children) > 0:
			return errors.New("directory not empty")
		}
		return nil
	})
}

func (f *FS) RemoveAll(name string) error {
	return f.remove(name, func(*node) error { return nil })
}

func (f *FS) remove(name string, check func(*node) error) error {
	if err := f.beforeOp(Op{Kind: "remove", Name: name}); err != nil {
		return pathError("remove", name, err)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	dir, last := f.parent(name)
	var n *node
	if dir != nil {
		n = dir.children[last]
	}
	if err := check(n); err != nil {
		return pathError("remove", name, err)
	}
	if n != nil {
		n.removeChildren()
		dir.changeEntries(dirChange{last: nil})
	}
	return nil
}

func (f *FS) MkdirAll(name string) error {
	if err := f.beforeOp(Op{Kind: "mkdir", Name: name}); err != nil {
		return pathError("mkdir", name, err)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	n := f.root
	for _, p := range split(name) {
		next := n.children[f.spelling(n, p)]
		if next == nil {
			next = newDir()
			n.changeEntries(dirChange{p: next})
		}
		if !next.dir {
			return pathError("mkdir", name, fs.ErrExist)
		}
		n = next
	}
	return nil
}

func (f *FS) ReadDir(name string) ([]fs.DirEntry, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	n := f.find(name)
	if n == nil || !n.dir {
		return nil, pathError("readdir", name, fs.ErrNotExist)
	}
	var list []fs.DirEntry
	for _, k := range slices.Sorted(maps.Keys(n.children)) {
		list = append(list, fs.FileInfoToDirEntry(n.children[k].info(k)))
	}
	return list, nil
}

func (f *FS) Stat(name string) (fs.FileInfo, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	n := f.find(name)
	if n == nil {
		return nil, pathError("stat", name, fs.ErrNotExist)
	}
	return n.info(filepath.Base(name)), nil
}

func (f *FS) SyncDir(name string) error {
	if err := f.beforeOp(Op{Kind: "syncdir", Name: name}); err != nil {
		return pathError("sync", name, err)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	n := f.find(name)
	if n == nil || !n.dir {
		return pathError("sync", name, fs.ErrNotExist)
	}
	n.sync()
	return nil
}

func (f *FS) Lock(name string) (io.Closer, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	dir, last := f.parent(name)
	if dir == nil {
		return nil, pathError("lock", name, fs.ErrNotExist)
	}
	name = filepath.Clean(name)
	if f.locked[name] {
		return nil, env.ErrLocked
	}
	if dir.children[last] == nil {
		dir.changeEntries(dirChange{last: &node{modified: f.now()}})
	}
	f.locked[name] = true
	return &lock{fs: f, name: name}, nil
}

type lock struct {
	fs     *FS
	name   string
	closed bool
}

func (l *lock) Close() error {
	l.fs.mu.Lock()
	defer l.fs.mu.Unlock()
	if l.closed { // do not release a lock acquired since
		return pathError("close", l.name, fs.ErrClosed)
	}
	l.closed = true
	delete(l.fs.locked, l.name)
	return nil
}

func (f *FS) Space(string) (total, free int64, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.Capacity == 0 {
		return 1 << 40, 1 << 39, nil // no limit: 1 TiB, of which half is free
	}
	return f.Capacity, f.Capacity - f.root.size(), nil
}

// size returns the total size of the files in n's subtree. A file with several hard links counts
// once.
func (n *node) size() int64 { return n.uncountedSize(make(map[*node]bool)) }

// uncountedSize returns the size of n's subtree without the hard-linked files that are already in
// counted. It adds the other hard-linked files to counted.
func (n *node) uncountedSize(counted map[*node]bool) int64 {
	if n.linked {
		if counted[n] {
			return 0
		}
		counted[n] = true
	}
	size := int64(len(n.data))
	for _, child := range n.children {
		size += child.uncountedSize(counted)
	}
	return size
}

// limitToCapacity returns the prefix of p that can be written to n at off, and ENOSPC if that is
// not all of p.
func (f *FS) limitToCapacity(n *node, p []byte, off int64) ([]byte, error) {
	grow := off + int64(len(p)) - int64(len(n.data))
	if f.Capacity == 0 || grow <= 0 {
		return p, nil
	}
	excess := f.root.size() + grow - f.Capacity
	if excess <= 0 {
		return p, nil
	}
	return p[:max(int64(len(p))-excess, 0)], syscall.ENOSPC
}

func (f *FS) OpenVolume(dir string) (env.Volume, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if n := f.find(dir); n == nil || !n.dir {
		return nil, pathError("open", dir, fs.ErrNotExist)
	}
	f.opened++
	return &volume{fs: f, dir: dir}, nil
}

func (f *FS) FindDevice(string) env.Device { return f.Device }

// RingBytes is tiny, so that short tests fill a ring many times.
func (*FS) RingBytes(string) int64 { return 64 << 10 }

// volume implements env.Volume for the whole FS.
type volume struct {
	fs     *FS
	dir    string
	closed bool
}

func (v *volume) Sync() error {
	if err := v.fs.beforeOp(Op{Kind: "syncvolume", Name: v.dir}); err != nil {
		return pathError("sync volume", v.dir, err)
	}
	v.fs.mu.Lock()
	defer v.fs.mu.Unlock()
	if v.closed {
		return pathError("sync volume", v.dir, fs.ErrClosed)
	}
	v.fs.root.syncAll()
	return nil
}

// WriteBack only runs the hook, since it makes nothing durable.
func (v *volume) WriteBack(name string, off, n int64) {
	_ = v.fs.beforeOp(Op{Kind: "writeback", Name: name, Off: off, Len: int(n)})
}

func (v *volume) DirtyBytes() int64 { return v.fs.DirtyBytes.Load() }

func (v *volume) Close() error {
	v.fs.mu.Lock()
	defer v.fs.mu.Unlock()
	if v.closed {
		return pathError("close", v.dir, fs.ErrClosed)
	}
	v.closed = true
	v.fs.opened--
	return nil
}

func (n *node) info(name string) fs.FileInfo {
	return info{name: name, size: int64(len(n.data)), modified: n.modified, isDir: n.dir}
}

type info struct {
	name     string
	size     int64
	modified time.Time
	isDir    bool
}

func (i info) Name() string       { return i.name }
func (i info) Size() int64        { return i.size }
func (i info) ModTime() time.Time { return i.modified }
func (i info) IsDir() bool        { return i.isDir }
func (i info) Sys() any           { return nil }
func (i info) Mode() fs.FileMode {
	if i.isDir {
		return fs.ModeDir | 0o755
	}
	return 0o600
}
