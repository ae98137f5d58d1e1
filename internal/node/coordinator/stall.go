package coordinator

import (
	"errors"
	"time"

	"github.com/moldau/moldau/internal/proto/errcode"
)

// A shard, which is one partition of the internal topic with its state machine, is stalled while the
// partition rejects appends for a transient reason: the disk is full, or the ISR is below
// min.insync.replicas. It keeps its machine and its open batch. Reloading would not help: the
// machine would lose its unpersisted state and produce the same records again.
//
// A stalled shard runs no Tick, so no group member expires and no transaction times out. It
// executes only commands that seldom write, such as heartbeats (MostlyReads). Their records, if
// any, join the open batch. Some commands write a record only so that its commit shows that this
// broker still leads. Such a command fails during a stall, and its record is discarded.

// stallRetryBackoff is the delay between the attempts to end a stall.
const stallRetryBackoff = time.Second

// isRetriable reports whether err stalls a shard. A partition reports a full disk as
// NotEnoughReplicas too. The second code fails the wait for a commit. That batch is in the log and
// no longer open, so the retry does not append it again.
func isRetriable(err error) bool {
	var rejection *AppendError
	if !errors.As(err, &rejection) {
		return false
	}
	return rejection.Code == errcode.NotEnoughReplicas || rejection.Code == errcode.NotEnoughReplicasAfterAppend
}

// checkAppendable reports whether s can append. If its partition has stopped accepting records, it
// stalls or resigns s.
func (l *loop[M, R]) checkAppendable(s *shard[M, R]) bool {
	if !s.isStalled() && !s.partition.CanAppend() {
		l.stallOrResign(s)
	}
	return s.active && !s.isStalled()
}

// stallOrResign handles a partition that accepts no records.
func (l *loop[M, R]) stallOrResign(s *shard[M, R]) {
	if s.isDeposed() {
		l.resign(s.partition.Name.Partition)
		return
	}
	cause := s.partition.Failure()
	if cause == nil {
		cause = errors.New("it has fewer in-sync replicas than min.insync.replicas")
	}
	l.stall(s, cause)
}

// stall schedules a retry. The waiting commands fail with ErrAppendFailed, so that clients retry.
func (l *loop[M, R]) stall(s *shard[M, R], cause error) {
	if !s.isStalled() {
		stalledShards := l.coordinator.stalled.Add(1)
		if stalledShards == 1 { // only the first logs, because the cause usually affects all of them
			l.coordinator.opt.Logger.Warn("coordinator stalled: its log is rejecting appends; retrying automatically",
				"partition", s.partition.Name.String(), "error", cause)
		}
	}
	s.retryAt = l.now().Add(stallRetryBackoff)
	l.tickets.failPartition(s.partition.Name.Partition, ErrAppendFailed)
	l.scheduleWakeup(s)
}

// retryStalled ends the stall if the open batch can be appended.
func (l *loop[M, R]) retryStalled(s *shard[M, R]) {
	defer l.recoverPanic(s)
	if !s.partition.CanAppend() {
		l.stallOrResign(s)
		return
	}
	if err := s.appendBatch(l); err != nil {
		// Depending on the error, s stays stalled, resigns or is reloaded.
		l.recoverFrom(s, err)
		return
	}
	s.retryAt = time.Time{}
	stalledShards := l.coordinator.stalled.Add(-1)
	if stalledShards == 0 {
		l.coordinator.opt.Logger.Info("coordinator resumed: its log is accepting appends again",
			"partition", s.partition.Name.String())
	}
	if s.active && l.coordinator.kind.ResetTimeouts != nil {
		// No member may expire because it was not heard during the stall.
		l.coordinator.kind.ResetTimeouts(s.machine, l.now())
	}
	l.awaitCommit(s) // the partition may have failed the earlier waiters
}
