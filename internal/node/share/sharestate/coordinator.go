// Package sharestate stores the state of share partitions in __share_group_state (KIP-932). The
// [Coordinator] runs the state machines of core/sharestate. The [Client] takes requests to the right
// coordinator, on this or another broker, and retries them. See docs/internals/queues.md.
package sharestate

import (
	"log/slog"
	"time"

	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/core/sharestate"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/node/coordinator"
	"github.com/moldau/moldau/internal/node/replication/partition"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// Coordinator serves the partitions of __share_group_state that this broker leads. It is safe for
// concurrent use.
type Coordinator struct {
	*coordinator.Coordinator[*sharestate.States, staterecord.ShareRecord]
	opt CoordinatorOptions
}

type command = coordinator.Command[*sharestate.States, staterecord.ShareRecord]

// noDependency, as Output.After, means that the replies wait for no earlier record to be committed.
const noDependency = -1

// CoordinatorOptions holds the dependencies of a Coordinator.
type CoordinatorOptions struct {
	Env        env.Env
	Logger     *slog.Logger
	Loops      int // the number of event loops, which share the partitions
	Partitions *partition.Table
	// Image returns the metadata that the broker is applying or has applied last, which includes
	// the elections of its coordinators.
	Image func() *metadata.Image
}

// NewCoordinator returns a Coordinator that leads no partitions. The caller must call Stop.
func NewCoordinator(opt CoordinatorOptions) *Coordinator {
	c := &Coordinator{opt: opt}
	c.Coordinator = coordinator.New(coordinator.Kind[*sharestate.States, staterecord.ShareRecord]{
		Name:   "share coordinator",
		New:    sharestate.New,
		Decode: staterecord.DecodeShareRecord,
		// This is logged if records of __share_group_state cannot be read.
		Remedy: "the affected share groups may receive records again, or start over as " +
			"share.auto.offset.reset says; check their start offsets with moldau queue describe",
		Prepare: c.prepare,
		Effect: func(index int32, _ ident.LeaderEpoch, effect any) {
			c.prune(index, effect.(sharestate.Prune))
		},
	}, coordinator.Options{Env: opt.Env, Logger: opt.Logger, Loops: opt.Loops})
	return c
}

// prepare returns the first command of a state machine that has just been loaded. It deletes the
// orphans, which are the states of topics that were deleted in the meantime.
func (c *Coordinator) prepare(
	*partition.Partition, <-chan struct{},
) func(*sharestate.States, time.Time) sharestate.Output {
	return func(s *sharestate.States, _ time.Time) sharestate.Output {
		s.DeleteOrphans(c.opt.Image())
		return sharestate.Output{After: noDependency}
	}
}

// prune advances the log start offset past the records that the state machine no longer needs. It
// runs on the partition's event loop, so it cannot overtake a load. A failure needs no retry,
// because the next pruning deletes these records too.
func (c *Coordinator) prune(index int32, e sharestate.Prune) {
	topic := c.opt.Image().Topic(ident.ShareTopic)
	if topic == nil {
		return
	}
	p := c.opt.Partitions.Get(topic.ID, index)
	if p == nil {
		return
	}
	if _, err := p.DeleteRecords(e.End); err != nil {
		c.opt.Logger.Debug("failed to prune share group state", "partition", p.Name.String(), "error", err)
	}
}

// OnTopicsDeleted deletes the state of the topics that no longer exist (C-43).
func (c *Coordinator) OnTopicsDeleted(im *metadata.Image) {
	topic := im.Topic(ident.ShareTopic)
	if topic == nil {
		return
	}
	for index := range topic.Partitions {
		c.Do(int32(index), command{
			Internal: true, // exempt from the limits on waiting commands
			Access:   coordinator.MostlyReads,
			Execute: func(s *sharestate.States, _ time.Time, ticket rsm.Ticket) sharestate.Output {
				// This only schedules the deletions. The next ticks write the tombstones.
				s.DeleteOrphans(im)
				return sharestate.Output{After: noDependency, Replies: []rsm.Reply{{To: ticket}}}
			},
			Done: func(any, error) {}, // a machine that is loading deletes them by itself
		})
	}
}

// Execute runs a request once, on this broker. done is called once, on any goroutine, and must not
// block. The coordinator retains the slices of req.
func (c *Coordinator) Execute(req *staterecord.ShareRequest, done func(staterecord.ShareResult)) {
	im := c.opt.Image()
	topic := im.Topic(ident.ShareTopic)
	if topic == nil {
		done(sharestate.Failure(errcode.CoordinatorNotAvailable, ident.ShareTopic+" does not exist"))
		return
	}
	// A MostlyReads command runs even while the coordinator's log accepts no records.
	access := coordinator.Writes
	if req.Op == staterecord.SummarizeShare || req.Op == staterecord.InspectShare {
		access = coordinator.MostlyReads
	}
	c.Do(partitionOf(topic, req.Key), command{
		Access: access,
		Execute: func(s *sharestate.States, now time.Time, ticket rsm.Ticket) sharestate.Output {
			return s.Execute(now, ticket, im, req)
		},
		Done: func(response any, err error) {
			if err != nil {
				done(sharestate.Failure(coordinator.ErrorCode(err), err.Error()))
				return
			}
			done(response.(staterecord.ShareResult))
		},
	})
}

// partitionOf returns the partition of topic, which is __share_group_state, that holds key.
func partitionOf(topic *metadata.Topic, key staterecord.ShareKey) int32 {
	return coordinator.PartitionOf(key.String(), len(topic.Partitions))
}
