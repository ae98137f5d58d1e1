package api

// Fetch (key 1), versions 4–18
//
// Behaviour: Returns whole batches, starting with the one that contains the fetch offset, in the
// order of the requested partitions and up to the byte limits. The first batch of the response may
// exceed the limits (KIP-74). If fewer than min_bytes are available, the request waits (W-45).
// Record data is transferred from the segment files only when the response is sent. A follower's
// fetch reads up to the log end offset and reports its progress. With replica.selector.class,
// the leader sends a consumer to an in-sync follower in the consumer's rack.
// A consumer's offset below the local log is read from remote storage (KIP-405). If the download
// fails, the partition has the error KAFKA_STORAGE_ERROR.
// Version notes: v7 adds fetch sessions (KIP-227); v11 the client's rack (KIP-392); v12 diverging
// epochs (KIP-595); v13 topic IDs (KIP-516); v16 the current leader's endpoint (KIP-951); v17 and
// v18 add fields for followers.
// Differs from Apache: A fetch waits for a partition whose log is still being recovered after
// startup. A follower serves consumers only if replica.selector.class enables that. A follower's
// fetch waits up to 10 ms for records before it returns only a new high watermark, and waits for a
// leader epoch that this broker has not seen yet. OFFSET_OUT_OF_RANGE tells a follower the log
// start offset and the high watermark. A follower that asks for 0 bytes of a partition has a full
// disk: it gets no records, and leaves the ISR as soon as it lacks one. A consumer over its quota
// receives records together with the throttle time, except in the first fetch of a connection. A
// fetch that waits for remote storage returns as soon as it has enough other records, and it may
// read many partitions from there.

import (
	"slices"
	"time"

	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/node/partition"
	"github.com/moldau/moldau/internal/node/remotereader"
	"github.com/moldau/moldau/internal/node/server"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/wire"
)

func (h *Handlers) fetch(c *server.Call) server.Pending {
	req, err := wire.ParseFetch(c.Version, c.Body)
	if err != nil {
		return server.CloseConnection(err)
	}
	f := &fetchOp{
		handlers:      h,
		version:       c.Version,
		caller:        *c.Peer,
		clientID:      c.ClientID,
		replica:       req.Replica,
		replicaEpoch:  req.ReplicaEpoch,
		readCommitted: req.Isolation == 1,
		minBytes:      int(req.MinBytes),
		arrived:       c.Arrived,
		maxBytes:      min(int(max(req.MaxBytes, 0)), h.Config.FetchMaxBytes),
		deadline:      c.Arrived.Add(min(time.Duration(max(req.MaxWaitMs, 0))*time.Millisecond, maxWait)),
	}
	if f.fromFollower() && !h.authorizeCluster(c, access.ClusterAction) { // CVE-2018-1288
		f.replica, f.impostor = ident.NoBroker, true
	}
	if f.fromFollower() && h.Health != nil {
		h.Health.Fetched(f.replica, f.deadline)
	}
	if h.rackAwareReads() {
		f.rack = string(req.Rack)
	}
	if throttle := f.applyQuota(c); throttle > 0 {
		return server.Now(f.write).Throttled(throttle)
	}
	f.minBytes = min(f.minBytes, f.maxBytes)
	if code := f.attachSession(req); code != errcode.None {
		f.code = code
		return server.Now(f.write)
	}
	if f.tryComplete(f.minBytes <= 0 || req.MaxWaitMs <= 0) {
		return server.Now(f.write)
	}
	pending := server.Poll(f.wait, f.write, f.abandon)
	if c.Internal() {
		return pending.Overlapping() // so that the connection can receive a WakeFetch
	}
	return pending
}

// fetchOp is the state of one Fetch request.
type fetchOp struct {
	handlers      *Handlers
	version       int16
	caller        server.Peer
	clientID      string
	replica       ident.BrokerID
	replicaEpoch  ident.BrokerEpoch
	impostor      bool   // the caller claims to be a follower without permission, and may read nothing
	rack          string // the consumer's; empty unless follower fetching is enabled
	readCommitted bool
	metered       bool // the response is charged to a consumer_byte_rate
	minBytes      int
	maxBytes      int
	arrived       time.Time
	deadline      time.Time

	partitions   *fetchPartitions
	session      *fetchSession // nil for a sessionless fetch
	sessionEpoch int32         // of an incremental request
	full         bool          // the response includes unchanged partitions too

	code         errcode.Code // top-level error
	results      []partitionResult
	bytes        int
	readyWatches []*partition.Watch
	loading      []*cachedPartition // partitions that are not ready; see readPartition
	unfinished   []unfinishedPartition
	remote       *remoteFetch // nil until a partition is read from the remote log
}

// unfinishedPartition is a partition that still has data or an error to return after this response,
// or whose follower is not in the ISR. It must go back on the session's ready list, because no
// further event may occur to put it there.
type unfinishedPartition struct {
	entry *cachedPartition
	bytes int // record bytes in this response
}

// partitionResult is the result of reading one partition.
type partitionResult struct {
	entry    *cachedPartition
	part     *partition.Partition // the source of res.Region
	res      partition.ReadResult
	redirect ident.BrokerID        // preferred read replica, or NoBroker
	batches  *remotereader.Batches // replaces res.Region if the records are from the remote log
}

// bytes returns the size of the records.
func (r *partitionResult) bytes() int { return r.res.Region.Len + r.batches.Len() }

// region returns the records, which must not be empty.
func (r *partitionResult) region() server.Region {
	if r.batches != nil {
		return server.Region{Source: r.batches, Len: r.batches.Len(), Release: r.batches.Release}
	}
	g := r.res.Region
	return server.Region{
		File:    g.File(),
		Pos:     g.Pos,
		Len:     g.Len,
		Reads:   g.ReadTracker(),
		Release: g.Release,
		Owner:   r.part,
	}
}

// tryComplete reads the partitions and reports whether the response is ready. If the request should
// keep waiting, it discards the results. With force it completes, unless it has nothing to return
// and may still wait for remote storage.
func (f *fetchOp) tryComplete(force bool) bool {
	f.results = f.results[:0]
	f.bytes = 0
	f.loading = f.loading[:0]
	f.unfinished = f.unfinished[:0]
	f.remote.reset()
	if !f.full && !f.fromFollower() && f.handlers.isTroubled() {
		f.markLostLeaderships()
	}
	if f.full {
		for _, e := range f.partitions.order {
			f.addResult(e, force)
		}
	} else {
		f.readyWatches = f.partitions.ready.Drain(f.readyWatches)
		moveSkippedFirst(f.readyWatches)
		for i, w := range f.readyWatches {
			if f.bytes >= f.maxBytes && f.bytes > 0 {
				for _, rest := range f.readyWatches[i:] {
					rest.Mark(1) // keep it on the ready list for the next response
				}
				break
			}
			f.addResult(w.Entry.(*cachedPartition), force)
		}
		if force {
			for _, e := range f.loading {
				f.addResult(e, true)
			}
		}
	}
	if (f.bytes >= f.minBytes && f.bytes > 0) || f.hasUrgentResult() || (force && !f.extendWaitForRemote()) {
		f.commitResults()
		return true
	}
	f.discardResults()
	return false
}

// moveSkippedFirst moves the partitions whose next batch did not fit into the last response to the
// front, in their order. Only the first batch of a response may exceed the limits (KIP-74), so a
// busy partition could otherwise keep a large batch waiting indefinitely.
func moveSkippedFirst(watches []*partition.Watch) {
	front := 0
	for i, w := range watches {
		if w.Entry.(*cachedPartition).skipped {
			watches[front], watches[i] = w, watches[front]
			front++
		}
	}
}

// hasUrgentResult reports whether a result must be returned without waiting for min_bytes (W-45).
func (f *fetchOp) hasUrgentResult() bool {
	for i := range f.results {
		if f.results[i].isUrgent() {
			return true
		}
	}
	return false
}

// isUrgent is true for records from the remote log, because more of them exist. It is false for a
// failed download: clients retry at once, and would flood the broker during an outage of the store.
func (r *partitionResult) isUrgent() bool {
	return (r.res.Code != errcode.None && r.res.Remote == nil) || r.res.Diverging ||
		r.redirect != ident.NoBroker || r.batches != nil
}

// addResult reads one partition. A full response includes every partition, and an incremental one
// only those that changed (W-41).
func (f *fetchOp) addResult(e *cachedPartition, force bool) {
	if e.forgotten {
		return
	}
	r, ready := f.readPartition(e)
	if !ready && !force {
		if !f.full {
			f.loading = append(f.loading, e)
		}
		return
	}
	res := &r.res
	f.bytes += r.bytes()
	e.skipped = r.bytes() == 0 && e.Offset < res.End
	// Records count as unread until the client fetches past them. That includes the records in this
	// response, because the client may request the same offset again.
	changed := r.isUrgent() || res.Code != errcode.None || r.bytes() > 0
	if changed || e.Offset < res.End || res.OutOfSync {
		f.unfinished = append(f.unfinished, unfinishedPartition{e, r.bytes()})
	}
	if f.full || changed || e.offsetsChanged(res) {
		f.results = append(f.results, r)
	}
}

// readPartition reads from one partition. If ready is false, the result is an error that is worth
// waiting out: the log is still loading, or a follower has learned of an election before this
// broker. The partition marks its watches when either changes.
func (f *fetchOp) readPartition(e *cachedPartition) (r partitionResult, ready bool) {
	r.entry, r.redirect = e, ident.NoBroker
	p, code := f.handlers.resolveFetchPartition(f, e)
	if code != errcode.None {
		r.res = partition.ErrorResult(code)
		return r, true
	}
	r.part = p
	if p.IsLeader() && !f.fromFollower() && f.handlers.hasLostLeadership(p.ID, p.Name.Partition) {
		r.res = partition.ErrorResult(errcode.NotLeaderOrFollower)
		return r, true
	}
	if p.Loading() {
		r.res = partition.ErrorResult(errcode.NotLeaderOrFollower)
		return r, !p.IsLeader()
	}
	req := partition.ReadRequest{
		Offset:           e.Offset,
		Epoch:            e.LeaderEpoch,
		LastFetchedEpoch: e.LastFetchedEpoch,
		MaxBytes:         min(int(max(e.MaxBytes, 0)), max(f.maxBytes-f.bytes, 0)),
		MinOneBatch:      f.bytes == 0,
		Committed:        f.readCommitted,
	}
	if !f.fromFollower() {
		f.readRecords(&r, req)
		return r, true
	}
	r.res = f.readForFollower(p, req, e)
	return r, r.res.Code != errcode.UnknownLeaderEpoch
}

// commitResults makes the results final. It records the offsets that the client will receive and
// puts unfinished partitions back on the session's ready list.
func (f *fetchOp) commitResults() {
	f.stopWaitingForRemote()
	for i := range f.results {
		f.results[i].entry.recordSent(&f.results[i].res)
	}
	if f.session == nil {
		f.partitions.unwatch()
		return
	}
	for _, u := range f.unfinished {
		u.entry.watch.Mark(u.bytes)
	}
}

// discardResults releases the file regions of the results. For an incremental fetch it puts
// unfinished partitions back on the ready list.
func (f *fetchOp) discardResults() {
	for i := range f.results {
		r := &f.results[i]
		r.res.Region.Release()
		r.batches.Release()
		if f.fromFollower() && f.offsetsAreNew(r.entry, &r.res) {
			r.entry.watch.MarkOffsets()
		}
	}
	clear(f.results)
	f.results = f.results[:0]
	if !f.full {
		for _, u := range f.unfinished {
			u.entry.watch.Mark(u.bytes)
		}
	}
}

// wait blocks until the response is ready or the connection closes.
func (f *fetchOp) wait(closed <-chan struct{}) {
	timerEnd := f.deadline
	timer := f.handlers.Env.Clock.NewTimer(timerEnd.Sub(f.handlers.Env.Clock.Now()))
	defer timer.Stop()
	f.partitions.watch() // before reading, so that no append is missed; a no-op for sessions
	for expired := false; ; {
		if f.full {
			// only drains the list; a full fetch reads in request order
			f.readyWatches = f.partitions.ready.Drain(f.readyWatches)
		}
		// in this order: draining clears the interrupt
		if f.tryComplete(expired) || (f.isWoken() && f.tryComplete(true)) {
			return
		}
		want := f.minBytes // the ready list already counts the available bytes
		if f.full {
			want -= f.bytes
		}
		if f.fromFollower() {
			f.partitions.ready.ShortenOnOffsets(timer, f.handlers.offsetsDelay())
		} else if f.deadline != timerEnd { // a remote read has moved it
			timerEnd = f.deadline
			timer.Reset(timerEnd.Sub(f.handlers.Env.Clock.Now()))
		}
		expired = false
		if wake := f.partitions.ready.Wait(want); wake != nil {
			select {
			case <-wake:
			case <-timer.C():
				expired = true
			case <-closed:
				return
			}
		}
		expired = expired || !f.handlers.Env.Clock.Now().Before(f.deadline)
	}
}

// abandon releases the request's resources after its connection has closed.
func (f *fetchOp) abandon() {
	f.stopWaitingForRemote()
	f.discardResults()
	if f.session == nil {
		f.partitions.unwatch()
	} else {
		f.session.release()
	}
}

// write encodes the response.
func (f *fetchOp) write(r *server.Reply) {
	var w wire.FetchResponse
	sessionID := int32(0)
	if f.session != nil {
		sessionID = f.session.id
	}
	r.Mute(f.chargeFetch())
	w.Begin(r.Buf, f.version, r.ThrottleMillis(), f.code, sessionID, countTopics(f.results))
	var endpoints []wire.NodeEndpoint
	for i := 0; i < len(f.results); {
		n := 1
		for i+n < len(f.results) && f.results[i+n].entry.sameTopic(f.results[i].entry) {
			n++
		}
		w.Topic(f.results[i].entry.name, f.results[i].entry.id, n)
		for _, result := range f.results[i : i+n] {
			r.Outcome(result.res.Code)
			endpoints = f.writePartition(&w, result, endpoints)
		}
		i += n
	}
	r.Buf = w.End(endpoints)
	splice := 0
	for i := range f.results {
		if result := &f.results[i]; result.bytes() > 0 {
			r.SpliceAt(w.Splices[splice].At, result.region())
			splice++
		}
	}
	if f.session != nil {
		f.session.release()
	}
}

func countTopics(results []partitionResult) int {
	n := 0
	for i := range results {
		if i == 0 || !results[i].entry.sameTopic(results[i-1].entry) {
			n++
		}
	}
	return n
}

func (f *fetchOp) writePartition(
	w *wire.FetchResponse, r partitionResult, endpoints []wire.NodeEndpoint,
) []wire.NodeEndpoint {
	out := wire.FetchResult{
		Index:              r.entry.Index,
		Code:               r.res.Code,
		HighWatermark:      r.res.HighWatermark,
		LastStable:         r.res.LastStableOffset,
		LogStart:           r.res.LogStartOffset,
		PreferredReplica:   r.redirect,
		CompactionRemovals: wire.CompactionRemovals(r.res.CompactionRemovals),
	}
	if f.readCommitted && r.res.Code == errcode.None {
		out.Aborted = make([]wire.AbortedTransaction, len(r.res.Aborted)) // empty, not null (L-29)
		for i, a := range r.res.Aborted {
			out.Aborted[i] = wire.AbortedTransaction{ProducerID: a.Producer, FirstOffset: a.First}
		}
	}
	if r.res.Diverging {
		out.Diverging = &wire.EpochEndOffset{Epoch: r.res.DivergeEpoch, EndOffset: r.res.DivergeEnd}
	}
	if r.entry.part != nil {
		stats := r.entry.part.Stats()
		stats.FetchRequests.Add(1)
		if f.fromFollower() {
			stats.ReplicationBytesOut.Add(int64(r.res.Region.Len))
			if slices.Contains(r.entry.part.Leadership().NewReplicas, f.replica) {
				stats.ReassignmentBytesOut.Add(int64(r.res.Region.Len))
			}
		} else {
			stats.BytesOut.Add(int64(r.bytes()))
		}
		if r.res.Code != errcode.None {
			stats.FailedFetch.Add(1)
		}
	}
	if (r.res.Code == errcode.NotLeaderOrFollower || r.res.Code == errcode.FencedLeaderEpoch) && f.version >= 16 {
		out.Leader, endpoints = f.handlers.leaderHint(f.caller.Listener, r.entry.topicID, r.entry.Index, endpoints)
	}
	w.Partition(out, r.bytes())
	return endpoints
}
