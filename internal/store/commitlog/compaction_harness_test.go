package commitlog_test

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/ident"
	. "github.com/moldau/moldau/internal/store/commitlog"
)

// offsetMapBytes returns the size of an offset map with n home slots plus the overflow slots.
func offsetMapBytes(n int64) int64 { return (512 + n) * 24 }

// compact runs a pass with random operations between its steps.
func (w *harness) compact(pick chooser) error {
	w.now = w.now.Add(time.Duration(pick("wait", 200)) * time.Millisecond)
	for _, id := range producers[4:] { // otherwise the last stable offset would stay low
		if w.open[id] && pick("end", 3) > 0 {
			if err := w.endTransaction(id, pick("commit", 2) == 0); err != nil {
				return err
			}
		}
	}
	if pick("flush first", 4) > 0 {
		if err := w.flush(nil); err != nil {
			return err
		}
		w.checkpointedRecoveryPoint = w.log.RecoveryPoint()
	}
	limit := w.checkpointedRecoveryPoint
	if first, open := w.log.FirstUnstable(w.end()); open {
		first = max(first, w.log.Start())
		limit = min(limit, first)
	}
	slots := []int64{2, 5, 1000}[pick("places", 3)]
	return w.runPass(limit, slots, func() error {
		switch pick("meanwhile", 8) {
		case 0:
			return w.append(pick)
		case 1:
			return w.applyRetention(pick)
		case 2:
			if w.noTruncation {
				return nil
			}
			return w.truncate(pick)
		case 3:
			return w.advanceStart(pick)
		case 4:
			return w.flush(nil)
		}
		return nil
	})
}

// runPass runs a complete pass up to limit with an offset map of the given number of slots. It
// calls betweenSteps before each step and commit.
func (w *harness) runPass(limit moldau.Offset, slots int64, betweenSteps func() error) error {
	c, err := w.log.BeginCompaction(CompactionOptions{Limit: limit, Now: w.now, MapBytes: offsetMapBytes(slots), MapLoad: 0.9, Secret: [16]byte{7}})
	if err != nil || c == nil {
		return err
	}
	defer c.Abandon()
	w.limit = limit
	w.compacted = true
	w.beforePass = slices.Clone(w.entries)
	if err := w.stepAll(c, limit, betweenSteps); err != nil {
		return err
	}
	w.beforePass = nil
	return nil
}

func (w *harness) stepAll(c *Compaction, limit moldau.Offset, betweenSteps func() error) error {
	first := w.log.FirstDirty()
	for {
		if err := betweenSteps(); err != nil {
			return err
		}
		_, stage, err := c.Step()
		if errors.Is(err, ErrTruncated) {
			return nil
		}
		if err != nil {
			return err
		}
		switch stage {
		case ReadyToCommit:
			if err := betweenSteps(); err != nil {
				return err
			}
			err := c.Commit()
			if errors.Is(err, ErrTruncated) {
				return nil
			}
			if err != nil {
				return err
			}
			if err := w.adoptCompacted(limit); err != nil {
				return fmt.Errorf("compacted below %d: %w", limit, err)
			}
		case Done:
			done := c.Stats()
			w.stats.RecordsDropped += done.RecordsDropped
			w.stats.SegmentsBefore += done.SegmentsBefore
			w.stats.SegmentsAfter += done.SegmentsAfter
			w.firstDirty = w.log.FirstDirty()
			if w.firstDirty <= first || done.SegmentsSkipped > 0 {
				return nil // retention deleted part of the range, or the log was truncated
			}
			return w.checkClean(w.firstDirty)
		}
	}
}

// adoptCompacted checks that the batches on disk are a valid compaction of the model below limit
// (invariants C1, C2 and C3), and then copies them into the model.
func (w *harness) adoptCompacted(limit moldau.Offset) error {
	batches, err := w.log.Batches()
	if err != nil {
		return err
	}
	first := w.log.Segments()[0].Base
	i, _ := slices.BinarySearchFunc(w.entries, first, func(e modelBatch, at moldau.Offset) int { return cmp.Compare(e.last(), at-1) })
	for i < len(w.entries) && w.entries[i].base() < first {
		i++
	}
	before := w.entries[i:]
	after := make([]modelBatch, 0, len(before))
	for _, b := range batches {
		e := modelBatch{raw: b}
		if e.records, err = decodeRecords(w.codecs, b); err != nil {
			return err
		}
		j := slices.IndexFunc(before, func(o modelBatch) bool { return o.base() == e.base() })
		if j < 0 {
			return fmt.Errorf("%v was never appended", b)
		}
		if err := w.checkDerivedFrom(before[j], e, limit); err != nil {
			return fmt.Errorf("%v became %v: %w", before[j].raw, b, err)
		}
		after = append(after, e)
	}
	if err := errors.Join(w.checkLatestValues(before, after), w.checkRetainedBatches(before, after, limit)); err != nil {
		return err
	}
	w.entries = append(w.entries[:i:i], after...)
	return nil
}

// checkDerivedFrom returns an error unless compaction may turn original into got.
func (w *harness) checkDerivedFrom(original, got modelBatch, limit moldau.Offset) error {
	a, b := original.raw, got.raw
	if bytes.Equal(a, b) {
		return nil
	}
	same := a.LastOffset() == b.LastOffset() && a.LeaderEpoch() == b.LeaderEpoch() && a.ProducerID() == b.ProducerID() &&
		a.ProducerEpoch() == b.ProducerEpoch() && a.BaseSequence() == b.BaseSequence() && a.IsTransactional() == b.IsTransactional() &&
		a.IsControl() == b.IsControl() && a.IsLogAppendTime() == b.IsLogAppendTime()
	switch {
	case !same:
		return errors.New("the batch header has changed")
	case a.LastOffset() >= limit:
		return fmt.Errorf("the batch was compacted although it is not below offset %d", limit)
	case !b.CRCValid() || int(b.Count()) != len(got.records):
		return errors.New("the batch has a wrong CRC or record count")
	case a.HasDeleteHorizon() && b.Count() > 0 && (!b.HasDeleteHorizon() || a.BaseTimestamp() != b.BaseTimestamp()):
		return errors.New("the delete horizon has changed")
	case b.Count() > 0 && a.Codec() != b.Codec():
		return errors.New("the codec has changed")
	}
	highest := moldau.NoTimestamp
	for _, f := range got.records {
		if !slices.Contains(original.records, f) {
			return fmt.Errorf("record %+v is not in the original batch", f)
		}
		highest = max(highest, f.time)
	}
	if b.Count() > 0 && b.MaxTimestamp() != highest {
		return fmt.Errorf("the highest record timestamp is %d, but the batch header has %d", highest, b.MaxTimestamp())
	}
	return nil
}

// txnOutcome is the outcome of a batch's transaction.
type txnOutcome int

const (
	txnOpen txnOutcome = iota
	txnCommitted
	txnAborted
)

// txnOutcomes returns the outcome for each data batch. Non-transactional batches count as
// committed.
func txnOutcomes(list []modelBatch) []txnOutcome {
	ends := make([]txnOutcome, len(list))
	open := map[ident.ProducerID][]int{}
	for i, e := range list {
		id := e.raw.ProducerID()
		switch {
		case !e.raw.IsTransactional():
			ends[i] = txnCommitted
		case !e.raw.IsControl():
			open[id] = append(open[id], i)
		case e.raw.Count() > 0:
			end := txnAborted
			if m, _ := e.raw.Marker(); m.Commit {
				end = txnCommitted
			}
			for _, j := range open[id] {
				ends[j] = end
			}
			delete(open, id)
		}
	}
	return ends
}

// latestByKey returns the last committed record of each key at or above the log start offset, and
// its batch.
func (w *harness) latestByKey(list []modelBatch) (map[string]modelRecord, map[string]modelBatch) {
	records, batches := map[string]modelRecord{}, map[string]modelBatch{}
	ends := txnOutcomes(list)
	for i, e := range list {
		if e.raw.IsControl() || ends[i] != txnCommitted {
			continue
		}
		for _, f := range e.records {
			if f.keyless || e.base()+f.delta < w.start {
				continue
			}
			records[f.key], batches[f.key] = f, e
		}
	}
	return records, batches
}

// checkLatestValues checks C1: every key keeps its latest value. A tombstone may be dropped after
// its delete horizon (C3).
func (w *harness) checkLatestValues(before, after []modelBatch) error {
	want, batches := w.latestByKey(before)
	got, _ := w.latestByKey(after)
	for key, f := range want {
		g, ok := got[key]
		switch {
		case ok && g == f:
		case !f.tombstone:
			return fmt.Errorf("C1: the last value of %q was %d bytes at %d, it is %d bytes", key, len(f.value), batches[key].base()+f.delta, len(g.value))
		case ok:
			return fmt.Errorf("C1: key %q was deleted at %d, and has a value of %d bytes", key, batches[key].base()+f.delta, len(g.value))
		case !batches[key].raw.HasDeleteHorizon() || int64(batches[key].raw.BaseTimestamp()) > w.now.UnixMilli():
			return fmt.Errorf("C3: the tombstone of %q at %d is gone too early, %v", key, batches[key].base()+f.delta, batches[key].raw)
		}
	}
	for key := range got {
		if _, ok := want[key]; !ok {
			return fmt.Errorf("C1: key %q appeared", key)
		}
	}
	return nil
}

// checkRetainedBatches checks C2: all batches that must be retained are present, and all remaining
// transactional data has its marker.
func (w *harness) checkRetainedBatches(before, after []modelBatch, limit moldau.Offset) error {
	if len(before) == 0 {
		return nil
	}
	has := map[moldau.Offset]bool{}
	for _, e := range after {
		has[e.base()] = true
	}
	ends, now := txnOutcomes(before), txnOutcomes(after)
	last := map[ident.ProducerID]modelBatch{}
	decided := map[moldau.Offset]txnOutcome{}
	for i, e := range before {
		decided[e.base()] = ends[i]
		if e.raw.HasProducer() && !e.raw.IsControl() {
			last[e.raw.ProducerID()] = e
		}
		if e.last() >= limit && !has[e.base()] {
			return fmt.Errorf("C2: %v was dropped, but only batches below %d may be", e.raw, limit)
		}
	}
	for id, e := range last {
		if !has[e.base()] && !w.truncatedAfterCompaction {
			return fmt.Errorf("C2: the last batch of producer %d is gone, %v", id, e.raw)
		}
	}
	if e := before[len(before)-1]; !has[e.base()] {
		return fmt.Errorf("C2: the last batch of the log is gone, %v", e.raw)
	}
	for i, e := range after {
		if len(e.records) > 0 && !e.raw.IsControl() && now[i] != decided[e.base()] {
			return fmt.Errorf("C2: %v has lost its marker", e.raw)
		}
	}
	for _, s := range w.log.Segments()[:len(w.log.Segments())-1] {
		if i := slices.IndexFunc(after, func(e modelBatch) bool { return e.last() == s.Next-1 }); i < 0 && slices.ContainsFunc(before, func(e modelBatch) bool { return e.last() == s.Next-1 }) {
			return fmt.Errorf("no batch is at the end of segment %d, before %d", s.Base, s.Next)
		}
	}
	return nil
}

// checkClean checks that a pass up to end left no record that it should have removed.
func (w *harness) checkClean(end moldau.Offset) error {
	newest := map[string]moldau.Offset{}
	ends := txnOutcomes(w.entries)
	first := w.log.Start()
	for i, e := range w.entries {
		for _, f := range e.records {
			if o := e.base() + f.delta; o < end && o >= first && !e.raw.IsControl() && ends[i] == txnCommitted {
				newest[f.key] = o
			}
		}
	}
	for i, e := range w.entries {
		for _, f := range e.records {
			o := e.base() + f.delta
			if o >= end || o < first || e.raw.IsControl() || ends[i] == txnOpen {
				continue
			}
			if f.keyless || ends[i] == txnAborted || newest[f.key] != o {
				return fmt.Errorf("record %d of %v is superseded, aborted or without a key, and still there below %d", o, e.raw, end)
			}
		}
	}
	return nil
}

// checkAbortedData checks that got covers all remaining aborted data of a compacted log, and no
// committed data.
func (w *harness) checkAbortedData(got []AbortedTxn) error {
	first := w.log.Segments()[0].Base
	for i, end := range txnOutcomes(w.entries) {
		e := w.entries[i]
		if end != txnAborted || e.base() < first || e.last() < w.start || len(e.records) == 0 {
			continue
		}
		if !slices.ContainsFunc(got, func(a AbortedTxn) bool {
			return a.Producer == e.raw.ProducerID() && a.First <= e.base() && a.Last > e.last()
		}) {
			return fmt.Errorf("%v was aborted, but is not covered by %+v", e.raw, got)
		}
	}
	for _, a := range got {
		for i, end := range txnOutcomes(w.entries) {
			e := w.entries[i]
			if end == txnCommitted && e.raw.IsTransactional() && !e.raw.IsControl() && e.raw.ProducerID() == a.Producer &&
				e.base() >= a.First && e.last() < a.Last {
				return fmt.Errorf("%v was committed, and %+v says that it was not", e.raw, a)
			}
		}
	}
	return nil
}
