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

// GroupCommit makes the small appends of a log directory durable through its journal. While one commit is
// being written, the logs that gain records wait for the next, so the busier the directory, the more appends
// share a write.
type GroupCommit struct {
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

// NewGroupCommit gives dir a journal. Its logs are synced in place until Open has succeeded. flusher must be
// that of dir, and the caller must call Run.
func NewGroupCommit(dir *Directory, fsys env.FS, flusher *Flusher) *GroupCommit {
	g := &GroupCommit{
		Journal:       journal.New(fsys, dir.Path),
		dir:           dir,
		flusher:       flusher,
		wake:          env.NewSignal(),
		checkpointDue: env.NewSignal(),
	}
	dir.groupCommit = g
	flusher.journal = g.Journal
	return g
}

// Open opens the journal, as journal.Journal.Open does.
func (g *GroupCommit) Open(ctx context.Context, newRingBytes int64) error {
	var key [8]byte
	g.flusher.env.Rand(key[:])
	err := g.Journal.Open(ctx, binary.BigEndian.Uint64(key[:]), newRingBytes)
	g.isOpen.Store(err == nil)
	return err
}

// Run commits and checkpoints until stop is closed. Logs that still wait then are synced when they are closed.
func (g *GroupCommit) Run(stop <-chan struct{}) {
	var running sync.WaitGroup
	g.flusher.env.Spawn(&running, "journal erasure", func() { g.runErasure(stop) })
	g.flusher.env.Spawn(&running, "journal checkpoints", func() { g.runCheckpoints(stop) })
	g.runCommits(stop)
	running.Wait()
	g.finishing.Wait()
}

// requestSync makes the log's records durable as soon as possible, through the journal or in place.
func (p *Partition) requestSync() {
	g, log := p.LogDir().groupCommit, p.log.Load()
	canCommit := g != nil && g.isOpen.Load() && log != nil
	if !canCommit || log.UnsyncedBytes() > int64(p.journalBytesMax(loneBytes)) {
		p.flusher.enqueue(p)
		return
	}
	g.gather.waiting.Add(1)
	if p.awaitsCommit.Swap(true) {
		return
	}
	g.mu.Lock()
	g.mu.queue = append(g.mu.queue, p)
	g.mu.Unlock()
	g.wake.Notify()
}

// journalBytesMax returns how many of the log's bytes a commit may copy, if it has spare bytes for a log that is
// not small.
func (p *Partition) journalBytesMax(spare int) int {
	if p.flusher.inPlace.Load() > 0 {
		return smallBytes
	}
	return max(spare, smallBytes)
}

func (g *GroupCommit) runCommits(stop <-chan struct{}) {
	var waiting []*Partition
	commitWaiting := func() {
		g.mu.Lock()
		waiting, g.mu.queue = g.mu.queue, waiting[:0]
		g.mu.Unlock()
		for rest := waiting; len(rest) > 0; {
			rest = g.Commit(rest)
		}
		clear(waiting)
	}
	for {
		select {
		case <-g.wake:
		case <-stop:
			return
		}
		g.mu.Lock()
		isWanted := len(g.mu.queue) > 0 // the last commit may have taken those that sent the signal
		g.mu.Unlock()
		if isWanted {
			g.gather.run(g.flusher.env.Clock, env.Pause, commitWaiting)
		}
	}
}

// Commit makes the first of some partitions durable with one write, and returns the others. It hands those to
// the flusher that the journal does not take. Only Run calls it, or else a simulator.
func (g *GroupCommit) Commit(ps []*Partition) (rest []*Partition) {
	rest = g.plan(ps)
	defer clear(g.committing)
	defer clear(g.appends)
	start := g.flusher.env.Clock.Now()
	if err := g.Journal.Commit(g.appends); err != nil {
		g.dir.Fail(err)
	}
	g.flusher.observeSync(start)
	for i, p := range g.committing {
		switch a := g.appends[i]; {
		case g.dir.Failure() != nil:
			p.Fail(g.dir.Failure())
		case a.IsCommitted:
			g.finish(p, a.Log)
		default:
			p.flusher.enqueue(p)
		}
	}
	if used, size := g.Journal.Usage(); used > size/2 {
		g.checkpointDue.Notify()
	}
	return rest
}

// finish tells p that its records are durable. It does not wait for p's mutex, which a move or a roll holds
// during slow I/O, perhaps on another disk.
func (g *GroupCommit) finish(p *Partition, log *commitlog.Log) {
	if !p.mu.TryLock() {
		g.flusher.env.Spawn(&g.finishing, "finish a commit", func() { _ = p.finishFlush(log, nil /* err */) })
		return
	}
	toNotify := p.finishFlushLocked(log, nil /* err */)
	p.mu.Unlock()
	p.notify(toNotify)
}

// plan fills g.committing and g.appends with as many of ps as one commit can hold, and returns the others.
func (g *GroupCommit) plan(ps []*Partition) (rest []*Partition) {
	g.committing, g.appends = g.committing[:0], g.appends[:0]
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
		if p.LogDir() != g.dir || bytes > bytesMax {
			p.flusher.enqueue(p)
			continue
		}
		if bytes > smallBytes {
			spare -= bytes
		}
		total += bytes
		g.committing = append(g.committing, p)
		g.appends = append(g.appends, journal.Append{ID: p.JournalID(), Log: log, BytesMax: bytesMax})
	}
	return nil
}

// JournalID identifies the partition in the journal of its log directory.
func (p *Partition) JournalID() journal.LogID {
	return journal.LogID{Topic: p.ID, Partition: p.Name.Partition}
}

// releaseFromJournal must precede every change of log other than an append or the deletion of segments.
func (p *Partition) releaseFromJournal(log *commitlog.Log) error {
	if g := p.LogDir().groupCommit; g != nil {
		return g.Journal.Release(p.JournalID(), log)
	}
	return nil
}
