package commitlog

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env/memfs"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
)

// crashOptions returns the options that open a copy of l after its process was killed.
func crashOptions(l *Log, fsys *memfs.FS, firstDirty moldau.Offset) Options {
	return Options{
		FS:            fsys.Crash(memfs.All, 0),
		Now:           l.now,
		Dir:           l.dir,
		Config:        *l.cfg.Load(),
		FirstDirty:    firstDirty,
		RecoveryPoint: l.RecoveryPoint(),
		ShutdownKind:  ShutdownKilled,
	}
}

func mustOpenLog(t *testing.T, o Options) *Log {
	t.Helper()
	l, err := Open(o)
	if err != nil {
		t.Fatal(err)
	}
	return l
}

func expectMentions(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Errorf("%q does not mention %q", text, part)
		}
	}
}

// A replay that found the batch without its marker would keep the transaction open forever.
func TestAbortMarkerWithoutIndexEntryStaysWithItsBatches(t *testing.T) {
	builder := record.NewBuilder(0)
	builder.ProducerID = 7
	builder.ProducerEpoch = 0
	builder.BaseSequence = 0
	builder.Transactional = true
	builder.Add(record.Record{Timestamp: 1000, Key: []byte("k")})
	data, err := builder.Build(nil)
	if err != nil {
		t.Fatal(err)
	}
	txns := newTxnTracker(nil)
	txns.onDataBatch(data)
	if txns.onControlBatch(record.BuildMarker(1, 1000, 7, 1, record.Marker{})) {
		t.Error("the marker is removable although its batch remains")
	}
	if !txns.onControlBatch(record.BuildMarker(2, 1000, 7, 2, record.Marker{})) {
		t.Error("the marker of the next transaction, which has no batches, is not removable")
	}
}

func TestRecoveryNotesAnOpenTransactionInTheCompactedRange(t *testing.T) {
	fsys := memfs.New()
	l := openOneBatchPerSegment(t, fsys, "/log")
	appendKey(t, l, 7)
	appendKey(t, l, ident.NoProducer)
	l = mustOpenLog(t, crashOptions(l, fsys, 1))
	expectMentions(t, strings.Join(l.Recovery().Notes, "\n"), "producer 7", "first dirty offset 1")
}

// The transactions at offsets 0 and 1 have lost their markers to compaction and their batches to
// retention. Producer 7 has begun another one, which takes over the old start.
func TestRecoveryEndsATransactionBelowTheLogStart(t *testing.T) {
	fsys := memfs.New()
	l := openOneBatchPerSegment(t, fsys, "/log")
	for _, id := range []ident.ProducerID{7, 8, ident.NoProducer, ident.NoProducer, 7, ident.NoProducer} {
		appendKey(t, l, id)
	}
	o := crashOptions(l, fsys, 4)
	o.LogStart = 2
	expectOpenTxns(t, mustOpenLog(t, o), txnStarts{7: 0})
}

// The truncation may have removed the marker, and the batches may be in the remote log.
func TestTruncationKeepsATransactionBelowTheLogStartOpen(t *testing.T) {
	fsys := memfs.New()
	l := openOneBatchPerSegment(t, fsys, "/log")
	for _, id := range []ident.ProducerID{7, ident.NoProducer, ident.NoProducer, ident.NoProducer, ident.NoProducer} {
		appendKey(t, l, id)
	}
	o := crashOptions(l, fsys, 4)
	o.LogStart = 2
	l = mustOpenLog(t, o)
	mustTruncate(t, l, 3)
	expectOpenTxns(t, l, txnStarts{7: 0})
	if dirty := l.FirstDirty(); dirty != 0 {
		t.Errorf("the first dirty offset %d is above the open transaction", dirty)
	}
}

// newLogWithIndexedTxn returns the options that open a cleanly closed, compacted log. Its sealed
// segment has the offsets 0 to 5, all but the first in the index. Producer 7 has an open transaction
// at offset 2. positions has the byte position of each batch, and the size of the segment.
func newLogWithIndexedTxn(t *testing.T) (o Options, positions []int64) {
	t.Helper()
	o = Options{FS: memfs.New(), Now: time.Now, Dir: "/log", Config: DefaultConfig()}
	o.Config.CompactEnabled = true
	o.Config.IndexIntervalBytes = 1
	o.Config.SegmentMs = math.MaxInt64
	l := mustOpenLog(t, o)
	positions = []int64{0}
	for offset := range 6 {
		id := ident.NoProducer
		if offset == 2 {
			id = 7
		}
		appendKey(t, l, id)
		positions = append(positions, l.view.Load().tail.end().pos)
	}
	o.Config.SegmentBytes = 1
	l.Reconfigure(o.Config)
	appendKey(t, l, ident.NoProducer)
	appendKey(t, l, ident.NoProducer)
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	o.Clean = true
	o.RecoveryPoint = 8
	return o, positions
}

// overwriteFirstSegment writes b at byte pos of a file of the segment at offset 0.
func overwriteFirstSegment(t *testing.T, o Options, ext string, pos int64, b []byte) {
	t.Helper()
	f, err := o.FS.Open(o.Dir + "/" + filePrefix(0) + ext)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if _, err := f.WriteAt(b, pos); err != nil {
		t.Fatal(err)
	}
}

func TestCorruptBatchOfAnOpenTransactionIsReported(t *testing.T) {
	o, positions := newLogWithIndexedTxn(t)
	overwriteFirstSegment(t, o, logExt, positions[2], make([]byte, record.HeaderLen))
	l := mustOpenLog(t, o)
	expectMentions(t, strings.Join(l.Recovery().Notes, "\n"), "producer 7", "segment 0")
	expectMentions(t, fmt.Sprint(l.TakeCorruption()), "producer 7", "segment 0")
	mustExport(t, l, 6)
	expectMentions(t, fmt.Sprint(l.TakeCorruption()), "producer 7", "segment 0")
	mustTruncate(t, l, 7)
	expectMentions(t, fmt.Sprint(l.TakeCorruption()), "producer 7", "segment 0")
	expectOpenTxns(t, l, txnStarts{7: 2})
	if err := l.TakeCorruption(); err != nil {
		t.Errorf("reported twice: %v", err)
	}
}

func TestInvalidIndexEntryKeepsATransactionOpen(t *testing.T) {
	_, positions := newLogWithIndexedTxn(t)
	size := positions[6]
	for _, pos := range []int64{-1, size - 5, positions[4], size, size + 1} {
		t.Run(fmt.Sprint(pos), func(t *testing.T) {
			o, _ := newLogWithIndexedTxn(t)
			overwriteFirstSegment(t, o, indexExt, offsetEntryLen, offsetIndex.append(nil, indexEntry{rel: 2, pos: int32(pos)}))
			l := mustOpenLog(t, o)
			expectOpenTxns(t, l, txnStarts{7: 2})
			if _, err := l.Read(3, 1<<20, 8, true); !errors.Is(err, ErrCorrupt) {
				t.Errorf("the read returns %v, want ErrCorrupt", err)
			}
			mustTruncate(t, l, 7)
			expectOpenTxns(t, l, txnStarts{7: 2})
		})
	}
}

// The index entry points at bytes inside a batch that resemble the header of one that reaches the
// end of the segment.
func TestIndexCannotHideTheBatchOfATransaction(t *testing.T) {
	o, positions := newLogWithIndexedTxn(t)
	pos := positions[5] + 1
	header := record.BuildMarker(1, 1000, 9, 0, record.Marker{})[:record.HeaderLen]
	const lengthAt = 8
	binary.BigEndian.PutUint32(header[lengthAt:], uint32(positions[6]-pos-record.Overhead))
	l := mustOpenLog(t, o)
	overwriteFirstSegment(t, o, logExt, pos, header)
	overwriteFirstSegment(t, o, indexExt, offsetEntryLen, offsetIndex.append(nil, indexEntry{rel: 2, pos: int32(pos)}))
	mustTruncate(t, l, 7)
	expectOpenTxns(t, l, txnStarts{7: 2})
}

// A replay or a compaction pass that started at such a position would skip batches.
func TestFloorPositionIgnoresAnInvalidIndexEntry(t *testing.T) {
	o, positions := newLogWithIndexedTxn(t)
	l := mustOpenLog(t, o)
	for _, pos := range []int64{-1, positions[4], positions[6]} {
		overwriteFirstSegment(t, o, indexExt, offsetEntryLen, offsetIndex.append(nil, indexEntry{rel: 2, pos: int32(pos)}))
		if got, err := l.floorPosition(l.view.Load().segs[0], 2); got != 0 || err != nil {
			t.Errorf("with an entry for byte %d, the position is %d, %v", pos, got, err)
		}
	}
}

// The log start offset lies within the first segment, behind the only batch of a transaction. The
// first dirty offset is from before a truncation that has removed the marker.
func TestBatchBelowTheLogStartKeepsItsTransactionOpen(t *testing.T) {
	o, _ := newLogWithIndexedTxn(t)
	o.LogStart = 4
	o.FirstDirty = 6
	expectOpenTxns(t, mustOpenLog(t, o), txnStarts{7: 2})
}
