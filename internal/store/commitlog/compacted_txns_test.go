package commitlog

import (
	"strings"
	"testing"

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
func TestTransactionBelowTheLogStartStaysEnded(t *testing.T) {
	fsys := memfs.New()
	l := openOneBatchPerSegment(t, fsys, "/log")
	for _, id := range []ident.ProducerID{7, 8, ident.NoProducer, ident.NoProducer, 7, ident.NoProducer} {
		appendKey(t, l, id)
	}
	reopen := func(firstDirty moldau.Offset, compact bool) *Log {
		o := crashOptions(l, fsys, firstDirty)
		o.LogStart = 2
		o.Config.CompactEnabled = compact
		return mustOpenLog(t, o)
	}
	recovered := reopen(4, true)
	expectOpenTxns(t, recovered, txnStarts{7: 0})
	expectOpenTxns(t, reopen(recovered.FirstDirty(), true), txnStarts{7: 0})
	mustTruncate(t, recovered, 5)
	expectOpenTxns(t, reopen(recovered.FirstDirty(), true), txnStarts{7: 0})

	// The checkpoint may predate a truncation of the marker. Without compaction the batches may
	// all move to the remote log, and the transaction must not count as ended then.
	if dirty := reopen(4, false).FirstDirty(); dirty != 0 {
		t.Errorf("the first dirty offset %d is above an open transaction of a log that may be tiered", dirty)
	}
}
