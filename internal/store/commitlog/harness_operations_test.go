package commitlog_test

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env/memfs"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
	. "github.com/moldau/moldau/internal/store/commitlog"
)

// This file has the operations that a test applies to both the log and the model.

var ops = []struct {
	name   string
	weight int
	run    func(w *harness, pick chooser) error
}{
	{"append", 10, (*harness).append},
	{"appendAs", 2, (*harness).appendAsFollower},
	{"marker", 1, (*harness).appendMarker},
	{"epoch", 1, func(w *harness, _ chooser) error {
		w.epoch++
		return w.log.AssignEpoch(w.epoch)
	}},
	{"flush", 2, (*harness).flush},
	{"resumePoint", 1, (*harness).saveResumePoint},
	{"checkpoint", 1, func(w *harness, _ chooser) error { return w.checkpoint() }},
	{"advanceStart", 1, (*harness).advanceStart},
	{"retain", 1, (*harness).applyRetention},
	{"truncate", 1, (*harness).truncate},
	{"reopen", 1, (*harness).reopen},
	{"compact", 2, (*harness).compact},
	{"kill", 1, func(w *harness, _ chooser) error { return w.crash(memfs.All, 0) }},
}

func (h *harness) step(pick chooser) (string, error) {
	total := 0
	for _, op := range ops {
		total += op.weight
	}
	n := pick("op", total)
	for _, op := range ops {
		n -= op.weight
		if n < 0 {
			return op.name, op.run(h, pick)
		}
	}
	panic("unreachable")
}

// buildBatch builds the next batch of producer id, or -1 for none.
func (h *harness) buildBatch(pick chooser, id ident.ProducerID) modelBatch {
	b := record.NewBuilder(0)
	b.Compression.Codec = record.Codec(pick("codec", codecCount))
	n := 1 + pick("records", 4)
	e := modelBatch{}
	for range n {
		ts := moldau.Timestamp(h.now.UnixMilli()) + moldau.Timestamp(pick("ts", 50))
		b.Add(h.randomRecord(pick, ts))
	}
	if h.truncatedAfterCompaction {
		for _, p := range h.log.Producers() {
			h.seq[p.ID], h.open[p.ID] = p.LastSequence+1, p.TxnStart >= 0
		}
	}
	if id >= 0 {
		b.ProducerID = id
		b.ProducerEpoch = 0
		b.BaseSequence = h.seq[id]
		b.Transactional = id >= 100
	}
	var err error
	if e.raw, err = b.Build(h.codecs); err != nil {
		panic(err)
	}
	e.records, err = decodeRecords(h.codecs, e.raw)
	if err != nil {
		panic(err)
	}
	return e
}

// randomRecord returns a record with one of a few keys, occasionally without a key or value.
func (h *harness) randomRecord(pick chooser, ts moldau.Timestamp) record.Record {
	r := record.Record{Timestamp: ts, Key: []byte{byte('a' + pick("key", 6))}}
	if r.Key[0] == 'f' && pick("keyless", 3) == 0 {
		r.Key = nil
	}
	if size := pick("size", 120); size >= 15 {
		r.Value = bytes.Repeat([]byte{'v'}, size)
	}
	return r
}

// decodeRecords returns the records of a batch.
func decodeRecords(c *record.Codecs, b record.Batch) (list []modelRecord, err error) {
	for r, err := range b.Records(c) {
		if err != nil {
			return nil, err
		}
		list = append(list, modelRecord{r.Offset - b.BaseOffset(), r.Timestamp, string(r.Key),
			string(r.Value), r.Key == nil, r.Value == nil})
	}
	return list, nil
}

// producers holds -1 for no producer, three idempotent and three transactional producer IDs.
var producers = []ident.ProducerID{-1, 1, 2, 3, 100, 101, 102}

func (h *harness) append(pick chooser) error {
	h.now = h.now.Add(time.Duration(pick("wait", 30)) * time.Millisecond)
	id := producers[pick("producer", len(producers))]
	e := h.buildBatch(pick, id)
	if dup, err := h.log.CheckProducer(e.raw); err != nil || dup != nil {
		return fmt.Errorf("producer %d was rejected: %v %w", id, dup, err)
	}
	h.pending = &e
	a, err := h.log.Append(e.raw, h.epoch)
	if err != nil {
		return err
	}
	return h.recordAppend(e, a, id)
}

func (h *harness) recordAppend(e modelBatch, a AppendInfo, id ident.ProducerID) error {
	h.pending = nil
	want := h.end()
	if a.Base < want || a.Base != e.base() || a.Last != e.last() || h.log.End() != a.Last+1 {
		return fmt.Errorf("appended at %+v, end %d, want %d", a, h.log.End(), want)
	}
	h.entries = append(h.entries, e)
	if id >= 0 {
		h.seq[id] += ident.Sequence(e.raw.Count())
		h.open[id] = id >= 100
	}
	return nil
}

// appendAsFollower appends a batch with preassigned offsets, occasionally after a gap.
func (h *harness) appendAsFollower(pick chooser) error {
	e := h.buildBatch(pick, -1)
	e.raw.SetBaseOffset(h.end() + moldau.Offset(pick("gap", 3)*pick("far", 20)))
	e.raw.SetLeaderEpoch(h.epoch)
	h.pending = &e
	a, err := h.log.AppendAsFollower(e.raw)
	if err != nil {
		return err
	}
	return h.recordAppend(e, a, -1)
}

func (h *harness) appendMarker(pick chooser) error {
	return h.endTransaction(producers[4+pick("producer", 3)], pick("commit", 2) == 0)
}

func (h *harness) endTransaction(id ident.ProducerID, commit bool) error {
	m := record.Marker{Commit: commit}
	e := modelBatch{raw: record.BuildMarker(0, moldau.Timestamp(h.now.UnixMilli()), id, 0, m)}
	var err error
	if e.records, err = decodeRecords(h.codecs, e.raw); err != nil {
		return err
	}
	h.pending = &e
	a, err := h.log.Append(e.raw, h.epoch)
	if err != nil {
		return err
	}
	if err := h.recordAppend(e, a, -1); err != nil {
		return err
	}
	h.open[id] = false
	return nil
}

func (h *harness) flush(pick chooser) error {
	before := h.log.End()
	if err := h.sync(pick != nil && pick("together", 2) == 1); err != nil {
		return err
	}
	if h.log.RecoveryPoint() != before || h.log.UnsyncedBytes() != 0 {
		return fmt.Errorf("recovery point %d, want %d; %d bytes are not synced",
			h.log.RecoveryPoint(), before, h.log.UnsyncedBytes())
	}
	h.durable = before
	return nil
}

// sync flushes the log with Flush or FlushTogether.
func (h *harness) sync(together bool) error {
	if !together {
		_, err := h.log.Flush()
		return err
	}
	v, err := h.fs.OpenVolume("/")
	if err != nil {
		return err
	}
	err = FlushTogether(v, []*Log{h.log})[0]
	return errors.Join(err, v.Close())
}

// saveResumePoint captures and saves a resume point. Like a broker, it sometimes appends in
// between.
func (h *harness) saveResumePoint(pick chooser) error {
	p := h.log.ResumePoint(1)
	if p == nil {
		return nil
	}
	if pick("append", 2) == 1 {
		if err := h.append(pick); err != nil {
			return err
		}
	}
	return h.log.SaveResumePoint(p)
}

func (h *harness) checkpoint() error {
	h.checkpointedRecoveryPoint = h.log.RecoveryPoint()
	return nil
}

func (h *harness) advanceStart(pick chooser) error {
	to := h.start + moldau.Offset(pick("to", int(h.end()-h.start)/3+1))
	h.start = max(h.start, to) // checkpoint before advancing, as a broker does
	return h.log.AdvanceStart(to)
}

func (h *harness) applyRetention(pick chooser) error {
	hw := h.end()
	if n := len(h.entries); n > 0 && pick("hw", 2) == 0 {
		hw = max(h.entries[pick("hw at", n)].base(), h.start)
	}
	r, err := h.log.ApplyRetention(h.now, hw)
	if err != nil {
		return err
	}
	if r.Start < h.start || r.Start > max(hw, h.start) {
		return fmt.Errorf("retention moved the start from %d to %d, high watermark %d", h.start, r.Start, hw)
	}
	h.start = r.Start
	return h.log.DeleteObsoleteFiles(h.now, h.log.Start())
}

// truncate truncates at a random offset at or above the log start offset, and lowers the durable
// offset accordingly.
func (h *harness) truncate(pick chooser) error {
	to := h.end() - moldau.Offset(pick("back", int(h.end()-h.start)+1))
	h.durable = min(h.durable, to)
	if i := slices.IndexFunc(h.entries, func(e modelBatch) bool { return e.last() >= to }); i > 0 {
		h.durable = min(h.durable, h.entries[i-1].last()+1)
	} else if i == 0 {
		h.durable = min(h.durable, h.resetOffset)
	}
	h.truncatedAfterCompaction = h.truncatedAfterCompaction || h.compacted
	h.truncating = true
	end, err := h.log.TruncateTo(to, h.checkpoint)
	if err != nil {
		return err
	}
	h.truncating = false
	h.firstDirty = min(h.firstDirty, h.log.FirstDirty())
	h.truncateModel(to)
	if end != h.log.End() || end > to || end != h.end() {
		return fmt.Errorf("truncated to %d: the end is %d, want %d", to, end, h.end())
	}
	h.durable = min(h.durable, end)
	h.start = h.log.Start()
	// the truncation may have removed the batch that contained the log start offset
	h.maxStart = min(h.maxStart, h.start)
	return nil
}

// truncateModel removes the batches that end at or above offset to from the model.
func (h *harness) truncateModel(to moldau.Offset) {
	i := slices.IndexFunc(h.entries, func(e modelBatch) bool { return e.last() >= to })
	if i >= 0 {
		h.entries = h.entries[:i]
	}
	if i := slices.IndexFunc(h.beforePass, func(e modelBatch) bool { return e.last() >= to }); i >= 0 {
		h.beforePass = h.beforePass[:i]
	}
	h.rebuildProducerModel()
}

// rebuildProducerModel derives the expected producer state from the model's batches.
func (h *harness) rebuildProducerModel() {
	clear(h.seq)
	clear(h.open)
	for _, p := range h.producersAtReset {
		h.seq[p.ID], h.open[p.ID] = p.LastSequence+1, p.TxnStart >= 0
	}
	for _, e := range h.entries {
		if id := e.raw.ProducerID(); id >= 0 && !e.raw.IsControl() {
			h.seq[id] = e.raw.LastSequence() + 1
			// an emptied batch belongs to an ended transaction, whose marker may be gone
			h.open[id] = id >= 100 && e.raw.Count() > 0
		} else if id >= 0 {
			h.open[id] = false
		}
	}
	if n := len(h.entries); n == 0 || h.entries[n-1].last() < h.resetOffset {
		h.resetOffset = h.log.Segments()[0].Base
	}
	if h.lostProducerState {
		h.adoptProducerState(h.log.Segments()[0].Base)
	}
}

func (h *harness) reopen(chooser) error {
	if err := h.log.Close(); err != nil {
		return err
	}
	h.checkpointedRecoveryPoint = h.log.RecoveryPoint()
	if n := h.fs.Opened(); n != 0 {
		return fmt.Errorf("%d files are open after Close", n)
	}
	if err := h.openLog(true); err != nil {
		return err
	}
	if r := h.log.Recovery(); r.Scanned > 0 || len(r.Notes) > 0 {
		return fmt.Errorf("recovery ran after a clean shutdown: %+v", r)
	}
	return nil
}

// crash simulates a crash and recovers the log. memfs.All simulates a process kill.
func (h *harness) crash(keep memfs.Keep, seed uint64) error {
	h.fs = h.fs.Crash(keep, seed)
	return h.recover(keep == memfs.All)
}

// recover opens the log after a crash and checks that it is a prefix of the model that includes all
// durable records.
func (h *harness) recover(killed bool) error {
	var first moldau.Offset
	if h.log != nil {
		first = h.log.Segments()[0].Base
	}
	h.opt.ShutdownKind = ShutdownRebooted
	if killed {
		h.opt.ShutdownKind = ShutdownKilled
	}
	if err := h.openLog(false); err != nil {
		return err
	}
	end := h.log.End()
	if p := h.pending; p != nil && end == p.last()+1 && end > h.end() {
		h.entries = append(h.entries, *p) // written but not acknowledged
	}
	h.pending = nil
	if end < h.durable {
		return fmt.Errorf("the log ends at %d, and %d was durable: %+v", end, h.durable, h.log.Recovery())
	}
	if killed && end != h.end() && end >= h.durable && !h.truncating {
		return fmt.Errorf("the log ends at %d after a kill, want %d: %+v", end, h.end(), h.log.Recovery())
	}
	if segs := h.log.Segments(); len(segs) == 1 && segs[0].Bytes == 0 && end == h.start {
		// All undeleted records were lost, so the log restarts at its log start offset.
		h.entries, h.resetOffset = nil, end
		h.producersAtReset = h.log.Producers() // a snapshot may have preserved their state
	}
	h.truncating = false
	h.start = h.log.Start()
	h.truncateModel(end)
	if n := len(h.beforePass); n > 0 { // a committed swap that was not durable may be undone
		tail := slices.DeleteFunc(slices.Clone(h.entries), func(e modelBatch) bool {
			return e.base() <= h.beforePass[n-1].base()
		})
		h.entries, h.beforePass = append(h.beforePass, tail...), nil
	}
	if err := h.adoptCompacted(h.limit); err != nil {
		return fmt.Errorf("a compaction before the crash: %w", err)
	}
	if h.log.Segments()[0].Base > first { // leading segments were lost along with their producer state
		h.lostProducerState = true
	}
	h.rebuildProducerModel()
	if h.end() != end {
		return fmt.Errorf("the log ends at %d, inside a batch; the previous batch ends at %d", end, h.end())
	}
	return nil
}

// adoptProducerState copies the log's state of producers without data at or above first into the
// model.
func (h *harness) adoptProducerState(first moldau.Offset) {
	for id := range h.seq {
		if slices.ContainsFunc(h.entries, func(e modelBatch) bool {
			return e.base() >= first && e.raw.ProducerID() == id && !e.raw.IsControl()
		}) {
			continue
		}
		delete(h.seq, id)
		delete(h.open, id)
		for _, p := range h.log.Producers() {
			if p.ID == id {
				h.seq[id], h.open[id] = p.LastSequence+1, p.TxnStart >= 0
			}
		}
	}
}
