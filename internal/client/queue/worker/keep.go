package worker

import (
	"context"
	"errors"
	"time"
)

// Apache Kafka and earlier releases would count a postponement as an attempt. With those, a runner keeps the
// lock of its record while it waits, and a spare runner goes on with the other records.

// spareRunnersMax limits the bad records that can wait at once without holding up the others.
const spareRunnersMax = 16

var errCannotPostpone = errors.New("a broker cannot postpone records, so the worker keeps their locks")

// keep waits instead of a postponement. It returns false if the record must go back to the queue.
func (r *runner) keep(ctx context.Context, d *delivery, wait time.Duration) bool {
	r.warnUnlessRepeated(errCannotPostpone)
	if r.beginKeeping(d.id()) {
		r.start(r.runCommands)
	}
	defer r.endKeeping()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(r.polling, cancel)()
	return r.sleep(ctx, wait) && r.polling.Err() == nil
}

// beginKeeping counts a kept record as a postponed one, and not as running.
func (w *worker) beginKeeping(id recordID) (needsSpare bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.mu.running--
	w.mu.kept++
	w.mu.result.Postponed++
	w.notePostponedLocked(id)
	if w.mu.kept <= w.mu.spares || w.mu.spares == spareRunnersMax {
		return false
	}
	w.mu.spares++
	return true
}

func (w *worker) endKeeping() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.mu.running++
	w.mu.kept--
	w.mu.reserved++
}
