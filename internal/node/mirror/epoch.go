package mirror

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/proto/mirrorctl"
	"github.com/moldau/moldau/internal/proto/wire"
)

// taskEpoch fences the writes of a task (docs/internals/mirrors.md). The brokers reject those of any earlier epoch.
type taskEpoch struct {
	number int64
	// hasLostRequest is set once a request has had no response. It may still arrive, after a newer one.
	hasLostRequest atomic.Bool
	closeClient    func()
}

// OnBrokerE2E implements kgo.HookBrokerE2E.
func (e *taskEpoch) OnBrokerE2E(_ kgo.BrokerMetadata, _ int16, exchange kgo.BrokerE2E) {
	if exchange.Err() != nil {
		e.hasLostRequest.Store(true)
	}
}

// ensureEpoch begins an epoch, unless the task has one in which all requests have had a response.
func (t *task) ensureEpoch(ctx context.Context) error {
	isUsable := t.epoch != nil && !t.epoch.hasLostRequest.Load()
	if isUsable && !t.opt.Image().IsMirrorTaskFenced(t.mirror.Name, t.epoch.number) {
		return nil
	}
	return t.beginEpoch(ctx)
}

// beginEpoch fences all requests that this task or an earlier one has sent, and replaces t.local.
func (t *task) beginEpoch(ctx context.Context) error {
	number, err := t.raiseEpoch(ctx)
	if err != nil {
		return fmt.Errorf("the mirror's task cannot begin an epoch: %w", err)
	}
	epoch := &taskEpoch{number: number}
	id := mirrorctl.TaskID{Mirror: t.mirror.Name, Epoch: number}
	client, err := t.opt.openLocal(
		kgo.ClientID(id.ClientID()),
		kgo.WithHooks(epoch),
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
	)
	if err != nil {
		return err
	}
	// A context does not interrupt the setup of a connection, but closing the client does.
	cancelClose := context.AfterFunc(t.background.Context(), client.Close)
	epoch.closeClient = func() {
		cancelClose()
		client.Close()
	}
	t.closeLocal()
	t.epoch = epoch
	t.local = client
	return nil
}

// raiseEpoch has the controller commit a new epoch, and returns it.
func (t *task) raiseEpoch(ctx context.Context) (int64, error) {
	im := t.opt.Image()
	mirror := im.Mirror(t.mirror.Name)
	if mirror == nil {
		return 0, errors.New("the mirror has been deleted")
	}
	// The metadata offset is also above the epochs of a deleted mirror that had the same name.
	next := max(mirror.TaskEpoch+1, int64(im.Offset()))
	// The tasks run on the leader of their state topic. That topic's ID and leader epoch let the
	// controller reject a broker that no longer leads it.
	err := t.opt.Change(ctx, &wire.MirrorChange{
		Op:          wire.RaiseTaskEpoch,
		Mirror:      t.mirror.Name,
		TopicID:     t.assignment.stateTopic,
		LeaderEpoch: t.assignment.epoch,
		TaskEpoch:   next,
	})
	return next, err
}

func (t *task) closeLocal() {
	if t.epoch != nil {
		t.epoch.closeClient()
	}
}
