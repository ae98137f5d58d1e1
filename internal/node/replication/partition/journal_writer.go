package partition

import (
	"context"
	"encoding/binary"
	"sync"
	"sync/atomic"

	"github.com/moldau/moldau/internal/core/syncplan"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/store/commitlog"
	"github.com/moldau/moldau/internal/store/journal"
)

// JournalWriter makes the small appends of a log directory durable through its journal. While one commit is
// being written, the logs that gain records wait for the next, so the busier the directory, the more appends
// share a write.
type JournalWriter struct {
	Journal *journal.Journal

	dir     *Directory
	flusher *Flusher
	isOpen  atomic.Bool
	gather  gatherer

	unfinished sync.WaitGroup // the goroutines of finish, and the one whose turn it is

	wake          env.Signal // of runCommits
	checkpointDue env.Signal // of runCheckpoints
	checkpointing sync.Mutex
	mu            struct {
		sync.Mutex
		queue        []*Partition
		disk         syncplan.Disk
		isStopped    bool
		isCommitting bool
	}

	// These belong to the goroutine that has set mu.isCommitting.
	taken       []*Partition // from the queue
	committing  []*Partition
	appends     []journal.Append
	smallestLog int64 // the fewest bytes that one of those has
}

// NewJournalWriter gives dir a journal. Its logs are synced in place until Open has succeeded. flusher must be
// that of dir, and the caller must call Run.
func NewJournalWriter(dir *Directory, fsys env.FS, flusher *Flusher) *JournalWriter {
	w := &JournalWriter{
		Journal:       journal.New(fsys, dir.Path),
		dir:           dir,
		flusher:       flusher,
		wake:          env.NewSignal(),
		checkpointDue: env.NewSignal(),
	}
	dir.journalWriter = w
	flusher.journal = w.Journal
	return w
}

// Open opens the journal, as journal.Journal.Open does. It takes commits once mark has recorded that.
func (w *JournalWriter) Open(ctx context.Context, newRingBytes int64, mark func() error) error {
	var key [8]byte
	w.flusher.env.Rand(key[:])
	if err := w.Journal.Open(ctx, binary.BigEndian.Uint64(key[:]), newRingBytes); err != nil {
		return err
	}
	if err := mark(); err != nil {
		w.Journal.Close()
		return err
	}
	w.isOpen.Store(true)
	return nil
}

// Close closes the journal and flushes the logs that have entries in it. The logs are then synced in place until the
// next Open. After an error, the call may be repeated.
func (w *JournalWriter) Close() error {
	w.isOpen.Store(false)
	w.Journal.Close()
	return w.checkpoint()
}

// Run commits and checkpoints until stop is closed. Logs that still wait then are synced when they are closed.
func (w *JournalWriter) Run(stop <-chan struct{}) {
	var running sync.WaitGroup
	w.flusher.env.Spawn(&running, "journal erasure", func() { w.runErasure(stop) })
	w.flusher.env.Spawn(&running, "journal checkpoints", func() { w.runCheckpoints(stop) })
	w.runCommits(stop)
	running.Wait()
	w.unfinished.Wait()
}

// requestSync makes the log's records durable as soon as possible, through the journal or in place. pending may
// be nil.
func (p *Partition) requestSync(pending *PendingCommit) {
	w, log := p.LogDir().journalWriter, p.log.Load()
	if w == nil || w.choose(p, log, 0 /* shared */).IsInPlace {
		p.syncInPlace()
		return
	}
	if p.committer.Swap(w) != w {
		w.mu.Lock()
		w.mu.queue = append(w.mu.queue, p)
		w.mu.Unlock()
	}
	pending.add(w)
}

// syncInPlace queues p for the workers of its flusher.
func (p *Partition) syncInPlace() {
	atOnce := syncplan.SyncsMax
	if w := p.LogDir().journalWriter; w != nil {
		atOnce = w.disk().SyncsAtOnce(w.flusher.env.Clock.Now())
	}
	p.flusher().enqueue(p, atOnce)
}

// AwaitsSync reports whether the topic is synced, and the log has records that are not durable.
func (p *Partition) AwaitsSync() bool {
	log := p.Log()
	return log != nil && p.Settings().durable() && log.Durable() < log.End()
}

// HasRequestedSync reports whether the partition is queued for a commit or a sync in place.
func (p *Partition) HasRequestedSync() bool {
	f := p.flusher()
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.mu.requests[p] == syncQueued || p.committer.Load() != nil
}

// commitQueued needs the turn; see commit_turn.go.
func (w *JournalWriter) commitQueued() {
	w.mu.Lock()
	w.taken, w.mu.queue = w.mu.queue, w.taken[:0]
	w.mu.Unlock()
	for rest := w.taken; len(rest) > 0; {
		rest = w.commit(rest)
	}
	clear(w.taken)
}

// choose decides how log, which is that of p or nil, is synced. shared is as in syncplan.Request.
func (w *JournalWriter) choose(p *Partition, log *commitlog.Log, shared int64) syncplan.Choice {
	// A move closes the old log, and then publishes the new directory before the new log. Reading them in this
	// order thus never pairs an open log with another directory's journal.
	if log == nil || p.LogDir() != w.dir || !w.isOpen.Load() {
		return syncplan.Choice{IsInPlace: true}
	}
	r := syncplan.Request{
		Bytes:         log.UnsyncedBytes(),
		RecentBytes:   p.recentlySynced.Load(),
		OthersInPlace: int(w.flusher.inPlace.Load()),
		Shared:        shared,
	}
	return w.disk().Choose(r, w.flusher.env.Clock.Now())
}

func (w *JournalWriter) disk() syncplan.Disk {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.mu.disk
}

// commit makes the first of some partitions durable with one write, and returns the others. It hands those to
// the flusher that the journal does not take.
func (w *JournalWriter) commit(ps []*Partition) (rest []*Partition) {
	rest = w.plan(ps)
	defer clear(w.committing)
	defer clear(w.appends)
	w.write()
	for i, p := range w.committing {
		switch a := w.appends[i]; {
		case w.dir.Failure() != nil:
			p.Fail(w.dir.Failure())
		case a.IsCommitted:
			w.finish(p, a.Log)
		default:
			p.syncInPlace()
		}
	}
	if used, size := w.Journal.Usage(); used > size/2 {
		w.checkpointDue.Notify()
	}
	return rest
}

// write commits w.appends, and measures the disk.
func (w *JournalWriter) write() {
	start := w.flusher.env.Clock.Now()
	bytes, err := w.Journal.Commit(w.appends)
	if err != nil {
		w.dir.Fail(err)
	}
	if bytes == 0 {
		return
	}
	end := w.flusher.env.Clock.Now()
	took := end.Sub(start)
	w.flusher.SyncDuration.Observe(took)
	w.flusher.NoteSync(took)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.mu.disk = w.mu.disk.After(syncplan.Commit{Bytes: bytes, SmallestLog: w.smallestLog, Duration: took}, end)
}

// finish tells p that its records are durable. It does not wait for p's mutex, which a move or a roll holds
// during slow I/O, perhaps on another disk.
func (w *JournalWriter) finish(p *Partition, log *commitlog.Log) {
	if !p.mu.TryLock() {
		w.flusher.env.Spawn(&w.unfinished, "finish a commit", func() { _ = p.finishFlush(log, nil /* err */) })
		return
	}
	p.notify(p.finishCommitAndUnlock(log))
}

// finishCommitAndUnlock also unlocks after a panic, from which the server recovers if a handler commits.
func (p *Partition) finishCommitAndUnlock(log *commitlog.Log) notifications {
	defer p.mu.Unlock()
	return p.finishFlushLocked(log, nil /* err */)
}

// plan fills w.committing and w.appends with as many of ps as one commit can hold, and returns the others.
func (w *JournalWriter) plan(ps []*Partition) (rest []*Partition) {
	w.committing, w.appends = w.committing[:0], w.appends[:0]
	w.smallestLog = journal.CommitBytesMax
	var shared, total int64
	for i, p := range ps {
		if total >= journal.CommitBytesMax/2 { // the logs may gain more before the commit reads them
			return ps[i:]
		}
		isWaitingHere := p.committer.CompareAndSwap(w, nil) // it may have moved, and asked another writer
		log := p.Log()
		if !isWaitingHere || log == nil {
			continue
		}
		choice := w.choose(p, log, shared)
		if choice.IsInPlace {
			p.syncInPlace()
			continue
		}
		if bytes := log.UnsyncedBytes(); bytes > 0 {
			total += bytes
			w.smallestLog = min(w.smallestLog, bytes)
		}
		shared += choice.Shared
		w.committing = append(w.committing, p)
		w.appends = append(w.appends, journal.Append{ID: p.JournalID(), Log: log, BytesMax: int(choice.BytesMax)})
	}
	return nil
}

// JournalID identifies the partition in the journal of its log directory.
func (p *Partition) JournalID() journal.LogID {
	return journal.LogID{Topic: p.ID, Partition: p.Name.Partition}
}

// releaseFromJournal allows log to be truncated or compacted.
func (p *Partition) releaseFromJournal(log *commitlog.Log) error {
	if w := p.LogDir().journalWriter; w != nil {
		return w.Journal.Release(p.JournalID(), log)
	}
	return nil
}
