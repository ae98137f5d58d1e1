package api

import (
	"slices"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/node/listener/server"
	"github.com/moldau/moldau/internal/node/read/fetchsession"
	"github.com/moldau/moldau/internal/node/read/logreader"
	"github.com/moldau/moldau/internal/node/replication/partition"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/wire"
)

// write encodes the response.
func (f *fetchOp) write(r *server.Reply) {
	var w wire.FetchResponse
	r.Mute(f.chargeFetch()) // charges the quotas, and throttles the connection accordingly
	entries := f.responseEntries(make([]*fetchsession.Partition, 0, 64))
	w.Begin(r.Buf, f.version, r.ThrottleMillis(), f.code, f.session.SessionID(), countTopics(entries))
	var endpoints []wire.NodeEndpoint
	results := f.results // in the order of entries, without the quiet ones
	for len(entries) > 0 {
		n := leadingTopicLen(entries)
		w.Topic(entries[0].RequestedName, entries[0].RequestedID, n)
		for _, entry := range entries[:n] {
			if len(results) == 0 || results[0].entry != entry {
				f.writeQuietPartition(&w, entry)
				continue
			}
			r.CountErrorCode(results[0].Code)
			f.recordStats(&results[0])
			endpoints = f.writePartition(&w, &results[0], endpoints)
			results = results[1:]
		}
		entries = entries[n:]
	}
	r.Buf = w.End(endpoints)
	// The records are not copied into the buffer. The server inserts them while it sends, at the
	// positions in w.Splices, which has one for each partition with records.
	splice := 0
	for i := range f.results {
		if result := &f.results[i]; result.Bytes() > 0 {
			f.splice(result, r, w.Splices[splice].At)
			splice++
		}
	}
	f.session.Release()
}

// splice hands the records of a result, of which there must be some, to the reply.
func (f *fetchOp) splice(r *partitionResult, reply *server.Reply, at int) {
	if f.fromFollower() && r.Region.IsRecent(f.handlers.Env.ClusterClock().Now()) { // it checks the CRCs itself
		reply.SpliceAt(at, regionOf(logreader.Records{Region: r.Region}, r.source))
		return
	}
	if len(r.Parts) == 0 {
		whole := logreader.Records{Region: r.Region, Batches: r.Batches}
		reply.SpliceAt(at, f.handlers.checkedRegionOf(whole, r.source))
	}
	for _, part := range r.Parts {
		reply.SpliceAt(at, f.handlers.checkedRegionOf(part, r.source))
	}
}

// responseEntries returns the partitions of the response. It may use the memory of buf.
func (f *fetchOp) responseEntries(buf []*fetchsession.Partition) []*fetchsession.Partition {
	if f.session.IsFull() {
		return f.session.Partitions()
	}
	for i := range f.results {
		buf = append(buf, f.results[i].entry)
	}
	return buf
}

// leadingTopicLen returns the number of consecutive entries with the topic of the first.
func leadingTopicLen(entries []*fetchsession.Partition) int {
	n := 1
	for n < len(entries) && entries[n].SameTopic(entries[0]) {
		n++
	}
	return n
}

// countTopics returns the number of runs of entries with the same topic.
func countTopics(entries []*fetchsession.Partition) int {
	n := 0
	for len(entries) > 0 {
		entries = entries[leadingTopicLen(entries):]
		n++
	}
	return n
}

// writeQuietPartition repeats the last response for a partition that was not read.
func (f *fetchOp) writeQuietPartition(w *wire.FetchResponse, entry *fetchsession.Partition) {
	out := wire.FetchResult{
		Index:            entry.Index,
		HighWatermark:    entry.Offset,
		LastStable:       entry.Offset,
		LogStart:         entry.SentLogStart(),
		PreferredReplica: ident.NoBroker,
	}
	if f.reader.ReadCommitted {
		out.Aborted = []wire.AbortedTransaction{} // empty, not null (L-29)
	}
	w.Partition(out, 0 /* recordBytes */)
}

// writePartition encodes one result without its records. If it names the current leader, it adds
// that broker to endpoints, which responses have since v16 (KIP-951).
func (f *fetchOp) writePartition(
	w *wire.FetchResponse, r *partitionResult, endpoints []wire.NodeEndpoint,
) []wire.NodeEndpoint {
	out := wire.FetchResult{
		Index:            r.entry.Index,
		Code:             r.Code,
		HighWatermark:    r.HighWatermark,
		LastStable:       r.LastStableOffset,
		LogStart:         r.LogStartOffset,
		PreferredReplica: r.PreferredReplica,
		// Not in Kafka: tells a follower up to where compaction has removed tombstones and markers.
		CompactionRemovals: wire.CompactionRemovals(r.CompactionRemovals),
		Written:            f.writtenFor(r),
		Tombstones:         r.Tombstones,
	}
	if f.version < wire.FetchBatchesVersion {
		out.Code = codeForOldFormat(r.Code)
		f.reportRefusal(r)
	}
	if f.reader.ReadCommitted && r.Code == errcode.None {
		out.Aborted = make([]wire.AbortedTransaction, len(r.Aborted)) // empty, not null (L-29)
		for i, a := range r.Aborted {
			out.Aborted[i] = wire.AbortedTransaction{ProducerID: a.Producer, FirstOffset: a.First}
		}
	}
	if r.Diverging {
		out.Diverging = &wire.EpochEndOffset{Epoch: r.DivergeEpoch, EndOffset: r.DivergeEnd}
	}
	hasStaleLeader := r.Code == errcode.NotLeaderOrFollower || r.Code == errcode.FencedLeaderEpoch
	if hasStaleLeader && f.version >= 16 {
		out.Leader, endpoints = f.handlers.leaderHint(&f.caller, r.entry.TopicID, r.entry.Index, endpoints)
	}
	w.Partition(out, r.Bytes())
	return endpoints
}

// recordStats counts a result in the metrics of its replica.
func (f *fetchOp) recordStats(r *partitionResult) {
	p := r.entry.Replica()
	if p == nil {
		return
	}
	stats := p.Stats()
	bytes := int64(r.Bytes())
	stats.FetchRequests.Add(1)
	if f.fromFollower() {
		stats.ReplicationBytesOut.Add(bytes)
		if slices.Contains(p.Leadership().NewReplicas, f.replica) { // a reassignment is adding the follower
			stats.ReassignmentBytesOut.Add(bytes)
		}
	} else {
		stats.BytesOut.Add(bytes)
	}
	if r.Code != errcode.None {
		stats.FailedFetch.Add(1)
	}
}

// checkedRegionOf is regionOf for a recipient that must get no batch that the disk has changed.
func (h *Handlers) checkedRegionOf(r logreader.Records, source *partition.Partition) server.Region {
	region := regionOf(r, source)
	if region.Source == nil { // the others were checked when they were read
		region.Check = r.Region.NewCheck(h.Env.ClusterClock().Now())
	}
	return region
}

// regionOf returns r in the form in which the server sends and then releases it. r must not be
// empty. source is the replica from which it was read.
func regionOf(r logreader.Records, source *partition.Partition) server.Region {
	if r.Batches != nil { // from the remote log
		return server.Region{Source: r.Batches, Len: r.Batches.Len(), Release: r.Batches.Release}
	}
	if built := r.Built; built != nil {
		return server.Region{Source: built, Len: len(built), Release: r.Release}
	}
	region := r.Region
	return server.Region{
		File:    region.File(),
		Pos:     region.Pos,
		Len:     region.Len,
		Reads:   region.ReadTracker(),
		Release: region.Release,
		Owner:   source,
	}
}

// writtenFor returns the time of writing that the caller's copy of the records takes over, or 0. A
// follower that keeps up uses its own clock.
func (f *fetchOp) writtenFor(r *partitionResult) moldau.Timestamp {
	const recent = time.Second
	if !f.wantsWritten && !f.fromFollower() {
		return 0
	}
	written := r.Written()
	if !f.wantsWritten && f.reader.Arrived.Sub(time.UnixMilli(int64(written))) < recent {
		return 0
	}
	return written
}
