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

func (e modelBatch) base() moldau.Offset { return e.raw.BaseOffset() }
func (e modelBatch) last() moldau.Offset { return e.raw.LastOffset() }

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
	w := &harness{fs: memfs.New(), codecs: &codecs, now: time.UnixMilli(1_000_000), seq: map[ident.ProducerID]ident.Sequence{}, open: map[ident.ProducerID]bool{}}
	w.opt = Options{Dir: "/data/pageviews-0", Partition: topic, TopicID: ident.TopicID{1}, Config: c}
	w.installClock()
	return w
}

// installClock makes the log and the file system use w.now.
func (w *harness) installClock() {
	w.opt.Now = func() time.Time { return w.now }
	w.fs.Now = w.opt.Now
}

// crashedCopy returns a copy of w after a crash, before the log is reopened.
func (w *harness) crashedCopy(s crashOutcome) *harness {
	c := *w
	c.fs = w.fs.Crash(s.keep, s.seed)
	c.entries, c.beforePass, c.producersAtReset = slices.Clone(w.entries), slices.Clone(w.beforePass), slices.Clone(w.producersAtReset)
	c.seq, c.open = maps.Clone(w.seq), maps.Clone(w.open)
	c.installClock()
	return &c
}

// openLog opens the log with the checkpointed offsets.
func (w *harness) openLog(clean bool) error {
	if err := w.fs.MkdirAll("/data"); err != nil {
		return err
	}
	if err := w.fs.SyncDir("/"); err != nil {
		return err
	}
	o := w.opt
	o.FS, o.Clean, o.RecoveryPoint, o.LogStart, o.FirstDirty = w.fs, clean, w.checkpointedRecoveryPoint, w.start, w.firstDirty
	w.openCount++
	o.Files = filecache.New([]int{1, 0, 3}[w.openCount%3]) // behavior must not depend on the file cache size
	var l *Log
	_, err := w.fs.Stat(o.Dir)
	if fresh := errors.Is(err, fs.ErrNotExist); fresh && w.openCount%2 == 1 {
		l = New(o)
		err = l.Create(o.TopicID)
	} else {
		l, err = Open(o)
	}
	if err != nil {
		return err
	}
	w.log = l
	w.epoch = max(w.epoch, l.LatestEpoch())
	return nil
}

// chooser picks a number in [0, n). It is backed by rapid or by a seeded generator.
type chooser func(label string, n int) int

// end returns the model's log end offset.
func (w *harness) end() moldau.Offset {
	if n := len(w.entries); n > 0 && w.entries[n-1].last() >= w.resetOffset {
		return w.entries[n-1].last() + 1
	}
	return w.resetOffset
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

func (w *harness) step(pick chooser) (string, error) {
	total := 0
	for _, op := range ops {
		total += op.weight
	}
	n := pick("op", total)
	for _, op := range ops {
		if n -= op.weight; n < 0 {
			return op.name, op.run(w, pick)
		}
	}
	panic("unreachable")
}

// buildBatch builds the next batch of producer id, or -1 for none.
func (w *harness) buildBatch(pick chooser, id ident.ProducerID) modelBatch {
	b := record.NewBuilder(0)
	b.Compression.Codec = record.Codec(pick("codec", codecCount))
	n := 1 + pick("records", 4)
	e := modelBatch{}
	for range n {
		ts := moldau.Timestamp(w.now.UnixMilli()) + moldau.Timestamp(pick("ts", 50))
		b.Add(w.randomRecord(pick, ts))
	}
	if w.truncatedAfterCompaction {
		for _, p := range w.log.Producers() {
			w.seq[p.ID], w.open[p.ID] = p.LastSequence+1, p.TxnStart >= 0
		}
	}
	if id >= 0 {
		b.ProducerID, b.ProducerEpoch, b.BaseSequence = id, 0, w.seq[id]
		b.Transactional = id >= 100
	}
	var err error
	if e.raw, err = b.Build(w.codecs); err != nil {
		panic(err)
	}
	e.records, err = decodeRecords(w.codecs, e.raw)
	if err != nil {
		panic(err)
	}
	return e
}

// randomRecord returns a record with one of a few keys, occasionally without a key or value.
func (w *harness) randomRecord(pick chooser, ts moldau.Timestamp) record.Record {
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
		list = append(list, modelRecord{r.Offset - b.BaseOffset(), r.Timestamp, string(r.Key), string(r.Value), r.Key == nil, r.Value == nil})
	}
	return list, nil
}

// producers holds -1 for no producer, three idempotent and three transactional producer IDs.
var producers = []ident.ProducerID{-1, 1, 2, 3, 100, 101, 102}

func (w *harness) append(pick chooser) error {
	w.now = w.now.Add(time.Duration(pick("wait", 30)) * time.Millisecond)
	id := producers[pick("producer", len(producers))]
	e := w.buildBatch(pick, id)
	if dup, err := w.log.CheckProducer(e.raw); err != nil || dup != nil {
		return fmt.Errorf("producer %d was rejected: %v %w", id, dup, err)
	}
	w.pending = &e
	a, err := w.log.Append(e.raw, w.epoch)
	if err != nil {
		return err
	}
	return w.recordAppend(e, a, id)
}

func (w *harness) recordAppend(e modelBatch, a AppendInfo, id ident.ProducerID) error {
	w.pending = nil
	want := w.end()
	if a.Base < want || a.Base != e.base() || a.Last != e.last() || w.log.End() != a.Last+1 {
		return fmt.Errorf("appended at %+v, end %d, want %d", a, w.log.End(), want)
	}
	w.entries = append(w.entries, e)
	if id >= 0 {
		w.seq[id] += ident.Sequence(e.raw.Count())
		w.open[id] = id >= 100
	}
	return nil
}

// appendAsFollower appends a batch with preassigned offsets, occasionally after a gap.
func (w *harness) appendAsFollower(pick chooser) error {
	e := w.buildBatch(pick, -1)
	e.raw.SetBaseOffset(w.end() + moldau.Offset(pick("gap", 3)*pick("far", 20)))
	e.raw.SetLeaderEpoch(w.epoch)
	w.pending = &e
	a, err := w.log.AppendAsFollower(e.raw)
	if err != nil {
		return err
	}
	return w.recordAppend(e, a, -1)
}

func (w *harness) appendMarker(pick chooser) error {
	return w.endTransaction(producers[4+pick("producer", 3)], pick("commit", 2) == 0)
}

func (w *harness) endTransaction(id ident.ProducerID, commit bool) error {
	m := record.Marker{Commit: commit}
	e := modelBatch{raw: record.BuildMarker(0, moldau.Timestamp(w.now.UnixMilli()), id, 0, m)}
	var err error
	if e.records, err = decodeRecords(w.codecs, e.raw); err != nil {
		return err
	}
	w.pending = &e
	a, err := w.log.Append(e.raw, w.epoch)
	if err != nil {
		return err
	}
	if err := w.recordAppend(e, a, -1); err != nil {
		return err
	}
	w.open[id] = false
	return nil
}

func (w *harness) flush(pick chooser) error {
	before := w.log.End()
	if err := w.sync(pick != nil && pick("together", 2) == 1); err != nil {
		return err
	}
	if w.log.RecoveryPoint() != before || w.log.UnsyncedBytes() != 0 {
		return fmt.Errorf("recovery point %d, want %d; %d bytes are not synced", w.log.RecoveryPoint(), before, w.log.UnsyncedBytes())
	}
	w.durable = before
	return nil
}

// sync flushes the log with Flush or FlushTogether.
func (w *harness) sync(together bool) error {
	if !together {
		_, err := w.log.Flush()
		return err
	}
	v, err := w.fs.OpenVolume("/")
	if err != nil {
		return err
	}
	err = FlushTogether(v, []*Log{w.log})[0]
	return errors.Join(err, v.Close())
}

// saveResumePoint captures and saves a resume point. Like a broker, it sometimes appends in
// between.
func (w *harness) saveResumePoint(pick chooser) error {
	p := w.log.ResumePoint(1)
	if p == nil {
		return nil
	}
	if pick("append", 2) == 1 {
		if err := w.append(pick); err != nil {
			return err
		}
	}
	return w.log.SaveResumePoint(p)
}

func (w *harness) checkpoint() error {
	w.checkpointedRecoveryPoint = w.log.RecoveryPoint()
	return nil
}

func (w *harness) advanceStart(pick chooser) error {
	to := w.start + moldau.Offset(pick("to", int(w.end()-w.start)/3+1))
	w.start = max(w.start, to) // checkpoint before advancing, as a broker does
	return w.log.AdvanceStart(to)
}

func (w *harness) applyRetention(pick chooser) error {
	hw := w.end()
	if n := len(w.entries); n > 0 && pick("hw", 2) == 0 {
		hw = max(w.entries[pick("hw at", n)].base(), w.start)
	}
	r, err := w.log.ApplyRetention(w.now, hw)
	if err != nil {
		return err
	}
	if r.Start < w.start || r.Start > max(hw, w.start) {
		return fmt.Errorf("retention moved the start from %d to %d, high watermark %d", w.start, r.Start, hw)
	}
	w.start = r.Start
	return w.log.DeleteObsoleteFiles(w.now, w.log.Start())
}

// truncate truncates at a random offset at or above the log start offset, and lowers the durable
// offset accordingly.
func (w *harness) truncate(pick chooser) error {
	to := w.end() - moldau.Offset(pick("back", int(w.end()-w.start)+1))
	w.durable = min(w.durable, to)
	if i := slices.IndexFunc(w.entries, func(e modelBatch) bool { return e.last() >= to }); i > 0 {
		w.durable = min(w.durable, w.entries[i-1].last()+1)
	} else if i == 0 {
		w.durable = min(w.durable, w.resetOffset)
	}
	w.truncatedAfterCompaction = w.truncatedAfterCompaction || w.compacted
	w.truncating = true
	end, err := w.log.TruncateTo(to, w.checkpoint)
	if err != nil {
		return err
	}
	w.truncating = false
	w.firstDirty = min(w.firstDirty, w.log.FirstDirty())
	w.truncateModel(to)
	if end != w.log.End() || end > to || end != w.end() {
		return fmt.Errorf("truncated to %d: the end is %d, want %d", to, end, w.end())
	}
	w.durable = min(w.durable, end)
	w.start = w.log.Start()
	w.maxStart = min(w.maxStart, w.start) // the truncation may have removed the batch that contained the log start offset
	return nil
}

// truncateModel removes the batches that end at or above offset to from the model.
func (w *harness) truncateModel(to moldau.Offset) {
	i := slices.IndexFunc(w.entries, func(e modelBatch) bool { return e.last() >= to })
	if i >= 0 {
		w.entries = w.entries[:i]
	}
	if i := slices.IndexFunc(w.beforePass, func(e modelBatch) bool { return e.last() >= to }); i >= 0 {
		w.beforePass = w.beforePass[:i]
	}
	w.rebuildProducerModel()
}

// rebuildProducerModel derives the expected producer state from the model's batches.
func (w *harness) rebuildProducerModel() {
	clear(w.seq)
	clear(w.open)
	for _, p := range w.producersAtReset {
		w.seq[p.ID], w.open[p.ID] = p.LastSequence+1, p.TxnStart >= 0
	}
	for _, e := range w.entries {
		if id := e.raw.ProducerID(); id >= 0 && !e.raw.IsControl() {
			w.seq[id] = e.raw.LastSequence() + 1
			w.open[id] = id >= 100 && e.raw.Count() > 0 // an emptied batch belongs to an ended transaction, whose marker may be gone
		} else if id >= 0 {
			w.open[id] = false
		}
	}
	if n := len(w.entries); n == 0 || w.entries[n-1].last() < w.resetOffset {
		w.resetOffset = w.log.Segments()[0].Base
	}
	if w.lostProducerState {
		w.adoptProducerState(w.log.Segments()[0].Base)
	}
}

func (w *harness) reopen(chooser) error {
	if err := w.log.Close(); err != nil {
		return err
	}
	w.checkpointedRecoveryPoint = w.log.RecoveryPoint()
	if n := w.fs.Opened(); n != 0 {
		return fmt.Errorf("%d files are open after Close", n)
	}
	if err := w.openLog(true); err != nil {
		return err
	}
	if r := w.log.Recovery(); r.Scanned > 0 || len(r.Notes) > 0 {
		return fmt.Errorf("recovery ran after a clean shutdown: %+v", r)
	}
	return nil
}

// crash simulates a crash and recovers the log. memfs.All simulates a process kill.
func (w *harness) crash(keep memfs.Keep, seed uint64) error {
	w.fs = w.fs.Crash(keep, seed)
	return w.recover(keep == memfs.All)
}

// recover opens the log after a crash and checks that it is a prefix of the model that includes all
// durable records.
func (w *harness) recover(killed bool) error {
	var first moldau.Offset
	if w.log != nil {
		first = w.log.Segments()[0].Base
	}
	w.opt.ShutdownKind = ShutdownRebooted
	if killed {
		w.opt.ShutdownKind = ShutdownKilled
	}
	if err := w.openLog(false); err != nil {
		return err
	}
	end := w.log.End()
	if p := w.pending; p != nil && end == p.last()+1 && end > w.end() {
		w.entries = append(w.entries, *p) // written but not acknowledged
	}
	w.pending = nil
	if end < w.durable {
		return fmt.Errorf("the log ends at %d, and %d was durable: %+v", end, w.durable, w.log.Recovery())
	}
	if killed && end != w.end() && end >= w.durable && !w.truncating {
		return fmt.Errorf("the log ends at %d after a kill, want %d: %+v", end, w.end(), w.log.Recovery())
	}
	if segs := w.log.Segments(); len(segs) == 1 && segs[0].Bytes == 0 && end == w.start {
		// All undeleted records were lost, so the log restarts at its log start offset.
		w.entries, w.resetOffset = nil, end
		w.producersAtReset = w.log.Producers() // a snapshot may have preserved their state
	}
	w.truncating = false
	w.start = w.log.Start()
	w.truncateModel(end)
	if n := len(w.beforePass); n > 0 { // a committed swap that was not durable may be undone
		tail := slices.DeleteFunc(slices.Clone(w.entries), func(e modelBatch) bool { return e.base() <= w.beforePass[n-1].base() })
		w.entries, w.beforePass = append(w.beforePass, tail...), nil
	}
	if err := w.adoptCompacted(w.limit); err != nil {
		return fmt.Errorf("a compaction before the crash: %w", err)
	}
	if w.log.Segments()[0].Base > first { // leading segments were lost along with their producer state
		w.lostProducerState = true
	}
	w.rebuildProducerModel()
	if w.end() != end {
		return fmt.Errorf("the log ends at %d, inside a batch; the previous batch ends at %d", end, w.end())
	}
	return nil
}

// adoptProducerState copies the log's state of producers without data at or above first into the
// model.
func (w *harness) adoptProducerState(first moldau.Offset) {
	for id := range w.seq {
		if slices.ContainsFunc(w.entries, func(e modelBatch) bool {
			return e.base() >= first && e.raw.ProducerID() == id && !e.raw.IsControl()
		}) {
			continue
		}
		delete(w.seq, id)
		delete(w.open, id)
		for _, p := range w.log.Producers() {
			if p.ID == id {
				w.seq[id], w.open[id] = p.LastSequence+1, p.TxnStart >= 0
			}
		}
	}
}

// check compares all observable state of the log with the model.
func (w *harness) check(pick chooser) error {
	return errors.Join(w.checkBounds(), w.checkReads(pick), w.checkTimes(pick), w.checkEpochs(), w.checkProducers())
}

// checkBounds checks the log's part of R8: log start offset ≤ last stable offset ≤ log end offset,
// and the log start offset never decreases.
func (w *harness) checkBounds() error {
	start, end := w.log.Start(), w.log.End()
	// use the lowest possible high watermark, since the call discards state below it
	stable, open := w.log.FirstUnstable(w.start)
	if !open {
		stable = end
	}
	if start < w.maxStart || start > end || stable > end {
		return fmt.Errorf("R8: the log start is %d, was %d, the last stable offset %d, the log end %d", start, w.maxStart, stable, end)
	}
	w.maxStart = start
	return nil
}

// closeAndVerify closes the log and checks that Verify finds no problem.
func (w *harness) closeAndVerify() error {
	point := w.log.RecoveryPoint()
	if err := w.log.Close(); err != nil {
		return err
	}
	report, err := logtool.VerifyLog(logtool.VerifyOptions{
		FS: w.fs, Dir: strings.TrimSuffix(dir, "/"), RecoveryPoint: point, Clean: true, LogStart: w.start, LogStartKnown: true, Compacted: w.compacted,
	})
	for _, f := range report.Findings {
		if f.Kind != logtool.TemporaryFile {
			err = errors.Join(err, fmt.Errorf("finding in a healthy log: %s in %s: %s", f.Kind, f.File, f.Description))
		}
	}
	return err
}

// batchesInRange returns the batches whose last offset is in [at, upTo).
func (w *harness) batchesInRange(at, upTo moldau.Offset) []modelBatch {
	var list []modelBatch
	for _, e := range w.entries {
		if e.last() >= at && e.last() < upTo {
			list = append(list, e)
		}
	}
	return list
}

func (w *harness) checkReads(pick chooser) error {
	l := w.log
	if l.Start() != w.start || l.End() != w.end() {
		return fmt.Errorf("the log is [%d, %d), want [%d, %d)", l.Start(), l.End(), w.start, w.end())
	}
	if _, err := l.Read(w.end()+1, 1000, w.end()+1, true); !errors.Is(err, ErrOutOfRange) {
		return fmt.Errorf("a read above the end: %w", err)
	}
	if _, err := l.Read(w.start-1, 1000, w.end(), true); !errors.Is(err, ErrOutOfRange) {
		return fmt.Errorf("a read below the start: %w", err)
	}
	maxBytes := []int{1, 150, 400, 2000, 1 << 20}[pick("max", 5)]
	upTo := w.end() - moldau.Offset(pick("up to", 4))
	at := w.start + moldau.Offset(pick("from", int(w.end()-w.start)/2+1))
	for at < upTo {
		r, err := l.Read(at, maxBytes, upTo, true)
		if err != nil {
			return err
		}
		if err := w.checkRegion(r, at, maxBytes, upTo); err != nil {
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

func (w *harness) checkRegion(r Region, at moldau.Offset, maxBytes int, upTo moldau.Offset) error {
	want := w.batchesInRange(at, upTo)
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
		if len(got) == n && n > 0 && (n+len(e.raw) > maxBytes || w.startsSegment(e)) {
			break
		}
		if len(got) < n+len(e.raw) || !bytes.Equal(got[n:n+len(e.raw)], e.raw) {
			return fmt.Errorf("the region has %d bytes and lacks batch [%d, %d] at byte %d", len(got), e.base(), e.last(), n)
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
func (w *harness) startsSegment(e modelBatch) bool {
	for _, s := range w.log.Segments() {
		i := slices.IndexFunc(w.entries, func(x modelBatch) bool { return x.last() >= s.Base })
		if i >= 0 && w.entries[i].base() == e.base() {
			return true
		}
	}
	return false
}

func (w *harness) checkTimes(pick chooser) error {
	ts := moldau.Timestamp(w.now.UnixMilli()) - moldau.Timestamp(pick("time", 500)) + 60
	upTo := w.end() - moldau.Offset(pick("upTo", 3))
	want := TimestampAndOffset{Offset: -1, Timestamp: -1, Epoch: -1}
	highest := want
	for _, e := range w.entries {
		for _, f := range e.records {
			st := TimestampAndOffset{e.base() + f.delta, f.time, e.raw.LeaderEpoch()}
			if st.Offset >= w.start && st.Offset < upTo && f.time >= ts && want.Offset < 0 {
				want = st
			}
			if st.Offset >= w.start && f.time > highest.Timestamp {
				highest = st
			}
		}
	}
	st, ok, err := w.log.OffsetForTimestamp(ts, upTo)
	if err != nil || ok != (want.Offset >= 0) || ok && st != want {
		return fmt.Errorf("the first record since %d below %d: %+v %v %w, want %+v", ts, upTo, st, ok, err, want)
	}
	st, ok, err = w.log.MaxTimestamp()
	if err != nil {
		return err
	}
	if ok && w.start == w.log.Segments()[0].Base && st != highest {
		return fmt.Errorf("the highest timestamp: %+v, want %+v", st, highest)
	}
	return nil
}

func (w *harness) checkEpochs() error {
	for _, e := range w.entries {
		if e.base() >= w.start && w.log.EpochAt(e.base()) != e.raw.LeaderEpoch() {
			return fmt.Errorf("offset %d has leader epoch %d, want %d", e.base(), w.log.EpochAt(e.base()), e.raw.LeaderEpoch())
		}
	}
	if n := len(w.entries); n > 0 && w.entries[n-1].base() >= w.start {
		last := w.entries[n-1].raw.LeaderEpoch()
		if w.log.LatestEpoch() == last {
			if e, end := w.log.EpochEnd(last); e != last || end != w.end() {
				return fmt.Errorf("epoch %d ends at %d, want %d", e, end, w.end())
			}
		}
		if e, end := w.log.EpochEnd(w.log.LatestEpoch() + 1); e != -1 || end != -1 {
			return fmt.Errorf("an unknown epoch: %d ends at %d", e, end)
		}
	}
	return nil
}

// checkProducers checks the state of the producers whose batches are still in the log.
func (w *harness) checkProducers() error {
	first := w.log.Segments()[0].Base
	known := map[ident.ProducerID]Producer{}
	for _, p := range w.log.Producers() {
		known[p.ID] = p
	}
	for id, seq := range w.seq {
		if w.truncatedAfterCompaction {
			break
		}
		var batches []modelBatch
		for _, e := range w.entries {
			if e.raw.ProducerID() == id && !e.raw.IsControl() {
				batches = append(batches, e)
			}
		}
		if w.compacted {
			batches = batches[max(len(batches)-1, 0):] // compaction guarantees only the last batch (L-64)
		}
		batches = batches[max(len(batches)-5, 0):]
		if len(batches) == 0 || batches[len(batches)-1].base() < first {
			continue
		}
		if p := known[id]; p.LastSequence != seq-1 {
			return fmt.Errorf("producer %d: last sequence %d, want %d", id, p.LastSequence, seq-1)
		}
		if p := known[id]; batches[0].base() >= first && (p.TxnStart >= 0) != w.open[id] {
			return fmt.Errorf("producer %d: transaction from %d, open: %v", id, p.TxnStart, w.open[id])
		}
		for _, e := range batches {
			if e.base() < first {
				continue
			}
			dup, err := w.log.CheckProducer(e.raw)
			if err != nil || dup == nil || dup.Base != e.base() || dup.Last != e.last() {
				return fmt.Errorf("duplicate of batch [%d, %d] of producer %d: %+v %w", e.base(), e.last(), id, dup, err)
			}
		}
	}
	return w.checkAborted(first)
}

func (w *harness) checkAborted(first moldau.Offset) error {
	txnStarts := map[ident.ProducerID]moldau.Offset{}
	var want []AbortedTxn
	from, upTo := w.start, w.end()
	for _, e := range w.entries {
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
	got, err := w.log.AbortedIn(from, upTo)
	if err != nil {
		return err
	}
	slices.SortFunc(want, func(a, b AbortedTxn) int { return int(a.First - b.First) })
	for i := range got {
		got[i].LastStable = 0
	}
	if w.compacted {
		return w.checkAbortedData(got)
	}
	if got = slices.DeleteFunc(got, func(a AbortedTxn) bool { return a.First < first }); !slices.Equal(got, want) {
		return fmt.Errorf("aborted transactions %+v, want %+v", got, want)
	}
	unstable, ok := w.log.FirstUnstable(w.end())
	for id, at := range txnStarts {
		if at >= w.start && (!ok || unstable > at) {
			return fmt.Errorf("producer %d has an open transaction from offset %d, but FirstUnstable returned %d, %v", id, at, unstable, ok)
		}
	}
	return nil
}
