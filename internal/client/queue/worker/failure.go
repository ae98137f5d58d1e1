package worker

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/queue"
)

// attemptLimitTimeout is short, because the limit only improves a message.
const attemptLimitTimeout = 3 * time.Second

// reportFailure says what has become of a record whose command has failed. status is the confirmed
// acknowledgement. It returns true if the record is known to have been released on its last
// attempt. A dead record is one that the share group has archived, with a dead letter if it has a
// topic for those.
func (r *runner) reportFailure(d *delivery, status kgo.AckStatus) (isExhausted bool) {
	if d.failure == "" { // the command has succeeded, or the record is not at fault
		return false
	}
	if status == noAck { // the broker has confirmed no acknowledgement
		r.warnf("%s: %s", describe(d), d.failure)
		return false
	}
	if d.postponement != nil {
		r.warnf("%s: %s; postponed by %v, which spends no attempt", describe(d), d.failure,
			d.postponement.Round(time.Second))
		return false
	}
	d.attemptLimit = r.readAttemptLimit()
	isLast := d.attemptLimit > 0 && int64(d.attempt) >= d.attemptLimit
	switch {
	case status == kgo.AckReject:
		r.warnf("%s: %s; rejected, so the record is now dead", describe(d), d.failure)
	case isLast:
		r.warnf("%s: %s; no attempt is left, so the record is now dead", describe(d), d.failure)
		return true
	default:
		r.warnf("%s: %s; released", describe(d), d.failure)
	}
	return false
}

// readAttemptLimit returns the share group's delivery count limit, or 0 if it is unknown. It asks
// each time, because the limit can change while the worker runs, but not again once the permission
// was denied.
func (r *runner) readAttemptLimit() int64 {
	if r.isLimitDenied.Load() {
		return 0
	}
	ctx, cancel := context.WithTimeout(context.Background(), attemptLimitTimeout)
	defer cancel()
	limit, err := queue.AttemptLimit(ctx, admin.NewClient(r.client), r.Queue)
	if errors.Is(err, kerr.GroupAuthorizationFailed) {
		r.isLimitDenied.Store(true)
	}
	return limit
}

func describe(d *delivery) string {
	attempt := fmt.Sprint(d.attempt)
	if d.attemptLimit > 0 {
		attempt += fmt.Sprintf(" of %d", d.attemptLimit)
	}
	return fmt.Sprintf("offset %d of %s-%d (attempt %s)", d.Offset, d.Topic, d.Partition, attempt)
}
