package commitlog_test

import (
	"errors"
	"fmt"
	"math"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env/memfs"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
	. "github.com/moldau/moldau/internal/store/commitlog"
)

// producerBatch builds a batch of n records from the given producer.
func producerBatch(
	t *testing.T,
	id ident.ProducerID,
	epoch ident.ProducerEpoch,
	first ident.Sequence,
	n int,
	transactional bool,
) record.Batch {
	t.Helper()
	b := record.NewBuilder(0)
	b.ProducerID = id
	b.ProducerEpoch = epoch
	b.BaseSequence = first
	b.Transactional = transactional
	for range n {
		b.Add(record.Record{Timestamp: 1000, Value: []byte("v")})
	}
	bt, err := b.Build(nil)
	if err != nil {
		t.Fatal(err)
	}
	return bt
}

func (h *harness) mustAppend(t *testing.T, b record.Batch) AppendInfo {
	t.Helper()
	if dup, err := h.log.CheckProducer(b); dup != nil || err != nil {
		t.Fatal(dup, err)
	}
	a, err := h.log.Append(b, 0)
	if err != nil {
		t.Fatal(err)
	}
	return a
}

// TestSequences covers the five-batch duplicate window, sequence wraparound and epochs (L-20 to
// L-22).
func TestSequences(t *testing.T) {
	w := newHarness(DefaultConfig())
	if err := w.openLog(false); err != nil {
		t.Fatal(err)
	}
	const id = 9
	w.mustAppend(t, producerBatch(t, id, 3, math.MaxInt32-5, 3, false)) // an unknown producer may begin anywhere
	w.mustAppend(t, producerBatch(t, id, 3, math.MaxInt32-2, 5, false)) // wraps: its last sequence is 1
	for i := range 4 {
		w.mustAppend(t, producerBatch(t, id, 3, ident.Sequence(2+i), 1, false))
	}
	check := func(t *testing.T) {
		tests := []struct {
			name  string
			batch record.Batch
			base  moldau.Offset // of the duplicate, -1: none
			err   error
		}{
			{"next", producerBatch(t, id, 3, 6, 1, false), -1, nil},
			{"duplicate of the last batch", producerBatch(t, id, 3, 5, 1, false), 11, nil},
			{"duplicate of the fifth last batch, whose sequence wraps",
				producerBatch(t, id, 3, math.MaxInt32-2, 5, false), 3, nil},
			{"duplicate outside the window", producerBatch(t, id, 3, math.MaxInt32-5, 3, false), -1,
				ErrOutOfOrderSequence},
			{"same base sequence, different record count", producerBatch(t, id, 3, 5, 2, false), -1,
				ErrOutOfOrderSequence},
			{"gap", producerBatch(t, id, 3, 7, 1, false), -1, ErrOutOfOrderSequence},
			{"older epoch", producerBatch(t, id, 2, 6, 1, false), -1, ErrStaleProducerEpoch},
			{"newer epoch not from 0", producerBatch(t, id, 4, 6, 1, false), -1, ErrOutOfOrderSequence},
			{"newer epoch from 0", producerBatch(t, id, 4, 0, 1, false), -1, nil},
			{"another producer", producerBatch(t, 10, 0, 77, 1, false), -1, nil},
			{"no producer", batch(t, 1, 0, 1), -1, nil},
		}
		for _, tt := range tests {
			dup, err := w.log.CheckProducer(tt.batch)
			if !errors.Is(err, tt.err) || (dup != nil) != (tt.base >= 0) || (dup != nil && dup.Base != tt.base) {
				t.Errorf("%s: %+v %v, want base %d, %v", tt.name, dup, err, tt.base, tt.err)
			}
		}
	}
	check(t)
	if err := w.reopen(nil); err != nil { // the snapshot restores all five batches
		t.Fatal(err)
	}
	check(t)
	w.fs = w.fs.Crash(memfs.All, 0)
	if err := w.openLog(false); err != nil {
		t.Fatal(err)
	}
	check(t)
}

// Producers expire by the time of their last activity, regardless of record timestamps (L-26).
func TestExpiry(t *testing.T) {
	w := newHarness(DefaultConfig())
	if err := w.openLog(false); err != nil {
		t.Fatal(err)
	}
	w.mustAppend(t, producerBatch(t, 1, 0, 0, 1, false))
	w.mustAppend(t, producerBatch(t, 2, 0, 0, 1, true))
	w.now = w.now.Add(23 * time.Hour)
	w.mustAppend(t, producerBatch(t, 3, 0, 0, 1, false))
	if n := w.log.ExpireProducers(w.now); n != 0 {
		t.Errorf("%d producers have expired, want none", n)
	}
	w.now = w.now.Add(time.Hour)
	if n := w.log.ExpireProducers(w.now); n != 1 {
		t.Errorf("%d producers have expired, want only the one without a transaction", n)
	}
	open := w.log.OpenTransactions()
	if len(open) != 1 || open[0].ID != 2 || open[0].TxnStart != 1 ||
		!open[0].LastActive.Equal(w.now.Add(-24*time.Hour)) {
		t.Errorf("open transactions: %+v", open)
	}
	if !open[0].IsIdleSince(w.now.Add(-23*time.Hour)) || open[0].IsIdleSince(w.now.Add(-24*time.Hour)) {
		t.Error("IsIdleSince must be true for 23 hours ago and false for the time of the last activity")
	}
	w.log.TouchProducer(2)
	if w.log.OpenTransactions()[0].IsIdleSince(w.now) {
		t.Error("the producer is idle after TouchProducer")
	}
	if ps := w.log.Producers(); len(ps) != 2 || ps[0].ID != 2 || ps[1].ID != 3 {
		t.Errorf("producers after expiry: %+v", ps)
	}
}

// TestTransactions covers open and completed transactions, markers and the first unstable offset
// (L-22, L-27, L-28).
func TestTransactions(t *testing.T) {
	w := newHarness(DefaultConfig())
	if err := w.openLog(false); err != nil {
		t.Fatal(err)
	}
	appendMarker := func(id ident.ProducerID, epoch ident.ProducerEpoch, coordinator int32, commit bool) AppendInfo {
		return w.mustAppend(t, record.BuildMarker(0, 2000, id, epoch, record.Marker{
			Commit:           commit,
			CoordinatorEpoch: coordinator,
		}))
	}
	wantFirstUnstable := func(hw, want moldau.Offset) {
		t.Helper()
		o, ok := w.log.FirstUnstable(hw)
		if !ok {
			o = -1
		}
		if o != want {
			t.Errorf("the first unstable offset below %d is %d, want %d", hw, o, want)
		}
	}
	wantFirstUnstable(0, -1)
	w.mustAppend(t, producerBatch(t, 1, 0, 0, 2, true)) // 0, 1
	w.mustAppend(t, producerBatch(t, 2, 0, 0, 2, true)) // 2, 3
	wantFirstUnstable(4, 0)
	if _, err := w.log.CheckProducer(producerBatch(t, 1, 0, 2, 1, false)); !errors.Is(err, ErrInvalidTxnState) {
		t.Errorf("a plain batch in a transaction: %v", err)
	}
	appendMarker(1, 0, 5, false) // 4
	wantFirstUnstable(4, 0)      // its marker is not below the high watermark yet
	wantFirstUnstable(5, 2)
	for name, m := range map[string]struct {
		batch record.Batch
		want  error
	}{
		"stale epoch": {record.BuildMarker(0, 1, 1, -1, record.Marker{CoordinatorEpoch: 5}),
			ErrStaleProducerEpoch},
		"stale coordinator": {record.BuildMarker(0, 1, 1, 0, record.Marker{CoordinatorEpoch: 4}), ErrCoordinatorFenced},
		"duplicate":         {record.BuildMarker(0, 1, 1, 0, record.Marker{CoordinatorEpoch: 5}), nil},
		"bumped":            {record.BuildMarker(0, 1, 1, 1, record.Marker{CoordinatorEpoch: 5}), nil},
	} {
		if _, err := w.log.CheckProducer(m.batch); !errors.Is(err, m.want) {
			t.Errorf("marker %s: %v, want %v", name, err, m.want)
		}
	}
	for name, m := range map[string]struct {
		batch         record.Batch
		transactionV2 bool
		want          error
	}{
		"marker with the open transaction's epoch": {record.BuildMarker(0, 1, 2, 0,
			record.Marker{CoordinatorEpoch: 5}), false, nil},
		"late marker of the previous transaction": {record.BuildMarker(0, 1, 2, 0,
			record.Marker{CoordinatorEpoch: 5}), true, ErrStaleProducerEpoch},
		"marker with a bumped epoch": {record.BuildMarker(0, 1, 2, 1,
			record.Marker{CoordinatorEpoch: 5}), true, nil},
		"duplicate marker before the next transaction begins": {record.BuildMarker(0, 1, 1, 0,
			record.Marker{CoordinatorEpoch: 5}), true, nil},
		"marker from a stale coordinator": {record.BuildMarker(0, 1, 1, 1,
			record.Marker{CoordinatorEpoch: 4}), true, ErrCoordinatorFenced},
		"marker for an unknown producer": {record.BuildMarker(0, 1, 9, 0,
			record.Marker{CoordinatorEpoch: 1}), true, nil},
		"coordinator batch with an arbitrary sequence": {producerBatch(t, 2, 0, 0, 1, true), false, nil},
		"coordinator batch with a stale epoch": {producerBatch(t, 2, -1, 0, 1, true),
			false, ErrStaleProducerEpoch},
	} {
		if err := w.log.CheckCoordinatorBatch(m.batch, m.transactionV2); !errors.Is(err, m.want) {
			t.Errorf("%s: %v, want %v", name, err, m.want)
		}
	}
	appendMarker(2, 0, 5, false) // 5
	wantFirstUnstable(6, -1)
	w.mustAppend(t, producerBatch(t, 1, 0, 2, 1, true)) // 6
	appendMarker(1, 1, 6, true)                         // 7, with the bump of KIP-890
	if _, err := w.log.CheckProducer(producerBatch(t, 1, 1, 1, 1, true)); !errors.Is(err, ErrOutOfOrderSequence) {
		t.Errorf("after a bump sequences begin at 0: %v", err)
	}
	w.mustAppend(t, producerBatch(t, 1, 1, 0, 1, true)) // 8, open
	for range 2 {
		list, err := w.log.AbortedIn(0, 9)
		if err != nil || len(list) != 2 || list[0] != (AbortedTxn{1, 0, 4, 2}) || list[1] != (AbortedTxn{2, 2, 5, 6}) {
			t.Errorf("aborted: %+v %v", list, err)
		}
		if list, err := w.log.AbortedIn(5, 6); err != nil || len(list) != 1 || list[0].Producer != 2 {
			t.Errorf("aborted from 5: %+v %v", list, err)
		}
		if list, err := w.log.AbortedIn(6, 9); err != nil || len(list) != 0 || list == nil {
			t.Errorf("aborted from 6: %+v %v", list, err)
		}
		wantFirstUnstable(9, 8)
		if err := w.reopen(nil); err != nil {
			t.Fatal(err)
		}
	}
}

// Producer state outlives the producer's batches, even if power is lost after their deletion
// (L-26).
func TestPowerLossAfterRetentionKeepsProducers(t *testing.T) {
	for _, recoveredBefore := range []bool{false, true} {
		t.Run(fmt.Sprintf("recovered before: %v", recoveredBefore), func(t *testing.T) {
			w := newCompactionHarness(t, 300)
			w.appendKeyedFrom(t, 1, 0, "a", 200)
			if recoveredBefore { // the batch is durable, but the snapshot after it is lost
				if err := w.flush(nil); err != nil {
					t.Fatal(err)
				}
				w.appendKeyed(t, 0, "b", 200)
				if err := w.crash(memfs.None, 1); err != nil {
					t.Fatal(err)
				}
			}
			for range 3 {
				w.appendKeyed(t, 0, "b", 200)
			}
			w.start = w.end() - 1
			if err := w.log.AdvanceStart(w.start); err != nil {
				t.Fatal(err)
			}
			if r, err := w.log.ApplyRetention(w.now, w.end()); err != nil || r.Segments < 3 {
				t.Fatalf("retention: %+v %v", r, err)
			}
			w.now = w.now.Add(time.Second)
			if err := errors.Join(w.log.DeleteObsoleteFiles(w.now, w.log.Start()), w.flush(nil)); err != nil {
				t.Fatal(err)
			}
			w.checkpointedRecoveryPoint = w.log.RecoveryPoint()
			if err := w.crash(memfs.None, 1); err != nil {
				t.Fatal(err)
			}
			if p := w.log.Producers(); len(p) != 1 || p[0].ID != 1 || p[0].LastSequence != 0 {
				t.Errorf("after the power loss the producers are %+v, want 1 with sequence 0", p)
			}
		})
	}
}

// Recovery rewrites a torn snapshot while the batches before it still exist, because they may be
// deleted next (L-26).
func TestTornSnapshotIsRewritten(t *testing.T) {
	for _, keep := range []memfs.Keep{memfs.Names, memfs.Zeros, memfs.Noise} {
		w := newCompactionHarness(t, 300)
		w.appendKeyedFrom(t, 1, 0, "a", 200)
		if err := w.flush(nil); err != nil {
			t.Fatal(err)
		}
		w.appendKeyed(t, 0, "b", 200)
		if err := w.crash(keep, 1); err != nil {
			t.Fatal(err)
		}
		w.appendKeyed(t, 0, "b", 200)
		w.appendKeyed(t, 0, "b", 200)
		w.start = 1
		if err := w.log.AdvanceStart(w.start); err != nil {
			t.Fatal(err)
		}
		if r, err := w.log.ApplyRetention(w.now, w.end()); err != nil || r.Segments != 1 {
			t.Fatalf("retention: %+v %v", r, err)
		}
		if err := errors.Join(w.log.DeleteObsoleteFiles(w.now, w.log.Start()), w.crash(memfs.All, 1)); err != nil {
			t.Fatal(err)
		}
		if p := w.log.Producers(); len(p) != 1 || p[0].ID != 1 || p[0].LastSequence != 0 {
			t.Errorf("%v: the producers are %+v, want 1 with sequence 0", keep, p)
		}
	}
}

// A producer continues its sequence after DeleteRecords removed all its records. A retry of a
// deleted batch still gets its original offsets (KAFKA-14034, Redpanda 5355).
func TestKAFKA7298SequenceContinuesAfterDeleteRecords(t *testing.T) {
	w := newHarness(DefaultConfig())
	if err := w.openLog(false); err != nil {
		t.Fatal(err)
	}
	w.mustAppend(t, producerBatch(t, 1, 0, 0, 3, false))
	w.start = w.end()
	if err := w.log.AdvanceStart(w.start); err != nil {
		t.Fatal(err)
	}
	w.mustAppend(t, producerBatch(t, 1, 0, 3, 1, false))
	if err := w.reopen(nil); err != nil {
		t.Fatal(err)
	}
	w.mustAppend(t, producerBatch(t, 1, 0, 4, 1, false))

	dup, err := w.log.CheckProducer(producerBatch(t, 1, 0, 0, 3, false))
	if err != nil || dup == nil || dup.Base != 0 || dup.Last != 2 {
		t.Errorf("retry of a deleted batch: %+v %v", dup, err)
	}
}

// Markers count as producer activity. The coordinator epoch is therefore retained, and a marker
// from an older coordinator is rejected.
func TestKAFKA9144MarkersPreventProducerExpiry(t *testing.T) {
	w := newHarness(DefaultConfig())
	if err := w.openLog(false); err != nil {
		t.Fatal(err)
	}
	w.mustAppend(t, producerBatch(t, 1, 0, 0, 1, true))
	for hour := range 3 {
		w.now = w.now.Add(20 * time.Hour)
		w.mustAppend(t, record.BuildMarker(0, 1, 1, ident.ProducerEpoch(hour+1), record.Marker{CoordinatorEpoch: 5}))
		w.log.ExpireProducers(w.now)
	}
	late := record.BuildMarker(0, 1, 1, 9, record.Marker{CoordinatorEpoch: 4})
	if err := w.log.CheckCoordinatorBatch(late, true); !errors.Is(err, ErrCoordinatorFenced) {
		t.Errorf("marker from the previous coordinator: %v, want %v", err, ErrCoordinatorFenced)
	}
}

// The first batch after an aborted transaction is not a duplicate, although it has the same
// sequence as that transaction's first batch (INV-T8).
func TestRedpanda8cd0bc66NextTransactionIsNoDuplicate(t *testing.T) {
	w := newHarness(DefaultConfig())
	if err := w.openLog(false); err != nil {
		t.Fatal(err)
	}
	w.mustAppend(t, producerBatch(t, 1, 0, 0, 1, true))
	w.mustAppend(t, record.BuildMarker(0, 1, 1, 1, record.Marker{CoordinatorEpoch: 5})) // with the bump of KIP-890
	if a := w.mustAppend(t, producerBatch(t, 1, 1, 0, 1, true)); a.Base != 2 {
		t.Errorf("the batch was appended at offset %d, want 2", a.Base)
	}
}

// The search for an old duplicate is limited to about 100,000 batches.
func TestFindDuplicateGivesUp(t *testing.T) {
	w := newHarness(DefaultConfig())
	if err := w.openLog(false); err != nil {
		t.Fatal(err)
	}
	original, other := producerBatch(t, 1, 0, 0, 1, false), batch(t, 1, 0, 1)
	w.mustAppend(t, original)
	for range 105_000 {
		w.mustAppend(t, other)
	}
	if dup, err := w.log.FindDuplicate(original, 95_000); err != nil || dup == nil || dup.Base != 0 {
		t.Errorf("within the budget: %+v, %v, want offset 0", dup, err)
	}
	if dup, err := w.log.FindDuplicate(original, w.log.End()); err != nil || dup != nil {
		t.Errorf("beyond the budget: %+v, %v, want nothing", dup, err)
	}
}
