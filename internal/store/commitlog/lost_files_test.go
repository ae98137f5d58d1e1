package commitlog_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/moldau/moldau/internal/kit/env/memfs"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
	. "github.com/moldau/moldau/internal/store/commitlog"
)

// killedLogWithAborts returns a log of several flushed segments with aborted transactions, whose
// process was killed before it had checkpointed a log start offset. It also returns the transactions.
func killedLogWithAborts(t *testing.T) (*harness, []AbortedTxn) {
	c := DefaultConfig()
	c.SegmentBytes = 500
	w := newHarness(c)
	w.opt.RequireComplete = true
	w.opt.LogStartKnown = false
	requireNoError(t, w.openLog(false))
	for id := range ident.ProducerID(12) {
		w.mustAppend(t, producerBatch(t, id, 0, 0, 1, true))
		w.mustAppend(t, record.BuildMarker(0, 0, id, 0, record.Marker{}))
	}
	aborted, err := w.log.AbortedIn(0, w.log.End())
	requireNoError(t, err)
	w.checkpointedRecoveryPoint, err = w.log.Flush()
	requireNoError(t, err)
	w.fs = w.fs.Crash(memfs.All, 0)
	return w, aborted
}

// The log would otherwise start later, and pass that start on to the other replicas as their leader.
func TestLostFirstSegmentOfAYoungLog(t *testing.T) {
	w, _ := killedLogWithAborts(t)
	for _, ext := range []string{".log", ".index", ".timeindex", ".txnindex"} {
		requireNoError(t, w.fs.Remove(dir+"00000000000000000000"+ext))
	}
	if err := w.openLog(false); !errors.Is(err, ErrIncomplete) {
		t.Errorf("Open returned %v, want ErrIncomplete", err)
	}
}

func TestLostTransactionIndexIsRebuiltAfterAKill(t *testing.T) {
	w, want := killedLogWithAborts(t)
	requireNoError(t, w.fs.Remove(dir+"00000000000000000000.txnindex"))
	requireNoError(t, w.openLog(false))
	w.expectAborted(t, "after the loss of an index", want)
}

func TestOlderLeaderEpochCheckpointIsRebuilt(t *testing.T) {
	w := newHarness(DefaultConfig())
	requireNoError(t, w.openLog(false))
	for epoch := range ident.LeaderEpoch(3) {
		_, err := w.log.Append(batch(t, 1, 0, 10), epoch)
		requireNoError(t, err)
	}
	requireNoError(t, w.log.Close())
	editFile(t, w.fs, "leader-epoch-checkpoint", func([]byte) []byte { return []byte("0\n1\n0 0\n") })
	requireNoError(t, w.openLog(true))
	if got := w.log.EpochAt(2); got != 2 {
		t.Errorf("the last record has epoch %d, want 2", got)
	}
}

// Recovery scans only the last segment, in which the last epoch does not begin.
func TestOlderLeaderEpochCheckpointIsRebuiltAfterAKill(t *testing.T) {
	c := DefaultConfig()
	c.SegmentBytes = 500
	w := newHarness(c)
	requireNoError(t, w.openLog(false))
	for i := range ident.LeaderEpoch(30) {
		_, err := w.log.Append(batch(t, 1, 0, 10), min(i, 2))
		requireNoError(t, err)
	}
	var err error
	w.checkpointedRecoveryPoint, err = w.log.Flush()
	requireNoError(t, err)
	_, err = w.log.Append(batch(t, 1, 0, 10), 2)
	requireNoError(t, err)
	w.fs = w.fs.Crash(memfs.All, 0)
	editFile(t, w.fs, "leader-epoch-checkpoint", func([]byte) []byte { return []byte("0\n1\n0 0\n") })
	requireNoError(t, w.openLog(false))
	if got := w.log.EpochAt(2); got != 2 {
		t.Errorf("the third record has epoch %d, want 2", got)
	}
}

// A former leader, whose epoch has no records, follows and copies more records of the epoch before.
// It is killed while the checkpoint still has its own epoch.
func TestCheckpointedEpochWithoutRecordsIsDroppedAfterAKill(t *testing.T) {
	for _, copied := range [][]ident.LeaderEpoch{{4, 4}, {4, 4, 7}} {
		w := newHarness(DefaultConfig())
		requireNoError(t, w.openLog(false))
		_, err := w.log.Append(batch(t, 1, 0, 10), 4)
		requireNoError(t, err)
		requireNoError(t, w.log.AssignEpoch(5))
		_, err = w.log.Flush()
		requireNoError(t, err)
		for _, epoch := range copied {
			_, err = w.log.Append(batch(t, 1, 0, 10), epoch)
			requireNoError(t, err)
		}
		w.fs = w.fs.Crash(memfs.All, 0)
		requireNoError(t, w.openLog(false))
		if epoch, end := w.log.EpochEnd(4); epoch != 4 || end != 3 {
			t.Errorf("after copying the epochs %v, epoch %d ends at offset %d; want 4 and 3", copied, epoch, end)
		}
	}
}

// The partitions of a topic have the same topic ID, and often the same epochs and lengths.
func TestDirectoryOfAnotherPartitionIsRejected(t *testing.T) {
	o := options(t)
	requireNoError(t, open(t, o).Close())
	o.Partition.Partition++
	if _, err := Open(o); err == nil || !strings.Contains(err.Error(), "records of partition 0, not 1") {
		t.Errorf("Open returned %v", err)
	}
}
