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

// ElectLeaders gives leaderships to the preferred replicas, or leaders to partitions that have none even where that loses
// records. Without a list of topics it looks at all and leaves out the partitions that need no election.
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

// dedupeElections drops the elections of partitions that a request names again.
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
		return nil, apiErrorf(moldau.InvalidRequest, "there is no election of type %d: 0 is the preferred leader, 1 an unclean election", kind)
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
			return nil, apiErrorf(moldau.ElectionNotNeeded, "broker %d, the preferred leader, leads already", preferred)
		case !slices.Contains(p.ISR, preferred) || !isActive(im, preferred):
			return nil, apiErrorf(moldau.PreferredLeaderNotAvailable, "broker %d, the preferred leader, is not in sync or not in service", preferred)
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
	return nil, apiErrorf(moldau.EligibleLeadersNotAvailable, "none of the replicas %v is in service", p.Replicas)
}

func isActive(im *metadata.Image, id moldau.BrokerID) bool {
	b := im.Broker(id)
	return b != nil && b.Active()
}

// elect is the change that gives a partition without a leader its next one, or nil where none can lead: the first
// active replica in sync, else the first active one that is eligible (it has all that was committed), else, where unclean
// allows to lose records, the last one known to be eligible or any other active one. Such a leader is alone in sync and
// recovers.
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

// electLeaderless are the clean elections that im makes possible: of partitions without a leader.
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
