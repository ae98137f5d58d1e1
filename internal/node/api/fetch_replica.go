package api

import (
	"time"

	"github.com/moldau/moldau/internal/node/partition"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
)

// A follower's fetch that has only a new high watermark or log start offset to return waits this
// long for records; see partition.ReadyList.ShortenOnOffsets. The delay is shorter if consumers may
// be waiting for that high watermark on the follower.
const (
	offsetsDelay          = 10 * time.Millisecond
	offsetsDelayRackAware = time.Millisecond
)

// debuggingReplica is the replica ID of tools that may read from any replica.
const debuggingReplica ident.BrokerID = -2

func (f *fetchOp) fromFollower() bool { return f.replica >= 0 }

// rackAwareReads reports whether replica.selector.class enables follower fetching (KIP-392).
func (h *Handlers) rackAwareReads() bool { return h.Config.Broker.Replication.RackAwareReads }

func (h *Handlers) offsetsDelay() time.Duration {
	if h.rackAwareReads() {
		return offsetsDelayRackAware
	}
	return offsetsDelay
}

// readForConsumer reads from p, or redirects the consumer to a follower in its rack.
func (f *fetchOp) readForConsumer(
	p *partition.Partition, r partition.ReadRequest,
) (res partition.ReadResult, redirect ident.BrokerID) {
	r.FromFollower = f.replica == debuggingReplica || (f.version >= 11 && f.handlers.rackAwareReads())
	redirect = ident.NoBroker
	res = p.Read(r)
	if isAheadOfLog(p, r, &res) && f.handlers.mayBeDeposed(p.ID, p.Name.Partition) {
		return partition.ErrorResult(errcode.NotLeaderOrFollower), redirect
	}
	if f.rack == "" || res.Code != errcode.None || res.Diverging {
		return res, redirect
	}
	im := f.handlers.Metadata.Image()
	if id := p.ReadReplica(f.rack, r.Offset, im); id != ident.NoBroker {
		if _, ok := endpointOf(im, f.caller.Listener, id); ok {
			res.Region.Release()
			return partition.ReadResult{
				HighWatermark:    res.HighWatermark,
				LastStableOffset: res.LastStableOffset,
				LogStartOffset:   res.LogStartOffset,
			}, id
		}
	}
	return res, redirect
}

// isAheadOfLog reports whether res tells a consumer that it has read records that p lacks.
func isAheadOfLog(p *partition.Partition, r partition.ReadRequest, res *partition.ReadResult) bool {
	if res.Code != errcode.OffsetOutOfRange {
		return res.Diverging
	}
	log := p.Log()
	return log != nil && r.Offset >= log.Start()
}

// readForFollower reads from p, records the follower's progress and applies the leader's
// replication throttle. The bytes sent to an in-sync follower count towards the limit but are never
// withheld.
func (f *fetchOp) readForFollower(
	p *partition.Partition, r partition.ReadRequest, e *cachedPartition,
) partition.ReadResult {
	from := partition.ReplicaRead{
		ID:          f.replica,
		BrokerEpoch: f.replicaEpoch,
		LogStart:    e.LogStart,
		Brokers:     f.handlers.Metadata.Image(),
		DiskFull:    e.MaxBytes == 0,
	}
	from.Suspected = f.handlers.isSuspectedFollower(f.replica)
	r.Replica = &from
	throttled := p.Settings().LeaderThrottled.Contains(p.Name.Partition)
	var now time.Time
	if throttled {
		now = f.handlers.Env.Clock.Now()
		delay := f.handlers.LeaderThrottle.Delay(now)
		from.Throttled = delay > 0
		if from.Throttled && now.Add(delay).Before(f.deadline) {
			f.deadline = now.Add(delay)
		}
	}
	res := p.Read(r)
	if throttled {
		f.handlers.LeaderThrottle.Record(now, res.Region.Len)
	}
	if res.ISRUnsettled {
		f.handlers.ScheduleISRUpdate(p)
	}
	return res
}

// offsetsAreNew reports whether res tells a follower a high watermark or log start offset that it
// does not have. Without a session, the leader knows that only from a v18 request (KIP-1166).
func (f *fetchOp) offsetsAreNew(e *cachedPartition, res *partition.ReadResult) bool {
	if f.session == nil {
		return e.HighWatermark < res.HighWatermark
	}
	return e.offsetsChanged(res)
}
