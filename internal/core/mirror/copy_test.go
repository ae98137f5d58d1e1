package mirror

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
)

const mask = 1<<52 | 12345

var now = time.UnixMilli(1_000_000_000)

type memoryLog struct {
	batches []record.Batch
	open    []Producer
}

func (l *memoryLog) Start() moldau.Offset      { return 0 }
func (l *memoryLog) OpenProducers() []Producer { return l.open }

func (l *memoryLog) End() moldau.Offset {
	if len(l.batches) == 0 {
		return 0
	}
	return l.batches[len(l.batches)-1].LastOffset() + 1
}

func (l *memoryLog) HeaderAt(o moldau.Offset) (record.Batch, error) {
	return l.batches[slices.IndexFunc(l.batches, func(b record.Batch) bool { return b.LastOffset() >= o })], nil
}

// append appends a, and describes its batches.
func (l *memoryLog) append(t *testing.T, a Append) string {
	var described []string
	for rest := slices.Concat(a.Runs...); len(rest) > 0; {
		var b record.Batch
		b, rest, _ = record.Split(rest)
		if !b.CRCValid() || b.BaseOffset() != l.End() || b.LeaderEpoch() != 3 {
			t.Fatalf("%v does not continue the log at offset %d", b, l.End())
		}
		kind := "records"
		if b.Count() == 0 {
			kind = "empty"
		} else if b.IsControl() {
			kind = "abort"
		}
		described = append(described, fmt.Sprintf("%s %d-%d", kind, b.BaseOffset(), b.LastOffset()))
		l.batches = append(l.batches, b)
	}
	return strings.Join(described, ", ")
}

// batch returns a batch of producer 7 with a record for each letter.
func batch(base moldau.Offset, letters string) []byte {
	b := record.NewBuilder(base)
	b.ProducerID = 7
	for _, letter := range []byte(letters) {
		b.Add(record.Record{Value: []byte{letter}})
	}
	built, _ := b.Build(nil /* codecs */)
	return built
}

func withByte(b []byte, at int, value byte) []byte {
	b[at] = value
	return b
}

// Each case begins with the offsets 0 and 1 copied.
func TestHandleResponse(t *testing.T) {
	for _, c := range []struct {
		name        string
		distrust    bool
		sourceStart moldau.Offset // reported after OFFSET_OUT_OF_RANGE, unless it is 0
		open        int           // transactions
		lag         time.Duration
		records     [][]byte
		gapEnd      moldau.Offset // of a source that has no more batches, unless it is 0
		want        string
	}{
		{
			name:    "gaps",
			records: [][]byte{batch(4, "c"), batch(5, "d"), batch(9, "e")},
			want:    "empty 2-3, records 4-4, records 5-5, empty 6-8, records 9-9",
		},
		{name: "cut off", records: [][]byte{batch(2, "c"), batch(3, "d")[:40]}, want: "records 2-2"},
		{name: "uncommitted", records: [][]byte{batch(2, "c"), batch(1<<50, "d")}, want: "records 2-2"},
		{
			name:    "wrong CRC",
			records: [][]byte{batch(2, "c"), withByte(batch(3, "d"), 65, 99)},
			want:    "retry: the source has sent a batch with a wrong CRC at offset 3",
		},
		{
			name:    "descending",
			records: [][]byte{batch(2, "cd"), batch(3, "ef")},
			want:    "retry: the source has sent offset 3 where offset 4 was due",
		},
		{name: "huge gap", records: [][]byte{batch(1<<45, "c")}, want: "retry: the source has sent offset 35184"},
		{
			name:    "format 1",
			records: [][]byte{withByte(batch(2, "c"), 16, 1)},
			want:    "retry: the source has message format 0 or 1 at offset 2",
		},
		{name: "late without a gap", lag: 2 * time.Hour, records: [][]byte{batch(2, "c")}, want: "records 2-2"},
		{name: "late gap", lag: 2 * time.Hour, records: [][]byte{batch(3, "c")}, want: "stop: the source has comp"},
		{name: "final gap", gapEnd: 5, want: "empty 2-4"},
		{name: "final gap with the last batch", distrust: true, gapEnd: 5, want: "empty 2-4"},
		{name: "final gap after a deletion", sourceStart: 4, gapEnd: 6, want: "empty 2-3, empty 4-5, skipped 2 to 3"},
		{name: "late final gap", lag: 2 * time.Hour, gapEnd: 5, want: "stop: the source has compacted"},
		{name: "same batch", distrust: true, records: [][]byte{batch(0, "ab"), batch(2, "c")}, want: "records 2-2"},
		{
			name:     "replaced",
			distrust: true,
			records:  [][]byte{batch(0, "xy"), batch(2, "c")},
			want:     "stop: the source has other records at offset 1",
		},
		{name: "replaced by a longer batch", distrust: true, records: [][]byte{batch(0, "abc")}, want: "stop:"},
		{name: "last batch compacted", distrust: true, records: [][]byte{batch(2, "c")}, want: "records 2-2"},
		{name: "truncated", distrust: true, sourceStart: 1, want: "stop: the source's log ends below offset 1"},
		{
			name:        "deleted",
			distrust:    true,
			sourceStart: 10,
			open:        2,
			records:     [][]byte{batch(10, "c")},
			want:        "empty 2-7, abort 8-8, abort 9-9, records 10-10, skipped 2 to 9",
		},
		{
			name:        "start inside a batch",
			sourceStart: 11,
			records:     [][]byte{batch(10, "cd")},
			want:        "empty 2-9, records 10-11, skipped 2 to 9",
		},
		{name: "no room for markers", sourceStart: 3, open: 2, records: [][]byte{batch(3, "c")}, want: "stop:"},
		{
			name:        "beyond 32 bits",
			sourceStart: 1 << 32,
			records:     [][]byte{batch(1<<32, "c")},
			want:        "empty 2-2147483648, empty 2147483649-4294967295, records",
		},
	} {
		log := &memoryLog{open: make([]Producer, c.open)}
		copier := &Copier{Epoch: 3, ProducerMask: mask, DeleteRetention: time.Hour}
		a, err := copier.HandleResponse(log, Response{HighWatermark: 2, Records: batch(0, "ab")}, now.Add(-c.lag))
		if log.append(t, a); err != nil || log.batches[0].ProducerID() != 7^ident.ProducerID(mask) {
			t.Fatalf("%s: the first response gives %v, %v", c.name, log.batches, err)
		}
		if c.distrust {
			copier.Distrust()
		}
		if c.sourceStart > 0 {
			err = copier.HandleOutOfRange(log, c.sourceStart)
		}
		a = Append{}
		if err == nil {
			r := Response{HighWatermark: 1 << 48, Records: slices.Concat(c.records...)}
			if c.gapEnd > 0 {
				r = Response{HighWatermark: c.gapEnd, EndsInGap: true}
			}
			a, err = copier.HandleResponse(log, r, now)
		}
		got := log.append(t, a)
		if a.Skipped.End > 0 {
			got += ", skipped " + a.Skipped.String()
		}
		if _, stops := errors.AsType[*StopError](err); stops {
			got += "stop: " + err.Error()
		} else if err != nil {
			got += "retry: " + err.Error()
		}
		if !strings.HasPrefix(got, c.want) {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

// copyAt handles a response with one batch, at a time after now.
func copyAt(t *testing.T, c *Copier, log *memoryLog, after time.Duration, sourceEnd moldau.Offset, b []byte) error {
	a, err := c.HandleResponse(log, Response{HighWatermark: sourceEnd, Records: b}, now.Add(after))
	if err == nil {
		log.append(t, a)
		c.Observe(log, sourceEnd, now.Add(after))
	}
	return err
}

// The source was unreachable for a day after the mirror began, and then needs several responses.
func TestTimeBeforeTheFirstRecordDoesNotStop(t *testing.T) {
	log := &memoryLog{}
	c := &Copier{Epoch: 3, DeleteRetention: time.Hour, Checkpoint: Checkpoint{At: now}}
	const day = 24 * time.Hour
	err := errors.Join(copyAt(t, c, log, day, 9, batch(2, "a")), copyAt(t, c, log, day+time.Minute, 9, batch(5, "b")))
	if err != nil {
		t.Error(err)
	}
	if copyAt(t, c, log, 2*day, 9, batch(8, "c")) == nil {
		t.Error("a gap was accepted a day after the first record")
	}
}

func TestNewLeaderUsesOnlyCheckpointsThatItReaches(t *testing.T) {
	log := &memoryLog{}
	old := &Copier{Epoch: 3, DeleteRetention: time.Hour}
	err := errors.Join(copyAt(t, old, log, 0, 1, batch(0, "a")), copyAt(t, old, log, 5*time.Hour, 1, nil /* idle */))
	if err != nil || !old.Checkpoint.ShouldReplace(now, time.Hour) {
		t.Fatalf("the checkpoint is %v, with the error %v", old.Checkpoint, err)
	}
	unreached := Checkpoint{At: old.Checkpoint.At, End: 2}
	for stored, wantsStop := range map[Checkpoint]bool{old.Checkpoint: false, unreached: true} {
		log := &memoryLog{batches: slices.Clone(log.batches)}
		c := &Copier{Epoch: 3, DeleteRetention: time.Hour}
		c.Checkpoint = LatestCheckpoint(log, Checkpoint{At: now}, stored)
		c.Lag.CaughtUp = old.Checkpoint.At // as if a producer's clock was ahead
		if err := copyAt(t, c, log, 5*time.Hour+time.Minute, 4, batch(3, "b")); (err != nil) != wantsStop {
			t.Errorf("with the checkpoint %v, a gap gives %v", stored, err)
		}
	}
}

func TestLagOfACopyThatNeverCatchesUp(t *testing.T) {
	lag := Lag{CaughtUp: now}
	for second := range moldau.Offset(1000) {
		at := now.Add(time.Duration(second) * time.Second)
		lag.Observe(at, second, max(second-5, 0))
		if got, want := lag.At(at), time.Duration(min(second, 5))*time.Second; got != want {
			t.Fatalf("after %d seconds the lag is %v, want %v", second, got, want)
		}
	}
}

func FuzzHandleResponse(f *testing.F) {
	f.Add(slices.Concat(batch(0, "ab"), batch(5, "c")))
	f.Fuzz(func(t *testing.T, records []byte) {
		log := &memoryLog{}
		copier := &Copier{Epoch: 3, ProducerMask: mask}
		a, _ := copier.HandleResponse(log, Response{HighWatermark: 1 << 40, Records: slices.Clone(records)}, now)
		log.append(t, a)
	})
}
