package partition

import (
	"errors"
	"fmt"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/mirror"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/store/commitlog"
)

var (
	// ErrMirrored means that only the topic's mirror may change its records. A mirror copies the
	// topic from another cluster, the source, until a promotion makes the topic writable. A
	// failover is a promotion that does not wait for the source.
	ErrMirrored        = errors.New("the topic is read-only")
	errNotEnoughInSync = errors.New("the partition has fewer in-sync replicas than min.insync.replicas")
)

// CheckWritable returns the code and the error for a local write to a topic that a mirror copies or is
// promoting, and None for any other topic.
func (s *Settings) CheckWritable() (errcode.Code, error) {
	switch {
	case s.Mirror.Copies():
		return errcode.PolicyViolation, fmt.Errorf("%w: the mirror %q copies it from another cluster; "+
			"write there, or run `moldau mirror promote`", ErrMirrored, s.Mirror.Mirror)
	case s.Mirror.ReadOnly(): // every client retries this code
		return errcode.NotEnoughReplicas, fmt.Errorf("%w until the mirror %q has promoted it",
			ErrMirrored, s.Mirror.Mirror)
	}
	return errcode.None, nil
}

// rejectLocalAppendLocked returns the outcome of appending b to a read-only topic. It is an error,
// with one exception. A local transaction can add the partition although it cannot write to it. The
// marker of such a transaction succeeds without a write, because its coordinator would otherwise
// repeat it forever.
func (p *Partition) rejectLocalAppendLocked(b record.Batch) (errcode.Code, error) {
	_, isCopied := p.log.Load().InTransaction(b.ProducerID(), b.ProducerEpoch()) // a copied transaction is open
	if b.IsControl() && !isCopied {
		return errcode.None, nil
	}
	return p.settings.Load().CheckWritable()
}

// CheckMirrorAppend returns the error with which AppendMirrored would reject any batch.
func (p *Partition) CheckMirrorAppend(epoch ident.LeaderEpoch) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.checkMirrorAppendLocked(epoch)
}

func (p *Partition) checkMirrorAppendLocked(epoch ident.LeaderEpoch) error {
	switch {
	case !p.copiesLocked(epoch):
		return ErrNotLeader
	case p.log.Load().Corruption() != nil:
		return p.log.Load().Corruption()
	case !p.mu.leader.EnoughInSync():
		return errNotEnoughInSync
	case p.isDiskFull():
		return fmt.Errorf("%w: %s", commitlog.ErrNoSpace, p.LogDir().FullMessage())
	}
	return nil
}

// copiesLocked reports whether this replica leads in epoch, and the mirror may change its log.
func (p *Partition) copiesLocked(epoch ident.LeaderEpoch) bool {
	return p.Serving() && p.leadsLocked(AppendOptions{ExpectedEpoch: &epoch}) && p.settings.Load().Mirror.Copies()
}

// AppendMirrored appends batches from the mirror's source, which must continue the log. Each run is
// a buffer of consecutive batches. It returns ErrNotLeader unless this replica still leads in epoch
// and the topic is still mirroring, so a response that was in flight during a promotion changes
// nothing. After another error the log may have some of the batches. written is as for
// commitlog.Log.AppendCopied.
func (p *Partition) AppendMirrored(epoch ident.LeaderEpoch, runs [][]byte, written moldau.Timestamp) error {
	p.mu.Lock()
	var toNotify notifications
	err := p.checkMirrorAppendLocked(epoch)
	if err == nil {
		toNotify, err = p.appendRunsLocked(runs, written)
	}
	p.mu.Unlock()
	p.notify(toNotify)
	return err
}

// appendRunsLocked appends batches that have their offsets and epochs already, as the leader.
func (p *Partition) appendRunsLocked(runs [][]byte, written moldau.Timestamp) (notifications, error) {
	log := p.log.Load()
	before := log.End()
	var bytes int
	var err error
	for i := 0; i < len(runs) && err == nil; i++ {
		var rolled bool
		rolled, err = log.AppendCopied(runs[i], written)
		bytes += len(runs[i])
		if rolled {
			p.mu.unsynced.rolled = true
			p.notifySealedLocked() // tiered storage may upload the previous segment
		}
	}
	if log.Poisoned() != nil { // a write has failed
		return p.failLocked(err), err
	}
	if log.End() == before {
		return notifications{}, err
	}
	p.mu.leader.Appended(log.End(), p.flusher().env.Clock.Now())
	toNotify := p.publishHighWatermarkLocked()
	toNotify.appended = bytes
	p.requestFlushLocked(int64(bytes), int64(log.End()-before), nil /* pending */)
	return toNotify, err
}

// FollowSourceStart is DeleteRecords for the mirror. It advances the log start offset to that of the
// source, but not beyond the high watermark.
func (p *Partition) FollowSourceStart(epoch ident.LeaderEpoch, start moldau.Offset) error {
	return p.advanceMirroredStart(start, func() bool { return p.copiesLocked(epoch) })
}

// FollowSnapshotStart is like FollowSourceStart for the start that the mirror's snapshot has, if any. It
// also works during a failover.
func (p *Partition) FollowSnapshotStart() error {
	s, _ := p.snapshot()
	return p.advanceMirroredStart(s.Start, func() bool { return p.settings.Load().Mirror.ReadOnly() })
}

// advanceMirroredStart calls isAllowed with the mutex held.
func (p *Partition) advanceMirroredStart(start moldau.Offset, isAllowed func() bool) error {
	if min(start, p.HighWatermark()) <= p.LogStart() {
		return nil
	}
	p.mu.Lock()
	var toNotify notifications
	err := ErrNotLeader
	if isAllowed() {
		_, err = p.deleteLocked(min(start, p.HighWatermark()))
	}
	if err == nil {
		toNotify = p.publishLogStartLocked()
	}
	p.mu.Unlock()
	p.notify(toNotify)
	return err
}

// AbortCopiedTransactions aborts the open transactions of a topic in a failover, whose markers will never
// arrive. It does nothing in any other state, or unless this replica serves as the leader. It may
// use the reserved space of a full disk.
func (p *Partition) AbortCopiedTransactions() error {
	p.mu.Lock()
	var toNotify notifications
	var err error
	if m := p.settings.Load().Mirror; p.Serving() && m.ReadOnly() && m.Failover {
		log := p.log.Load()
		var markers [][]byte
		for i, producer := range openProducers(log) {
			at := log.End() + moldau.Offset(i)
			markers = append(markers, producer.AbortMarker(at, p.mu.leader.Epoch(), p.clusterClock().Now()))
		}
		toNotify, err = p.appendRunsLocked(markers, commitlog.WrittenNow)
	}
	p.mu.Unlock()
	p.notify(toNotify)
	return err
}

// OpenProducers returns the producers that have an open transaction, or nil if the partition is not online.
func (p *Partition) OpenProducers() (open []mirror.Producer) {
	_ = p.WithLog(func(log *commitlog.Log) error { // an offline partition has none
		open = openProducers(log)
		return nil
	})
	return open
}

func openProducers(log *commitlog.Log) (open []mirror.Producer) {
	for _, o := range log.OpenTransactions() {
		open = append(open, mirror.Producer{ID: o.ID, Epoch: o.Epoch, CoordinatorEpoch: o.CoordinatorEpoch})
	}
	return open
}

// IsSettled reports whether this replica serves as the leader, all its records are committed, no
// transaction is open, and it has followed the start of the snapshot.
func (p *Partition) IsSettled() (settled bool) {
	_ = p.WithLog(func(log *commitlog.Log) error { // an offline partition is not settled
		s, _ := p.snapshot()
		// The controller may refuse the start of a tiered log, which must not hold up a failover.
		isTrimmed := p.LogStart() >= min(s.Start, log.End()) || p.Settings().Tier.Enabled
		settled = p.Serving() && p.HighWatermark() == log.End() && len(log.OpenTransactions()) == 0 && isTrimmed
		return nil
	})
	return settled
}

// isPromoting reports whether a promotion waits for the records of this replica.
func (p *Partition) isPromoting() bool {
	m := p.settings.Load().Mirror
	return m != nil && m.State == staterecord.Promoting
}
