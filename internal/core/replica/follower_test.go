package replica

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
)

// epochLog implements Log. epochs holds the leader epoch of each record.
type epochLog struct {
	start, synced moldau.Offset
	epochs        []ident.LeaderEpoch
}

func logOf(start moldau.Offset, epochs ...ident.LeaderEpoch) *epochLog {
	return &epochLog{start: start, epochs: epochs}
}

func (l *epochLog) Start() moldau.Offset                         { return l.start }
func (l *epochLog) End() moldau.Offset                           { return l.start + moldau.Offset(len(l.epochs)) }
func (l *epochLog) HeaderAt(moldau.Offset) (record.Batch, error) { return nil, errors.ErrUnsupported }
func (l *epochLog) Durable() moldau.Offset                       { return l.synced }

func (l *epochLog) EpochAt(o moldau.Offset) ident.LeaderEpoch {
	if o < l.start {
		return ident.NoEpoch
	}
	return l.epochs[o-l.start]
}

func (l *epochLog) EpochEnd(requested ident.LeaderEpoch) (ident.LeaderEpoch, moldau.Offset) {
	n, _ := slices.BinarySearch(l.epochs, requested+1)
	if n == 0 {
		return requested, l.start
	}
	return l.epochs[n-1], l.start + moldau.Offset(n)
}

// batchAt returns a batch of n records.
func batchAt(base moldau.Offset, n int, epoch ident.LeaderEpoch) []byte {
	b := record.NewBuilder(base)
	b.LeaderEpoch = epoch
	for range n {
		b.Add(record.Record{Value: []byte("v")})
	}
	batch, err := b.Build(nil)
	if err != nil {
		panic(err)
	}
	return batch
}

func describeAction(a Action) string {
	switch {
	case a.Kind == Append:
		run, _ := CheckBatches(a.Records, 0, 100)
		return fmt.Sprintf("append to %d, high watermark %d, log start %d", run.End, a.HighWatermark, a.LogStart)
	case a.Kind == Truncate:
		return fmt.Sprint("truncate to ", a.Offset)
	case a.Kind == Restart:
		return fmt.Sprint("restart at ", a.Offset)
	case errors.Is(a.Err, ErrCorruptBatch):
		return "corrupt"
	}
	return "retry"
}

// The cases with several epochs cover KAFKA-6361.
func TestFollowerHandlesResponse(t *testing.T) {
	flipped := batchAt(2, 1, 1)
	flipped[len(flipped)-2] ^= 1
	diverging := func(epoch ident.LeaderEpoch, end moldau.Offset) FetchResponse {
		return FetchResponse{HighWatermark: 50, Diverging: true, DivergingEpoch: epoch, DivergingEnd: end}
	}
	for _, tc := range []struct {
		name   string
		log    *epochLog
		inSync bool
		r      FetchResponse
		want   string
	}{
		{"the high watermark stops at the log end", logOf(0, 1, 1), true,
			FetchResponse{
				HighWatermark: 9,
				LogStart:      1,
				Records:       batchAt(2, 2, 1),
			}, "append to 4, high watermark 4, log start 1"},
		{"an incomplete last batch is ignored", logOf(0, 1, 1), true,
			FetchResponse{
				Records: slices.Concat(batchAt(2, 1, 1), batchAt(3, 1, 1)[:30]),
			}, "append to 3, high watermark 0, log start 0"},
		{"wrong CRC", logOf(0, 1, 1), true, FetchResponse{Records: flipped}, "corrupt"},
		{"repeated offset", logOf(0), false, FetchResponse{
			Records: slices.Concat(batchAt(0, 2, 1), batchAt(1, 1, 1)),
		}, "corrupt"},
		{"epoch above the leader's", logOf(0, 1), true, FetchResponse{Records: batchAt(1, 1, 6)}, "corrupt"},
		{"epoch below the log's", logOf(0, 2), true, FetchResponse{Records: batchAt(1, 1, 1)}, "corrupt"},
		{"error", logOf(0, 1), true, FetchResponse{Code: errcode.UnknownLeaderEpoch}, "retry"},
		{"the leader's epoch ends earlier (KIP-101)", logOf(0, 1, 1, 1), true, diverging(1, 2), "truncate to 2"},
		{"the local epoch ends earlier (KIP-279)", logOf(0, 1, 2, 2), true, diverging(1, 3), "truncate to 1"},
		{"the leader's epoch is unknown here", logOf(0, 1, 3, 3), true, diverging(2, 9), "truncate to 1"},
		{"divergence below the log start", logOf(5, 1, 1), false, diverging(1, 3), "restart at 0"},
		{"a divergence that removes nothing", logOf(0, 1, 1), true, diverging(1, 2), "retry"},
		{"behind the leader's log start", logOf(0, 1), false, FetchResponse{
			Code:          errcode.OffsetOutOfRange,
			LogStart:      7,
			HighWatermark: 9,
		}, "restart at 7"},
		{"empty and beyond the leader's log", logOf(20), false, FetchResponse{
			Code:          errcode.OffsetOutOfRange,
			LogStart:      7,
			HighWatermark: 9,
		}, "restart at 7"},
		{"out of range never truncates to the high watermark", logOf(0, 1, 1), true, FetchResponse{
			Code:          errcode.OffsetOutOfRange,
			HighWatermark: 1,
		}, "retry"},
		{"a local epoch above the leader's", logOf(0, 1, 1, 65537), false,
			FetchResponse{Code: errcode.OffsetOutOfRange}, "truncate to 2"},
		{"a gap between batches", logOf(0, 1), false, FetchResponse{Records: batchAt(3, 1, 1)}, "restart at 0"},
		{"a gap inside a batch", logOf(0, 1), false,
			FetchResponse{Records: record.BuildEmptyBatch(1, 2, 1)}, "restart at 0"},
		{"a gap never empties an in-sync replica", logOf(0, 1), true,
			FetchResponse{Records: batchAt(3, 1, 1)}, "corrupt"},
		{"a new replica accepts a gap", logOf(0), false, FetchResponse{Records: batchAt(3, 1, 1)},
			"append to 4, high watermark 0, log start 0"},
		{"an expired log may have open transactions", logOf(2), false,
			FetchResponse{LogStart: 2, Records: batchAt(3, 1, 1)}, "restart at 2"},
	} {
		f := NewFollower(5)
		f.Electable = tc.inSync
		if got := describeAction(f.HandleResponse(tc.log, tc.log.End(), tc.r)); got != tc.want {
			t.Errorf("%s: got %q, want %q", tc.name, got, tc.want)
		}
	}
}

func TestFollowerCopiesCompactedLog(t *testing.T) {
	f := NewFollower(5)
	for i, step := range []struct {
		log      *epochLog
		removals int64
		base     moldau.Offset
		want     ActionKind
	}{
		{logOf(0), 2, 1, Append},
		{logOf(0, 1, 1), 2, 3, Append},
		{logOf(0, 1, 1, 1, 1), 4, 4, Append},     // a removal alone is harmless
		{logOf(0, 1, 1, 1, 1, 1), 4, 6, Restart}, // but the next gap may have held a tombstone
		{logOf(0), 4, 1, Append},
	} {
		a := f.HandleResponse(step.log, step.log.End(), FetchResponse{
			CompactionRemovals: CompactionRemovals{step.removals, 100},
			Records:            batchAt(step.base, 1, 1),
		})
		if a.Kind != step.want {
			t.Fatalf("step %d: %s", i, describeAction(a))
		}
	}
}

func TestFollowerOfCompactedTopic(t *testing.T) {
	gap := func(removalsEnd moldau.Offset) FetchResponse {
		return FetchResponse{CompactionRemovals: CompactionRemovals{End: removalsEnd}, Records: batchAt(4, 1, 1)}
	}
	diverging := FetchResponse{Diverging: true, DivergingEpoch: 1, DivergingEnd: 1}
	for _, tc := range []struct {
		name  string
		local Local
		r     FetchResponse
		want  string
	}{
		{"it has every removed deletion", Local{Compacted: true}, gap(2), "append to 5, high watermark 0, log start 0"},
		{"it may have missed a deletion", Local{Compacted: true}, gap(3), "restart at 0"},
		{"it has every committed record", Local{Compacted: true, Electable: true}, gap(2), "corrupt"},
		{"uncommitted records diverge", Local{Compacted: true, Committed: 1}, diverging, "truncate to 1"},
		{"committed records diverge", Local{Compacted: true, Committed: 2}, diverging, "restart at 0"},
		{"they were not compacted", Local{Committed: 2}, diverging, "truncate to 1"},
	} {
		f := NewFollower(5)
		f.Local = tc.local
		if got := describeAction(f.HandleResponse(logOf(0, 1, 1), 2, tc.r)); got != tc.want {
			t.Errorf("%s: got %q, want %q", tc.name, got, tc.want)
		}
	}
}

func TestUnexplainedGapSetsTheLogAside(t *testing.T) {
	gap := FetchResponse{CompactionRemovals: CompactionRemovals{End: 3}, Records: batchAt(4, 1, 1)}
	for compacted, want := range map[bool]Cause{true: Explained, false: Committed} {
		f := NewFollower(5)
		f.Local = Local{Compacted: compacted, Committed: 2}
		a := f.HandleResponse(logOf(0, 1, 1), 2, gap)
		if a.Kind != Restart || a.Discard.Cause != want {
			t.Errorf("compacted=%t: got %+v, want a restart with the cause %q", compacted, a, want)
		}
	}
}

func TestGapInTieredTopicSetsAsideWhatIsNotUploaded(t *testing.T) {
	gap := FetchResponse{Records: batchAt(4, 1, 1)}
	for remoteEnd, want := range map[moldau.Offset]Cause{1: Committed, 2: Explained} {
		uploaded := metadata.RemoteLogChange{Append: []metadata.RemoteSegment{{End: remoteEnd}}}
		f := NewFollower(5)
		f.Local = Local{Committed: 2, Remote: new(metadata.RemoteLog).With(uploaded)}
		a := f.HandleResponse(logOf(0, 1, 1), 2, gap)
		if a.Kind != Restart || a.Discard.Cause != want {
			t.Errorf("uploaded to %d: got %+v, want a restart with the cause %q", remoteEnd, a, want)
		}
	}
}

// A copy of a backlog fetches without a sync, but not at a position that could bring it into the ISR.
func TestDurableFollowerSyncsOnceItHasCaughtUp(t *testing.T) {
	for highWatermark, wantsSync := range map[moldau.Offset]bool{4: true, 5: true, 6: false} {
		f, log := NewFollower(5), logOf(3, 1, 2)
		f.HandleResponse(log, 5, FetchResponse{HighWatermark: highWatermark, LogStart: 3})
		if _, ok := f.NextFetch(log, true); ok == wantsSync {
			t.Errorf("at offset 5, with the leader's high watermark at %d: may fetch: %v", highWatermark, ok)
		}
	}
}

func TestFollowerPosition(t *testing.T) {
	f, log := NewFollower(5), logOf(3, 1, 2)
	pos, ok := f.NextFetch(log, false)
	if !ok || pos != (FetchPosition{Epoch: 5, Offset: 5, LastFetchedEpoch: 2, LogStart: 3}) {
		t.Errorf("got %+v, %v", pos, ok)
	}
	if _, ok := f.NextFetch(log, true); ok {
		t.Error("a durable follower reports records that are not synced")
	}
	if a := f.HandleResponse(log, 4, FetchResponse{Records: batchAt(5, 1, 2)}); a.Kind != Retry {
		t.Errorf("a response to an earlier position caused: %s", describeAction(a))
	}
	first, second := f.Fail(nil).Delay, f.Fail(nil).Delay
	f.Appended()
	if again := f.Fail(nil).Delay; first > 5*time.Millisecond || second <= first || again != first {
		t.Errorf("got the delays %v and %v, and %v after a success", first, second, again)
	}
}

func TestLeaderKeepsDeletionsForCopyingFollower(t *testing.T) {
	now := time.Unix(1e9, 0)
	l := NewLeader(Config{
		Self:      1,
		Replicas:  []ident.BrokerID{1, 2},
		InSync:    []ident.BrokerID{1},
		MinInSync: 1,
	}, 100, 100, 100, now)
	if l.HasFollowerCopyingBelow(50, now) {
		t.Error("an absent follower holds up compaction")
	}
	fetch := Fetch{Replica: 2, BrokerEpoch: -1, Offset: 10}
	l.Fetched(fetch, registrations{}, now)
	if !l.HasFollowerCopyingBelow(50, now) || l.HasFollowerCopyingBelow(10, now) {
		t.Error("want a copy in progress below offset 50, but not below 10")
	}
	now = now.Add(copyStallMax)
	l.Fetched(fetch, registrations{}, now)
	if l.HasFollowerCopyingBelow(50, now) {
		t.Error("a stalled follower holds up compaction")
	}
}

func TestGapFromAnEarlierCleanupPolicyIsExplained(t *testing.T) {
	for removalsEnd, want := range map[moldau.Offset]Cause{2: Committed, 3: Explained} {
		f := NewFollower(5)
		f.Local = Local{Committed: 2}
		removals := CompactionRemovals{Count: 2, End: removalsEnd}
		a := f.HandleResponse(logOf(0, 1, 1), 2, FetchResponse{CompactionRemovals: removals, Records: batchAt(4, 1, 1)})
		if a.Kind != Restart || a.Discard.Cause != want {
			t.Errorf("removals below %d: got %+v, want a restart with the cause %q", removalsEnd, a, want)
		}
	}
}

func TestCompactedBatchExplainsAGap(t *testing.T) {
	const crcAt, attributesAt, countAt = 17, 21, 57
	for count, want := range []Cause{Committed, Explained} { // a repair writes batches without records
		b := batchAt(4, 2, 1)
		binary.BigEndian.PutUint32(b[countAt:], uint32(count))
		binary.BigEndian.PutUint32(b[crcAt:], crc32.Checksum(b[attributesAt:], crc32.MakeTable(crc32.Castagnoli)))
		f := NewFollower(5)
		f.Local = Local{Committed: 2}
		a := f.HandleResponse(logOf(0, 1, 1), 2, FetchResponse{Records: b})
		if a.Kind != Restart || a.Discard.Cause != want {
			t.Errorf("%d records: got %+v, want a restart with the cause %q", count, a, want)
		}
	}
}
