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
func (h *harness) compact(pick chooser) error {
	h.now = h.now.Add(time.Duration(pick("wait", 200)) * time.Millisecond)
	for _, id := range producers[4:] { // otherwise the last stable offset would stay low
		if h.open[id] && pick("end", 3) > 0 {
			if err := h.endTransaction(id, pick("commit", 2) == 0); err != nil {
				return err
			}
		}
	}
	if pick("flush first", 4) > 0 {
		if err := h.flush(nil); err != nil {
			return err
		}
		h.checkpointedRecoveryPoint = h.log.RecoveryPoint()
	}
	limit := h.checkpointedRecoveryPoint
	if first, open := h.log.FirstUnstable(h.end()); open {
		first = max(first, h.log.Start())
		limit = min(limit, first)
	}
	slots := []int64{2, 5, 1000}[pick("places", 3)]
	return h.runPass(limit, slots, func() error {
		switch pick("meanwhile", 8) {
		case 0:
			return h.append(pick)
		case 1:
			return h.applyRetention(pick)
		case 2:
			if h.noTruncation {
				return nil
			}
			return h.truncate(pick)
		case 3:
			return h.advanceStart(pick)
		case 4:
			return h.flush(nil)
		}
		return nil
	})
}

// runPass runs a complete pass up to limit with an offset map of the given number of slots. It
// calls betweenSteps before each step and commit.
func (h *harness) runPass(limit moldau.Offset, slots int64, betweenSteps func() error) error {
	c, err := h.log.BeginCompaction(CompactionOptions{
		Limit:    limit,
		Now:      h.now,
		MapBytes: offsetMapBytes(slots),
		MapLoad:  0.9,
		Secret:   [16]byte{7},
	})
	if err != nil || c == nil {
		return err
	}
	defer c.Abandon()
	h.limit = limit
	h.compacted = true
	h.beforePass = slices.Clone(h.entries)
	if err := h.stepAll(c, limit, betweenSteps); err != nil {
		return err
	}
	h.beforePass = nil
	return nil
}

func (h *harness) stepAll(c *Compaction, limit moldau.Offset, betweenSteps func() error) error {
	first := h.log.FirstDirty()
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
			if err := h.adoptCompacted(limit); err != nil {
				return fmt.Errorf("compacted below %d: %w", limit, err)
			}
		case Done:
			done := c.Stats()
			h.stats.RecordsDropped += done.RecordsDropped
			h.stats.SegmentsBefore += done.SegmentsBefore
			h.stats.SegmentsAfter += done.SegmentsAfter
			h.firstDirty = h.log.FirstDirty()
			if h.firstDirty <= first || done.SegmentsSkipped > 0 {
				return nil // retention deleted part of the range, or the log was truncated
			}
			return h.checkClean(h.firstDirty)
		}
	}
}

// adoptCompacted checks that the batches on disk are a valid compaction of the model below limit
// (invariants INV-C1, INV-C2 and INV-C3), and then copies them into the model.
func (h *harness) adoptCompacted(limit moldau.Offset) error {
	batches, err := h.log.Batches()
	if err != nil {
		return err
	}
	first := h.log.Segments()[0].Base
	i, _ := slices.BinarySearchFunc(h.entries, first, func(e modelBatch, at moldau.Offset) int {
		return cmp.Compare(e.last(), at-1)
	})
	for i < len(h.entries) && h.entries[i].base() < first {
		i++
	}
	before := h.entries[i:]
	after := make([]modelBatch, 0, len(before))
	for _, b := range batches {
		e := modelBatch{raw: b}
		if e.records, err = decodeRecords(h.codecs, b); err != nil {
			return err
		}
		j := slices.IndexFunc(before, func(o modelBatch) bool { return o.base() == e.base() })
		if j < 0 {
			return fmt.Errorf("%v was never appended", b)
		}
		if err := h.checkDerivedFrom(before[j], e, limit); err != nil {
			return fmt.Errorf("%v became %v: %w", before[j].raw, b, err)
		}
		after = append(after, e)
	}
	if err := errors.Join(h.checkLatestValues(before, after),
		h.checkRetainedBatches(before, after, limit)); err != nil {
		return err
	}
	h.entries = append(h.entries[:i:i], after...)
	return nil
}

// checkDerivedFrom returns an error unless compaction may turn original into got.
func (h *harness) checkDerivedFrom(original, got modelBatch, limit moldau.Offset) error {
	a, b := original.raw, got.raw
	if bytes.Equal(a, b) {
		return nil
	}
	same := a.LastOffset() == b.LastOffset() && a.LeaderEpoch() == b.LeaderEpoch() &&
		a.ProducerID() == b.ProducerID() &&
		a.ProducerEpoch() == b.ProducerEpoch() && a.BaseSequence() == b.BaseSequence() &&
		a.IsTransactional() == b.IsTransactional() &&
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
func (h *harness) latestByKey(list []modelBatch) (map[string]modelRecord, map[string]modelBatch) {
	records, batches := map[string]modelRecord{}, map[string]modelBatch{}
	ends := txnOutcomes(list)
	for i, e := range list {
		if e.raw.IsControl() || ends[i] != txnCommitted {
			continue
		}
		for _, f := range e.records {
			if f.keyless || e.base()+f.delta < h.start {
				continue
			}
			records[f.key], batches[f.key] = f, e
		}
	}
	return records, batches
}

// checkLatestValues checks INV-C1: every key keeps its latest value. A tombstone may be dropped
// after its delete horizon (INV-C3).
func (h *harness) checkLatestValues(before, after []modelBatch) error {
	want, batches := h.latestByKey(before)
	got, _ := h.latestByKey(after)
	for key, f := range want {
		g, ok := got[key]
		switch {
		case ok && g == f:
		case !f.tombstone:
			return fmt.Errorf("INV-C1: the last value of %q was %d bytes at %d, it is %d bytes",
				key, len(f.value), batches[key].base()+f.delta, len(g.value))
		case ok:
			return fmt.Errorf("INV-C1: key %q was deleted at %d, and has a value of %d bytes",
				key, batches[key].base()+f.delta, len(g.value))
		case !batches[key].raw.HasDeleteHorizon() || int64(batches[key].raw.BaseTimestamp()) > h.now.UnixMilli():
			return fmt.Errorf("INV-C3: the tombstone of %q at %d is gone too early, %v",
				key, batches[key].base()+f.delta, batches[key].raw)
		}
	}
	for key := range got {
		if _, ok := want[key]; !ok {
			return fmt.Errorf("INV-C1: key %q appeared", key)
		}
	}
	return nil
}

// checkRetainedBatches checks INV-C2: all batches that must be retained are present, and all
// remaining transactional data has its marker.
func (h *harness) checkRetainedBatches(before, after []modelBatch, limit moldau.Offset) error {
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
			return fmt.Errorf("INV-C2: %v was dropped, but only batches below %d may be", e.raw, limit)
		}
	}
	for id, e := range last {
		if !has[e.base()] && !h.truncatedAfterCompaction {
			return fmt.Errorf("INV-C2: the last batch of producer %d is gone, %v", id, e.raw)
		}
	}
	if e := before[len(before)-1]; !has[e.base()] {
		return fmt.Errorf("INV-C2: the last batch of the log is gone, %v", e.raw)
	}
	for i, e := range after {
		if len(e.records) > 0 && !e.raw.IsControl() && now[i] != decided[e.base()] {
			return fmt.Errorf("INV-C2: %v has lost its marker", e.raw)
		}
	}
	for _, s := range h.log.Segments()[:len(h.log.Segments())-1] {
		i := slices.IndexFunc(after, func(e modelBatch) bool { return e.last() == s.Next-1 })
		if i < 0 && slices.ContainsFunc(before, func(e modelBatch) bool { return e.last() == s.Next-1 }) {
			return fmt.Errorf("no batch is at the end of segment %d, before %d", s.Base, s.Next)
		}
	}
	return nil
}

// checkClean checks that a pass up to end left no record that it should have removed.
func (h *harness) checkClean(end moldau.Offset) error {
	newest := map[string]moldau.Offset{}
	ends := txnOutcomes(h.entries)
	first := h.log.Start()
	for i, e := range h.entries {
		for _, f := range e.records {
			if o := e.base() + f.delta; o < end && o >= first && !e.raw.IsControl() && ends[i] == txnCommitted {
				newest[f.key] = o
			}
		}
	}
	for i, e := range h.entries {
		for _, f := range e.records {
			o := e.base() + f.delta
			if o >= end || o < first || e.raw.IsControl() || ends[i] == txnOpen {
				continue
			}
			if f.keyless || ends[i] == txnAborted || newest[f.key] != o {
				return fmt.Errorf("record %d of %v is superseded, aborted or without a key, and still there below %d",
					o, e.raw, end)
			}
		}
	}
	return nil
}

// checkAbortedData checks that got covers all remaining aborted data of a compacted log, and no
// committed data.
func (h *harness) checkAbortedData(got []AbortedTxn) error {
	first := h.log.Segments()[0].Base
	for i, end := range txnOutcomes(h.entries) {
		e := h.entries[i]
		if end != txnAborted || e.base() < first || e.last() < h.start || len(e.records) == 0 {
			continue
		}
		if !slices.ContainsFunc(got, func(a AbortedTxn) bool {
			return a.Producer == e.raw.ProducerID() && a.First <= e.base() && a.Last > e.last()
		}) {
			return fmt.Errorf("%v was aborted, but is not covered by %+v", e.raw, got)
		}
	}
	for _, a := range got {
		for i, end := range txnOutcomes(h.entries) {
			e := h.entries[i]
			if end == txnCommitted && e.raw.IsTransactional() && !e.raw.IsControl() &&
				e.raw.ProducerID() == a.Producer &&
				e.base() >= a.First && e.last() < a.Last {
				return fmt.Errorf("%v was committed, and %+v says that it was not", e.raw, a)
			}
		}
	}
	return nil
}
