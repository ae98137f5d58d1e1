package api

import (
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/core/health"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/node/listener/server"
	"github.com/moldau/moldau/internal/proto/adminop"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/wire"
)

// Health is the broker's view of its own health (docs/internals/replication.md).
type Health interface {
	// Status has the broker's own Report, and the controller's Verdict on all unfenced brokers.
	Status() *health.Status
	// DiskStatus describes the disk of a log directory.
	DiskStatus(dir string) health.DiskStatus
	// Fetched records a follower's fetch, which may wait until the time end.
	Fetched(follower ident.BrokerID, end time.Time)
	// MayBeDeposed reports whether another replica may have led p without this broker's knowledge.
	MayBeDeposed(p *metadata.Partition) bool
}

// isTroubled reports whether the replicas may lag behind the controller's decisions, because this
// broker gets no metadata or cannot apply it.
func (h *Handlers) isTroubled() bool { return h.Health != nil && h.Health.Status().IsTroubled() }

// isSuspectedFollower reports whether the controller regards a broker as unfit to follow this one.
func (h *Handlers) isSuspectedFollower(id ident.BrokerID) bool {
	return h.Health != nil && !h.Health.Status().Verdict.CanFollow(id, h.Config.Self)
}

// suspects lists the brokers that the controller regards as unhealthy, and this one if its disk
// hangs. This broker can be listed twice, and the tools then use the later entry.
func (h *Handlers) suspects(c *server.Call, _ adminop.None) (all []wire.Suspect, _ error) {
	if h.Health == nil {
		return nil, nil
	}
	const hung = "has a disk that hangs"
	status := h.Health.Status()
	self := h.Config.Self
	for _, s := range status.Verdict.Suspects {
		// Disability is set only for a broker that cannot serve its replicas.
		suspect := wire.Suspect{Broker: int32(s.Broker), Message: s.String()}
		switch {
		case s.Recovering: // the symptom has ended, but the broker is not trusted again yet
		case s.Cause == health.HungDisk:
			suspect.Disability = hung
		case s.Cause == health.Silent:
			suspect.Disability = "does not respond to the active controller"
		}
		all = append(all, suspect)
	}
	if status.Report.Disk.IsHung() {
		message := fmt.Sprintf("broker %d %s", self, hung)
		all = append(all, wire.Suspect{Broker: int32(self), Message: message, Disability: hung})
	}
	for i, s := range all {
		if s.Broker == int32(self) && s.Disability == hung {
			all[i].Replicas = h.replicasOnSlowDisks(c)
		}
	}
	return all, nil
}

// replicasOnSlowDisks returns wire.Suspect.Replicas, with the topics that the caller may describe.
func (h *Handlers) replicasOnSlowDisks(c *server.Call) map[string][]int32 {
	affected := map[string][]int32{}
	hasOthers := false
	for _, p := range h.Partitions.All() {
		if !h.Health.DiskStatus(p.LogDir().Path).IsSlow {
			hasOthers = true
		} else if h.canSeeTopic(c, p.Name.Topic) {
			affected[p.Name.Topic] = append(affected[p.Name.Topic], p.Name.Partition)
		}
	}
	if !hasOthers || len(affected) == 0 {
		return nil
	}
	return affected
}

// routingImage returns the metadata from which clients learn the leaders. A broker cannot apply
// metadata to a replica that is blocked on its disk, and then uses what it has received.
func (h *Handlers) routingImage() *metadata.Image {
	if h.isTroubled() {
		return h.Metadata.Committed()
	}
	return h.Metadata.Image()
}

// hasLostLeadership reports whether this broker must turn away the clients of a partition although
// its replica still acts as the leader. It takes no lock of the partition.
func (h *Handlers) hasLostLeadership(id ident.TopicID, index int32) bool {
	if !h.isTroubled() {
		return false
	}
	p := partitionByID(h.Metadata.Committed(), id, index)
	return p == nil || p.Leader != h.Config.Self || h.abandonsPartition(p)
}

// mayBeDeposed reports whether another replica may have led the partition without this broker's
// knowledge. A client that is ahead of the log then gets NOT_LEADER_OR_FOLLOWER. The usual errors
// would make it reset its offset or its sequence numbers, and so repeat or skip records.
func (h *Handlers) mayBeDeposed(id ident.TopicID, index int32) bool {
	p := partitionByID(h.Metadata.Image(), id, index)
	if p == nil || h.Health == nil {
		return false
	}
	return h.Health.MayBeDeposed(p)
}

// abandonsPartition reports whether the metadata names this broker as the leader of p, although
// another in-sync replica has probably taken over. p may be nil.
func (h *Handlers) abandonsPartition(p *metadata.Partition) bool {
	return h.Health != nil && p != nil && h.Health.Status().Abandons(h.Config.Self, p)
}

func partitionByID(im *metadata.Image, id ident.TopicID, index int32) *metadata.Partition {
	t := im.TopicByID(id)
	if t == nil || index < 0 || int(index) >= len(t.Partitions) {
		return nil
	}
	return t.Partitions[index]
}

// referToOtherBrokers removes this broker from the response to a Metadata request that names topics, if
// it is isolated and serves none of their partitions. Clients that keep asking the broker to which
// they are connected then ask another one, which knows the new leaders. Tools, which name no
// topics, still find this broker.
func (h *Handlers) referToOtherBrokers(resp *kmsg.MetadataResponse) {
	if !h.isTroubled() || len(resp.Topics) == 0 || len(resp.Brokers) < 2 {
		return
	}
	im := h.routingImage()
	self := int32(h.Config.Self)
	isolated := h.Health.Status().IsAlone() // it has lost the controller, its leaders and its followers
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			if p.Leader == self {
				return
			}
			isolated = isolated || h.abandonsPartition(partitionByID(im, t.TopicID, p.Partition))
		}
	}
	if !isolated {
		return
	}
	isSelf := func(node kmsg.MetadataResponseBroker) bool { return node.NodeID == self }
	resp.Brokers = slices.DeleteFunc(resp.Brokers, isSelf)
	resp.ControllerID = resp.Brokers[0].NodeID
}
