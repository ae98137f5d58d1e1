package api

// Fetch (key 1), versions 0–18
//
// Behaviour: Returns whole batches, starting with the one that contains the fetch offset, in the
// order of the requested partitions and up to the byte limits. The first batch of the response may
// exceed the limits (KIP-74). If fewer than min_bytes are available, the request waits (W-45).
// Record data is transferred from the segment files only when the response is sent. A follower's
// fetch reads up to the log end offset and reports its progress. If brokers have racks,
// the leader sends a consumer to an in-sync follower in the consumer's rack.
// A consumer's offset below the local log is read from remote storage (KIP-405). If the download
// fails, the partition has the error KAFKA_STORAGE_ERROR.
// Version notes: v0 and v1 return message format 0, and v2 and v3 format 1, with aborted records and
// without headers; a batch with zstd gets UNSUPPORTED_COMPRESSION_TYPE (L-9).
// v7 adds fetch sessions (KIP-227); v11 the client's rack (KIP-392); v12 diverging
// epochs (KIP-595); v13 topic IDs (KIP-516); v16 the current leader's endpoint (KIP-951); v17 and
// v18 add fields for followers.
// Differs from Apache: A fetch waits for a partition whose log is still being recovered after
// startup. Follower fetching needs no replica.selector.class, and a follower serves only consumers that
// name a rack, and only while it is in sync.
// A follower gets the partitions in which it is in sync before the others. A follower's
// fetch waits up to 100 ms for records before it returns only a new high watermark, and waits for a
// leader epoch that this broker has not seen yet, unless the fetch ends earlier.
// OFFSET_OUT_OF_RANGE tells a follower the log start offset and the high watermark. A follower that
// asks for 0 bytes of a partition has a full disk: it gets no records, and leaves the ISR as soon
// as it lacks one. A consumer over its quota receives records together with the throttle time,
// except in the first fetch of a connection. A fetch that waits for remote storage returns as soon
// as it has enough other records, and it may read many partitions from there.
// Before v12, a consumer's response leaves out what compaction keeps only for the log's own state.
// It may therefore begin after the fetch offset. Before v4, each partition's first message may exceed the limits.
// Kafka 4 has removed v0 to v3. Unlike in Kafka 3, their messages are uncompressed and never partial,
// a response has about 2 MiB at most, for which the partitions take turns,
// and a compressed record of more than 16 MiB gets MESSAGE_TOO_LARGE.

import (
	"encoding/binary"
	"slices"
	"time"

	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/node/listener/server"
	"github.com/moldau/moldau/internal/node/read/fetchsession"
	"github.com/moldau/moldau/internal/node/read/logreader"
	"github.com/moldau/moldau/internal/node/replication/partition"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/wire"
)

func (h *Handlers) fetch(c *server.Call) server.Pending {
	req, err := wire.ParseFetch(c.Version, c.Body)
	if err != nil {
		return server.CloseConnection(err)
	}
	f := h.newFetchOp(c, &req)
	// A leader that has lost the controller keeps serving only while followers still fetch from it.
	// A follower counts as fetching until its long poll ends.
	if f.fromFollower() && h.Health != nil {
		h.Health.Fetched(f.replica, f.reader.Deadline)
	}
	if f.fromFollower() {
		f.recordFetchTime(req.MinBytes)
	}
	// A consumer over its quota gets an empty response to the first fetch of a connection. It could
	// otherwise escape the quota by reconnecting.
	if throttle := f.applyQuota(c); throttle > 0 {
		return server.Now(f.write).Throttled(throttle)
	}
	f.reader.MinBytes = min(int(req.MinBytes), f.reader.MaxBytes)
	owner := fetchsession.Owner{Replica: f.replica, BrokerEpoch: f.replicaEpoch, Principal: f.caller.Principal}
	f.session, f.code = h.sessions.NewContext(req, c.Version, owner, fetchConnection(c), c.Arrived)
	if f.code != errcode.None {
		return server.Now(f.write)
	}
	f.reader.Ready = f.session.Ready() // the list of partitions that have changed
	doesNotWait := f.reader.MinBytes <= 0 || req.MaxWaitMs <= 0
	if f.tryComplete(doesNotWait) {
		return server.Now(f.write)
	}
	// The connection calls wait and then write, or abandon if it closes first.
	pending := server.Poll(f.wait, f.write, f.abandon)
	if c.Internal() { // the caller is another node
		// A follower ends its long poll with WakeFetch, a request that Kafka lacks, on the same
		// connection. Overlapping lets that request start before this one has its response.
		return pending.Overlapping()
	}
	return pending
}

// fetchConnection returns what the connection of c keeps between its fetches.
func fetchConnection(c *server.Call) *fetchsession.Connection {
	conn, ok := c.FetchState.(*fetchsession.Connection)
	if !ok {
		conn = new(fetchsession.Connection)
		c.FetchState = conn
		c.OnClose(conn.Close)
	}
	return conn
}

// readCommitted is the isolation level of a consumer that reads only committed transactions.
const readCommitted = 1

// fetchOp is the state of one Fetch request. The session says which partitions to read, and the
// reader reads them and decides how long to wait.
//
// An incremental fetch reads only the partitions on the session's ready list. A partition joins
// that list when its replica changes, and leaves it when an attempt drains the list. The list holds
// watches. Each entry of the session has one, which subscribes it to its replica. To mark a watch
// or its entry is to put it on the list.
type fetchOp struct {
	handlers     *Handlers
	version      int16
	caller       server.Peer
	groups       *access.Groups
	clientID     string
	replica      ident.BrokerID // negative for a consumer
	replicaEpoch ident.BrokerEpoch
	// isUnauthorizedFollower is true if the caller claims to be a follower without permission. It
	// counts as a consumer that may read nothing.
	isUnauthorizedFollower bool
	wantsWritten           bool // the caller is a mirror
	metered                bool // the response is charged to a consumer_byte_rate

	session fetchsession.Context
	reader  logreader.Fetch
	code    errcode.Code // top-level error

	// rotation is the index, modulo their number, of the partition that a full fetch reads first.
	rotation int

	// The state of the current attempt. The next attempt reuses the memory.
	results      []partitionResult
	readyWatches []*partition.Watch
	unfinished   []unfinishedPartition
}

// unfinishedPartition is a partition that still has data or an error to return after this response,
// or whose follower is not in the ISR. It must go back on the session's ready list, because no
// further event may occur to put it there.
type unfinishedPartition struct {
	entry *fetchsession.Partition
	bytes int // record bytes in this response
}

// partitionResult is the result of reading one partition.
type partitionResult struct {
	logreader.Result
	entry  *fetchsession.Partition
	source *partition.Partition // the replica that was read, or nil
}

// newFetchOp returns the state of a request, after authorizing a caller that claims to be a
// follower.
func (h *Handlers) newFetchOp(c *server.Call, req *wire.FetchRequest) *fetchOp {
	wait := min(time.Duration(max(req.MaxWaitMs, 0))*time.Millisecond, logreader.MaxWait)
	f := &fetchOp{
		handlers:     h,
		version:      c.Version,
		caller:       *c.Peer,
		groups:       c.Groups,
		clientID:     c.ClientID,
		replica:      req.Replica,
		replicaEpoch: req.ReplicaEpoch,
		wantsWritten: req.WantsWritten,
		reader: logreader.Fetch{
			Broker:        &h.reads,
			MaxBytes:      min(int(max(req.MaxBytes, 0)), h.Config.FetchMaxBytes),
			Arrived:       c.Arrived,
			Deadline:      c.Arrived.Add(wait),
			ReadCommitted: req.Isolation == readCommitted,
		},
	}
	if c.Version < wire.FetchBatchesVersion { // no follower sends these
		f.replica = ident.NoBroker
	}
	// A client that posed as a follower could advance the high watermark (CVE-2018-1288).
	if f.fromFollower() && !h.authorizeCluster(c, access.ClusterAction) {
		f.replica = ident.NoBroker
		f.isUnauthorizedFollower = true
	}
	if f.fromFollower() {
		f.reader.OffsetsDelay = h.highWatermarkDelay()
		return f
	}
	f.reader.View = viewOf(c.Version)
	f.reader.Budget = c.Listener.Budget
	if f.reader.LimitConversion() {
		// An old client may always list its partitions in the same order. The first would then fill
		// every response.
		var random [2]byte
		h.Env.Rand(random[:])
		f.rotation = int(binary.BigEndian.Uint16(random[:]))
	}
	// debuggingReplica is -2, the replica ID of tools that may read from followers.
	f.reader.AnyReplica = f.replica == debuggingReplica
	// Only a consumer with a rack can have been sent here by the leader (KIP-392). A troubled broker does
	// not know who is in sync.
	f.reader.InSyncReplica = len(req.Rack) > 0 && !h.isTroubled()
	if f.reader.InSyncReplica && h.rackAwareReads() {
		h.hasSeenClientRack.Store(true)
		f.reader.Rack = string(req.Rack)
		f.reader.Listener = c.Listener.Name
	}
	return f
}

// viewOf returns the form in which a consumer with a request version gets the log. Since v12, it may
// compare the epochs of batches (KIP-595), and a mirror copies them all.
func viewOf(version int16) logreader.View {
	switch {
	case version < 2:
		return logreader.MessagesV0
	case version < wire.FetchBatchesVersion:
		return logreader.MessagesV1
	case version < 12:
		return logreader.RecordsOnly
	}
	return logreader.AsStored
}

// tryComplete reads the partitions and reports whether the response is ready. If the request should
// keep waiting, it discards the results. With force it completes, unless it has nothing to return
// and may still wait for remote storage.
func (f *fetchOp) tryComplete(force bool) bool {
	f.results = f.results[:0]
	f.unfinished = f.unfinished[:0]
	f.reader.BeginAttempt()
	if f.session.IsFull() { // a full fetch, as opposed to an incremental one
		f.addFullResults(force)
	} else {
		f.addIncrementalResults(force)
	}
	if f.reader.IsComplete(force) {
		f.commitResults()
		return true
	}
	f.discardResults()
	return false
}

// addFullResults reads all partitions, and leaves the results in the order of the request.
func (f *fetchOp) addFullResults(force bool) {
	f.readyWatches = f.session.Drain(f.readyWatches)
	entries := f.session.Partitions()
	first := f.rotation % max(len(entries), 1)
	f.addUnlessQuiet(entries[first:], force)
	if first > 0 {
		n := len(f.results)
		f.addUnlessQuiet(entries[:first], force)
		f.results = slices.Concat(f.results[n:], f.results[:n])
	}
}

// addUnlessQuiet reads partitions of a full fetch. It leaves out the quiet ones, for which the response
// repeats the last offsets. Neither an ACL nor this broker's health marks a watch, so it checks both
// each time.
func (f *fetchOp) addUnlessQuiet(entries []*fetchsession.Partition, force bool) {
	maySkip := !f.isUnauthorizedFollower && !f.handlers.isTroubled()
	var allowed ident.TopicID // the last topic that was authorized
	for _, entry := range entries {
		isQuiet := maySkip && entry.IsQuiet()
		if isQuiet && (entry.TopicID == allowed || f.handlers.decide(f.readAction(entry.Topic)).Allowed) {
			allowed = entry.TopicID
			continue
		}
		f.addResult(entry, force)
	}
}

// addIncrementalResults reads the partitions on the session's ready list until the response is
// full.
func (f *fetchOp) addIncrementalResults(force bool) {
	// The broker is troubled if it gets no metadata or cannot apply it.
	if !f.fromFollower() && f.handlers.isTroubled() {
		f.markLostLeaderships()
	}
	f.readyWatches = f.session.Drain(f.readyWatches)
	// Partitions whose next batch did not fit into the last response go first, so that they do not
	// starve.
	fetchsession.MoveSkippedFirst(f.readyWatches)
	if f.fromFollower() {
		fetchsession.MoveBacklogLast(f.readyWatches)
	}
	for _, w := range f.readyWatches {
		if f.reader.IsFull() {
			// The argument of Mark and MarkReady is the number of readable bytes, which counts
			// towards min_bytes.
			w.Mark(1) // keep it on the ready list for the next response
			continue
		}
		f.addResult(fetchsession.PartitionOf(w), force)
	}
}

// markLostLeaderships makes an incremental fetch read the partitions that this broker no longer
// serves, because it is cut off or its disk hangs. Nothing else would, because their replicas do
// not change.
func (f *fetchOp) markLostLeaderships() {
	for _, entry := range f.session.Partitions() {
		p := entry.Replica()
		if p != nil && (!p.IsLeader() || f.handlers.hasLostLeadership(p.ID, p.Name.Partition)) {
			entry.MarkReady(1)
		}
	}
}

// addResult reads one partition. A full response includes every partition, and an incremental one
// only those that changed (W-41). force means that the request cannot wait any longer.
func (f *fetchOp) addResult(entry *fetchsession.Partition, force bool) {
	if entry.IsForgotten() { // the client has removed it from the session
		return
	}
	r, ready := f.readPartition(entry)
	if !ready {
		// The error may pass, so it does not end the wait. But clients discard a full response that
		// lacks a partition, and they must learn of an error that outlasts the wait.
		f.unfinished = append(f.unfinished, unfinishedPartition{entry: entry})
		if f.session.IsFull() || force {
			f.results = append(f.results, r)
		}
		return
	}
	f.reader.Add(&r.Result)
	// Records count as unread until the client fetches past them. That includes the records in this
	// response, because the client may request the same offset again.
	hasUnread := entry.Offset < r.End
	entry.RecordRead(&r.ReadResult, r.Bytes())
	// An urgent result, such as records from remote storage, must not wait for min_bytes.
	changed := r.IsUrgent() || r.Code != errcode.None || r.Bytes() > 0
	if changed || hasUnread || r.OutOfSync {
		f.unfinished = append(f.unfinished, unfinishedPartition{entry, r.CountedBytes()})
	}
	if f.session.IsFull() || changed || entry.OffsetsChanged(&r.ReadResult) {
		f.results = append(f.results, r)
	}
}

// readPartition reads from one partition. If ready is false, the result is an error that is worth
// waiting out: the log is still loading, or a follower has learned of an election before this
// broker. The partition marks its watches when either changes.
func (f *fetchOp) readPartition(entry *fetchsession.Partition) (r partitionResult, ready bool) {
	r.entry = entry
	p, code := f.resolveReplica(entry)
	if code != errcode.None {
		r.Result = logreader.ErrorResult(code)
		return r, true
	}
	r.source = p
	if f.fromFollower() {
		r.Result, ready = f.readForFollower(p, entry)
	} else {
		r.Result, ready = f.readForConsumer(p, entry)
	}
	return r, ready
}

// readForConsumer reads like logreader.Fetch.Read. A consumer takes an empty response for the end of
// the partition, so a recovered log counts as loading at its high watermark until it is synced.
func (f *fetchOp) readForConsumer(
	p *partition.Partition, entry *fetchsession.Partition,
) (r logreader.Result, ready bool) {
	awaitsSync := p.AwaitsRecoverySync()
	r, ready = f.reader.Read(p, positionOf(entry))
	if awaitsSync && r.Code == errcode.None && entry.Offset >= r.End {
		return logreader.ErrorResult(errcode.NotLeaderOrFollower), false
	}
	return r, ready
}

func positionOf(entry *fetchsession.Partition) logreader.Position {
	return logreader.Position{
		Offset:           entry.Offset,
		LeaderEpoch:      entry.LeaderEpoch,
		LastFetchedEpoch: entry.LastFetchedEpoch,
		MaxBytes:         int(entry.MaxBytes),
	}
}

// commitResults makes the results final. It records the offsets that the client will receive and
// puts unfinished partitions back on the session's ready list.
func (f *fetchOp) commitResults() {
	f.reader.Close()
	for i := range f.results {
		r := &f.results[i]
		r.entry.RecordSent(&r.ReadResult, r.IsUrgent())
	}
	if f.session.HasSession() {
		f.markUnfinished()
	}
}

// discardResults releases the records of the results. For an incremental fetch it puts the
// partitions that have something to return back on the ready list, for the next attempt.
func (f *fetchOp) discardResults() {
	for i := range f.results {
		r := &f.results[i]
		r.Release()
		switch {
		case f.fromFollower() && f.offsetsAreNew(r):
			f.shortenWait(r)
		case !f.session.IsFull():
			r.entry.MarkReady(0) // it may have only new offsets, and then is not among the unfinished
		}
	}
	clear(f.results)
	f.results = f.results[:0]
	if !f.session.IsFull() {
		f.markUnfinished()
	}
}

func (f *fetchOp) markUnfinished() {
	for _, u := range f.unfinished {
		u.entry.MarkReady(u.bytes)
	}
}

// wait blocks until the response is ready or the connection closes.
func (f *fetchOp) wait(closed <-chan struct{}) {
	f.reader.Wait(closed, f.attempt)
}

// attempt reads the partitions of a waiting fetch. If the response is not complete, it returns how
// many bytes the ready list must count before the next attempt.
func (f *fetchOp) attempt(expired bool) (complete bool, missingBytes int) {
	if f.tryComplete(expired) {
		return true, 0
	}
	// IsWoken reports whether the follower has sent a WakeFetch. This check must follow the drain,
	// which clears the interrupt of that request.
	if f.session.IsWoken() && f.tryComplete(true /* force */) {
		return true, 0
	}
	if f.session.IsFull() {
		return false, f.reader.MinBytes - f.reader.Bytes()
	}
	return false, f.reader.MinBytes // the ready list already counts the available bytes
}

// abandon releases the request's resources after its connection has closed.
func (f *fetchOp) abandon() {
	f.reader.Close()
	f.discardResults()
	f.session.Release()
}
