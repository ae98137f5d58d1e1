package commitlog_test

import (
	"bytes"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env/memfs"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
	. "github.com/moldau/moldau/internal/store/commitlog"
)

func openReplica(t *testing.T, disk *memfs.FS, dir string, c Config) *Log {
	t.Helper()
	l, err := Open(Options{FS: disk, Now: func() time.Time { return time.UnixMilli(1) }, Dir: dir, Config: c})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(l.Discard)
	return l
}

// replicatedBatch returns a batch with one record, whose key is k.
func replicatedBatch(
	t *testing.T, offset moldau.Offset, epoch ident.LeaderEpoch, producer ident.ProducerID,
) record.Batch {
	t.Helper()
	b := record.NewBuilder(offset)
	b.LeaderEpoch = epoch
	if producer != ident.NoProducer {
		b.ProducerID = producer
		b.ProducerEpoch = 0
		b.BaseSequence = 0
		b.Transactional = true
	}
	b.Add(record.Record{Timestamp: 1, Key: []byte("k"), Value: []byte("v")})
	batch, err := b.Build(nil)
	if err != nil {
		t.Fatal(err)
	}
	return batch
}

func readBatches(t *testing.T, l *Log) (all []byte) {
	t.Helper()
	for at := l.Start(); at < l.End(); {
		r, err := l.Read(at, 1<<20, l.End(), true)
		if err == nil {
			all, err = r.Append(all)
		}
		r.Release()
		if err != nil {
			t.Fatal(err)
		}
		at = r.Next
	}
	return all
}

func TestAppendCopiedMatchesSingleAppends(t *testing.T) {
	disk := memfs.New()
	writes := 0
	c := DefaultConfig()
	c.SegmentBytes = 1000
	disk.SetHook(func(op memfs.Op) error {
		if op.Kind == "write" && strings.HasPrefix(op.Name, "/together/") && strings.HasSuffix(op.Name, ".log") {
			writes++
		}
		return nil
	})
	single, together := openReplica(t, disk, "/single", c), openReplica(t, disk, "/together", c)
	var all []byte
	for o := range moldau.Offset(40) {
		epoch, producer := ident.LeaderEpoch(o/7), ident.ProducerID(o/10)
		b := replicatedBatch(t, o, epoch, producer)
		if o%10 == 9 {
			b = record.BuildMarker(o, 1, producer, 0, record.Marker{Commit: o > 20})
			b.SetLeaderEpoch(epoch)
		}
		if _, err := single.AppendAsFollower(b); err != nil {
			t.Fatal(err)
		}
		all = append(all, b...)
	}
	if rolled, err := together.AppendCopied(all, WrittenNow); err != nil || !rolled {
		t.Fatal(rolled, err)
	}
	aborted, err := together.AbortedIn(0, 40)
	wantAborted, wantErr := single.AbortedIn(0, 40)
	err = errors.Join(err, wantErr)
	if err != nil || len(aborted) != 2 || !slices.Equal(aborted, wantAborted) {
		t.Errorf("got the aborted transactions %v, want %v: %v", aborted, wantAborted, err)
	}
	if !bytes.Equal(readBatches(t, together), all) || !slices.Equal(together.Segments(), single.Segments()) ||
		!slices.Equal(together.Producers(), single.Producers()) || together.EpochAt(20) != 2 {
		t.Error("the logs differ")
	}
	if limit := len(together.Segments()) + len(aborted); writes > limit {
		t.Errorf("%d writes, want at most %d", writes, limit)
	}
}

func TestCopyFromFollowsTruncation(t *testing.T) {
	for name, truncate := range map[string]func(*Log) error{
		"truncated": func(l *Log) error { _, err := l.TruncateTo(2, nil); return err },
		"restarted": func(l *Log) error { return l.TruncateFullyAndStartAt(0) },
	} {
		disk := memfs.New()
		old := openReplica(t, disk, "/old", DefaultConfig())
		future := openReplica(t, disk, "/future", DefaultConfig())
		fillAndCopy := func(epoch ident.LeaderEpoch) (err error) {
			for err == nil && old.End() < 5 {
				_, err = old.AppendAsFollower(replicatedBatch(t, old.End(), epoch, ident.NoProducer))
			}
			for n := 1; n > 0 && err == nil; {
				n, err = future.CopyFrom(old, 100)
			}
			return err
		}
		if err := errors.Join(fillAndCopy(1), truncate(old), fillAndCopy(2), future.FinishCopy(old)); err != nil {
			t.Fatal(name, err)
		}
		if !bytes.Equal(readBatches(t, future), readBatches(t, old)) {
			t.Errorf("the copy of a %s log has other records", name)
		}
	}
}

// A follower that copies a compacted log learns where each leader epoch ends.
func TestCompactionKeepsEpochBoundaries(t *testing.T) {
	disk, c := memfs.New(), DefaultConfig()
	c.CompactEnabled, c.SegmentBytes = true, 1000
	leader, follower := openReplica(t, disk, "/leader", c), openReplica(t, disk, "/follower", c)
	for o := range moldau.Offset(20) {
		_, err := leader.AppendAsFollower(replicatedBatch(t, o, ident.LeaderEpoch(o/5), ident.NoProducer))
		if err != nil {
			t.Fatal(err)
		}
	}
	if _, err := leader.Flush(); err != nil {
		t.Fatal(err)
	}
	pass, err := leader.BeginCompaction(CompactionOptions{
		Limit:    20,
		Now:      time.UnixMilli(2),
		MapBytes: 1 << 16,
		MapLoad:  0.9,
	})
	for stage := Working; err == nil && stage != Done; {
		_, stage, err = pass.Step()
		if stage == ReadyToCommit {
			err = pass.Commit()
		}
	}
	if err != nil || pass.Stats().RecordsDropped < 10 {
		t.Fatal(err, pass.Stats())
	}
	pass.Abandon()
	if _, err := follower.AppendCopied(readBatches(t, leader), WrittenNow); err != nil {
		t.Fatal(err)
	}
	for epoch := range ident.LeaderEpoch(4) {
		if got, end := follower.EpochEnd(epoch); got != epoch || end != moldau.Offset(5*epoch+5) {
			t.Errorf("epoch %d: the follower answers epoch %d up to offset %d", epoch, got, end)
		}
	}
}
