package mirror

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/failover"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/mirrortask"
	"github.com/moldau/moldau/internal/node/snapshot"
	"github.com/moldau/moldau/internal/proto/mirrorctl"
	"github.com/moldau/moldau/internal/proto/schema"
	"github.com/moldau/moldau/internal/proto/wire"
)

// snapshotSource is the keeper's client of the source. The task's own is closed whenever a command
// interrupts an operation. Only the keeper's goroutine uses it.
type snapshotSource struct {
	task     *task
	client   *kgo.Client // nil until it is needed
	failures int         // chooses the broker
}

// startKeeper starts to commit snapshots of the source (ADR 0070).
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
		Change:    t.change,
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

func (s *snapshotSource) readQueues(ctx context.Context) (offsets []schema.SnapshotOffset, err error) {
	if len(s.task.mirror.Groups) == 0 {
		return nil, nil
	}
	r := groupReader{cluster: "the source"}
	err = s.use(ctx, func(client *kgo.Client) error {
		r.client = client
		r.list(ctx, s.task.groups.Matches, nil /* expected */)
		maps.DeleteFunc(r.groups, func(_ string, g mirrortask.Group) bool { return !g.IsQueue })
		r.readPositions(ctx, false /* requireStable */)
		return errors.Join(r.errs...)
	})
	for name, queue := range r.groups {
		for tp, position := range queue.Positions {
			offsets = append(offsets, schema.SnapshotOffset{
				Group:     name,
				IsQueue:   true,
				Topic:     tp.Topic,
				Partition: tp.Partition,
				Offset:    position.Offset,
			})
		}
	}
	return offsets, err
}

// beginFailover makes the topics stop copying. If the mirror has a snapshot, they return to it, unless the
// command asks to keep all records.
func (t *task) beginFailover(
	ctx context.Context, command mirrorctl.Command, topics []*metadata.Topic, copies mirrortask.Copies,
) error {
	im := t.opt.Image()
	last := im.MirrorSnapshot(t.mirror.Name)
	err := failover.Check(im, t.mirror.Name, namesOf(topics), failover.Positions(copies))
	switch {
	case command.Inconsistent || errors.Is(err, failover.ErrNoSnapshot):
		return t.change(ctx, wire.MirrorChange{
			Op:       wire.SetMirrorState,
			Topics:   namesOf(topics),
			State:    schema.Promoting,
			Failover: true,
		})
	case err != nil:
		return invalidf("the failover cannot be consistent: %v; --inconsistent keeps all copied records instead", err)
	case !command.AcceptStale && failover.LosesMuch(last, failover.Positions(copies), t.opt.Env.ClusterClock().Now()):
		takenAt := time.UnixMilli(last.TakenMs).UTC().Format(time.RFC3339)
		return invalidf("the last snapshot is from %s, and the mirror may have copied much since; --accept-stale "+
			"removes those records, and --inconsistent keeps them", takenAt)
	}
	err = t.change(ctx, wire.MirrorChange{Op: wire.FailOverToSnapshot, SnapshotMs: last.TakenMs})
	if err != nil && t.opt.Image().MirrorSnapshot(t.mirror.Name) != last && ctx.Err() == nil {
		return t.beginFailover(ctx, command, topics, t.readCopies(ctx)) // the keeper has committed a newer one
	}
	return err
}

// restoreSnapshot checks the truncated logs of a consistent failover, and gives the groups the offsets of
// its snapshot. It does nothing in another failover.
func (t *task) restoreSnapshot(ctx context.Context, topics []*metadata.Topic, copies mirrortask.Copies) error {
	ends := mirrortask.Ends{}
	im := t.opt.Image()
	for _, tp := range partitionsOf(topics) {
		if topic := im.Topic(tp.Topic); topic != nil && topic.Mirror.FailedOverToSnapshot() {
			ends[tp] = copies[tp].CopiedEnd
		}
	}
	if len(ends) == 0 {
		return nil
	}
	all := namesOf(slices.Collect(im.MirrorTopics(t.mirror.Name)))
	if damage := failover.Check(im, t.mirror.Name, all, failover.Positions(copies)); damage != nil {
		t.logger.Error("the failover is not consistent", "reason", damage)
		if err := t.change(ctx, wire.MirrorChange{Op: wire.ReportSnapshotDamage, Reason: damage.Error()}); err != nil {
			return err
		}
	}
	groups := map[string]mirrortask.Group{}
	for _, name := range t.state.groups() { // those that are newer than the snapshot lose their offsets
		groups[name] = mirrortask.Group{Positions: mirrortask.Positions{}}
	}
	for _, o := range im.MirrorSnapshot(t.mirror.Name).Offsets {
		group := mirrortask.Group{IsQueue: o.IsQueue, Positions: groups[o.Group].Positions}
		if group.Positions == nil {
			group.Positions = mirrortask.Positions{}
		}
		tp := moldau.TopicPartition{Topic: o.Topic, Partition: o.Partition}
		group.Positions[tp] = mirrortask.Position{Offset: o.Offset, Metadata: o.Metadata}
		groups[o.Group] = group
	}
	if err := t.copyOffsets(ctx, groups, ends, exactCopy); err != nil {
		return fmt.Errorf("give the groups the offsets of the snapshot: %w", err)
	}
	return nil
}

func (t *task) describeSnapshot() (r mirrorctl.SnapshotReport) {
	im := t.opt.Image()
	r.FailedOver = im.HasFailedOverToSnapshot(t.mirror.Name)
	_, isInUse := failover.Age(im, t.mirror.Name, t.opt.Env.ClusterClock().Now())
	if last := im.MirrorSnapshot(t.mirror.Name); (isInUse || r.FailedOver) && !last.Provisional {
		r.TakenAt = time.UnixMilli(last.TakenMs).UTC()
		r.Damage = last.Damage
	}
	if err := t.keeper.Problem(); err != nil && !r.FailedOver {
		r.Problem = messages(err)[0]
	}
	return r
}
