package worker

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/kit/env"
)

const (
	// renewalsPerLock leaves time to repeat a renewal that fails. The attempts get closer towards the expiry.
	renewalsPerLock    = 4
	renewalIntervalMin = 50 * time.Millisecond
	// Only a renewal reveals a new leader or a lost lock. renewalIntervalMax limits how long that takes.
	renewalIntervalMax = time.Second
)

// holdLock renews the lock until ctx ends. It fails once the lock is gone, because another consumer
// may then be working on the record.
func (r *runner) holdLock(ctx context.Context, d *delivery) error {
	for {
		interval := min(d.session.lockDuration/renewalsPerLock, time.Until(d.lockExpiry)/2, renewalIntervalMax)
		if env.Sleep(ctx, env.RealClock{}, max(interval, renewalIntervalMin)) != nil {
			return nil
		}
		sent := time.Now()
		var err error
		switch {
		case d.keepsLock:
			err = r.acknowledgeAtLeader(ctx, d, kgo.AckRenew)
		case sent.Before(d.lockExpiry):
			err = d.acknowledge(kgo.AckRenew, d.lockExpiry.Sub(sent))
		default:
			return errLockLost
		}
		switch {
		case err == nil:
			// The broker renewed the lock after this time, so the estimate errs on the early side.
			d.lockExpiry = sent.Add(d.session.lockDuration)
		case d.isLockGone(err):
			return fmt.Errorf("%w: %w", errLockLost, admin.TranslateFor(err, d.Topic))
		}
	}
}

// isLockGone reports whether the error of an acknowledgement means that the member holds no lock. After
// other errors, such as a timeout of the leader's write, it may still hold it.
func (d *delivery) isLockGone(err error) bool {
	code, _ := errors.AsType[*kerr.Error](err)
	// A leader answers INVALID_REQUEST for an offset beyond those that it has delivered.
	isRefused := slices.Contains([]*kerr.Error{kerr.InvalidRecordState, kerr.InvalidRequest, kerr.UnknownTopicID}, code)
	hasLostLeader := !d.session.isOpen() || errors.Is(err, kerr.NotLeaderForPartition)
	return isRefused || isFatal(err) || (hasLostLeader && !d.keepsLock)
}

// acknowledgeAtLeader repeats an acknowledgement at the partition's current leader until that confirms
// it, the lock is gone, or ctx ends.
func (r *runner) acknowledgeAtLeader(ctx context.Context, d *delivery, status kgo.AckStatus) error {
	for {
		err := d.session.open()
		if err == nil {
			err = d.acknowledge(status, ackTimeout)
		}
		if err == nil || d.isLockGone(err) || env.Sleep(ctx, env.RealClock{}, retryBackoff) != nil {
			return err
		}
		_ = r.findLeaders(ctx) // without a new leader, the next attempt goes to the same broker
		for _, s := range r.sessions {
			if slices.Contains(s.partitions, d.topicPartition) {
				d.session = s
			}
		}
	}
}

// settle sends the final acknowledgement, or hands the record back for noAck. It returns status if the
// broker confirms it, and else noAck.
func (r *runner) settle(d *delivery, status kgo.AckStatus) kgo.AckStatus {
	var err error
	switch {
	case status == noAck:
		r.closeSession(d.session)
	case d.keepsLock:
		err = r.acknowledgeAtLeader(r.graceOver, d, status)
	default:
		err = d.acknowledge(status, ackTimeout)
	}
	if err != nil {
		r.warnf("%s: the %v is not confirmed, so the record may be delivered again: %v",
			describe(d), status, admin.TranslateFor(err, d.Topic))
		return noAck
	}
	return status
}
