package api

// ListOffsets (key 2), versions 0–11
//
// Behaviour: Returns the offset for a timestamp, or for a special value: -1 is the high watermark
// (the last stable offset for read_committed), -2 the log start offset, -3 the record with the
// highest timestamp (v7, KIP-734), -4 the local log start offset (v8, KIP-405), -5 the last tiered
// offset (v9, KIP-1005) and -6 the first offset pending upload (v11, KIP-1023). If no record
// matches, or the consumer cannot read the matching record yet, the result is offset -1 without an
// error. There is no tiered storage, so -4 equals -2, and -5 and -6 never match. Until a new
// leader's high watermark reaches the start of its epoch, lookups that depend on it return
// OFFSET_NOT_AVAILABLE, or LEADER_NOT_AVAILABLE before v5. For a replica ID other than -1,
// lookups extend to the log end offset; with -2, a follower answers too.
// Version notes: v0 returns up to max_num_offsets segment boundaries before the timestamp, newest
// first, and uses a segment's record timestamps (Kafka used the file's modification time); v4 adds
// leader epochs; v10 a timeout for remote lookups.

import (
	"math"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/node/partition"
	"github.com/moldau/moldau/internal/node/server"
	"github.com/moldau/moldau/internal/store/commitlog"
)

// Special timestamps in a ListOffsets request.
const (
	latestTimestamp        = -1
	earliestTimestamp      = -2
	maxTimestamp           = -3
	earliestLocalTimestamp = -4
	latestTieredTimestamp  = -5
	earliestPendingUpload  = -6
)

// timestampMinVersion maps each special timestamp to the first version that supports it.
var timestampMinVersion = map[int64]int16{
	latestTimestamp: 0, earliestTimestamp: 0, maxTimestamp: 7, earliestLocalTimestamp: 8, latestTieredTimestamp: 9,
	earliestPendingUpload: 11,
}

func listOffsets(b *Broker, c *server.Call, req *kmsg.ListOffsetsRequest) server.Pending {
	resp := kmsg.NewPtrListOffsetsResponse()
	im := b.Metadata.Image()
	type partitionKey struct {
		topic     string
		partition int32
	}
	seen := make(map[partitionKey]int)
	for _, t := range req.Topics {
		for _, p := range t.Partitions {
			seen[partitionKey{t.Topic, p.Partition}]++
		}
	}
	deadline := c.Arrived.Add(b.Config.RequestTimeout)
	for _, t := range req.Topics {
		out := kmsg.NewListOffsetsResponseTopic()
		out.Topic = t.Topic
		allowed := b.allowedTopic(c, access.Describe, t.Topic)
		for _, rp := range t.Partitions {
			var p kmsg.ListOffsetsResponseTopicPartition
			switch {
			case !allowed:
				p = offsetsError(rp.Partition, moldau.TopicAuthorizationFailed)
			case seen[partitionKey{t.Topic, rp.Partition}] > 1:
				p = offsetsError(rp.Partition, moldau.InvalidRequest)
			default:
				part, code := b.Partitions.Hosted(im.Topic(t.Topic), rp.Partition)
				if code == moldau.None {
					p = b.listPartitionOffset(c, part, req, rp, deadline)
				} else {
					p = offsetsError(rp.Partition, code)
				}
			}
			out.Partitions = append(out.Partitions, p)
		}
		resp.Topics = append(resp.Topics, out)
	}
	return respondNow(resp, c.Version)
}

func offsetsError(index int32, code moldau.Code) kmsg.ListOffsetsResponseTopicPartition {
	p := kmsg.NewListOffsetsResponseTopicPartition()
	p.Partition, p.ErrorCode, p.Timestamp, p.Offset, p.LeaderEpoch = index, int16(code), -1, -1, -1
	return p
}

func (b *Broker) listPartitionOffset(c *server.Call, p *partition.Partition, whole *kmsg.ListOffsetsRequest, req kmsg.ListOffsetsRequestTopicPartition, deadline time.Time) kmsg.ListOffsetsResponseTopicPartition {
	version, replica := c.Version, moldau.BrokerID(whole.ReplicaID)
	since, special := timestampMinVersion[req.Timestamp]
	if special && version < since || !special && req.Timestamp < 0 {
		return offsetsError(req.Partition, moldau.UnsupportedVersion)
	}
	log, l, code := b.openLog(c, p, moldau.LeaderEpoch(req.CurrentLeaderEpoch), replica != debuggingReplica, deadline)
	if code != moldau.None {
		return offsetsError(req.Partition, code)
	}
	caughtUp := p.HighWatermarkCaughtUp() // first, so that it applies to end
	end := p.HighWatermark()
	switch {
	case replica != moldau.NoBroker:
		caughtUp, end = true, log.End()
	case whole.IsolationLevel == 1:
		end = p.LastStableOffset()
	}
	out := offsetsError(req.Partition, moldau.None)
	var (
		match commitlog.TimestampAndOffset
		found bool
		err   error
	)
	if version == 0 {
		out.OldStyleOffsets, err = offsetsBefore(log, end, req, c.Arrived)
	} else {
		match, found, err = findOffset(log, req.Timestamp, end, l.Epoch)
	}
	if !p.InEpoch(l) {
		return offsetsError(req.Partition, moldau.NotLeaderOrFollower)
	}
	if err != nil {
		b.Logger.Error("cannot look up an offset by time", "partition", p.Name.String(), "timestamp", req.Timestamp, "error", err)
		return offsetsError(req.Partition, moldau.KafkaStorageError)
	}
	if !caughtUp && (req.Timestamp == latestTimestamp || req.Timestamp == maxTimestamp || !special && !found) {
		code := moldau.OffsetNotAvailable
		if version < 5 {
			code = moldau.LeaderNotAvailable // W-11
		}
		return offsetsError(req.Partition, code)
	}
	if found {
		out.Offset, out.Timestamp, out.LeaderEpoch = int64(match.Offset), int64(match.Timestamp), int32(match.Epoch)
	}
	return out
}

// findOffset looks up timestamp among the records below end.
func findOffset(log *commitlog.Log, timestamp int64, end moldau.Offset, current moldau.LeaderEpoch) (commitlog.TimestampAndOffset, bool, error) {
	resultAt := func(o moldau.Offset, epoch moldau.LeaderEpoch) (commitlog.TimestampAndOffset, bool, error) {
		return commitlog.TimestampAndOffset{Offset: o, Timestamp: moldau.NoTimestamp, Epoch: epoch}, true, nil
	}
	switch timestamp {
	case latestTimestamp:
		return resultAt(end, current)
	case earliestTimestamp, earliestLocalTimestamp:
		start := log.Start()
		return resultAt(start, log.EpochAt(start))
	case maxTimestamp:
		match, found, err := log.MaxTimestamp()
		return match, found && match.Offset < end, err // not readable yet means no match; there is no fallback
	case latestTieredTimestamp, earliestPendingUpload:
		return commitlog.TimestampAndOffset{}, false, nil
	default:
		return log.OffsetForTimestamp(moldau.Timestamp(timestamp), end)
	}
}

// offsetsBefore implements ListOffsets v0. The candidates are the first offset of each segment and
// end, the high watermark, whose timestamp is taken to be now. A segment qualifies if no record up
// to its end is newer than the timestamp, so a consumer that starts at a returned offset misses no
// newer record.
func offsetsBefore(log *commitlog.Log, end moldau.Offset, req kmsg.ListOffsetsRequestTopicPartition, now time.Time) ([]int64, error) {
	start, limit := log.Start(), max(int(req.MaxNumOffsets), 0)
	timestamp := moldau.Timestamp(req.Timestamp)
	switch timestamp {
	case earliestTimestamp:
		return []int64{int64(start)}[:min(1, limit)], nil
	case latestTimestamp:
		timestamp = math.MaxInt64
	}
	var newer commitlog.TimestampAndOffset
	var hasNewer bool
	if timestamp < math.MaxInt64 {
		var err error
		if newer, hasNewer, err = log.OffsetForTimestamp(timestamp+1, end); err != nil {
			return nil, err
		}
	}
	var offsets []int64
	if !hasNewer && int64(timestamp) >= now.UnixMilli() {
		offsets = append(offsets, int64(end))
	}
	for _, s := range slices.Backward(log.Segments()) {
		if s.Base < end && (!hasNewer || s.Next <= newer.Offset) {
			offsets = append(offsets, int64(max(s.Base, start)))
		}
	}
	offsets = slices.Compact(offsets)
	return offsets[:min(len(offsets), limit)], nil
}
