// Package journal makes small appends to many logs durable with one write to the disk.
//
// Syncing a log costs a device write for its segment and several for the file system's own records, because
// the file has grown. A log directory therefore has a ring: a file of zeros, which never grows and is
// overwritten in a circle. A commit copies the latest batches of many logs into the ring, and syncs only that.
// The logs themselves are written and read as without a journal.
//
// A checkpoint flushes the logs and frees their part of the ring. After an unclean shutdown, [Read] returns
// what the ring still holds, and the caller writes it back into the segments before it opens any log.
//
// An entry names a position in a segment file, so it must not outlive the bytes there. The caller keeps three
// rules:
//
//   - [Journal.Release] precedes each truncation and each compaction of a log. The log enforces that.
//   - [Journal.Forget] precedes the arrival of other files for a partition that the directory has had.
//   - [Discard] follows the replay, and precedes any other change of a log.
//
// The package is synchronous, like commitlog. docs/internals/flusher.md explains the design, and
// docs/internals/format/journal.md describes the files.
package journal

import (
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/store/commitlog"
)

// LogID identifies a log within its log directory.
type LogID struct {
	Topic     ident.TopicID
	Partition int32
}

// Journal is the journal of one log directory during one run of the broker. It takes no commits until Open
// has succeeded. Its methods are safe for concurrent use, but only one checkpoint may run at a time.
type Journal struct {
	fsys env.FS
	dir  string

	// commit is held from the moment that a commit reads a log until its entries are in mu.held.
	commit struct {
		sync.Mutex
		file  env.File         // nil unless the journal is open; it may bypass the page cache
		buf   []byte           // for all reads and writes of file; see bufferLocked
		free  func()           // of buf
		tails []commitlog.Tail // by the index of their Append
		// erased is the position, as in mu, up to which Erase has come. It is negative within earlier runs.
		erased int64
	}
	// save is held while the state file is written.
	save struct {
		sync.Mutex
		changes int64 // mu.changes when the file was last written
	}
	mu struct {
		sync.Mutex
		state   state
		changes int64  // counts those of state
		next    uint64 // the sequence number of the next commit
		held    map[LogID]heldLog
		size    int64 // of the ring, without its stamp
		// These positions count the bytes since New, so a file position is the remainder by size. head is the
		// end of the last commit, and start belongs to state.start. freed is start as of the saved state.
		head, start, freed int64
	}
}

// heldLog is a log that has entries which a replay would apply.
type heldLog struct {
	log      *commitlog.Log
	end      moldau.Offset // of its last entry
	sequence uint64        // of the commit with that entry
}

// New returns the journal of the log directory dir. It does no I/O.
func New(fsys env.FS, dir string) *Journal {
	j := &Journal{fsys: fsys, dir: dir}
	j.mu.state.forgotten = make(map[LogID]uint64)
	j.mu.held = make(map[LogID]heldLog)
	return j
}

// Usage returns the bytes of the ring that await a checkpoint, and its size. Both are 0 before Open.
func (j *Journal) Usage() (used, size int64) {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.mu.head - j.mu.freed, j.mu.size
}

// IsFlushed reports whether the logs have flushed all that the journal holds.
func (j *Journal) IsFlushed() bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	for _, h := range j.mu.held {
		if h.log.RecoveryPoint() < h.end {
			return false
		}
	}
	return true
}

// Append asks a commit to make a log's records durable.
type Append struct {
	ID       LogID
	Log      *commitlog.Log
	BytesMax int // limits the batches that the commit copies
	// IsCommitted is the result. If it is false, the caller must flush the log instead: it has too much to copy,
	// or the ring is full.
	IsCommitted bool
}

// Commit makes as many of the appends durable as fit into one write, and returns its size. After an error the
// disk has failed, and the journal must take no further commit.
func (j *Journal) Commit(appends []Append) (bytes int64, err error) {
	j.commit.Lock()
	defer j.commit.Unlock()
	if j.commit.file == nil {
		return 0, nil
	}
	j.mu.Lock()
	header := commitHeader{key: j.mu.state.key, sequence: j.mu.next}
	at, limit := j.findSpaceLocked()
	size, skipped := j.mu.size, at-j.mu.head
	j.mu.Unlock()

	buf := j.collectLocked(appends, limit)
	defer clear(j.commit.tails) // they refer to segments
	if len(buf) == commitHeaderLen {
		return 0, nil
	}
	buf = header.seal(buf)
	_, err = j.commit.file.WriteAt(buf, at%size)
	if err == nil && skipped > 0 { // Erase takes that end of the ring for overwritten
		err = j.writeZerosLocked(size-skipped, skipped)
	}
	if env.NoSpace(err) { // Btrfs and ZFS need space to overwrite a file
		return 0, nil
	}
	if err == nil {
		err = j.commit.file.Sync()
	}
	if err != nil {
		return 0, fmt.Errorf("commit to %s: %w", j.commit.file.Name(), err)
	}

	j.mu.Lock()
	defer j.mu.Unlock()
	for i, tail := range j.commit.tails {
		if a := &appends[i]; len(tail.Batches) > 0 {
			j.mu.held[a.ID] = heldLog{log: a.Log, end: tail.End, sequence: header.sequence}
			a.Log.MarkDurable(tail, header.sequence)
			a.IsCommitted = true
		}
	}
	j.mu.next++
	j.mu.head = at + int64(len(buf))
	return int64(len(buf)), nil
}

// findSpaceLocked returns where the next commit begins, and how many bytes it may have. A commit never wraps, so
// the end of the ring is skipped once a large one no longer fits there.
func (j *Journal) findSpaceLocked() (at, limit int64) {
	at = j.mu.head
	limit = commitBytesMax(j.mu.size)
	if left := j.mu.size - at%j.mu.size; left < limit {
		at += left
	}
	return at, max(min(limit, j.mu.freed+j.mu.size-at), 0)
}

func commitBytesMax(ringBytes int64) int64 {
	return min(CommitBytesMax, (ringBytes+stampBytes)/4/blockBytes*blockBytes)
}

// bufferLocked returns the first n bytes of the buffer, which holds the largest commit.
func (j *Journal) bufferLocked(n int64) []byte {
	if j.commit.buf == nil {
		_, size := j.Usage()
		j.commit.buf, j.commit.free = env.DirectMemory(int(commitBytesMax(size)))
	}
	return j.commit.buf[:n]
}

func (j *Journal) writeZerosLocked(position, n int64) error {
	zeros := j.bufferLocked(n)
	clear(zeros)
	_, err := j.commit.file.WriteAt(zeros, position)
	return err
}

// collectLocked returns a commit of at most limit bytes, whose header is still blank. It marks the appends that
// are durable already.
func (j *Journal) collectLocked(appends []Append, limit int64) []byte {
	buf := j.bufferLocked(commitHeaderLen)
	j.commit.tails = slices.Grow(j.commit.tails[:0], len(appends))[:len(appends)]
	for i := range appends {
		a := &appends[i]
		if a.Log.Durable() >= a.Log.End() {
			a.IsCommitted = true
			continue
		}
		room := min(a.BytesMax, int(limit)-len(buf)-entryHeaderLen)
		if room <= 0 {
			continue
		}
		batchesAt := len(buf) + entryHeaderLen
		if tail, ok := a.Log.ReadTail(buf[batchesAt : batchesAt+room]); ok && len(tail.Batches) > 0 {
			buf = appendEntryHeader(buf, a.ID, tail.Extent)[:batchesAt+len(tail.Batches)]
			j.commit.tails[i] = tail
		}
	}
	return buf
}

// Checkpoint frees the ring of the commits so far. It calls flush for their logs, and frees nothing unless that
// returns nil and has flushed them. A log that is closed or poisoned does not count, or it would keep the ring
// forever, so flush must return an error if the disk has failed.
func (j *Journal) Checkpoint(flush func([]*commitlog.Log) error) error {
	j.mu.Lock()
	next, head := j.mu.next, j.mu.head
	held := maps.Clone(j.mu.held)
	j.mu.Unlock()
	logs := make([]*commitlog.Log, 0, len(held))
	for _, id := range slices.SortedFunc(maps.Keys(held), compareLogIDs) {
		logs = append(logs, held[id].log)
	}
	if err := flush(logs); err != nil {
		return err
	}
	if err := j.advanceStart(held, next, head); err != nil {
		return err
	}
	return j.saveState()
}

// advanceStart gives up the commits before the sequence number next, which end at the position head.
func (j *Journal) advanceStart(flushed map[LogID]heldLog, next uint64, head int64) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	for id, h := range flushed {
		isForgotten := j.mu.state.forgotten[id] > h.sequence
		if !isForgotten && h.log.RecoveryPoint() < h.end && h.log.IsWritable() {
			return fmt.Errorf("the log in %s is not flushed up to offset %d", h.log.Dir(), h.end)
		}
	}
	maps.DeleteFunc(j.mu.held, func(_ LogID, h heldLog) bool { return h.sequence < next })
	maps.DeleteFunc(j.mu.state.forgotten, func(_ LogID, end uint64) bool { return end <= next })
	if j.mu.state.start != next {
		j.mu.state.start = next
		j.mu.start = head
		j.mu.changes++
	}
	return nil
}

// Release flushes a log and durably forgets its entries so far. If the caller blocks appends, the log then has
// none. After a transient error (commitlog.IsTransient), the call may be repeated.
func (j *Journal) Release(id LogID, log *commitlog.Log) error {
	if log.Durable() < log.End() { // a commit could otherwise copy these batches after the next step
		if _, err := log.Flush(); err != nil {
			return err
		}
	}
	end := j.awaitCommit()
	j.mu.Lock()
	h, isHeld := j.mu.held[id]
	j.mu.Unlock()
	if isHeld && log.RecoveryPoint() < h.end {
		if _, err := log.Flush(); err != nil {
			return err
		}
	}
	if err := j.forgetBefore(end, id); err != nil {
		return err
	}
	log.MarkReleased(end)
	return nil
}

// Forget durably forgets all entries of some logs, which must be closed. After a transient error
// (commitlog.IsTransient), the call may be repeated.
func (j *Journal) Forget(ids ...LogID) error { return j.forgetBefore(j.awaitCommit(), ids...) }

// awaitCommit waits for the commit in progress, and returns the sequence number of the next.
func (j *Journal) awaitCommit() uint64 {
	j.commit.Lock()
	defer j.commit.Unlock()
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.mu.next
}

func (j *Journal) forgetBefore(end uint64, ids ...LogID) error {
	j.mu.Lock()
	for _, id := range ids {
		h, isHeld := j.mu.held[id]
		if !isHeld {
			continue
		}
		j.mu.state.forgotten[id] = max(j.mu.state.forgotten[id], end)
		j.mu.changes++
		if h.sequence < end {
			delete(j.mu.held, id)
		}
	}
	hasCommitted := j.mu.next > 0
	j.mu.Unlock()
	if !hasCommitted {
		return nil
	}
	return j.saveState() // also without a change, because the file may still be from before a checkpoint
}

// saveState brings the state file up to date. Calls that arrive during a write share the next one.
func (j *Journal) saveState() error {
	j.save.Lock()
	defer j.save.Unlock()
	j.mu.Lock()
	changes, start := j.mu.changes, j.mu.start
	if changes == j.save.changes {
		j.mu.Unlock()
		return nil
	}
	encoded := j.mu.state.encode()
	j.mu.Unlock()
	if err := env.WriteFile(j.fsys, j.dir, StateName, encoded); err != nil {
		return fmt.Errorf("write %s of %s: %w", StateName, j.dir, commitlog.WrapTransient(err))
	}
	j.save.changes = changes
	j.mu.Lock()
	defer j.mu.Unlock()
	j.mu.freed = start
	return nil
}
