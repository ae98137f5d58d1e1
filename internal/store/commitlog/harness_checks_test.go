package commitlog_test

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/ident"
	. "github.com/moldau/moldau/internal/store/commitlog"
	"github.com/moldau/moldau/internal/tools/logtool"
)

// This file compares the log with the model.

// check compares all observable state of the log with the model.
func (h *harness) check(pick chooser) error {
	return errors.Join(h.checkBounds(), h.checkReads(pick), h.checkTimes(pick), h.checkEpochs(), h.checkProducers())
}

// checkBounds checks the log's part of INV-R8: log start offset ≤ last stable offset ≤ log end
// offset, and the log start offset never decreases.
func (h *harness) checkBounds() error {
	start, end := h.log.Start(), h.log.End()
	// use the lowest possible high watermark, since the call discards state below it
	stable, open := h.log.FirstUnstable(h.start)
	if !open {
		stable = end
	}
	if start < h.maxStart || start > end || stable > end {
		return fmt.Errorf("INV-R8: the log start is %d, was %d, the last stable offset %d, the log end %d",
			start, h.maxStart, stable, end)
	}
	h.maxStart = start
	for _, b := range h.batchesInRange(max(start, h.log.RecordsEnd()), end) {
		if !b.raw.IsControl() {
			return fmt.Errorf("the records end at %d, before the batch at %d", h.log.RecordsEnd(), b.base())
		}
	}
	return nil
}

// closeAndVerify closes the log and checks that Verify finds no problem.
func (h *harness) closeAndVerify() error {
	point := h.log.RecoveryPoint()
	if err := h.log.Close(); err != nil {
		return err
	}
	report, err := logtool.VerifyLog(logtool.VerifyOptions{
		FS:            h.fs,
		Dir:           strings.TrimSuffix(dir, "/"),
		RecoveryPoint: point,
		Clean:         true,
		LogStart:      h.start,
		LogStartKnown: true,
		Compacted:     h.compacted,
	})
	for _, f := range report.Findings {
		if f.Kind != logtool.TemporaryFile {
			err = errors.Join(err, fmt.Errorf("finding in a healthy log: %s in %s: %s", f.Kind, f.File, f.Description))
		}
	}
	return err
}

// batchesInRange returns the batches whose last offset is in [at, upTo).
func (h *harness) batchesInRange(at, upTo moldau.Offset) []modelBatch {
	var list []modelBatch
	for _, e := range h.entries {
		if e.last() >= at && e.last() < upTo {
			list = append(list, e)
		}
	}
	return list
}

func (h *harness) checkReads(pick chooser) error {
	l := h.log
	if l.Start() != h.start || l.End() != h.end() {
		return fmt.Errorf("the log is [%d, %d), want [%d, %d)", l.Start(), l.End(), h.start, h.end())
	}
	if _, err := l.Read(h.end()+1, 1000, h.end()+1, true); !errors.Is(err, ErrOutOfRange) {
		return fmt.Errorf("a read above the end: %w", err)
	}
	if _, err := l.Read(h.start-1, 1000, h.end(), true); !errors.Is(err, ErrOutOfRange) {
		return fmt.Errorf("a read below the start: %w", err)
	}
	maxBytes := []int{1, 150, 400, 2000, 1 << 20}[pick("max", 5)]
	upTo := h.end() - moldau.Offset(pick("up to", 4))
	at := h.start + moldau.Offset(pick("from", int(h.end()-h.start)/2+1))
	for at < upTo {
		r, err := l.Read(at, maxBytes, upTo, true)
		if err != nil {
			return err
		}
		if err := h.checkRegion(r, at, maxBytes, upTo); err != nil {
			return fmt.Errorf("read %d (max %d, up to %d): %+v: %w", at, maxBytes, upTo, r, err)
		}
		r.Release()
		if r.Len == 0 {
			break
		}
		at = r.Next
	}
	return nil
}

func (h *harness) checkRegion(r Region, at moldau.Offset, maxBytes int, upTo moldau.Offset) error {
	want := h.batchesInRange(at, upTo)
	got, err := r.Append(nil)
	if err != nil {
		return err
	}
	if len(want) == 0 {
		if len(got) > 0 {
			return errors.New("got bytes, want an empty region")
		}
		return nil
	}
	if r.Len > 0 {
		if err := r.NewCheck(time.Time{}).Verify(got); err != nil {
			return err
		}
	}
	n := 0
	for _, e := range want {
		if len(got) == n && n > 0 && (n+len(e.raw) > maxBytes || h.startsSegment(e)) {
			break
		}
		if len(got) < n+len(e.raw) || !bytes.Equal(got[n:n+len(e.raw)], e.raw) {
			return fmt.Errorf("the region has %d bytes and lacks batch [%d, %d] at byte %d",
				len(got), e.base(), e.last(), n)
		}
		n += len(e.raw)
		if r.Next <= e.last() && len(got) >= n {
			return fmt.Errorf("next offset is %d, but the region contains batch [%d, %d]", r.Next, e.base(), e.last())
		}
	}
	if n != len(got) {
		return fmt.Errorf("%d bytes, want %d", len(got), n)
	}
	if len(got) > maxBytes && len(got) > len(want[0].raw) {
		return fmt.Errorf("the region has %d bytes, which exceeds maxBytes", len(got))
	}
	return nil
}

// startsSegment reports whether e is the first batch of a segment.
func (h *harness) startsSegment(e modelBatch) bool {
	for _, s := range h.log.Segments() {
		i := slices.IndexFunc(h.entries, func(x modelBatch) bool { return x.last() >= s.Base })
		if i >= 0 && h.entries[i].base() == e.base() {
			return true
		}
	}
	return false
}

func (h *harness) checkTimes(pick chooser) error {
	ts := moldau.Timestamp(h.now.UnixMilli()) - moldau.Timestamp(pick("time", 500)) + 60
	upTo := h.end() - moldau.Offset(pick("upTo", 3))
	want := TimestampAndOffset{Offset: -1, Timestamp: -1, Epoch: -1}
	highest := want
	for _, e := range h.entries {
		for _, f := range e.records {
			st := TimestampAndOffset{e.base() + f.delta, f.time, e.raw.LeaderEpoch()}
			if st.Offset >= h.start && st.Offset < upTo && f.time >= ts && want.Offset < 0 {
				want = st
			}
			if st.Offset >= h.start && f.time > highest.Timestamp {
				highest = st
			}
		}
	}
	st, ok, err := h.log.OffsetForTimestamp(ts, upTo)
	if err != nil || ok != (want.Offset >= 0) || (ok && st != want) {
		return fmt.Errorf("the first record since %d below %d: %+v %v %w, want %+v", ts, upTo, st, ok, err, want)
	}
	st, ok, err = h.log.MaxTimestamp()
	if err != nil {
		return err
	}
	if ok && h.start == h.log.Segments()[0].Base && st != highest {
		return fmt.Errorf("the highest timestamp: %+v, want %+v", st, highest)
	}
	return nil
}

func (h *harness) checkEpochs() error {
	for _, e := range h.entries {
		if e.base() >= h.start && h.log.EpochAt(e.base()) != e.raw.LeaderEpoch() {
			return fmt.Errorf("offset %d has leader epoch %d, want %d",
				e.base(), h.log.EpochAt(e.base()), e.raw.LeaderEpoch())
		}
	}
	if n := len(h.entries); n > 0 && h.entries[n-1].base() >= h.start {
		last := h.entries[n-1].raw.LeaderEpoch()
		if h.log.LatestEpoch() == last {
			if e, end := h.log.EpochEnd(last); e != last || end != h.end() {
				return fmt.Errorf("epoch %d ends at %d, want %d", e, end, h.end())
			}
		}
		if e, end := h.log.EpochEnd(h.log.LatestEpoch() + 1); e != -1 || end != -1 {
			return fmt.Errorf("an unknown epoch: %d ends at %d", e, end)
		}
	}
	return nil
}

// checkProducers checks the state of the producers whose batches are still in the log.
func (h *harness) checkProducers() error {
	first := h.log.Segments()[0].Base
	known := map[ident.ProducerID]Producer{}
	for _, p := range h.log.Producers() {
		known[p.ID] = p
	}
	for id, seq := range h.seq {
		if h.truncatedAfterCompaction {
			break
		}
		var batches []modelBatch
		for _, e := range h.entries {
			if e.raw.ProducerID() == id && !e.raw.IsControl() {
				batches = append(batches, e)
			}
		}
		if h.compacted {
			batches = batches[max(len(batches)-1, 0):] // compaction guarantees only the last batch (L-64)
		}
		batches = batches[max(len(batches)-5, 0):]
		if len(batches) == 0 || batches[len(batches)-1].base() < first {
			continue
		}
		if p := known[id]; p.LastSequence != seq-1 {
			return fmt.Errorf("producer %d: last sequence %d, want %d", id, p.LastSequence, seq-1)
		}
		if p := known[id]; batches[0].base() >= first && (p.TxnStart >= 0) != h.open[id] {
			return fmt.Errorf("producer %d: transaction from %d, open: %v", id, p.TxnStart, h.open[id])
		}
		for _, e := range batches {
			if e.base() < first {
				continue
			}
			dup, err := h.log.CheckProducer(e.raw)
			if err != nil || dup == nil || dup.Base != e.base() || dup.Last != e.last() {
				return fmt.Errorf("duplicate of batch [%d, %d] of producer %d: %+v %w",
					e.base(), e.last(), id, dup, err)
			}
		}
	}
	return h.checkAborted(first)
}

func (h *harness) checkAborted(first moldau.Offset) error {
	txnStarts := map[ident.ProducerID]moldau.Offset{}
	var want []AbortedTxn
	from, upTo := h.start, h.end()
	for _, e := range h.entries {
		id := e.raw.ProducerID()
		if !e.raw.IsTransactional() {
			continue
		}
		at, isOpen := txnStarts[id]
		if !e.raw.IsControl() {
			if !isOpen {
				txnStarts[id] = e.base()
			}
			continue
		}
		delete(txnStarts, id)
		if m, _ := e.raw.Marker(); isOpen && !m.Commit && e.last() >= from {
			if at < first {
				return nil // began in a deleted segment, so recovery may not know its first offset
			}
			want = append(want, AbortedTxn{Producer: id, First: at, Last: e.last()})
		}
	}
	got, err := h.log.AbortedIn(from, upTo)
	if err != nil {
		return err
	}
	slices.SortFunc(want, func(a, b AbortedTxn) int { return int(a.First - b.First) })
	for i := range got {
		got[i].LastStable = 0
	}
	if h.compacted {
		return h.checkAbortedData(got)
	}
	got = slices.DeleteFunc(got, func(a AbortedTxn) bool { return a.First < first })
	if !slices.Equal(got, want) {
		return fmt.Errorf("aborted transactions %+v, want %+v", got, want)
	}
	unstable, ok := h.log.FirstUnstable(h.end())
	for id, at := range txnStarts {
		if at >= h.start && (!ok || unstable > at) {
			return fmt.Errorf("producer %d has an open transaction from offset %d, but FirstUnstable returned %d, %v",
				id, at, unstable, ok)
		}
	}
	return nil
}
