package broker

import (
	"errors"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/group"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/node/api"
	"github.com/moldau/moldau/internal/node/coordinator"
	"github.com/moldau/moldau/internal/node/status"
	"github.com/moldau/moldau/internal/proto/record"
)

// newGroupCoordinator creates the group coordinator. It is idle until this broker leads a partition
// of __consumer_offsets.
func (b *Broker) newGroupCoordinator() *api.GroupCoordinator {
	return coordinator.New(coordinator.Kind[*group.Groups, group.Record]{
		Name: "group coordinator", New: func() *group.Groups { return group.New(b.config.Groups, b.dynamic.Group) }, Decode: group.Decode,
		Remedy: "affected groups resume from their earlier committed offsets; inspect them with moldau " +
			"group describe and change them with moldau group seek",
		InTransaction: group.InTransaction, Marker: group.NewTxnMarker, ResetTimeouts: (*group.Groups).Loaded, Codec: record.Codec(b.config.Groups.OffsetsCodec),
		Effect: func(_ int32, _ moldau.LeaderEpoch, effect any) {
			switch e := effect.(type) {
			case group.Rebalance:
				b.journal.add(e)
			case *group.StaleRegex:
				b.api.ResolveRegex(e)
			}
		},
	}, coordinator.Options{Env: b.env, Logger: b.logger, Loops: int(b.config.Groups.Loops)})
}

// Groups implements status.Source.
func (s statusSource) Groups() status.Groups {
	g := status.Groups{ByState: make(map[group.State]int), Consumers: make(map[group.State]int)}
	g.Coordinator = s.b.groups.Stats()
	s.b.groups.Each(func(_ int32, m *group.Groups) {
		c := m.Count()
		for state, n := range c.ByState {
			g.ByState[state] += n
		}
		for state, n := range c.Consumers {
			g.Consumers[state] += n
		}
		g.Offsets += c.Offsets
	})
	g.Rebalances = s.b.journal.totals()
	g.PendingRegexes = s.b.api.PendingRegexResolutions()
	return g
}

// stopCoordinators stops both coordinators. It is idempotent.
func (b *Broker) stopCoordinators() {
	b.transactions.Stop()
	b.groups.Stop()
}

// deleteTopicOffsets deletes the committed offsets of all groups for a deleted topic, so that they
// do not apply to a new topic of the same name.
func (b *Broker) deleteTopicOffsets(topic string) {
	offsets := b.cluster.Image().Topic(moldau.OffsetsTopic)
	if offsets == nil {
		return
	}
	deleted := b.env.Clock.Now()
	for index := range offsets.Partitions {
		b.deleteTopicOffsetsIn(int32(index), topic, deleted)
	}
}

// deleteOffsetsBackoff is the delay before retrying an offset deletion that the coordinator could
// not accept.
const deleteOffsetsBackoff = time.Second

// deleteTopicOffsetsIn deletes the topic's offsets in one partition of __consumer_offsets.
func (b *Broker) deleteTopicOffsetsIn(index int32, topic string, deleted time.Time) {
	b.groups.Do(index, coordinator.Command[*group.Groups, group.Record]{
		Internal: true,
		Execute: func(g *group.Groups, now time.Time, ticket rsm.Ticket) group.Output {
			return g.OnTopicDeleted(now, ticket, topic, deleted)
		},
		Done: func(_ any, err error) {
			if errors.Is(err, coordinator.ErrLoading) || errors.Is(err, coordinator.ErrAppendFailed) {
				b.env.Clock.AfterFunc(deleteOffsetsBackoff, func() { b.deleteTopicOffsetsIn(index, topic, deleted) })
			}
		},
	})
}
