package run

import (
	"bytes"
	"context"
	"errors"
	"runtime/debug"
	"slices"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/plant"
	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/state"
)

// commit makes everything that the tasks did since the last commit hold, or returns an error and nothing does.
//
// 1. Keepers send on what they held back, and write what has changed: once, for changelog and engine alike.
// 2. All batches are appended.
// 3. The offsets of the inputs join the transaction, and it is committed.
// 4. The engine gets the rows, with the position of each changelog, in one write.
//
// Whoever dies before 3 is done has done nothing. Whoever dies after it reads the rest of the changelog from the position that the
// engine has.
func (w *Worker) commit() error {
	if !slices.ContainsFunc(w.tasks, func(t *Task) bool { return t.commitNeeded }) {
		return nil
	}
	begun := time.Now()
	if err := w.flushCaches(); err != nil {
		return err
	}
	var offsets []cluster.Offset
	for _, t := range w.tasks {
		if !t.commitNeeded {
			continue
		}
		t.recordWatermark()
		// All inputs, whether they moved or not: the offsets are what the group fences a member by that is out.
		for _, in := range t.inputs {
			at := cluster.Position{TopicPartition: in.queue.TopicPartition, Offset: in.position, Epoch: in.epoch}
			offsets = append(offsets, cluster.Offset{Position: at, Metadata: encodeMetadata(in.time, t.metadata)})
		}
	}
	if err := w.flush(); err != nil {
		return err
	}
	if plant.Has(plant.StoreBeforeCommit) {
		_ = w.instance.config.Engine.Apply(&w.batch) // the fault is the order
	}
	if err := w.producer.commit(w.committingMember, offsets); err != nil {
		return err
	}
	for _, k := range w.caches {
		if s := k.store; s.changelog != nil && s.changelog.end > s.position {
			s.caughtUpAt = w.now
			s.setPosition(s.changelog.end)
		}
	}
	for _, t := range w.tasks {
		for _, s := range t.stores {
			if t.commitNeeded && s.changelog == nil && s.batch != nil { // a global table's is only read here
				s.setPosition(t.inputOffsetSum())
			}
		}
	}
	if err := w.instance.applyBatch(w.ctx, &w.batch); err != nil {
		return err
	}
	w.writeOnceBytes = 0
	for _, t := range w.tasks {
		for _, k := range t.caches {
			k.Committed()
		}
		for _, in := range t.inputs {
			in.queue.committed.Store(int64(in.position))
			in.queue.time.Store(int64(in.time))
		}
		t.commitNeeded = false
		t.onCommitted()
	}
	w.instance.stats.commits.Observe(time.Since(begun))
	w.maybePurge()
	return nil
}

// purgeInterval is how often what was read of internal topics is deleted; nothing else limits them. (S-95)
const purgeInterval = moldau.Timestamp(30_000)

// maybePurge deletes what the committed offsets have left behind in internal topics, and of changelogs what is over. What fails is done the next time.
func (w *Worker) maybePurge() {
	if w.now < w.purgeAt {
		return
	}
	var before []cluster.Position
	for _, t := range w.tasks {
		for _, in := range t.inputs {
			if in.source.Internal && in.position > in.purged {
				before = append(before, cluster.Position{TopicPartition: in.queue.TopicPartition, Offset: in.position})
			}
		}
	}
	for _, k := range w.caches {
		if s := k.store; s.changelog != nil && s.spec.TimeSuffixLen > 0 {
			if offset := s.popExpiredPrefix(); offset > 0 {
				before = append(before, cluster.Position{TopicPartition: s.changelog.TopicPartition, Offset: offset})
			}
		}
	}
	w.purgeAt = w.now + purgeInterval
	if len(before) == 0 {
		return
	}
	if err := w.instance.cluster.DeleteRecords(w.ctx, before); err != nil {
		w.instance.log("what was read of internal topics is not deleted yet", err)
		return
	}
	for _, t := range w.tasks {
		for _, in := range t.inputs {
			in.purged = in.position
		}
	}
}

// flushCaches sends on what keepers held back and writes what they have into the stores, in the order of the engine's keys.
func (w *Worker) flushCaches() error {
	for _, t := range w.tasks {
		if err := t.emitBuffered(); err != nil {
			return err
		}
	}
	if w.caches == nil {
		for _, t := range w.tasks {
			w.caches = append(w.caches, t.caches...)
		}
		slices.SortFunc(w.caches, func(a, b registeredCache) int { return bytes.Compare(a.store.prefix, b.store.prefix) })
	}
	for _, k := range w.caches {
		if err := k.safeSave(); err != nil {
			return &storeCommitError{k.task, k.store.spec.Name, err}
		}
	}
	return nil
}

// safeSave is Save, which calls functions of serdes.
func (k registeredCache) safeSave() (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = &panicError{p, debug.Stack()}
		}
	}()
	return k.Save()
}

// errEngine: what is committed could not be kept.
var errEngine = errors.New("write the stores")

// diskFullRetryDelay passes before a full disk is looked at again.
const diskFullRetryDelay = time.Second

// applyBatch has the engine make the changes of a batch, which is empty then. Where the disk is full it waits for room until ctx ends.
func (i *Instance) applyBatch(ctx context.Context, b *state.Batch) error {
	for full := false; ; full = true {
		err := i.config.Engine.Apply(b)
		switch {
		case err == nil && full:
			i.log("the stores have room again", nil)
		case errors.Is(err, state.ErrNoSpace) && !full:
			i.log("nothing is processed until the stores have room", err)
		}
		if err == nil {
			b.Reset()
			return nil
		}
		if !errors.Is(err, state.ErrNoSpace) || sleep(ctx, diskFullRetryDelay) != nil {
			return errors.Join(errEngine, err)
		}
	}
}

// committingMember is the member as whom the offsets are committed: in its newest generation, since a member that stays keeps its tasks
// until it has given them up itself. One that was thrown out and has come back under another id may have lost them.
func (w *Worker) committingMember() (cluster.Member, error) {
	m := w.instance.group.member()
	if m.ID != w.member {
		return m, w.memberLostError(m.ID)
	}
	return m, nil
}

// isStaleGeneration reports whether a commit was refused for a generation that is over, which the newer one may not be.
func isStaleGeneration(err error) bool {
	code := cluster.CodeOf(err)
	return code == moldau.IllegalGeneration || code == moldau.RebalanceInProgress
}
