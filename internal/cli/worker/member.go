package worker

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/admin"
)

const (
	// fetchWait is short because a member asks one broker at a time, so that it locks only one record.
	fetchWait = 50 * time.Millisecond
	// idleCheckInterval limits a poll, so that a member notices that the worker is idle.
	idleCheckInterval = 250 * time.Millisecond
	ackTimeout        = 15 * time.Second

	noAck kgo.AckStatus = 0
)

// member is one member of the share group.
type member struct {
	*worker
	client      *kgo.Client
	locks       sync.Map              // from *kgo.Record to lock, for each record that the client has received
	ackErr      atomic.Pointer[error] // of the latest acknowledgement
	lastWarning string
}

func (w *worker) runMember() (err error) {
	m := &member{worker: w}
	m.client, err = w.Connect(w.polling, w.Stderr,
		kgo.ShareGroup(w.Queue),
		kgo.ConsumeTopics(w.Topics...),
		kgo.ShareMaxRecords(1),
		kgo.ShareMaxRecordsStrict(),
		kgo.FetchMaxWait(fetchWait),
		kgo.WithHooks(m),
		kgo.ShareAckCallback(m.onAcknowledged))
	if err != nil {
		return err
	}
	defer m.close()
	for w.polling.Err() == nil {
		r, err := m.poll()
		if err != nil {
			return err
		}
		if r == nil {
			w.stopIfIdle()
			continue
		}
		// After a record without an acknowledgement the member must not poll, which would accept it.
		if !w.begin() {
			return nil
		}
		status, err := m.process(r)
		if status == noAck {
			w.end(noAck)
			return err
		}
		w.end(m.settle(r, status))
	}
	return nil
}

func (m *member) close() {
	ctx, cancel := context.WithTimeout(context.Background(), ackTimeout)
	defer cancel()
	if err := m.client.LeaveGroupContext(ctx); err != nil {
		m.warnf("cannot leave queue %s: %v", m.Queue, admin.TranslateError(err, "", ""))
	}
	m.client.Close()
}

// poll returns the next record, or nil if none arrives soon. It fails if waiting cannot help.
func (m *member) poll() (*kgo.Record, error) {
	ctx, cancel := context.WithTimeout(m.polling, idleCheckInterval)
	defer cancel()
	fetches := m.client.PollRecords(ctx, 1)
	for _, failed := range fetches.Errors() {
		if ctx.Err() != nil && errors.Is(failed.Err, ctx.Err()) {
			continue
		}
		err := admin.GroupError(m.Queue, admin.TranslateError(failed.Err, failed.Topic, ""))
		if isFatal(failed.Err) {
			return nil, err
		}
		if err.Error() != m.lastWarning {
			m.lastWarning = err.Error()
			m.warnf("%v; retrying", err)
		}
	}
	for r := range fetches.RecordsAll() {
		if m.isLocked(r) {
			return r, nil
		}
		m.locks.Delete(r)
		r.Ack(kgo.AckRelease) // another member may have it by now, and the next poll would accept it
	}
	return nil, nil
}

func isFatal(err error) bool {
	code, _ := errors.AsType[*kerr.Error](err)
	return slices.Contains([]*kerr.Error{
		kerr.GroupAuthorizationFailed,
		kerr.TopicAuthorizationFailed,
		kerr.SaslAuthenticationFailed,
		kerr.GroupMaxSizeReached,
		kerr.UnsupportedVersion,
	}, code)
}

// The reasons for which a command is stopped.
var (
	errTimeout     = errors.New("the command exceeded its timeout")
	errLockExpired = errors.New("the lock could not be renewed, so the command was stopped")
	errShutdown    = errors.New("the command did not finish within the grace period")
)

// process runs the command for a record, and returns the acknowledgement to send. With noAck, the record
// is not at fault and the member must stop.
func (m *member) process(r *kgo.Record) (kgo.AckStatus, error) {
	ctx, stop := context.WithCancelCause(context.Background())
	var watchers sync.WaitGroup
	watchers.Go(func() { stop(m.holdLocks(ctx, r)) })
	watchers.Go(func() { stop(m.awaitLimit(ctx)) })
	exit, err := m.runCommand(ctx, r)
	stopped := context.Cause(ctx)
	stop(nil)
	watchers.Wait()
	m.locks.Delete(r)

	switch {
	case err != nil:
		return noAck, fmt.Errorf("cannot run the command, so %s stays in the queue: %w", describe(r), err)
	case stopped != nil: // the exit status of a command that was told to stop does not mean that it is done
		m.warnf("%s: %v", describe(r), stopped)
		if errors.Is(stopped, errShutdown) {
			return noAck, nil
		}
		return kgo.AckRelease, nil
	case exit.Success():
		return kgo.AckAccept, nil
	case CannotRun(exit.ExitCode()):
		return noAck, fmt.Errorf("the command cannot be run (%v), so %s stays in the queue", exit, describe(r))
	case slices.Contains(m.RejectStatuses, exit.ExitCode()):
		m.warnf("%s: %v; rejected", describe(r), exit)
		return kgo.AckReject, nil
	case m.interrupted.Err() != nil: // a service manager may have sent its signal to the command as well
		m.warnf("%s: %v during the shutdown; returned to the queue", describe(r), exit)
		return noAck, nil
	}
	m.warnf("%s: %v; released", describe(r), exit)
	return kgo.AckRelease, nil
}

// CannotRun reports whether status is one with which a shell, env or docker says that a program is
// missing or not executable.
func CannotRun(status int) bool { return status == 126 || status == 127 }

func describe(r *kgo.Record) string {
	return fmt.Sprintf("offset %d of %s-%d (attempt %d)", r.Offset, r.Topic, r.Partition, r.DeliveryCount())
}

// awaitLimit returns the reason to stop the command, or nil once ctx has ended.
func (m *member) awaitLimit(ctx context.Context) error {
	var timeout, graceOver <-chan time.Time
	if m.Timeout > 0 {
		timeout = time.After(m.Timeout)
	}
	interrupted := m.interrupted.Done()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-timeout:
			return errTimeout
		case <-interrupted:
			interrupted = nil
			graceOver = time.After(m.Grace)
		case <-graceOver:
			return errShutdown
		}
	}
}

// settle sends the final acknowledgement. It returns status if the broker confirms it, and else noAck.
func (m *member) settle(r *kgo.Record, status kgo.AckStatus) kgo.AckStatus {
	if err := m.acknowledge(r, status, ackTimeout); err != nil {
		m.warnf("%s: the %v is not confirmed, so the record may be delivered again: %v",
			describe(r), status, admin.TranslateError(err, r.Topic, ""))
		return noAck
	}
	return status
}

var errNotSent = errors.New("the acknowledgement was not sent")

func (m *member) acknowledge(r *kgo.Record, status kgo.AckStatus, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	m.ackErr.Store(&errNotSent)
	r.Ack(status)
	if err := m.client.FlushAcks(ctx); err != nil {
		return err
	}
	return *m.ackErr.Load()
}

// onAcknowledged keeps an error, because the client also acknowledges gaps, with callbacks of their own.
func (m *member) onAcknowledged(_ *kgo.Client, results kgo.ShareAckResults) {
	if err := results.Error(); err != nil {
		m.ackErr.Store(&err)
		return
	}
	m.ackErr.CompareAndSwap(&errNotSent, new(error))
}
