package replica

import (
	"errors"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/errcode"
)

// The remote log is a committed prefix of the partition's log, and no election discards it. A
// replica whose local log does not reach or match it restarts at the end of a remote segment, with
// the producer snapshot of that segment (KIP-405).

// LeaderLog is a new leader's read-only view of its own log. See commitlog.Log for the methods.
type LeaderLog interface {
	Log
	HasBatchAt(moldau.Offset) bool
}

// ContinuesRemote reports whether log extends remote. Otherwise a leader must restart its log at
// remote.End() before it serves any request. That happens after an unclean election, after the loss
// of unsynced records or of a disk, and for a topic that was restored from the bucket.
func ContinuesRemote(log LeaderLog, remote *metadata.RemoteLog) bool {
	end := remote.End()
	if log.End() < end {
		return false
	}
	// A replica that copied a compacted log does not know the epochs of the offsets in its gaps.
	return MatchesRemote(log, remote, end) || !log.HasBatchAt(end-1)
}

// MatchesRemote reports whether log has the same records below offset end as remote, as far as both
// have any. By KIP-101, it is enough to compare the epoch of the last one.
//
// A follower must check this before it deletes local segments. If it had diverged and deleted all
// its records, no epoch would be left for the leader to reject, and it would keep the producer
// state of the diverged records.
func MatchesRemote(log Log, remote *metadata.RemoteLog, end moldau.Offset) bool {
	if end <= log.Start() {
		return true
	}
	i := remote.Find(end - 1)
	remoteHasLast := i < remote.Len() && remote.At(i).Base < end && remote.Start() < end
	return !remoteHasLast || log.EpochAt(end-1) == remote.EpochAt(end-1)
}

// RejectFetch returns the error code and the log start offset for a follower whose fetch offset is
// outside the leader's local log, which begins at localStart. With OFFSET_MOVED_TO_TIERED_STORAGE
// the offset is localStart.
func RejectFetch(
	offset, localStart moldau.Offset, remote *metadata.RemoteLog,
) (code errcode.Code, logStart moldau.Offset) {
	switch {
	case remote.Len() == 0 || localStart <= remote.Start() || localStart > remote.End():
		return errcode.OffsetOutOfRange, localStart // no remote segment leads up to the local log
	case offset < localStart:
		return errcode.OffsetMovedToTieredStorage, localStart
	}
	return errcode.OffsetOutOfRange, remote.Start()
}

var (
	errMovedToRemote = errors.New("the records that follow the local log are only in tiered storage; " +
		"waiting for a producer snapshot from the object store")
	errRemoteUnknown = errors.New("the leader has moved records to tiered storage that this broker's metadata does " +
		"not list yet")
)

// awaitSnapshot chooses the first remote segment after which the leader has all records locally.
// Fail returns an Action with a growing delay, whose Kind here asks for that segment's snapshot.
func (f *Follower) awaitSnapshot(leaderLocalStart moldau.Offset) Action {
	i := f.Remote.Find(leaderLocalStart - 1)
	if i == f.Remote.Len() {
		return f.Fail(errRemoteUnknown)
	}
	a := f.Fail(errMovedToRemote)
	a.Kind = AwaitSnapshot
	a.Segment = f.Remote.At(i)
	return a
}

// RestartedFromRemote records that the caller has restarted the log at the end of a remote segment.
func (f *Follower) RestartedFromRemote(at moldau.Offset) {
	f.noteRestart(at)
	f.failures = 0
}
