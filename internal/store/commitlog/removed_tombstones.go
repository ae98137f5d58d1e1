package commitlog

import (
	"errors"
	"fmt"
	"io/fs"
	"strconv"
	"sync"
	"sync/atomic"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/proto/tombstone"
)

// tombstonesName is the file that says which tombstones the log lacks. It is written before they go.
//
// Earlier releases compact without it, also after a step back. The file therefore notes how far the passes
// that wrote it have got. A first dirty offset beyond that shows that there have been others.
const tombstonesName = "moldau.tombstones"

// tombstonesFile is the content of that file.
type tombstonesFile struct {
	tombstone.Removed
	passEnd moldau.Offset
}

// removedTombstones holds it in memory.
type removedTombstones struct {
	saving sync.Mutex                     // a compaction and an append may both change it
	state  atomic.Pointer[tombstonesFile] // nil in most logs
}

func (r *removedTombstones) load() tombstonesFile {
	if state := r.state.Load(); state != nil {
		return *state
	}
	return tombstonesFile{}
}

// RemovedTombstones returns the tombstones that the log lacks. It may be called from any goroutine.
func (l *Log) RemovedTombstones() tombstone.Removed { return l.tombstones.load().Removed }

// NoteRemovedTombstones must precede an append of batches that were compacted elsewhere. It returns an error
// for which IsTransient holds, or poisons the log.
func (l *Log) NoteRemovedTombstones(r tombstone.Removed) error {
	return l.saveTombstones(tombstonesFile{Removed: r})
}

func (l *Log) saveTombstones(more tombstonesFile) error {
	if more == (tombstonesFile{}) {
		return nil
	}
	l.tombstones.saving.Lock()
	defer l.tombstones.saving.Unlock()
	before := l.tombstones.load()
	after := tombstonesFile{Removed: before.Union(more.Removed), passEnd: max(before.passEnd, more.passEnd)}
	if after == before {
		return nil
	}
	if err := l.checkWritable(); err != nil {
		return err
	}
	if err := WriteRemovedTombstones(l.fsys, l.dir, after.Removed, after.passEnd); err != nil {
		return l.poisonUnlessTransient(WrapTransient(err))
	}
	l.tombstones.state.Store(&after)
	return nil
}

// loadTombstones is a part of Open. firstDirty is the checkpointed offset, which recovery may have lowered.
func (l *Log) loadTombstones(hasFile bool, firstDirty moldau.Offset) {
	state := tombstonesFile{Removed: tombstone.Removed{KnownFrom: firstDirty}}
	if hasFile {
		state = readTombstones(l.fsys, l.dir, firstDirty)
	}
	state.End = min(state.End, l.End())
	state.KnownFrom = min(state.KnownFrom, l.End())
	if state != (tombstonesFile{}) {
		l.tombstones.state.Store(&state)
	}
}

// ReadRemovedTombstones returns the tombstones that the closed log in dir lacks.
func ReadRemovedTombstones(fsys env.FS, dir string, firstDirty moldau.Offset) tombstone.Removed {
	return readTombstones(fsys, dir, firstDirty).Removed
}

// readTombstones takes a file that cannot be read to say nothing, which only leaves readers their estimates.
func readTombstones(fsys env.FS, dir string, firstDirty moldau.Offset) (f tombstonesFile) {
	fields := []*int64{(*int64)(&f.End), &f.CleanedMs, (*int64)(&f.KnownFrom), (*int64)(&f.passEnd)}
	err := ReadCheckpoint(fsys, dir, tombstonesName, len(fields), func(row []string) (err error) {
		for i := 0; i < len(row) && err == nil; i++ {
			*fields[i], err = strconv.ParseInt(row[i], 10, 64)
		}
		return err
	})
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return tombstonesFile{Removed: tombstone.Unknown()}
	}
	if firstDirty > f.passEnd {
		f.KnownFrom = max(f.KnownFrom, firstDirty)
	}
	return f
}

// WriteRemovedTombstones stores r for the closed log in dir, which has been compacted up to firstDirty.
func WriteRemovedTombstones(fsys env.FS, dir string, r tombstone.Removed, firstDirty moldau.Offset) error {
	return WriteCheckpoint(fsys, dir, tombstonesName, 1 /* rows */, func(dst []byte, _ int) []byte {
		return fmt.Appendf(dst, "%d %d %d %d", int64(r.End), r.CleanedMs, int64(r.KnownFrom), int64(firstDirty))
	})
}
