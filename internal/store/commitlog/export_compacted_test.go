package commitlog

import (
	"maps"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env/memfs"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
)

// appendKey appends a record with the key "k", in a transaction unless id is ident.NoProducer.
func appendKey(t *testing.T, l *Log, id ident.ProducerID) {
	t.Helper()
	builder := record.NewBuilder(0)
	if id != ident.NoProducer {
		builder.ProducerID = id
		builder.ProducerEpoch = 0
		builder.BaseSequence = 0
		builder.Transactional = true
	}
	builder.Add(record.Record{Timestamp: 1000, Key: []byte("k"), Value: []byte("v")})
	b, err := builder.Build(nil)
	if err == nil {
		_, err = l.Append(b, 0)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// appendAbort appends an abort marker that bumps the producer epoch, as with KIP-890.
func appendAbort(t *testing.T, l *Log, id ident.ProducerID) {
	t.Helper()
	if _, err := l.Append(record.BuildMarker(0, 1000, id, 1, record.Marker{}), 0); err != nil {
		t.Fatal(err)
	}
}

// compactBelow runs a pass up to limit. The tombstones and markers of earlier passes have expired.
func compactBelow(t *testing.T, l *Log, limit moldau.Offset) {
	t.Helper()
	if _, err := l.Flush(); err != nil {
		t.Fatal(err)
	}
	now := time.UnixMilli(int64(limit) * 2 * l.cfg.Load().DeleteRetentionMs)
	c, err := l.BeginCompaction(CompactionOptions{Limit: limit, Now: now, MapBytes: 1 << 16, MapLoad: 0.9})
	if err != nil || c == nil {
		t.Fatalf("the pass is %v, %v", c, err)
	}
	defer c.Abandon()
	for stage := Stage(0); stage != Done; {
		_, stage, err = c.Step()
		if err == nil && stage == ReadyToCommit {
			err = c.Commit()
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}

// newLogWithoutMarker returns a log that is compacted below offset 6 and has only the snapshot for
// offset 2, in which two transactions are open. Compaction has removed the marker of the one at
// offset 0. The marker of the one at offset 1 is at offset 7.
func newLogWithoutMarker(t *testing.T, fsys *memfs.FS) *Log {
	t.Helper()
	l := openOneBatchPerSegment(t, fsys, "/log")
	cfg := *l.cfg.Load()
	cfg.CompactEnabled = true
	roomy := cfg
	roomy.SegmentBytes = 1 << 20
	l.cfg.Store(&roomy) // compaction keeps the last batch of a segment, so this one must not be it
	appendKey(t, l, 7)
	appendKey(t, l, 8)
	l.cfg.Store(&cfg)
	appendAbort(t, l, 7) // at offset 2
	for range 4 {
		appendKey(t, l, ident.NoProducer)
	}
	appendAbort(t, l, 8) // at offset 7
	appendKey(t, l, ident.NoProducer)
	compactBelow(t, l, 4) // removes the aborted records
	compactBelow(t, l, 5) // gives the first marker a delete horizon
	compactBelow(t, l, 6) // removes it
	for at := moldau.Offset(3); at <= 8; at++ {
		if err := l.removeSnapshot(at); err != nil {
			t.Fatal(err)
		}
	}
	return l
}

// A replay from a snapshot in the compacted range may not find the marker of a transaction that is
// open in the snapshot. A replica that continued with that transaction would wait for it forever.
func TestExportEndsTransactionsWhoseMarkerWasCompacted(t *testing.T) {
	l := newLogWithoutMarker(t, memfs.New())
	if e := mustExport(t, l, 5); e.FirstOpen != 1 {
		t.Errorf("at offset 6, the first open transaction begins at %d, want 1", e.FirstOpen)
	}
	if e := mustExport(t, l, 7); e.FirstOpen != e.End {
		t.Errorf("at offset 8, a transaction that began at %d is open", e.FirstOpen)
	}
}

func TestTruncationEndsTransactionsWhoseMarkerWasCompacted(t *testing.T) {
	for _, to := range []moldau.Offset{4, 7} {
		l := newLogWithoutMarker(t, memfs.New())
		if _, err := l.TruncateTo(to, func() error { return nil }); err != nil {
			t.Fatal(err)
		}
		if open := l.OpenTransactions(); len(open) != 1 || open[0].TxnStart != 1 {
			t.Errorf("after a truncation to offset %d, the open transactions are %+v", to, open)
		}
	}
}

// txnStarts has the first offset of each producer's open transaction.
type txnStarts map[ident.ProducerID]moldau.Offset

func expectOpenTxns(t *testing.T, l *Log, want txnStarts) {
	t.Helper()
	got := txnStarts{}
	for _, txn := range l.OpenTransactions() {
		got[txn.ID] = txn.TxnStart
		if max(txn.TxnStart, l.Start()) < l.FirstDirty() {
			t.Errorf("the first dirty offset %d is above the open transaction at %d", l.FirstDirty(), txn.TxnStart)
		}
	}
	if !maps.Equal(got, want) {
		t.Errorf("the open transactions begin at %v, want %v", got, want)
	}
}

func mustTruncate(t *testing.T, l *Log, to moldau.Offset) {
	t.Helper()
	if _, err := l.TruncateTo(to, func() error { return nil }); err != nil {
		t.Fatal(err)
	}
}

// The snapshots that a truncation rebuilds still have the transaction whose marker was compacted.
// Recovery must end that one, but neither the producer's next one nor one that has lost its marker
// to the truncation. The checkpoint of the first dirty offset may be absent, current or outdated.
func TestRecoveryKeepsOpenTransactionsAfterACompactedMarker(t *testing.T) {
	for _, firstDirty := range []moldau.Offset{0, 1, 6} {
		for _, want := range []txnStarts{{8: 1}, {8: 1, 7: 7}} {
			fsys := memfs.New()
			l := newLogWithoutMarker(t, fsys)
			mustTruncate(t, l, 7)
			if _, hasNextTxn := want[7]; hasNextTxn {
				appendKey(t, l, 7)
			}
			recovered, err := Open(Options{
				FS:            fsys.Crash(memfs.All, 0),
				Now:           l.now,
				Dir:           "/log",
				Config:        *l.cfg.Load(),
				FirstDirty:    firstDirty,
				RecoveryPoint: l.RecoveryPoint(),
				ShutdownKind:  ShutdownKilled,
			})
			if err != nil {
				t.Fatal(err)
			}
			expectOpenTxns(t, recovered, want)
		}
	}
}

// newLogWithNextTxn extends newLogWithoutMarker: the producer whose marker is gone has another
// transaction at offset 9, and the active segment begins at offset 10.
func newLogWithNextTxn(t *testing.T, fsys *memfs.FS) *Log {
	t.Helper()
	l := newLogWithoutMarker(t, fsys)
	appendKey(t, l, 7)
	appendKey(t, l, ident.NoProducer)
	for _, at := range []moldau.Offset{9, 10} {
		if err := l.removeSnapshot(at); err != nil {
			t.Fatal(err)
		}
	}
	return l
}

func TestNextTransactionDoesNotContinueOneWhoseMarkerWasCompacted(t *testing.T) {
	l := newLogWithNextTxn(t, memfs.New())
	if e := mustExport(t, l, 7); e.FirstOpen != e.End {
		t.Errorf("at offset 8, a transaction that began at %d is open", e.FirstOpen)
	}
	if e := mustExport(t, l, 9); e.FirstOpen != 9 {
		t.Errorf("at offset 10, the first open transaction begins at %d, want 9", e.FirstOpen)
	}
	mustTruncate(t, l, 10)
	expectOpenTxns(t, l, txnStarts{7: 9})
}

// The batches below the log start offset may still exist in the remote log.
func TestTransactionKeepsItsStartBelowTheLogStart(t *testing.T) {
	l := newLogWithoutMarker(t, memfs.New())
	v := *l.view.Load()
	v.start = 2
	l.view.Store(&v)
	if e := mustExport(t, l, 5); e.FirstOpen != 1 {
		t.Errorf("at offset 6, the first open transaction begins at %d, want 1", e.FirstOpen)
	}
}

func TestExportIgnoresALaterCorruptBatch(t *testing.T) {
	fsys := memfs.New()
	l := newLogWithNextTxn(t, fsys)
	f, err := fsys.Open("/log/" + logName(8))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if _, err := f.WriteAt(make([]byte, record.HeaderLen), 0); err != nil {
		t.Fatal(err)
	}
	if e := mustExport(t, l, 5); e.FirstOpen != 1 {
		t.Errorf("at offset 6, the first open transaction begins at %d, want 1", e.FirstOpen)
	}
}
