package api

// Fetch (key 1), versions 4–18
//
// Behaviour: whole batches from the one that holds the offset, in the order of the partitions asked for, up to the
// limits; the first that has any may exceed them (KIP-74). With too few bytes it waits for more (W-45). The response
// names regions of files; their bytes move when they are sent.
// Version notes: v7 sessions (KIP-227); v11 rack (KIP-392); v12 diverging epochs (KIP-595); v13 topic ids (KIP-516); v16
// the leader to turn to (KIP-951); v17, v18 fields of followers.
// Differs from Apache: a fetch waits for a partition whose log is still being recovered after a start.

import (
	"fmt"
	"slices"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/node/partition"
	"github.com/moldau/moldau/internal/node/server"
	"github.com/moldau/moldau/internal/proto/wire"
)

func (b *Broker) fetch(c *server.Call) server.Pending {
	req, err := wire.ParseFetch(c.Version, c.Body)
	if err != nil {
		return server.CloseConnection(err)
	}
	if req.Replica >= 0 && !b.allowedCluster(c, access.ClusterAction) {
		return server.CloseConnection(fmt.Errorf("a Fetch as replica %d without CLUSTER_ACTION (CVE-2018-1288)", req.Replica))
	}
	f := &fetchOp{
		b: b, version: c.Version, caller: *c.Peer, clientID: c.ClientID, replica: req.Replica,
		readCommitted: req.Isolation == 1, minBytes: int(req.MinBytes), arrived: c.Arrived,
		maxBytes: min(int(max(req.MaxBytes, 0)), b.Config.FetchMaxBytes),
		deadline: c.Arrived.Add(min(time.Duration(max(req.MaxWaitMs, 0))*time.Millisecond, maxWait)),
	}
	f.minBytes = min(f.minBytes, f.maxBytes)
	if code := f.attachSession(req); code != moldau.None {
		f.code = code
		return server.Now(f.write)
	}
	if f.tryComplete(f.minBytes <= 0 || req.MaxWaitMs <= 0) {
		return server.Now(f.write)
	}
	return server.Poll(f.wait, f.write, f.abandon)
}

// fetchOp is one Fetch request under way.
type fetchOp struct {
	b             *Broker
	version       int16
	caller        server.Peer
	clientID      string
	replica       moldau.BrokerID
	readCommitted bool
	minBytes      int
	maxBytes      int
	arrived       time.Time
	deadline      time.Time

	partitions *fetchPartitions
	session    *fetchSession // nil: sessionless
	full       bool          // the response names every partition, not only those with news

	code         moldau.Code // of the whole request
	results      []partitionResult
	bytes        int
	readyWatches []*partition.Watch
	loading      []*cachedPartition // their logs are still being opened
	unfinished   []unfinishedPartition
}

// unfinishedPartition is a partition that has more to say after this response: its watch must stay on the list of its session,
// since nothing may ever happen to it again.
type unfinishedPartition struct {
	entry *cachedPartition
	bytes int // of records that this response would carry
}

// partitionResult is what the response says of one partition.
type partitionResult struct {
	entry *cachedPartition
	res   partition.ReadResult
}

// tryComplete reads what there is for the response. Unless it is the last try, it reports false where the client would
// rather wait, and then leaves everything as if it had not looked.
func (f *fetchOp) tryComplete(force bool) bool {
	f.results, f.bytes, f.loading, f.unfinished = f.results[:0], 0, f.loading[:0], f.unfinished[:0]
	if f.full {
		for _, e := range f.partitions.order {
			f.addResult(e, force)
		}
	} else {
		f.readyWatches = f.partitions.ready.Drain(f.readyWatches)
		for i, w := range f.readyWatches {
			if f.bytes >= f.maxBytes && f.bytes > 0 {
				for _, rest := range f.readyWatches[i:] {
					rest.Mark(1) // there may be more, for the next response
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
	if force || f.bytes >= f.minBytes && f.bytes > 0 || f.hasErrorOrDivergence() {
		f.commitResults()
		return true
	}
	f.discardResults()
	return false
}

// hasErrorOrDivergence reports whether a partition has something to say that does not wait for bytes (W-45).
func (f *fetchOp) hasErrorOrDivergence() bool {
	for i := range f.results {
		if r := &f.results[i].res; r.Code != moldau.None || r.Diverging {
			return true
		}
	}
	return false
}

// addResult asks one partition. In a full response every partition appears, otherwise those with news (W-41).
func (f *fetchOp) addResult(e *cachedPartition, force bool) {
	res, loading := f.readPartition(e)
	if loading && !force {
		if !f.full {
			f.loading = append(f.loading, e)
		}
		return
	}
	if loading {
		res = partition.ErrorResult(moldau.NotLeaderOrFollower)
	}
	f.bytes += res.Region.Len
	// Records that the client has not asked beyond stay unread, those in this response too: it may not move on.
	if end := f.readableEnd(&res); res.Code != moldau.None || res.Diverging || e.Offset < end {
		f.unfinished = append(f.unfinished, unfinishedPartition{e, res.Region.Len})
	}
	changed := res.Code != moldau.None || res.Diverging || res.Region.Len > 0 ||
		res.HighWatermark != e.sentHighWatermark || res.LogStartOffset != e.sentLogStart
	if f.full || changed {
		f.results = append(f.results, partitionResult{e, res})
	}
}

// readableEnd is how far the client may read.
func (f *fetchOp) readableEnd(res *partition.ReadResult) moldau.Offset {
	if f.readCommitted {
		return res.LastStableOffset
	}
	return res.HighWatermark
}

// readPartition reads from one partition; waits says that its log is still being opened.
func (f *fetchOp) readPartition(e *cachedPartition) (res partition.ReadResult, loading bool) {
	p, code := f.b.resolveFetchPartition(f, e)
	if code != moldau.None {
		return partition.ErrorResult(code), false
	}
	if p.Loading() {
		return res, true
	}
	return p.Read(partition.ReadRequest{
		Offset: e.Offset, Epoch: e.LeaderEpoch, LastFetchedEpoch: e.LastFetchedEpoch,
		MaxBytes:    min(int(max(e.MaxBytes, 0)), max(f.maxBytes-f.bytes, 0)),
		MinOneBatch: f.bytes == 0, Committed: f.readCommitted,
	}), false
}

// commitResults makes what was read the response: the session remembers what the client will know, and partitions that have more
// to say stay on the list.
func (f *fetchOp) commitResults() {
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

// discardResults gives back what was read for a response that is not made yet.
func (f *fetchOp) discardResults() {
	for i := range f.results {
		f.results[i].res.Region.Release()
	}
	clear(f.results)
	f.results = f.results[:0]
	if !f.full {
		for _, u := range f.unfinished {
			u.entry.watch.Mark(u.bytes)
		}
	}
}

// wait runs until the response can be made, or the connection is closed.
func (f *fetchOp) wait(closed <-chan struct{}) {
	timer := f.b.Env.Clock.NewTimer(f.deadline.Sub(f.b.Env.Clock.Now()))
	defer timer.Stop()
	f.partitions.watch() // from here on nothing is missed; a session's are watched already
	for {
		want := f.minBytes // what is there already is on the list again
		if f.full {
			f.readyWatches = f.partitions.ready.Drain(f.readyWatches) // the order is that of the request, not of the marks
		}
		if f.tryComplete(false) {
			return
		}
		if f.full {
			want -= f.bytes
		}
		if wake := f.partitions.ready.Wait(want); wake != nil {
			select {
			case <-wake:
			case <-timer.C():
				f.tryComplete(true)
				return
			case <-closed:
				return
			}
		}
		if !f.b.Env.Clock.Now().Before(f.deadline) {
			f.tryComplete(true)
			return
		}
	}
}

// abandon forgets a request whose connection has ended.
func (f *fetchOp) abandon() {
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
	w.Begin(r.Buf, f.version, 0, f.code, sessionID, countTopics(f.results))
	var endpoints []wire.NodeEndpoint
	for i := 0; i < len(f.results); {
		n := 1
		for i+n < len(f.results) && f.results[i+n].entry.sameTopic(f.results[i].entry) {
			n++
		}
		w.Topic(f.results[i].entry.name, f.results[i].entry.id, n)
		for _, one := range f.results[i : i+n] {
			r.Outcome(one.res.Code)
			endpoints = f.writePartition(&w, one, endpoints)
		}
		i += n
	}
	r.Buf = w.End(endpoints)
	splice := 0
	for i := range f.results {
		region := f.results[i].res.Region
		if region.Len == 0 {
			continue
		}
		r.SpliceAt(w.Splices[splice].At, server.Region{
			File: region.File(), Pos: region.Pos, Len: region.Len, Reads: region.Traces(), Release: region.Release,
		})
		splice++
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

func (f *fetchOp) writePartition(w *wire.FetchResponse, r partitionResult, endpoints []wire.NodeEndpoint) []wire.NodeEndpoint {
	out := wire.FetchResult{
		Index: r.entry.Index, Code: r.res.Code, HighWatermark: r.res.HighWatermark, LastStable: r.res.LastStableOffset,
		LogStart: r.res.LogStartOffset, PreferredReplica: moldau.NoBroker,
	}
	if f.readCommitted && r.res.Code == moldau.None {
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
		stats.BytesOut.Add(int64(r.res.Region.Len))
		if r.res.Code != moldau.None {
			stats.FailedFetch.Add(1)
		}
	}
	if (r.res.Code == moldau.NotLeaderOrFollower || r.res.Code == moldau.FencedLeaderEpoch) && f.version >= 16 {
		im := f.b.Metadata.Image()
		if leader, node, ok := leaderOf(im, f.caller.Listener, im.TopicByID(r.entry.topicID), r.entry.Index); ok {
			out.Leader = &leader
			if !slices.ContainsFunc(endpoints, func(n wire.NodeEndpoint) bool { return n.ID == node.ID }) {
				endpoints = append(endpoints, node)
			}
		}
	}
	w.Partition(out, r.res.Region.Len)
	return endpoints
}
