package worker

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/queue"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/proto/wire"
)

// join returns a client that is a member of the group and fetches nothing. The coordinator then creates
// the state of new partitions, and refuses to reset or delete the group.
func (w *worker) join() (*kgo.Client, error) {
	// With a strict limit, the client fetches only while it is polled.
	return w.Connect(w.polling, w.Stderr,
		kgo.ShareGroup(w.Queue),
		kgo.ConsumeTopics(w.Topics...),
		kgo.ShareMaxRecordsStrict(),
		kgo.WithHooks(w))
}

// OnBrokerE2E implements kgo.HookBrokerE2E. The first response to a heartbeat lets the runners,
// which fetch the records and run the commands, begin.
func (w *worker) OnBrokerE2E(_ kgo.BrokerMetadata, key int16, exchange kgo.BrokerE2E) {
	if wire.Key(key) == wire.ShareGroupHeartbeat && exchange.Err() == nil {
		w.markJoined()
	}
}

func (w *worker) leave(member *kgo.Client) {
	ctx, cancel := context.WithTimeout(context.Background(), ackTimeout)
	defer cancel()
	if err := member.LeaveGroupContext(ctx); err != nil {
		w.warnf("cannot leave queue %s: %v", w.Queue, admin.Translate(err))
	}
	member.Close()
}

// watchMembership reports the errors of the member until the worker stops, and returns a fatal one.
func (w *worker) watchMembership(member *kgo.Client) error {
	// The member fetches nothing, so its polls return only errors. w.polling ends when the worker
	// stops.
	member.PauseFetchTopics(w.Topics...)
	for {
		failures := member.PollFetches(w.polling).Errors()
		if w.polling.Err() != nil {
			return nil
		}
		for _, failed := range failures {
			if err := w.warnUnlessFatal(admin.TranslateFor(failed.Err, failed.Topic)); err != nil {
				return err
			}
		}
	}
}

// The bounds of the time between two checks whether the queue is idle.
const (
	idleCheckMin = 250 * time.Millisecond
	idleCheckMax = 5 * time.Second
)

// stopWhenIdle stops the worker once the leaders of all partitions have kept saying that no record is
// ready. That no record arrives would not suffice: it also happens if a leader or a coordinator is down.
func (w *worker) stopWhenIdle(client *admin.Client) {
	var emptySince time.Time // the first of the consecutive checks that found no record
	// w.Idle is the value of --idle. sleep returns false once the worker stops.
	for env.Sleep(w.polling, env.RealClock{}, min(max(w.Idle/4, idleCheckMin), idleCheckMax)) == nil {
		if w.runningCommands() > 0 {
			continue
		}
		hasReady, err := queue.HasReadyRecords(w.polling, client, w.Queue, w.Topics)
		if err != nil {
			w.warnRetrying(admin.GroupError(w.Queue, err))
		}
		switch {
		case err != nil || hasReady:
			emptySince = time.Time{}
		case emptySince.IsZero():
			emptySince = time.Now()
		case time.Since(emptySince) >= w.Idle:
			w.stopIfInactiveFor(w.Idle) // a command may have run between two checks
		}
	}
}
