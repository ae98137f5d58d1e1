package controller

import (
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/schema"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// The election types of ElectLeaders.
const (
	electPreferred = 0
	electUnclean   = 1
)

// ElectLeaders performs preferred or unclean leader elections. If the request has no topic list, it
// considers all partitions and omits from the response those that need no election.
func ElectLeaders(im *metadata.Image, req *kmsg.ElectLeadersRequest) (*kmsg.ElectLeadersResponse, []schema.Record) {
	resp := req.ResponseKind().(*kmsg.ElectLeadersResponse)
	requested, all := req.Topics, req.Topics == nil
	known := req.ElectionType == electPreferred || req.ElectionType == electUnclean
	switch {
	case !known && (all || len(requested) > 0):
		resp.ErrorCode = int16(moldau.InvalidRequest)
	case all:
		requested = allPartitions(im)
	}
	var recs []schema.Record
	for _, topic := range requested {
		rt := kmsg.NewElectLeadersResponseTopic()
		rt.Topic = topic.Topic
		for _, n := range topic.Partitions {
			rec, apiErr := electOne(im, topic.Topic, n, req.ElectionType, len(recs))
			if rec != nil {
				recs = append(recs, rec)
			}
			if all && apiErr != nil && apiErr.code == moldau.ElectionNotNeeded {
				continue
			}
			rp := kmsg.NewElectLeadersResponseTopicPartition()
			rp.Partition = n
			apiErr.writeTo(&rp.ErrorCode, &rp.ErrorMessage)
			rt.Partitions = append(rt.Partitions, rp)
		}
		resp.Topics = append(resp.Topics, rt)
	}
	return resp, dedupeElections(recs)
}

func allPartitions(im *metadata.Image) []kmsg.ElectLeadersRequestTopic {
	var all []kmsg.ElectLeadersRequestTopic
	for t := range im.Topics() {
		rt := kmsg.NewElectLeadersRequestTopic()
		rt.Topic = t.Name
		for n := range t.Partitions {
			rt.Partitions = append(rt.Partitions, int32(n))
		}
		all = append(all, rt)
	}
	return all
}

// dedupeElections keeps only the first election record for each partition.
func dedupeElections(recs []schema.Record) []schema.Record {
	type partition struct {
		id moldau.TopicID
		n  int32
	}
	seen := map[partition]bool{}
	return slices.DeleteFunc(recs, func(r schema.Record) bool {
		c := r.(*schema.PartitionChange)
		p := partition{c.TopicID, c.Partition}
		duplicate := seen[p]
		seen[p] = true
		return duplicate
	})
}

func electOne(im *metadata.Image, topic string, n int32, kind int8, numRecords int) (schema.Record, *apiError) {
	if kind != electPreferred && kind != electUnclean {
		return nil, apiErrorf(moldau.InvalidRequest, "unknown election type %d: expected 0 (preferred) or 1 (unclean)", kind)
	}
	t := im.Topic(topic)
	if t == nil {
		return nil, apiErrorf(moldau.UnknownTopicOrPartition, "there is no topic %.260q", topic)
	}
	p := im.Partition(moldau.TopicPartition{Topic: topic, Partition: n})
	if p == nil {
		return nil, apiErrorf(moldau.UnknownTopicOrPartition, "the topic %q has %d partitions and no partition %d", topic, len(t.Partitions), n)
	}
	if numRecords >= operationRecordsMax {
		return nil, tooLarge(numRecords+1, "elections")
	}
	if kind == electPreferred && len(p.Replicas) > 0 {
		preferred := p.Replicas[0]
		switch {
		case p.Leader == preferred:
			return nil, apiErrorf(moldau.ElectionNotNeeded, "preferred leader %d is already the leader", preferred)
		case !slices.Contains(p.ISR, preferred) || !isActive(im, preferred):
			return nil, apiErrorf(moldau.PreferredLeaderNotAvailable, "preferred leader %d is not in the ISR, is fenced or is shutting down", preferred)
		}
		c := schema.NewPartitionChange()
		c.TopicID, c.Partition, c.Leader = t.ID, n, preferred
		return c, nil
	}
	if p.Leader != moldau.NoBroker {
		return nil, apiErrorf(moldau.ElectionNotNeeded, "broker %d leads the partition", p.Leader)
	}
	if c := elect(im, t.ID, n, p, true); c != nil {
		return c, nil
	}
	return nil, apiErrorf(moldau.EligibleLeadersNotAvailable, "none of the replicas %v is on an active broker", p.Replicas)
}

func isActive(im *metadata.Image, id moldau.BrokerID) bool {
	b := im.Broker(id)
	return b != nil && b.Active()
}

// elect picks a leader for a leaderless partition, or returns nil if there is no candidate.
// It takes the first active replica from, in order:
//  1. The ISR.
//  2. The eligible leader replicas (ELR), which have all committed records.
//  3. If unclean is set, the last known ELR and then all replicas. This may lose records, so the
//     leader becomes the only ISR member and is marked as recovering.
func elect(im *metadata.Image, topic moldau.TopicID, n int32, p *metadata.Partition, unclean bool) *schema.PartitionChange {
	first := func(among []moldau.BrokerID) moldau.BrokerID {
		for _, id := range p.Replicas {
			if slices.Contains(among, id) && isActive(im, id) {
				return id
			}
		}
		return moldau.NoBroker
	}
	c := schema.NewPartitionChange()
	c.TopicID, c.Partition = topic, n
	if c.Leader = first(p.ISR); c.Leader != moldau.NoBroker {
		return c
	}
	if c.Leader = first(p.ReassignmentAndELR().ELR); c.Leader != moldau.NoBroker {
		c.ISR = []moldau.BrokerID{c.Leader}
		c.ELR = slices.DeleteFunc(slices.Clone(p.ReassignmentAndELR().ELR), func(id moldau.BrokerID) bool { return id == c.Leader })
		return c
	}
	if !unclean {
		return nil
	}
	if c.Leader = first(p.ReassignmentAndELR().LastKnownELR); c.Leader == moldau.NoBroker {
		c.Leader = first(p.Replicas)
	}
	if c.Leader == moldau.NoBroker {
		return nil
	}
	c.ISR, c.ELR, c.LastKnownELR, c.Recovering = []moldau.BrokerID{c.Leader}, []moldau.BrokerID{}, []moldau.BrokerID{}, 1
	return c
}

// electLeaderless returns the clean elections that are possible for leaderless partitions.
func electLeaderless(im *metadata.Image) []schema.Record {
	var recs []schema.Record
	for t := range im.Topics() {
		for n, p := range t.Partitions {
			if p.Leader != moldau.NoBroker {
				continue
			}
			if c := elect(im, t.ID, int32(n), p, false); c != nil {
				recs = append(recs, c)
			}
		}
	}
	return recs
}

func toInt32s(ids []moldau.BrokerID) []int32 {
	ns := make([]int32, len(ids))
	for i, id := range ids {
		ns[i] = int32(id)
	}
	return ns
}
