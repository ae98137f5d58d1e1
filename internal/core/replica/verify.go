package replica

import (
	"errors"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
)

// A cluster that has lost metadata gives out leader epochs a second time. Two logs can then differ
// at the same epoch and offset, which KIP-101 takes for impossible. A follower whose log is
// Unverified therefore fetches its own last batch, and appends nothing until the leader has the same.

var errLastBatchWithheld = errors.New("the leader has not sent the batch with which to compare the local log")

// lostEpochsMax is the most leader epochs that one partition can have had in lost metadata. No CRC
// covers the epoch of a batch, so a log that is further ahead is taken for corrupt.
const lostEpochsMax = 10_000

// IsEpochUsed reports whether a log whose newest epoch is latest shows that lost metadata has already
// given out epoch. The caller knows that the current metadata has not.
func IsEpochUsed(epoch, latest ident.LeaderEpoch) bool {
	return latest >= epoch && latest-epoch < lostEpochsMax
}

// isVerifying reports whether the follower fetches its own last batch.
func (f *Follower) isVerifying(log Log) bool { return f.Unverified && log.Start() < log.End() }

// verify handles the response to a fetch of the last batch, unless it reports a divergence.
func (f *Follower) verify(log Log, r FetchResponse) Action {
	last := log.End() - 1
	epoch := log.EpochAt(last)
	switch {
	case r.Code == errcode.OffsetOutOfRange && last >= r.LogStart: // the leader's log is shorter
		// The response has no log end offset. The high watermark is the most that the leader is
		// known to have.
		return f.truncate(log, min(last, r.HighWatermark), r)
	case r.Code == errcode.OffsetOutOfRange:
		return f.discardAll(log, r.LogStart, errBehindLogStart)
	case r.Code != errcode.None:
		return f.Fail(LeaderError(r.Code))
	}
	theirs, _, err := record.Split(r.Records) // fails if the response has no whole batch
	switch {
	case err != nil && r.HighWatermark > last:
		return f.Fail(errLastBatchWithheld)
	case err != nil || theirs.LeaderEpoch() != epoch:
		return f.truncate(log, last, r) // the leader's epoch ends before this batch does
	}
	ours, err := log.HeaderAt(last)
	if err != nil {
		return f.Fail(err)
	}
	if theirs.BaseOffset() == ours.BaseOffset() && theirs.CRC() == ours.CRC() {
		return Action{Kind: Verified}
	}
	// Two leaders have written this epoch, so they share none of its records.
	_, start := log.EpochEnd(epoch - 1)
	return f.truncate(log, start, r)
}

// discardAll restarts the log at the leader's log start offset. The leader may have none of its
// records, so JudgeTail decides whether to save them for an operator, from the commits and
// elections that this replica has seen (f.Local).
func (f *Follower) discardAll(log Log, leaderStart moldau.Offset, reason error) Action {
	a := f.restart(leaderStart, reason)
	wholeLog := TailOf(log, 0 /* from */)
	a.Discard = JudgeTail(wholeLog, f.Local)
	return a
}
