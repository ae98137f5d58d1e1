package partition

import (
	"context"
	"encoding/binary"
	"sync"
	"sync/atomic"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/store/commitlog"
	"github.com/moldau/moldau/internal/store/journal"
)

// The journal saves device operations, but writes each byte twice. These sizes of a log's unsynced batches
// decide which costs more. docs/internals/flusher.md has the reasons.
const (
	smallBytes = 32 << 10 // always go through the journal
	// loneBytes go through it while no log is being synced in place. They hold the five batches that Java's
	// producer has in flight.
	loneBytes = 128 << 10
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

	finishing sync.WaitGroup // the goroutines of finish

	wake          env.Signal // of runCommits
	checkpointDue env.Signal // of runCheckpoints
	mu            struct {
		sync.Mutex
		queue []*Partition
	}

	// Only Commit uses these.
	committing []*Partition
	appends    []journal.Append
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

// Open opens the journal, as journal.Journal.Open does.
func (w *JournalWriter) Open(ctx context.Context, newRingBytes int64) error {
	var key [8]byte
	w.flusher.env.Rand(key[:])
	err := w.Journal.Open(ctx, binary.BigEndian.Uint64(key[:]), newRingBytes)
	w.isOpen.Store(err == nil)
	return err
}

// Run commits and checkpoints until stop is closed. Logs that still wait then are synced when they are closed.
func (w *JournalWriter) Run(stop <-chan struct{}) {
	var running sync.WaitGroup
	w.flusher.env.Spawn(&running, "journal erasure", func() { w.runErasure(stop) })
	w.flusher.env.Spawn(&running, "journal checkpoints", func() { w.runCheckpoints(stop) })
	w.runCommits(stop)
	running.Wait()
	w.finishing.Wait()
}

// requestSync makes the log's records durable as soon as possible, through the journal or in place.
func (p *Partition) requestSync() {
	w, log := p.LogDir().journalWriter, p.log.Load()
	canCommit := w != nil && w.isOpen.Load() && log != nil
	if !canCommit || log.UnsyncedBytes() > int64(p.journalBytesMax(loneBytes)) {
		p.flusher.enqueue(p)
		return
	}
	w.gather.waiting.Add(1)
	if p.awaitsCommit.Swap(true) {
		return
	}
	w.mu.Lock()
	w.mu.queue = append(w.mu.queue, p)
	w.mu.Unlock()
	w.wake.Notify()
}

// journalBytesMax returns how many of the log's bytes a commit may copy, if it has spare bytes for a log that is
// not small.
func (p *Partition) journalBytesMax(spare int) int {
	if p.flusher.inPlace.Load() > 0 {
		return smallBytes
	}
	return max(spare, smallBytes)
}

func (w *JournalWriter) runCommits(stop <-chan struct{}) {
	var waiting []*Partition
	commitWaiting := func() {
		w.mu.Lock()
		waiting, w.mu.queue = w.mu.queue, waiting[:0]
		w.mu.Unlock()
		for rest := waiting; len(rest) > 0; {
			rest = w.Commit(rest)
		}
		clear(waiting)
	}
	for {
		select {
		case <-w.wake:
		case <-stop:
			return
		}
		w.mu.Lock()
		isWanted := len(w.mu.queue) > 0 // the last commit may have taken those that sent the signal
		w.mu.Unlock()
		if isWanted {
			w.gather.run(w.flusher.env.Clock, env.Pause, commitWaiting)
		}
	}
}

// Commit makes the first of some partitions durable with one write, and returns the others. It hands those to
// the flusher that the journal does not take. Only Run calls it, or else a simulator.
func (w *JournalWriter) Commit(ps []*Partition) (rest []*Partition) {
	rest = w.plan(ps)
	defer clear(w.committing)
	defer clear(w.appends)
	start := w.flusher.env.Clock.Now()
	if err := w.Journal.Commit(w.appends); err != nil {
		w.dir.Fail(err)
	}
	w.flusher.observeSync(start)
	for i, p := range w.committing {
		switch a := w.appends[i]; {
		case w.dir.Failure() != nil:
			p.Fail(w.dir.Failure())
		case a.IsCommitted:
			w.finish(p, a.Log)
		default:
			p.flusher.enqueue(p)
		}
	}
	if used, size := w.Journal.Usage(); used > size/2 {
		w.checkpointDue.Notify()
	}
	return rest
}

// finish tells p that its records are durable. It does not wait for p's mutex, which a move or a roll holds
// during slow I/O, perhaps on another disk.
func (w *JournalWriter) finish(p *Partition, log *commitlog.Log) {
	if !p.mu.TryLock() {
		w.flusher.env.Spawn(&w.finishing, "finish a commit", func() { _ = p.finishFlush(log, nil /* err */) })
		return
	}
	toNotify := p.finishFlushLocked(log, nil /* err */)
	p.mu.Unlock()
	p.notify(toNotify)
}

// plan fills w.committing and w.appends with as many of ps as one commit can hold, and returns the others.
func (w *JournalWriter) plan(ps []*Partition) (rest []*Partition) {
	w.committing, w.appends = w.committing[:0], w.appends[:0]
	spare, total := loneBytes, 0
	for i, p := range ps {
		if total >= journal.CommitBytesMax/2 { // the logs may gain more before the commit reads them
			return ps[i:]
		}
		p.awaitsCommit.Store(false)
		// A move closes the old log, and then publishes the new directory before the new log. This order thus
		// never pairs an open log with another directory's journal.
		log := p.Log()
		if log == nil {
			continue
		}
		bytes, bytesMax := int(log.UnsyncedBytes()), p.journalBytesMax(spare)
		if p.LogDir() != w.dir || bytes > bytesMax {
			p.flusher.enqueue(p)
			continue
		}
		if bytes > smallBytes {
			spare -= bytes
		}
		total += bytes
		w.committing = append(w.committing, p)
		w.appends = append(w.appends, journal.Append{ID: p.JournalID(), Log: log, BytesMax: bytesMax})
	}
	return nil
}

// JournalID identifies the partition in the journal of its log directory.
func (p *Partition) JournalID() journal.LogID {
	return journal.LogID{Topic: p.ID, Partition: p.Name.Partition}
}

// releaseFromJournal must precede every change of log other than an append or the deletion of segments.
func (p *Partition) releaseFromJournal(log *commitlog.Log) error {
	if w := p.LogDir().journalWriter; w != nil {
		return w.Journal.Release(p.JournalID(), log)
	}
	return nil
}
