package replica

import (
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// Cause says why records that a broker has to remove from a log are set aside, that is, moved to a
// directory from which an operator can export them. The functions of this file choose between that
// and deletion for every removal. The values are stored in files.
type Cause string

const (
	// Explained means that the metadata or the leader accounts for the discard, which frees the space.
	Explained Cause = ""
	// Committed means that the leader lacks records that the replica has seen committed.
	Committed Cause = "committed"
	// PossiblyCommitted means that the leader lacks records, and was elected when no replica was known
	// to be complete. A replica learns of a commit late, and forgets the latest ones when it is killed.
	PossiblyCommitted Cause = "possibly-committed"
	// Unconfirmed means that the leader lacks records, and was elected from outside the ISR with a
	// log that the controller believed to be complete, normally after comparing it with that of a
	// second replica (docs/internals/replication.md). Unless a disk was bad, the records were never committed.
	Unconfirmed Cause = "unconfirmed"
	// LostHistory means that the records depend on metadata that the cluster has lost.
	LostHistory Cause = "lost-history"
	// Replaced means that the remote log has another cluster's records in the place of committed ones.
	Replaced Cause = "replaced"
	// UnknownLog means that the metadata does not assign a log to the broker, and nothing shows that it
	// was deleted or reassigned.
	UnknownLog Cause = "unknown-log"
	// Deleted means that the topic was deleted, which may have been a mistake.
	Deleted Cause = "deleted"
	// Retention means that the leader has deleted the records because the retention was shortened.
	Retention Cause = "retention"
	// Compaction means that the records are as they were before compaction was turned on.
	Compaction Cause = "compaction"
)

// NeedsOperator reports whether the records are reported and kept until an operator decides.
// Otherwise they expire.
func (c Cause) NeedsOperator() bool {
	return !slices.Contains([]Cause{Explained, Unconfirmed, Deleted, Retention, Compaction}, c)
}

// Describe returns the cause as a clause for messages.
func (c Cause) Describe() string {
	switch c {
	case Committed:
		return "the leader lacks these committed records"
	case PossiblyCommitted:
		return "the leader lacks these records, which may have been committed"
	case Unconfirmed:
		return "the replicas that restarted first lack these records, so they were probably never committed"
	case Replaced:
		return "the records of another cluster in tiered storage have replaced some of these committed records"
	case Deleted:
		return "the topic was deleted; see 'moldau topic list --deleted'"
	case Retention:
		return "a shortened retention has deleted these records; see 'moldau topic list --deleted'"
	case Compaction:
		return "compaction was turned on for these records; see 'moldau topic list --deleted'"
	case LostHistory:
		return "the cluster has lost metadata changes that this node had applied"
	}
	return "the cluster metadata neither knows this log nor shows that it was deleted"
}

// Discard is the decision about the records that a truncation or restart removes from a log. The zero
// value deletes all of them.
type Discard struct {
	Cause Cause
	From  moldau.Offset // the records from here to the log end must be set aside first
}

// Tail describes the records at the end of a log that the leader does not have.
type Tail struct {
	From, End moldau.Offset
	LastEpoch ident.LeaderEpoch // of the last record
}

// TailOf describes the records of log from offset from on.
func TailOf(log Log, from moldau.Offset) Tail {
	return Tail{From: max(from, log.Start()), End: log.End(), LastEpoch: log.EpochAt(log.End() - 1)}
}

// JudgeTail decides whether to set aside records that the leader does not have. l is this broker's
// knowledge of the partition, and l.Committed the offset below which it has seen records committed.
//
// The high watermark proves only that records are committed, never that they are not. That proof
// comes from the elections since they were written: a leader from the ISR has been running, so it
// has every committed record, even those that its disk would lose in a restart.
//
// l.Elections has the last leader epoch of each kind of election from outside the ISR. One counts
// if it is later than the epoch of the records. An unclean one has the operator's consent to a
// loss. So has the failover of a mirrored topic, which returns it to the offsets in l.Snapshot.
func JudgeTail(t Tail, l Local) Discard {
	writtenIn := max(t.LastEpoch, 0) // 0 in l.Elections means that there was no such election
	var cause Cause
	switch {
	case t.From >= t.End:
		return Discard{}
	case l.Unverified: // the log was written under lost metadata
		cause = LostHistory
	case l.Elections.Unclean > writtenIn, t.isVoidedBy(l.Snapshot):
		return Discard{}
	case t.From < l.Committed:
		cause = Committed
	case l.Elections.Recovery > writtenIn: // no replica was known to have all committed records
		cause = PossiblyCommitted
	case l.Elections.OutsideISR > writtenIn: // the leader was believed to have them all
		cause = Unconfirmed
	default:
		return Discard{}
	}
	return Discard{Cause: cause, From: t.From}
}

// JudgeRemoteRestart decides whether to set aside a log that restarts after a remote segment. The
// remote log is committed, so it explains the loss of any record that the same history has replaced.
//
// Without an unclean election, it differs from committed records only if an operator has attached
// another cluster's remote log to the topic. The whole log is then kept, because the epochs may not
// show where the histories part: a cluster that was started from a copy of another's disks uses the
// same leader epochs, until marker objects in remote storage show it that the other is running.
// Only then does it skip to higher epochs.
func JudgeRemoteRestart(log Log, l Local) Discard {
	if l.Unverified { // the log was written under lost metadata
		return JudgeTail(TailOf(log, 0 /* from */), l)
	}
	end := min(l.Committed, log.End())
	if end <= log.Start() || l.Remote.Len() == 0 {
		return Discard{}
	}
	epoch := log.EpochAt(end - 1)
	remoteEnd := l.Remote.End()
	differs := !MatchesRemote(log, l.Remote, min(end, remoteEnd))
	// Retention may have removed the offsets that MatchesRemote would compare.
	isNewer := end <= remoteEnd && epoch > l.Remote.EpochAt(remoteEnd-1)
	isExplained := l.Elections.Unclean > max(epoch, 0) // 0 means that there was no unclean election
	if isExplained || (!differs && !isNewer) {
		return Discard{}
	}
	return Discard{Cause: Replaced, From: log.Start()}
}

// JudgeUnassigned decides whether to set aside a log that the current metadata im does not assign to
// the broker. The broker has used the log up to the metadata change at used. If im includes that
// change (Continues), it once had the assignment, so the topic was deleted or the replica was moved.
// If im lacks it (Contradicts), the cluster has lost metadata. If that is unknown, it is enough that
// the broker has seen the deletion itself.
func JudgeUnassigned(im *metadata.Image, used staterecord.Position, sawDeletion bool) Cause {
	switch im.Lineage(used) {
	case metadata.Continues:
		return Explained
	case metadata.Contradicts:
		return LostHistory
	}
	if sawDeletion {
		return Explained
	}
	return UnknownLog
}

// JudgeDamagedLog decides whether to set aside the end of a damaged log once its replacement is in sync.
// The last readable record of the damaged log has lastEpoch and lies below end.
func JudgeDamagedLog(replacement Log, lastEpoch ident.LeaderEpoch, end moldau.Offset, l Local) Discard {
	_, shared := replacement.EpochEnd(lastEpoch)
	if shared < 0 { // the replacement cannot tell where that epoch ends
		shared = replacement.End()
	}
	l.Committed = 0 // it describes the replacement, and proves nothing about the damaged log
	return JudgeTail(Tail{From: shared, End: end, LastEpoch: lastEpoch}, l)
}
