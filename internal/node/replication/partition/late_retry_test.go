package partition

import (
	"math"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/env/memfs"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/store/commitlog"
)

// appendSeries appends n batches of size records from producer 7, each followed by a batch with the
// same sequences from producer 8, and returns the results of the former.
func (h *harness) appendSeries(first ident.Sequence, n, size int) (results []AppendResult) {
	h.t.Helper()
	for i := range n {
		sequence := (first + ident.Sequence(i*size)) & math.MaxInt32
		results = append(results, h.append(h.sequenced(7, 0, sequence, size), false, nil, 0))
		h.append(h.sequenced(8, 0, sequence, size), false, nil, 0)
	}
	return results
}

// Every batch is recognized, across segments, search steps and the sequence wraparound.
func TestLateRetryReturnsTheOriginalResult(t *testing.T) {
	const first, size = ident.Sequence(math.MaxInt32 - 1000), 37
	s := defaultSettings()
	s.LogAppendTime, s.Log = true, commitlog.DefaultConfig()
	s.Log.SegmentBytes = 10_000
	h := newLeader(t, s)
	originals := h.appendSeries(first, 60, size)
	end := h.Log().End()
	for i, want := range originals {
		sequence := (first + ident.Sequence(i*size)) & math.MaxInt32
		if got := h.append(h.sequenced(7, 0, sequence, size), true, nil, 0); got != want {
			t.Errorf("retry of batch %d: %+v, want %+v", i, got, want)
		}
	}
	for name, b := range map[string]record.Batch{
		"the start of a batch":  h.sequenced(7, 0, first, size-1),
		"the end of a batch":    h.sequenced(7, 0, first+1, size-1),
		"parts of two batches":  h.sequenced(7, 0, first+1, size),
		"two batches":           h.sequenced(7, 0, first, 2*size),
		"before the first":      h.sequenced(7, 0, first-size, size),
		"a gap":                 h.sequenced(7, 0, 5000, size),
		"a batch in next epoch": h.sequenced(7, 1, first, size),
	} {
		if _, code, _ := h.Append(b, true, nil, 0); code != errcode.OutOfOrderSequenceNumber {
			t.Errorf("%s: %v, want OUT_OF_ORDER_SEQUENCE_NUMBER", name, code)
		}
	}
	if h.Log().End() != end {
		t.Errorf("the log grew from %d to %d", end, h.Log().End())
	}
}

// franz-go starts again at sequence 0 in the same epoch after PurgeTopicsFromClient.
func TestRestartedSequenceIsNoLateRetry(t *testing.T) {
	for _, logAppendTime := range []bool{false, true} {
		s := defaultSettings()
		s.LogAppendTime = logAppendTime
		h := newLeader(t, s)
		originals := h.appendSeries(0, 8, 1)
		for sequence := range ident.Sequence(3) { // a client may have several batches in flight
			b := record.NewBuilder(0)
			b.ProducerID, b.ProducerEpoch = 7, 0
			b.BaseSequence = sequence
			other := h.fill(b, 1, 11) // even the timestamp is that of the original
			if _, code, _ := h.Append(other, true, nil, 0); code != errcode.OutOfOrderSequenceNumber {
				t.Errorf("other records at sequence %d: %v, want OUT_OF_ORDER_SEQUENCE_NUMBER", sequence, code)
			}
			if got := h.append(h.sequenced(7, 0, sequence, 1), true, nil, 0); got != originals[sequence] {
				t.Errorf("retry of sequence %d: %+v, want %+v", sequence, got, originals[sequence])
			}
		}
	}
}

func TestLateRetryWaitsForTheHighWatermark(t *testing.T) {
	h := newLeader(t, syncedSettings())
	h.appendSeries(0, 8, 1)
	var w outcomes
	if retry := h.append(h.sequenced(7, 0, 1, 1), true, &w, 0); retry.Base != 2 || !retry.Pending {
		t.Errorf("retry: %+v, want it pending at offset 2", retry)
	}
	w.expectNone(t, 0)
	if err := h.Flush(); err != nil {
		t.Fatal(err)
	}
	w.expect(t, 0, errcode.None)
}

func TestLateRetryInATransaction(t *testing.T) {
	h := txnHarness{newLeader(t, defaultSettings())}
	for epoch := range ident.ProducerEpoch(2) { // both transactions use the same sequences
		h.append(h.startVerification(txnBatch(t, epoch, 0), true), txnBatch(t, epoch, 0), errcode.None)
		for sequence := range ident.Sequence(7) {
			h.append(NoGuard, txnBatch(t, epoch, sequence+1), errcode.None)
		}
		retry := txnBatch(t, epoch, 1)
		h.startVerification(retry, false)
		got, want := h.harness.append(retry, true, nil, 0).Base, moldau.Offset(9*epoch+1)
		if got != want {
			t.Errorf("retry in epoch %d: offset %d, want %d", epoch, got, want)
		}
		h.writeMarker(epoch + 1)
		h.append(NoGuard, retry, errcode.InvalidProducerEpoch)
	}
}

// The search does not hold the mutex, so its result may be out of date.
func TestLateRetryIsCheckedAgainAfterTheSearch(t *testing.T) {
	for want, meanwhile := range map[errcode.Code]func(*harness){
		errcode.NotLeaderOrFollower:  func(h *harness) { h.lead(2, 1) },
		errcode.InvalidProducerEpoch: func(h *harness) { h.append(h.sequenced(7, 1, 0, 1), false, nil, 0) },
	} {
		h := newLeader(t, defaultSettings())
		h.appendSeries(0, 8, 1)
		h.fs.SetHook(func(op memfs.Op) error {
			if op.Kind == "read" {
				h.fs.SetHook(nil)
				meanwhile(h)
			}
			return nil
		})
		if _, code, _ := h.Append(h.sequenced(7, 0, 1, 1), true, nil, 0); code != want {
			t.Errorf("retry: %v, want %v", code, want)
		}
	}
}

// If the log cannot be read, the outcome of the original is unknown, so the error is retriable.
func TestLateRetryOnAReadError(t *testing.T) {
	h := newLeader(t, defaultSettings())
	h.appendSeries(0, 8, 1)
	h.failOn("read")
	if _, code, _ := h.Append(h.sequenced(7, 0, 1, 1), true, nil, 0); code != errcode.KafkaStorageError {
		t.Errorf("retry: %v, want KAFKA_STORAGE_ERROR", code)
	}
}

func TestRetryOfAForgottenProducerIsStoredOnce(t *testing.T) {
	for _, logAppendTime := range []bool{false, true} {
		s := defaultSettings()
		s.LogAppendTime = logAppendTime
		h := newHarness(t, s)
		pools := &commitlog.Pools{Producers: commitlog.ProducerLimit{Max: 20, Exceeded: env.NewSignal()}}
		log, err := commitlog.Open(commitlog.Options{FS: h.fs, Now: time.Now, Dir: "/data/p", Config: s.Log, Pools: pools})
		h.lead(1, 1)
		if err != nil || h.FinishLoading(log, 0) != nil {
			t.Fatal(err)
		}
		originals := h.appendSeries(0, 2, 3)
		for id := range ident.ProducerID(100) {
			h.append(h.sequenced(100+id, 0, 0, 1), false, nil, 0)
		}
		end := log.End()
		for i, want := range originals {
			if got := h.append(h.sequenced(7, 0, ident.Sequence(3*i), 3), false, nil, 0); got != want {
				t.Errorf("retry of batch %d: %+v, want %+v", i, got, want)
			}
		}
		if next := h.append(h.sequenced(7, 0, 6, 3), false, nil, 0); next.Base != end {
			t.Errorf("the next batch has the offset %d, want %d", next.Base, end)
		}
	}
}
