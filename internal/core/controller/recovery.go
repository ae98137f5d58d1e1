package controller

import (
	"cmp"
	"encoding/binary"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/schema"
	"github.com/moldau/moldau/internal/proto/wire"
)

// recoveryLeader picks the leader of a partition that has no available ISR or ELR member, or returns
// NoBroker to keep waiting. The election may lose committed records, so it takes the longest log.
//
// Brokers report the ends of their logs in heartbeats while a partition has no leader. Of two logs,
// the one with the higher last epoch, and then the higher end offset, has every committed record
// that the other has. Among equal logs, a member of the last known ELR is preferred, because only
// it can tell from its own disk that nothing was lost (txn.SuspectReplicas).
func (c *partitionChange) recoveryLeader() moldau.BrokerID {
	best, bestEnd := moldau.NoBroker, logEnd{}
	for _, id := range union(intersect(c.replicas, c.LastKnownELR), c.replicas) {
		if end, ok := c.reportedEnd(id); ok && end.isReadable() && (best == moldau.NoBroker || end.compare(bestEnd) > 0) {
			best, bestEnd = id, end
		}
	}
	switch {
	case c.forceUnclean && best == moldau.NoBroker:
		if id := c.firstAvailable(c.LastKnownELR); id != moldau.NoBroker {
			return id
		}
		return c.firstAvailable(c.replicas)
	case c.forceUnclean, best == moldau.NoBroker:
		return best
	}
	unclean := c.batch.allowsUnclean(c.topic, best)
	for _, id := range c.replicas {
		if c.mustAwait(id, unclean) {
			return moldau.NoBroker
		}
	}
	return best
}

// mustAwait reports whether recovery needs the log end of a replica and lacks it. unclean is whether
// the topic allows unclean elections. An unreadable log counts as a replica that is down.
func (c *partitionChange) mustAwait(id moldau.BrokerID, unclean bool) bool {
	switch end, reported := c.reportedEnd(id); {
	case reported && end.isReadable():
		return false
	case !reported && c.isOnline(id) && c.batch.sessions.isAlive(c.batch.brokers[id]):
		return true // its report is on the way
	case unclean:
		return false
	case len(c.ELR) > 0:
		return slices.Contains(c.ELR, id) // it has all committed records
	case len(c.LastKnownELR) > 0:
		return slices.Contains(c.LastKnownELR, id) // it lacks at most its unflushed records
	}
	return c.isOnline(id) // the last complete replica was emptied, so any other may be the best
}

// reportedEnd returns the log end that an available replica has reported since the partition lost
// its leader.
func (c *partitionChange) reportedEnd(id moldau.BrokerID) (logEnd, bool) {
	if c.batch.sessions == nil || c.old.Leader != moldau.NoBroker || !c.isAvailable(id) {
		return logEnd{}, false
	}
	end, ok := c.batch.sessions.brokers[id].logEnds[partitionKey{c.topic.ID, c.index}]
	return end, ok && end.leaderEpoch == c.old.LeaderEpoch
}

// logEnd is the end of a replica's log while the partition has no leader.
type logEnd struct {
	leaderEpoch moldau.LeaderEpoch // of the partition; the report is void in any other epoch
	lastEpoch   moldau.LeaderEpoch // of the last batch, or NoEpoch
	end         moldau.Offset      // or UnreadableLog
}

// UnreadableLog is the log end offset that a broker reports for a log that it has failed to open.
const UnreadableLog moldau.Offset = -1

func (e logEnd) isReadable() bool { return e.end != UnreadableLog }

// compare orders logs by their committed records. An empty log has no last epoch, but every offset
// below its end was committed before retention or DeleteRecords removed it.
func (e logEnd) compare(o logEnd) int {
	if e.lastEpoch == moldau.NoEpoch || o.lastEpoch == moldau.NoEpoch {
		return cmp.Compare(e.end, o.end)
	}
	return cmp.Or(cmp.Compare(e.lastEpoch, o.lastEpoch), cmp.Compare(e.end, o.end))
}

const (
	// logEndsTag is a tagged field of BrokerHeartbeat that Apache Kafka does not have. It holds an
	// entry of logEndBytes for each partition: topic ID, partition, and the fields of logEnd.
	logEndsTag  = 10000
	logEndBytes = 16 + 4 + 4 + 4 + 8
)

func appendLogEnd(b []byte, key partitionKey, e logEnd) []byte {
	b = append(b, key.topic[:]...)
	b = binary.BigEndian.AppendUint32(b, uint32(key.index))
	b = binary.BigEndian.AppendUint32(b, uint32(e.leaderEpoch))
	b = binary.BigEndian.AppendUint32(b, uint32(e.lastEpoch))
	return binary.BigEndian.AppendUint64(b, uint64(e.end))
}

// parseLogEnds returns the log ends of a heartbeat, and their partitions in the order of the request.
// It ignores an incomplete last entry.
func parseLogEnds(req *kmsg.BrokerHeartbeatRequest) (ends map[partitionKey]logEnd, order []partitionKey) {
	b := wire.TaggedField(&req.UnknownTags, logEndsTag)
	if len(b) < logEndBytes {
		return nil, nil
	}
	ends = make(map[partitionKey]logEnd, len(b)/logEndBytes)
	for ; len(b) >= logEndBytes; b = b[logEndBytes:] {
		key := partitionKey{moldau.TopicID(b), int32(binary.BigEndian.Uint32(b[16:]))}
		order = append(order, key)
		ends[key] = logEnd{
			leaderEpoch: moldau.LeaderEpoch(binary.BigEndian.Uint32(b[20:])),
			lastEpoch:   moldau.LeaderEpoch(binary.BigEndian.Uint32(b[24:])),
			end:         moldau.Offset(binary.BigEndian.Uint64(b[28:])),
		}
	}
	return ends, order
}

// recoverPartitions tries to elect leaders for the partitions whose log ends a broker has reported.
// After an outage every broker reports again and again, so this must not visit the other partitions.
func (b *changeBatch) recoverPartitions(reported []partitionKey) {
	for _, key := range reported {
		if c, code := b.changeByID(key.topic, key.index); code == moldau.None {
			c.commit()
		}
	}
}

// Elections counts the elections of a leader from outside the ISR.
type Elections struct {
	FromELR int64 // no committed record was lost
	Unclean int64 // committed records may have been lost
}

// CountElections counts the elections among the records that a command has returned for im. It also
// returns the partition of the first unclean one.
func CountElections(im *metadata.Image, recs []schema.Record) (n Elections, firstUnclean moldau.TopicPartition) {
	for _, r := range recs {
		c, ok := r.(*schema.PartitionChange)
		if !ok || c.Leader < 0 {
			continue
		}
		t := im.TopicByID(c.TopicID)
		switch p := t.Partitions[c.Partition]; {
		case slices.Contains(p.ReassignmentAndELR().ELR, c.Leader):
			n.FromELR++
		case len(p.ISR) == 0:
			if n.Unclean++; n.Unclean == 1 {
				firstUnclean = moldau.TopicPartition{Topic: t.Name, Partition: c.Partition}
			}
		}
	}
	return n, firstUnclean
}
