package env

import (
	"errors"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// Even a healthy disk needs time to sync much data or to delete a large file. An operation
// therefore has an allowance: an expected duration, which is subtracted from its measured latency.
const (
	syncTimePerByte = 50 * time.Nanosecond // 20 MB/s
	allowanceMax    = 30 * time.Second
	// A sync of the volume also writes the data of other programs, such as a backup. For that it gets
	// as long as they had to write since the previous one, up to this limit.
	foreignAllowanceMax = 10 * time.Second
)

// errSpaceBlocked is the result of FS.Space while an earlier call for the directory is blocked.
var errSpaceBlocked = errors.New("the file system does not respond")

// DiskTimer is an FS that measures how long the operations of another FS take, so that a hung disk
// can be noticed while they are blocked. It is safe for concurrent use.
type DiskTimer struct {
	FS
	clock     Clock
	origin    time.Time // points in time are stored as durations since then
	dirs      []timedDir
	nextShard atomic.Uint32

	mu struct {
		sync.Mutex
		syncs    int           // in progress
		syncsDue time.Duration // when the allowances of all those syncs have ended
		// spaceStarts has the start times of the running calls of Space, by directory.
		spaceStarts map[string][]time.Duration
	}
}

// timedDir is a directory whose operations are reported together.
type timedDir struct {
	prefix string // its clean path, with a final separator
	// Files are spread over the shards, so that the writers of different logs rarely share a lock.
	shards [16]timerShard
}

// timerShard holds some of the operations in progress.
type timerShard struct {
	written atomic.Int64 // the total bytes written to the shard's files
	mu      struct {
		sync.Mutex
		running []timedOp
		// The file name and the latency of the slowest operation since the last call of Slowest.
		slowest string
		latency time.Duration
	}
}

type timedOp struct {
	name string        // of the file or directory
	from time.Duration // its start plus its allowance; latency counts from here
}

// NewDiskTimer returns a DiskTimer that tells the operations in dirs apart, because each directory may
// have its own disk. There must be at least one. A file outside all of them counts for the first.
func NewDiskTimer(clock Clock, fsys FS, dirs ...string) *DiskTimer {
	t := &DiskTimer{FS: fsys, clock: clock, origin: clock.Now(), dirs: make([]timedDir, len(dirs))}
	for i, dir := range dirs {
		t.dirs[i].prefix = filepath.Clean(dir) + separator
	}
	t.mu.spaceStarts = make(map[string][]time.Duration)
	return t
}

// dirOf returns the innermost directory that is or contains name.
func (t *DiskTimer) dirOf(name string) *timedDir {
	name = filepath.Clean(name) + separator
	found := &t.dirs[0]
	longest := 0
	for i := range t.dirs {
		d := &t.dirs[i]
		if len(d.prefix) > longest && strings.HasPrefix(name, d.prefix) {
			found = d
			longest = len(d.prefix)
		}
	}
	return found
}

// Slowest returns the file and the latency of the slowest operation in dir that is in progress or has
// ended since the previous call.
func (t *DiskTimer) Slowest(dir string) (name string, latency time.Duration) {
	now := t.now()
	d := t.dirOf(dir)
	for i := range d.shards {
		s := &d.shards[i]
		s.mu.Lock()
		for _, op := range s.mu.running {
			s.recordLocked(op, now)
		}
		if s.mu.latency > latency {
			name, latency = s.mu.slowest, s.mu.latency
		}
		s.mu.latency = 0
		s.mu.Unlock()
	}
	return name, latency
}

func (s *timerShard) recordLocked(op timedOp, now time.Duration) {
	if latency := now - op.from; latency > s.mu.latency {
		s.mu.slowest, s.mu.latency = op.name, latency
	}
}

func (t *DiskTimer) now() time.Duration { return t.clock.Now().Sub(t.origin) }

func (t *DiskTimer) pickShard(name string) *timerShard {
	d := t.dirOf(name)
	return &d.shards[t.nextShard.Add(1)%uint32(len(d.shards))]
}

// runningOp is an operation in progress. The caller of begin must call its method end.
type runningOp struct {
	timedOp
	timer *DiskTimer
	shard *timerShard
}

func (t *DiskTimer) begin(s *timerShard, name string, allowance time.Duration) runningOp {
	op := timedOp{name, t.now() + allowance}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.running = append(s.mu.running, op)
	return runningOp{timedOp: op, timer: t, shard: s}
}

func (op runningOp) end() {
	now, s := op.timer.now(), op.shard
	s.mu.Lock()
	defer s.mu.Unlock()
	i := slices.Index(s.mu.running, op.timedOp)
	s.mu.running = slices.Delete(s.mu.running, i, i+1)
	s.recordLocked(op.timedOp, now)
}

// beginOnName begins an operation on a directory entry. A file system's journal may make it wait for
// the syncs in progress, so it shares their allowance.
func (t *DiskTimer) beginOnName(name string) runningOp {
	return t.begin(t.pickShard(name), name, t.sharedAllowance())
}

// sharedAllowance returns what is left of the allowances of the syncs in progress.
func (t *DiskTimer) sharedAllowance() time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	return max(t.mu.syncsDue-t.now(), 0)
}

// timeSync calls run, which syncs or deletes the given number of bytes. Operations on directory
// entries share its allowance while it runs, apart from extra.
func (t *DiskTimer) timeSync(name string, bytes int64, extra time.Duration, run func() error) error {
	allowance := min(time.Duration(bytes)*syncTimePerByte, allowanceMax)
	now := t.now()
	t.mu.Lock()
	t.mu.syncs++
	t.mu.syncsDue = max(t.mu.syncsDue, now+allowance)
	t.mu.Unlock()
	defer func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.mu.syncs--
		if t.mu.syncs == 0 {
			t.mu.syncsDue = 0
		}
	}()
	defer t.begin(t.pickShard(name), name, t.sharedAllowance()+extra).end()
	return run()
}

func (t *DiskTimer) open(name string, open func(string) (File, error)) (File, error) {
	op := t.beginOnName(name)
	defer op.end()
	f, err := open(name)
	if err != nil {
		return nil, err
	}
	return &timedFile{File: f, name: name, timer: t, shard: op.shard}, nil
}

// Create implements FS.
func (t *DiskTimer) Create(name string) (File, error) { return t.open(name, t.FS.Create) }

// Open implements FS.
func (t *DiskTimer) Open(name string) (File, error) { return t.open(name, t.FS.Open) }

// OpenRead implements FS.
func (t *DiskTimer) OpenRead(name string) (File, error) { return t.open(name, t.FS.OpenRead) }

// Link implements FS.
func (t *DiskTimer) Link(from, to string) error {
	defer t.beginOnName(to).end()
	return t.FS.Link(from, to)
}

// Rename implements FS.
func (t *DiskTimer) Rename(from, to string) error {
	defer t.beginOnName(to).end()
	return t.FS.Rename(from, to)
}

// SetModTime implements FS.
func (t *DiskTimer) SetModTime(name string, modified time.Time) error {
	defer t.beginOnName(name).end()
	return t.FS.SetModTime(name, modified)
}

// MkdirAll implements FS.
func (t *DiskTimer) MkdirAll(dir string) error {
	defer t.beginOnName(dir).end()
	return t.FS.MkdirAll(dir)
}

// Remove implements FS. Like a sync, it gets an allowance for the size of the file and for the
// syncs in progress. It does not get allowanceMax like RemoveAll, because every WriteFile begins
// with a Remove, and a hang there must be noticed early.
func (t *DiskTimer) Remove(name string) error {
	var size int64
	if info, err := t.Stat(name); err == nil {
		size = info.Size()
	}
	return t.timeSync(name, size, 0 /* extra */, func() error { return t.FS.Remove(name) })
}

// RemoveAll implements FS.
func (t *DiskTimer) RemoveAll(name string) error {
	defer t.begin(t.pickShard(name), name, allowanceMax).end()
	return t.FS.RemoveAll(name)
}

// ReadDir implements FS.
func (t *DiskTimer) ReadDir(dir string) ([]fs.DirEntry, error) {
	defer t.beginOnName(dir).end()
	return t.FS.ReadDir(dir)
}

// Stat implements FS.
func (t *DiskTimer) Stat(name string) (fs.FileInfo, error) {
	defer t.beginOnName(name).end()
	return t.FS.Stat(name)
}

// SyncDir implements FS.
func (t *DiskTimer) SyncDir(dir string) error {
	return t.timeSync(dir, 0 /* bytes */, 0 /* extra */, func() error { return t.FS.SyncDir(dir) })
}

// Space implements FS. It fails at once if an earlier call for dir has been blocked for a second, so
// that the status pages can still report a disk that hangs.
func (t *DiskTimer) Space(dir string) (total, free int64, err error) {
	start := t.now()
	if !t.beginSpace(dir, start) {
		return 0, 0, &fs.PathError{Op: "statfs", Path: dir, Err: errSpaceBlocked}
	}
	defer t.endSpace(dir, start)
	defer t.beginOnName(dir).end()
	return t.FS.Space(dir)
}

// beginSpace records a call of Space, unless an earlier one is blocked.
func (t *DiskTimer) beginSpace(dir string, start time.Duration) (ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	running := t.mu.spaceStarts[dir]
	if len(running) > 0 && start-slices.Min(running) >= time.Second {
		return false
	}
	t.mu.spaceStarts[dir] = append(running, start)
	return true
}

func (t *DiskTimer) endSpace(dir string, start time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	running := t.mu.spaceStarts[dir]
	if len(running) == 1 {
		delete(t.mu.spaceStarts, dir)
		return
	}
	i := slices.Index(running, start)
	t.mu.spaceStarts[dir] = slices.Delete(running, i, i+1)
}

// OpenVolume implements FS.
func (t *DiskTimer) OpenVolume(dir string) (Volume, error) {
	v, err := t.FS.OpenVolume(dir)
	if err != nil {
		return nil, err
	}
	return &timedVolume{Volume: v, name: dir, timer: t}, nil
}

type timedVolume struct {
	Volume
	name     string
	timer    *DiskTimer
	synced   atomic.Int64 // the bytes that had been written to all files at the previous sync
	syncedAt atomic.Int64 // when that began, as a time of the DiskTimer
}

func (v *timedVolume) Sync() error {
	var written int64
	for i := range v.timer.dirs { // they may share the volume
		shards := &v.timer.dirs[i].shards
		for j := range shards {
			written += shards[j].written.Load()
		}
	}
	now := v.timer.now()
	foreign := min(now-time.Duration(v.syncedAt.Swap(int64(now))), foreignAllowanceMax)
	return v.timer.timeSync(v.name, written-v.synced.Swap(written), foreign, v.Volume.Sync)
}

// WriteBack gets a long allowance, because it may wait behind the writes of other programs.
func (v *timedVolume) WriteBack(name string, off, n int64) {
	t := v.timer
	defer t.begin(t.pickShard(name), name, t.sharedAllowance()+foreignAllowanceMax).end()
	v.Volume.WriteBack(name, off, n)
}

type timedFile struct {
	File
	name     string
	timer    *DiskTimer
	shard    *timerShard
	unsynced atomic.Int64 // bytes
}

func (f *timedFile) ReadAt(p []byte, off int64) (int, error) {
	defer f.timer.begin(f.shard, f.name, 0 /* allowance */).end()
	return f.File.ReadAt(p, off)
}

func (f *timedFile) WriteAt(p []byte, off int64) (int, error) {
	defer f.timer.begin(f.shard, f.name, 0 /* allowance */).end()
	f.unsynced.Add(int64(len(p)))
	f.shard.written.Add(int64(len(p)))
	return f.File.WriteAt(p, off)
}

func (f *timedFile) Truncate(size int64) error {
	defer f.timer.beginOnName(f.name).end()
	return f.File.Truncate(size)
}

func (f *timedFile) Sync() error {
	return f.timer.timeSync(f.name, f.unsynced.Swap(0), 0 /* extra */, f.File.Sync)
}

// Unwrap returns the underlying file.
func (f *timedFile) Unwrap() File { return f.File }
