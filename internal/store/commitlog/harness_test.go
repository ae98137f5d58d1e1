package commitlog_test

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env/memfs"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
	. "github.com/moldau/moldau/internal/store/commitlog"
	"github.com/moldau/moldau/internal/store/filecache"
	"github.com/moldau/moldau/internal/tools/logtool"
)

// modelBatch is a batch in the model.
type modelBatch struct {
	raw     record.Batch
	records []modelRecord
}

// modelRecord is a record in a modelBatch.
type modelRecord struct {
	delta      moldau.Offset // relative to the batch's base offset
	time       moldau.Timestamp
	key, value string
	keyless    bool
	tombstone  bool
}

func (b modelBatch) base() moldau.Offset { return b.raw.BaseOffset() }
func (b modelBatch) last() moldau.Offset { return b.raw.LastOffset() }

// harness runs a Log on an in-memory file system alongside a model, which is a slice of batches.
type harness struct {
	fs                        *memfs.FS
	opt                       Options
	now                       time.Time
	log                       *Log
	codecs                    *record.Codecs
	entries                   []modelBatch // appended and not truncated, including deleted batches
	start                     moldau.Offset
	maxStart                  moldau.Offset // highest log start offset observed
	durable                   moldau.Offset // guaranteed by a flush or truncation
	checkpointedRecoveryPoint moldau.Offset
	epoch                     ident.LeaderEpoch
	openCount                 int
	resetOffset               moldau.Offset   // offset at which the log last restarted empty
	producersAtReset          []Producer      // producer state at resetOffset
	lostProducerState         bool            // a crash removed leading segments before their snapshot was durable
	truncating                bool            // a truncation is in progress
	pending                   *modelBatch     // an append whose outcome is unknown
	compacted                 bool            // at least once
	noTruncation              bool            // disables truncation during compaction
	beforePass                []modelBatch    // entries at the start of an unfinished pass
	truncatedAfterCompaction  bool            // a producer's last batch may then have been dropped
	stats                     CompactionStats // summed over all passes
	firstDirty                moldau.Offset   // as checkpointed
	limit                     moldau.Offset   // compaction stayed below this offset
	seq                       map[ident.ProducerID]ident.Sequence
	open                      map[ident.ProducerID]bool
}

var codecs record.Codecs // shared by all harnesses, because compressors are large

const codecCount = 5 // including no compression

func newHarness(c Config) *harness {
	w := &harness{
		fs:     memfs.New(),
		codecs: &codecs,
		now:    time.UnixMilli(1_000_000),
		seq:    map[ident.ProducerID]ident.Sequence{},
		open:   map[ident.ProducerID]bool{},
	}
	w.opt = Options{Dir: "/data/pageviews-0", Partition: topic, TopicID: ident.TopicID{1}, Config: c}
	w.installClock()
	return w
}

// installClock makes the log and the file system use h.now.
func (h *harness) installClock() {
	h.opt.Now = func() time.Time { return h.now }
	h.fs.Now = h.opt.Now
}

// crashedCopy returns a copy of h after a crash, before the log is reopened.
func (h *harness) crashedCopy(s crashOutcome) *harness {
	c := *h
	c.fs = h.fs.Crash(s.keep, s.seed)
	c.entries = slices.Clone(h.entries)
	c.beforePass = slices.Clone(h.beforePass)
	c.producersAtReset = slices.Clone(h.producersAtReset)
	c.seq, c.open = maps.Clone(h.seq), maps.Clone(h.open)
	c.installClock()
	return &c
}

// openLog opens the log with the checkpointed offsets.
func (h *harness) openLog(clean bool) error {
	if err := h.fs.MkdirAll("/data"); err != nil {
		return err
	}
	if err := h.fs.SyncDir("/"); err != nil {
		return err
	}
	o := h.opt
	o.FS = h.fs
	o.Clean = clean
	o.RecoveryPoint = h.checkpointedRecoveryPoint
	o.LogStart = h.start
	o.FirstDirty = h.firstDirty
	h.openCount++
	o.Files = filecache.New([]int{1, 0, 3}[h.openCount%3]) // behavior must not depend on the file cache size
	var l *Log
	_, err := h.fs.Stat(o.Dir)
	if fresh := errors.Is(err, fs.ErrNotExist); fresh && h.openCount%2 == 1 {
		l = New(o)
		err = l.Create(o.TopicID)
	} else {
		l, err = Open(o)
	}
	if err != nil {
		return err
	}
	h.log = l
	h.epoch = max(h.epoch, l.LatestEpoch())
	return nil
}

// chooser picks a number in [0, n). It is backed by rapid or by a seeded generator.
type chooser func(label string, n int) int

// end returns the model's log end offset.
func (h *harness) end() moldau.Offset {
	if n := len(h.entries); n > 0 && h.entries[n-1].last() >= h.resetOffset {
		return h.entries[n-1].last() + 1
	}
	return h.resetOffset
}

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
