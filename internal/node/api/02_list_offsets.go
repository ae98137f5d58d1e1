package api

// ListOffsets (key 2), versions 0–11
//
// Behaviour: Returns the offset for a timestamp, or for a special value: -1 is the high watermark
// (the last stable offset for read_committed), -2 the log start offset, -3 the record with the
// highest timestamp (v7, KIP-734), -4 the local log start offset (v8, KIP-405), -5 the last tiered
// offset (v9, KIP-1005) and -6 the first offset pending upload (v11, KIP-1023). If no record
// matches, or the consumer cannot read the matching record yet, the result is offset -1 without an
// error. Without tiered storage, -4 equals -2, and -5 and -6 never match. Until a new
// leader's high watermark reaches the start of its epoch, lookups that depend on it return
// OFFSET_NOT_AVAILABLE, or LEADER_NOT_AVAILABLE before v5. For a replica ID other than -1,
// lookups extend to the log end offset; with -2, a follower answers too.
// A lookup by time may read remote storage. It returns KAFKA_STORAGE_ERROR if that fails, and
// REQUEST_TIMED_OUT after remote.list.offsets.request.timeout.ms.
// Version notes: v0 returns up to max_num_offsets segment boundaries before the timestamp, newest
// first, and uses a segment's record timestamps (Kafka used the file's modification time); v4 adds
// leader epochs; v10 a timeout for remote lookups.
// Differs from Apache: With tagged field 10400 on a partition, -1 leaves out the transaction markers
// at the end of the log. With tagged field 10401, the response says which tombstones compaction has
// removed.

import (
	"context"
	"errors"
	"math"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/node/listener/server"
	"github.com/moldau/moldau/internal/node/read/logreader"
	"github.com/moldau/moldau/internal/node/replication/partition"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/wire"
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
	latestTimestamp:        0,
	earliestTimestamp:      0,
	maxTimestamp:           7,
	earliestLocalTimestamp: 8,
	latestTieredTimestamp:  9,
	earliestPendingUpload:  11,
}

// remoteLookups is the number of a request's partitions that wait for remote storage at a time.
const remoteLookups = 32

func listOffsets(h *Handlers, c *server.Call, req *kmsg.ListOffsetsRequest) server.Pending {
	c.AwaitProduces()
	resp := kmsg.NewPtrListOffsetsResponse()
	im := h.Metadata.Image()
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
	// The first attempt must not wait for remote storage, so its context has already ended.
	ended, cancel := context.WithCancel(context.Background())
	cancel()
	// Internal means that the caller is another node. Its permission may have been revoked since it connected.
	isNode := c.Internal() && h.isAuthorizedOnCluster(c, access.ClusterAction)
	var waiting []*offsetLookup
	for _, t := range req.Topics {
		out := kmsg.NewListOffsetsResponseTopic()
		out.Topic = t.Topic
		out.Partitions = make([]kmsg.ListOffsetsResponseTopicPartition, len(t.Partitions))
		authorized := isNode || h.authorizeTopic(c, access.Describe, t.Topic)
		for i, rp := range t.Partitions {
			lookup := offsetLookup{
				handlers: h,
				version:  c.Version,
				arrived:  c.Arrived,
				req:      rp,
				out:      &out.Partitions[i],
			}
			var code errcode.Code
			switch {
			case !authorized:
				code = errcode.TopicAuthorizationFailed
			case seen[partitionKey{t.Topic, rp.Partition}] > 1:
				code = errcode.InvalidRequest
			default:
				code = lookup.open(c, im.Topic(t.Topic), req)
			}
			if code != errcode.None {
				*lookup.out = offsetsError(rp.Partition, code)
			} else {
				*lookup.out = lookup.run(ended)
				// A timeout means that the lookup needs remote storage. It is repeated below.
				if errcode.Code(lookup.out.ErrorCode) == errcode.RequestTimedOut {
					waiting = append(waiting, new(lookup))
				}
			}
		}
		resp.Topics = append(resp.Topics, out)
	}
	if len(waiting) == 0 {
		return respondNow(resp, c.Version)
	}
	timeout := h.Remote.Settings().ListOffsetsTimeout
	if c.Version >= 10 && req.TimeoutMillis > 0 { // older versions have no timeout
		timeout = time.Duration(req.TimeoutMillis) * time.Millisecond
	}
	deadline := c.Arrived.Add(timeout)
	// Overlapping lets the connection's next request start while this one waits.
	return respondAfterContext(c, func(ctx context.Context) kmsg.Response {
		ctx, cancel := env.WithTimeout(ctx, h.Env.Clock, deadline.Sub(h.Env.Clock.Now()))
		defer cancel()
		_ = h.Env.Parallel("remote offset lookup", len(waiting), remoteLookups, func(i int) error { // never fails
			*waiting[i].out = waiting[i].run(ctx)
			return nil
		})
		return resp
	}).Overlapping()
}

func offsetsError(index int32, code errcode.Code) kmsg.ListOffsetsResponseTopicPartition {
	p := kmsg.NewListOffsetsResponseTopicPartition()
	p.Partition = index
	p.ErrorCode = int16(code)
	p.Timestamp = -1
	p.Offset = -1
	p.LeaderEpoch = -1
	return p
}

// offsetLookup is the part of a ListOffsets request that concerns one partition.
type offsetLookup struct {
	handlers *Handlers
	version  int16
	arrived  time.Time
	req      kmsg.ListOffsetsRequestTopicPartition
	out      *kmsg.ListOffsetsResponseTopicPartition

	part       *partition.Partition
	leadership *partition.Leadership
	end        moldau.Offset // of the records that the client may read
	caughtUp   bool          // end is not below what an earlier leader has returned
}

// open finds the partition and validates the request.
func (ol *offsetLookup) open(
	c *server.Call, topic *metadata.Topic, whole *kmsg.ListOffsetsRequest,
) (code errcode.Code) {
	ol.part, code = ol.handlers.Partitions.Hosted(topic, ol.req.Partition)
	if code != errcode.None {
		return code
	}
	minVersion, isSpecial := timestampMinVersion[ol.req.Timestamp]
	isTooNew := isSpecial && ol.version < minVersion
	isUnknown := !isSpecial && ol.req.Timestamp < 0
	if isTooNew || isUnknown {
		return errcode.UnsupportedVersion
	}
	replica := ident.BrokerID(whole.ReplicaID)
	deadline := c.Arrived.Add(ol.handlers.Config.RequestTimeout)
	leaderOnly := replica != debuggingReplica // -2, which tools use to ask a follower
	clientEpoch := ident.LeaderEpoch(ol.req.CurrentLeaderEpoch)
	log, leadership, code := ol.handlers.openLog(c, ol.part, clientEpoch, leaderOnly, deadline)
	if code != errcode.None {
		return code
	}
	ol.leadership = leadership
	// This check precedes the read of the high watermark, so that its result applies to end.
	ol.caughtUp = ol.part.HighWatermarkCaughtUp()
	ol.end = ol.part.HighWatermark()
	switch {
	case replica != ident.NoBroker: // not a consumer
		ol.caughtUp = true
		ol.end = log.End()
	case whole.IsolationLevel == readCommitted:
		ol.end = ol.part.LastStableOffset()
	}
	if ol.req.Timestamp == latestTimestamp && wire.TaggedField(&ol.req.UnknownTags, wire.RecordsEndTag) != nil {
		// The log may have been trimmed beyond its last marker, as an idle repartition topic is.
		ol.end = min(ol.end, max(log.RecordsEnd(), ol.part.Tiers(log).Start))
	}
	return errcode.None
}

// run returns the result. It has REQUEST_TIMED_OUT if ctx ends during a wait for remote storage.
func (ol *offsetLookup) run(ctx context.Context) kmsg.ListOffsetsResponseTopicPartition {
	p := ol.part
	timestamp := ol.req.Timestamp
	for {
		log := p.Log()
		if log == nil {
			return offsetsError(ol.req.Partition, errcode.NotLeaderOrFollower)
		}
		out := offsetsError(ol.req.Partition, errcode.None)
		if wire.TaggedField(&ol.req.UnknownTags, wire.TombstonesTag) != nil {
			out.UnknownTags.Set(wire.TombstonesTag, log.RemovedTombstones().Encode())
		}
		tiers := p.Tiers(log) // a view of the local and the remote log
		var match commitlog.TimestampAndOffset
		var found bool
		var err error
		if ol.version == 0 {
			out.OldStyleOffsets, err = ol.offsetsBefore(ctx, tiers)
		} else {
			match, found, err = ol.findOffset(ctx, tiers)
		}
		dependsOnEnd := timestamp == latestTimestamp || timestamp == maxTimestamp || (timestamp >= 0 && !found)
		awaitsHighWatermark := dependsOnEnd && !ol.caughtUp
		belowLogStart := found && match.Offset < tiers.Start // the local log has not followed a deletion yet
		switch {
		case !p.InEpoch(ol.leadership): // the leader epoch has changed during the lookup
			return offsetsError(ol.req.Partition, errcode.NotLeaderOrFollower)
		case tiers.Changed() || p.LogStart() != tiers.Start:
			continue // records were deleted or have moved to the remote log during the lookup
		case err != nil && p.Log() != log:
			continue // the log was replaced during the lookup
		case err != nil && errors.Is(err, ctx.Err()):
			return offsetsError(ol.req.Partition, errcode.RequestTimedOut)
		case err != nil:
			return offsetsError(ol.req.Partition, errcode.KafkaStorageError)
		case awaitsHighWatermark || belowLogStart:
			if ol.version < 5 {
				// Older clients do not know OFFSET_NOT_AVAILABLE (W-11).
				return offsetsError(ol.req.Partition, errcode.LeaderNotAvailable)
			}
			return offsetsError(ol.req.Partition, errcode.OffsetNotAvailable)
		case found:
			out.Offset = int64(match.Offset)
			out.Timestamp = int64(match.Timestamp)
			out.LeaderEpoch = int32(match.Epoch)
		}
		return out
	}
}

// findOffset looks up the timestamp among the records below ol.end, and reports whether one
// matches. The offsets from t.Start to t.LocalStart are only in remote storage.
func (ol *offsetLookup) findOffset(ctx context.Context, t partition.Tiers) (commitlog.TimestampAndOffset, bool, error) {
	resultAt := func(o moldau.Offset, exists bool) (commitlog.TimestampAndOffset, bool, error) {
		return commitlog.TimestampAndOffset{Offset: o, Timestamp: moldau.NoTimestamp, Epoch: t.EpochAt(o)}, exists, nil
	}
	switch ol.req.Timestamp {
	case latestTimestamp:
		return commitlog.TimestampAndOffset{
			Offset:    ol.end,
			Timestamp: moldau.NoTimestamp,
			Epoch:     ol.leadership.Epoch,
		}, true, nil
	case earliestTimestamp:
		return resultAt(t.Start, true /* exists */)
	case earliestLocalTimestamp:
		return resultAt(max(t.Start, t.LocalStart), true /* exists */)
	case latestTieredTimestamp:
		return resultAt(t.Remote.End()-1, t.Remote.Len() > 0)
	case earliestPendingUpload:
		return resultAt(max(t.Start, t.Remote.End()), ol.part.Settings().Tier.Enabled)
	case maxTimestamp:
		match, found, err := t.Local.MaxTimestamp()
		if err != nil {
			return match, false, ol.logLocalError(err)
		}
		if !found {
			match.Timestamp = moldau.NoTimestamp
		}
		if t.Start < t.LocalStart {
			match, err = ol.handlers.Remote.MaxTimestamp(ctx, logreader.RemoteLog(ol.part, t), match)
		}
		// If the client may not read that record yet, nothing matches. No older record replaces it.
		return match, match.Timestamp != moldau.NoTimestamp && match.Offset < ol.end, err
	default:
		return ol.offsetForTimestamp(ctx, t, moldau.Timestamp(ol.req.Timestamp))
	}
}

// offsetForTimestamp returns the first record below ol.end whose timestamp is at least ts.
func (ol *offsetLookup) offsetForTimestamp(
	ctx context.Context, t partition.Tiers, ts moldau.Timestamp,
) (commitlog.TimestampAndOffset, bool, error) {
	if t.Start < t.LocalStart {
		match, found, err := ol.handlers.Remote.OffsetForTimestamp(ctx, logreader.RemoteLog(ol.part, t), ts, ol.end)
		if found || err != nil {
			return match, found, err
		}
	}
	match, found, err := t.Local.OffsetForTimestamp(ts, ol.end)
	return match, found, ol.logLocalError(err)
}

// logLocalError logs and returns an error of the local log. The remote reader logs its own.
func (ol *offsetLookup) logLocalError(err error) error {
	if err != nil && ol.part.InEpoch(ol.leadership) {
		ol.handlers.Logger.Error("cannot look up an offset by time",
			"partition", ol.part.Name.String(), "timestamp", ol.req.Timestamp, "error", err)
	}
	return err
}

// offsetsBefore implements ListOffsets v0. The candidates are the first offset of each segment and
// ol.end, the high watermark, whose timestamp is taken to be now. A segment qualifies if no record up
// to its end is newer than the timestamp, so a consumer that starts at a returned offset misses no
// newer record.
func (ol *offsetLookup) offsetsBefore(ctx context.Context, t partition.Tiers) ([]int64, error) {
	limit := max(int(ol.req.MaxNumOffsets), 0)
	timestamp := moldau.Timestamp(ol.req.Timestamp)
	switch timestamp {
	case earliestTimestamp:
		return []int64{int64(t.Start)}[:min(1, limit)], nil
	case latestTimestamp:
		timestamp = math.MaxInt64
	}
	var newer commitlog.TimestampAndOffset
	var hasNewer bool
	if timestamp < math.MaxInt64 {
		var err error
		if newer, hasNewer, err = ol.offsetForTimestamp(ctx, t, timestamp+1); err != nil {
			return nil, err
		}
	}
	var offsets []int64
	if !hasNewer && int64(timestamp) >= ol.arrived.UnixMilli() {
		offsets = append(offsets, int64(ol.end))
	}
	add := func(base, end moldau.Offset) {
		if base < ol.end && (!hasNewer || end <= newer.Offset) {
			offsets = append(offsets, int64(max(base, t.Start)))
		}
	}
	for _, s := range slices.Backward(t.Local.Segments()) {
		add(max(s.Base, t.LocalStart), s.Next)
	}
	for i := t.Remote.Len() - 1; i >= 0; i-- {
		if s := t.Remote.At(i); s.Base < t.LocalStart {
			add(s.Base, min(s.End, t.LocalStart))
		}
	}
	offsets = slices.Compact(offsets)
	return offsets[:min(len(offsets), limit)], nil
}
