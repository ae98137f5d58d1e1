package partition

import (
	"time"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/store/commitlog"
)

// checkpointInterval is the longest that a log stays unflushed behind the journal. A checkpoint also begins
// when half the ring is used.
const checkpointInterval = 30 * time.Second

// What checkpoints have freed is erased within two eraseIntervals, unless commits overwrite it first.
const (
	eraseInterval = 2 * time.Minute
	erasePause    = 50 * time.Millisecond // between its steps, for the commits
)

func (w *JournalWriter) runCheckpoints(stop <-chan struct{}) {
	clock := w.flusher.env.Clock
	timer := clock.NewTimer(checkpointInterval)
	defer timer.Stop()
	for {
		select {
		case <-timer.C():
		case <-w.checkpointDue:
			if used, size := w.Journal.Usage(); used <= size/2 { // the signal is from before the last checkpoint
				continue
			}
		case <-stop:
			return
		}
		if w.checkpoint() == nil {
			timer.Reset(env.UntilTick(clock, checkpointInterval))
			continue
		}
		// The disk is full or has failed, which others report. Logs are synced in place once the ring is full.
		timer.Reset(flushRetryInterval)
		select {
		case <-timer.C():
			timer.Reset(0)
		case <-stop:
			return
		}
	}
}

// checkpoint flushes the logs that have entries in the journal, and frees the ring.
func (w *JournalWriter) checkpoint() error {
	w.checkpointing.Lock()
	defer w.checkpointing.Unlock()
	return w.Journal.Checkpoint(func(logs []*commitlog.Log) error {
		used, _ := w.Journal.Usage()
		w.flusher.flushLogs(logs, used) // the journal sees which of them are flushed
		return w.dir.Failure()
	})
}

func (w *JournalWriter) runErasure(stop <-chan struct{}) {
	clock := w.flusher.env.Clock
	timer := clock.NewTimer(env.UntilTick(clock, eraseInterval))
	defer timer.Stop()
	mark := w.Journal.Freed()
	for {
		select {
		case <-timer.C():
		case <-stop:
			return
		}
		if hasMore, _ := w.Journal.Erase(mark); hasMore { // the directory itself notices a full or failed disk
			timer.Reset(erasePause)
			continue
		}
		mark = w.Journal.Freed()
		timer.Reset(env.UntilTick(clock, eraseInterval))
	}
}
