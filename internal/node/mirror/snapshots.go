package mirror

import (
	"context"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/core/failover"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/mirrortask"
	"github.com/moldau/moldau/internal/node/mirror/snapshot"
	"github.com/moldau/moldau/internal/proto/mirrorctl"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/proto/wire"
)

// A mirror's snapshot is a set of offsets at which no transaction of the source cluster is copied
// only in part. A failover can return to it. The keeper is the goroutine that regularly asks the
// source for a snapshot, and commits it to the metadata once the copies have reached it.

// snapshotSource is the keeper's client of the source. The keeper cannot share the client with
// which the mirror's task copies topics and offsets. That one is closed whenever an operator's
// command, such as a failover, interrupts the copying. Only the keeper's goroutine uses it.
type snapshotSource struct {
	task     *task
	client   *kgo.Client // nil until it is needed
	failures int         // selects the broker, so that each failure moves on to the next
}

// startKeeper starts to commit snapshots of the source.
func (t *task) startKeeper() {
	source := &snapshotSource{task: t}
	t.keeper = snapshot.NewKeeper(snapshot.KeeperOptions{
		Env:       t.opt.Env,
		Logger:    t.opt.Logger,
		Mirror:    t.mirror.Name,
		Image:     t.opt.Image,
		Source:    source.request,
		Queues:    source.readQueues,
		Positions: func(ctx context.Context) failover.Positions { return failover.Positions(t.readCopies(ctx)) },
		Change:    source.commit,
	})
	t.background.Go("mirror snapshots", func(ctx context.Context) {
		defer source.close()
		t.keeper.Run(ctx)
	})
}

func (s *snapshotSource) close() {
	if s.client != nil {
		s.client.Close()
		s.client = nil
	}
}

// use calls send with the client. After an error, the next client reads the address and credentials again.
func (s *snapshotSource) use(ctx context.Context, send func(*kgo.Client) error) (err error) {
	if s.client == nil {
		if s.client, err = s.task.opt.OpenSource(s.task.mirror.Name, clientOptions()...); err != nil {
			return err
		}
	}
	// A context does not interrupt the setup of a connection, but closing the client does.
	stop := context.AfterFunc(ctx, s.client.Close)
	err = send(s.client)
	if !stop() {
		s.client = nil
	}
	if err != nil {
		s.failures++
		s.close()
	}
	return err
}

func (s *snapshotSource) request(ctx context.Context, req kmsg.Request) (resp kmsg.Response, err error) {
	err = s.use(ctx, func(client *kgo.Client) (err error) {
		brokers := client.DiscoveredBrokers()
		if len(brokers) == 0 {
			brokers = client.SeedBrokers()
		}
		resp, err = brokers[s.failures%len(brokers)].Request(ctx, req)
		return err
	})
	return resp, err
}

// readQueues returns the start offsets and delivery states of the mirrored queues (share groups) in the source.
func (s *snapshotSource) readQueues(ctx context.Context) (queues []staterecord.GroupSnapshot, err error) {
	if len(s.task.mirror.Groups) == 0 {
		return nil, nil
	}
	r := groupReader{cluster: "the source", onlyQueues: true, withStates: true}
	err = s.use(ctx, func(client *kgo.Client) error {
		r.client = client
		r.list(ctx, s.task.groups.Matches, nil /* expected */)
		r.readPositions(ctx, false /* requireStable */)
		return errors.Join(r.errs...)
	})
	return mirrortask.SnapshotQueues(r.groups), err
}

// noteMoldauSource stores whether the source takes snapshots, which a failover cannot ask. The next
// sync repeats an attempt that fails.
func (t *task) noteMoldauSource(ctx context.Context, source *sourceCluster) {
	if t.isMoldauSource == nil {
		isMoldau, err := snapshot.IsMoldau(ctx, source.client)
		if err != nil {
			t.logger.Debug("cannot tell whether the source is a Moldau cluster", "error", err)
			return
		}
		t.isMoldauSource = &isMoldau
	}
	m := t.opt.Image().Mirror(t.mirror.Name)
	if !*t.isMoldauSource || m == nil || m.HasMoldauSource {
		return
	}
	// A controller of an earlier release refuses this.
	if err := t.change(ctx, wire.MirrorChange{Op: wire.NoteMoldauSource}); err != nil {
		t.logger.Debug("cannot note that the source is a Moldau cluster", "error", err)
	}
}

// expectsSnapshots reports whether the source is known to take snapshots.
func (t *task) expectsSnapshots(im *metadata.Image) bool {
	m := im.Mirror(t.mirror.Name)
	isNoted := (m != nil && m.HasMoldauSource) || im.MirrorSnapshot(t.mirror.Name) != nil
	return isNoted || (t.isMoldauSource != nil && *t.isMoldauSource)
}

func (t *task) describeSnapshot(copies mirrortask.Copies) (r mirrorctl.SnapshotReport) {
	im := t.opt.Image()
	r.FailedOver = im.HasFailedOverToSnapshot(t.mirror.Name)
	// A snapshot is in use while it applies to a topic that is still copied. A provisional one only
	// holds back compaction and uploads, and no failover can return to it.
	_, isInUse := failover.Age(im, t.mirror.Name, t.opt.Env.ClusterClock().Now())
	if last := im.MirrorSnapshot(t.mirror.Name); (isInUse || r.FailedOver) && !last.Provisional {
		r.TakenAt = time.UnixMilli(last.TakenMs).UTC()
		r.Damage = last.Damage // why the failover to it was not consistent after all, or ""
		r.Joining = failover.JoiningTopics(im, t.mirror.Name)
		r.LaterRecords = failover.LaterRecords(im, t.mirror.Name, failover.Positions(copies))
	}
	if err := t.keeper.Problem(); err != nil && !r.FailedOver {
		r.Problem = messages(err)[0]
		r.Stopped = t.keeper.HasStopped()
	}
	return r
}
