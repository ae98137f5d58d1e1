package partition

import (
	"errors"

	"github.com/moldau/moldau/internal/kit/env"
)

// One goroutine at a time has the turn to commit a journal's queue. That is usually the journal's own. On a quick
// disk, waking it and being woken again takes about as long as the commit, so a writer may take the turn itself.

var errCommitPanicked = errors.New("a commit of the journal has panicked")

func (w *JournalWriter) runCommits(stop <-chan struct{}) {
	for {
		select {
		case <-w.wake:
			w.CommitNext(true /* gathers */)
		case <-stop:
			w.mu.Lock()
			w.mu.isStopped = true
			w.mu.Unlock()
			return
		}
	}
}

// start has the queued logs committed by runCommits.
func (w *JournalWriter) start() {
	w.gather.waiting.Add(1)
	w.wake.Notify()
}

// commitHere commits the queued logs if that is quick, and otherwise has runCommits do it. It is not quick while
// logs are synced in place, because the commit would wait behind their bytes.
func (w *JournalWriter) commitHere() {
	w.gather.waiting.Add(1)
	isQuick := w.flusher.inPlace.Load() == 0 && w.hasQuickDisk()
	if !isQuick || !w.CommitNext(false /* gathers */) {
		w.wake.Notify()
	}
}

func (w *JournalWriter) hasQuickDisk() bool { return w.disk().IsQuick(w.flusher.env.Clock.Now()) }

// CommitNext commits the queued logs. With gathers, it may first pause for more. It returns false if none is queued,
// or if it is another goroutine's turn. A simulator calls it instead of Run.
func (w *JournalWriter) CommitNext(gathers bool) bool {
	if !w.takeTurn() {
		return false
	}
	hasPanicked := true
	defer func() {
		if hasPanicked { // the server recovers from a handler's panic, and the logs would wait forever
			w.dir.Fail(errCommitPanicked)
		}
		w.endTurn()
	}()
	if gathers {
		w.gather.await(w.flusher.env.Clock, env.Pause, w.hasQuickDisk())
	}
	w.gather.commit(w.flusher.env.Clock, w.commitQueued)
	hasPanicked = false
	return true
}

func (w *JournalWriter) takeTurn() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.mu.isStopped || w.mu.isCommitting || len(w.mu.queue) == 0 {
		return false
	}
	w.mu.isCommitting = true
	w.unfinished.Add(1)
	return true
}

func (w *JournalWriter) endTurn() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.mu.isCommitting = false
	if len(w.mu.queue) > 0 { // runCommits may have found the turn taken
		w.wake.Notify()
	}
	w.unfinished.Done()
}
