package api

import (
	"bytes"
	"cmp"
	"hash/crc32"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/node/partition"
	"github.com/moldau/moldau/internal/node/server"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/wire"
)

// cachedPartition is one partition of a fetch: the client's parameters and the offsets last sent to
// the client.
type cachedPartition struct {
	wire.FetchPartition
	name    []byte // topic name in the request; empty since v13
	id      ident.TopicID
	topicID ident.TopicID // ID of the resolved topic, even if requested by name
	topic   string

	part      *partition.Partition // nil while unresolved
	watch     *partition.Watch
	slot      int  // index in fetchPartitions.order, once that has an index
	forgotten bool // removed from the session, but possibly still on its ready list
	skipped   bool // the last read returned none of the available records

	sentHighWatermark, sentLogStart moldau.Offset
}

// normalizeEpochs replaces every negative epoch with NoEpoch, as Kafka does in a Fetch.
func normalizeEpochs(p wire.FetchPartition) wire.FetchPartition {
	p.LeaderEpoch = max(p.LeaderEpoch, ident.NoEpoch)
	p.LastFetchedEpoch = max(p.LastFetchedEpoch, ident.NoEpoch)
	return p
}

func (p *cachedPartition) sameTopic(o *cachedPartition) bool {
	return p.id == o.id && bytes.Equal(p.name, o.name)
}

func (p *cachedPartition) offsetsChanged(res *partition.ReadResult) bool {
	return res.HighWatermark != p.sentHighWatermark || res.LogStartOffset != p.sentLogStart
}

// recordSent remembers the offsets in the response. An error resets them, so that the partition is
// included again once it recovers (W-41).
func (p *cachedPartition) recordSent(res *partition.ReadResult) {
	p.sentHighWatermark = res.HighWatermark
	p.sentLogStart = res.LogStartOffset
	if res.Code != errcode.None {
		p.sentHighWatermark, p.sentLogStart = -1, -1
	}
}

// fetchPartitions is the set of partitions of a fetch or fetch session. Its ready list holds the
// partitions that may have something new to return.
type fetchPartitions struct {
	ready    partition.ReadyList
	byKey    map[fetchPartitionKey]*cachedPartition // nil for most sessionless fetches
	order    []*cachedPartition                     // request order, until a session forgets a partition
	watching bool                                   // the watches are registered with the partitions
}

type fetchPartitionKey struct {
	name  string
	id    ident.TopicID
	index int32
}

func (f *fetchPartitions) add(t wire.FetchTopic, p wire.FetchPartition) *cachedPartition {
	e := &cachedPartition{
		FetchPartition:    normalizeEpochs(p),
		name:              bytes.Clone(t.Name),
		id:                t.ID,
		sentHighWatermark: -1,
		sentLogStart:      -1,
	}
	e.watch = partition.NewWatch(&f.ready, e)
	e.slot, f.order = len(f.order), append(f.order, e)
	return e
}

// mayHaveDuplicates returns false only if all partitions are distinct. It spares sessionless
// fetches the cost of buildIndex, and does not allocate for up to 128 partitions.
func (f *fetchPartitions) mayHaveDuplicates() bool {
	if len(f.order) < 2 {
		return false
	}
	hashes := make([]uint64, 0, 128)
	var topic uint32
	for i, e := range f.order {
		if i == 0 || !e.sameTopic(f.order[i-1]) {
			topic = crc32.ChecksumIEEE(e.name) ^ crc32.ChecksumIEEE(e.id[:])
		}
		hashes = append(hashes, uint64(topic)<<32|uint64(uint32(e.Index)))
	}
	slices.Sort(hashes)
	return len(slices.Compact(hashes)) < len(f.order)
}

// buildIndex fills byKey and merges duplicates. As in Kafka, a repeated partition keeps its first
// position and takes the parameters of its last occurrence.
func (f *fetchPartitions) buildIndex() {
	f.byKey = make(map[fetchPartitionKey]*cachedPartition, len(f.order))
	kept := f.order[:0]
	for _, e := range f.order {
		k := fetchPartitionKey{string(e.name), e.id, e.Index}
		if first := f.byKey[k]; first != nil {
			first.FetchPartition = e.FetchPartition
			continue
		}
		f.byKey[k] = e
		e.slot, kept = len(kept), append(kept, e)
	}
	clear(f.order[len(kept):])
	f.order = kept
}

// watch registers with every resolved partition, so that later changes add it to the ready list.
func (f *fetchPartitions) watch() {
	if f.watching {
		return
	}
	f.watching = true
	for _, e := range f.order {
		if e.part != nil {
			e.part.Watch(e.watch)
		}
	}
}

func (f *fetchPartitions) unwatch() {
	if !f.watching {
		return
	}
	f.watching = false
	for _, e := range f.order {
		if e.part != nil {
			e.part.Unwatch(e.watch)
		}
	}
}

// resolveFetchPartition authorizes an entry and returns its partition. It looks the partition up
// again if the cached one has been removed. The partition checks its role and its replicas on every
// read.
func (h *Handlers) resolveFetchPartition(f *fetchOp, e *cachedPartition) (*partition.Partition, errcode.Code) {
	if e.part != nil && !e.part.IsGone() {
		if !h.canRead(f, e.topic) {
			return nil, errcode.TopicAuthorizationFailed
		}
		return e.part, errcode.None
	}
	if e.part != nil {
		e.part.Unwatch(e.watch)
		e.part = nil
	}
	im := h.Metadata.Image()
	topic, code := h.resolveFetchTopic(im, f, e)
	if code != errcode.None {
		return nil, code
	}
	if topic != nil {
		e.topicID, e.topic = topic.ID, topic.Name
	}
	p, code := h.Partitions.Hosted(topic, e.Index)
	if code != errcode.None {
		return nil, code
	}
	e.part = p
	if f.partitions.watching {
		p.Watch(e.watch)
	}
	return p, errcode.None
}

// resolveFetchTopic authorizes and looks up an entry's topic, by ID since v13 and by name before
// (W-43).
func (h *Handlers) resolveFetchTopic(
	im *metadata.Image, f *fetchOp, e *cachedPartition,
) (*metadata.Topic, errcode.Code) {
	if f.version >= 13 {
		topic := im.TopicByID(e.id)
		switch {
		case f.impostor:
			return nil, errcode.TopicAuthorizationFailed
		case topic == nil:
			return nil, e.missingTopicCode(im)
		case !h.canRead(f, topic.Name):
			return nil, errcode.TopicAuthorizationFailed
		}
		return topic, errcode.None
	}
	if !h.canRead(f, string(e.name)) {
		return nil, errcode.TopicAuthorizationFailed
	}
	return im.Topic(string(e.name)), errcode.None
}

// missingTopicCode returns the error for a topic ID that does not resolve. It distinguishes an ID
// that never resolved, a deleted topic and a recreated topic.
func (p *cachedPartition) missingTopicCode(im *metadata.Image) errcode.Code {
	switch {
	case p.topic == "":
		return errcode.UnknownTopicID
	case im.Topic(p.topic) == nil:
		return errcode.UnknownTopicOrPartition
	}
	return errcode.InconsistentTopicID
}

func (h *Handlers) canRead(f *fetchOp, topic string) bool {
	return f.fromFollower() ||
		(!f.impostor && h.authorizeAction(actionOf(&f.caller, access.Read, access.Topic, topic), wire.Fetch))
}

// fetchSession is an incremental fetch session (KIP-227). It caches a client's partitions so that
// requests and responses can omit the unchanged ones.
type fetchSession struct {
	id           int32
	usesTopicIDs bool // created by Fetch v13 or later
	partitions   *fetchPartitions
	cache        *fetchSessionCache
	owner        sessionOwner
	wokenEpoch   atomic.Int32 // the request with this epoch does not wait; see wakeFetch

	// Guarded by cache.mu.
	epoch     int32 // expected in the next request
	busy      bool  // a request is in progress
	removed   bool  // closed or evicted
	usedAt    int64 // Unix nanoseconds
	createdAt int64
	// size is the number of partitions when the session was last idle. The cache must not read
	// partitions instead, because a busy session's request modifies them without the lock.
	size int
}

// sessionOwner identifies the client that created a session. replica is negative for a consumer.
type sessionOwner struct {
	replica   ident.BrokerID
	epoch     ident.BrokerEpoch
	principal string
}

func (o sessionOwner) isFollower() bool { return o.replica >= 0 }

// fetchSessionCache holds at most max.incremental.fetch.session.cache.slots sessions. A follower's
// session takes the slot of any consumer's.
type fetchSessionCache struct {
	slots int
	mu    sync.Mutex
	byID  map[int32]*fetchSession
	// evictions counts the sessions evicted to free a slot.
	evictions int64
}

func newFetchSessionCache(slots int) *fetchSessionCache {
	return &fetchSessionCache{slots: slots, byID: make(map[int32]*fetchSession)}
}

// evictionAge is the idle time or age, in nanoseconds, after which a session can be evicted (W-42).
const evictionAge = int64(2 * time.Minute)

// attachSession finds or creates the request's session and applies the request's partition changes
// to it. The fetch is sessionless if the client wants no session or the cache is full (W-40).
func (f *fetchOp) attachSession(req wire.FetchRequest) errcode.Code {
	cache := f.handlers.sessions
	if req.SessionEpoch != 0 && req.SessionEpoch != -1 { // any other epoch, even a negative one, is incremental
		return f.resumeSession(cache, req)
	}
	if req.SessionID != 0 {
		cache.close(req.SessionID)
	}
	f.full = true
	f.partitions = new(fetchPartitions)
	f.partitions.ready.Follower = f.fromFollower()
	for t := range req.Topics() {
		for p := range t.Partitions() {
			f.partitions.add(t, p)
		}
	}
	if f.partitions.mayHaveDuplicates() {
		f.partitions.buildIndex()
	}
	if req.SessionEpoch == -1 || f.version < 7 || len(f.partitions.order) == 0 {
		f.resolveAll()
		return errcode.None
	}
	owner := sessionOwner{f.replica, f.replicaEpoch, f.caller.Principal}
	f.session = cache.create(f.handlers.Env.Rand, f.partitions, f.version >= 13, owner, f.arrived.UnixNano())
	if f.session == nil {
		f.resolveAll()
		return errcode.None
	}
	f.partitions.watching = true
	f.partitions.buildIndex()
	f.resolveAll()
	return errcode.None
}

// resolveAll looks up the partitions so that they can be watched. Errors are reported later, when
// each partition is read.
func (f *fetchOp) resolveAll() {
	for _, e := range f.partitions.order {
		_, _ = f.handlers.resolveFetchPartition(f, e)
	}
}

// resumeSession applies an incremental request to its session.
func (f *fetchOp) resumeSession(cache *fetchSessionCache, req wire.FetchRequest) errcode.Code {
	s, code := cache.acquire(req.SessionID, req.SessionEpoch, f.replica, f.version >= 13, f.arrived.UnixNano())
	if code != errcode.None {
		return code
	}
	f.session = s
	f.sessionEpoch = req.SessionEpoch
	f.partitions = s.partitions
	for t := range req.Topics() {
		for p := range t.Partitions() {
			k := fetchPartitionKey{string(t.Name), t.ID, p.Index}
			e := s.partitions.byKey[k]
			if e == nil {
				e = s.partitions.add(t, p)
				s.partitions.byKey[k] = e
				_, _ = f.handlers.resolveFetchPartition(f, e)
			}
			e.FetchPartition = normalizeEpochs(p)
			if f.fromFollower() { // it may have discarded a response
				e.sentHighWatermark = min(e.sentHighWatermark, p.HighWatermark)
				e.sentLogStart = min(e.sentLogStart, max(p.LogStart, 0))
			}
			e.watch.Mark(0)
		}
	}
	if req.ForgottenCount > 0 {
		s.forget(req)
	}
	if len(s.partitions.order) == 0 && !f.fromFollower() { // W-44; a follower leaves out partitions while it syncs them
		cache.close(s.id)
		f.session, f.full = nil, true
	}
	return errcode.None
}

func (s *fetchSession) forget(req wire.FetchRequest) {
	for t := range req.Forgotten() {
		for index := range t.Partitions() {
			k := fetchPartitionKey{string(t.Name), t.ID, index}
			e := s.partitions.byKey[k] // forgetting an unknown partition is not an error
			if e == nil {
				continue
			}
			delete(s.partitions.byKey, k)
			if e.part != nil {
				e.part.Unwatch(e.watch)
			}
			order, last := s.partitions.order, len(s.partitions.order)-1
			order[e.slot], order[last].slot = order[last], e.slot
			order[last] = nil
			s.partitions.order = order[:last]
			e.forgotten = true
		}
	}
}

// create adds a session and marks it busy. It returns nil if the cache is full and no session can
// be evicted.
func (c *fetchSessionCache) create(
	random func([]byte), set *fetchPartitions, usesTopicIDs bool, owner sessionOwner, now int64,
) *fetchSession {
	c.mu.Lock()
	defer c.mu.Unlock()
	if owner.isFollower() {
		c.removeAbandonedLocked(owner, now)
	}
	if len(c.byID) >= c.slots && !c.evictLocked(len(set.order), owner, now) {
		return nil
	}
	s := &fetchSession{
		usesTopicIDs: usesTopicIDs,
		partitions:   set,
		cache:        c,
		epoch:        1,
		busy:         true,
		usedAt:       now,
		createdAt:    now,
		owner:        owner,
	}
	s.size = len(set.order)
	for s.id == 0 || c.byID[s.id] != nil {
		var raw [4]byte
		random(raw[:])
		s.id = int32(raw[0])<<23 | int32(raw[1])<<15 | int32(raw[2])<<7 | int32(raw[3])>>1
	}
	c.byID[s.id] = s
	return s
}

// removeAbandonedLocked removes the sessions that a follower left behind when it restarted or lost
// a connection. They are large, and nothing evicts them unless the cache is full.
func (c *fetchSessionCache) removeAbandonedLocked(owner sessionOwner, now int64) {
	for _, s := range c.byID {
		if s.owner.replica == owner.replica && (s.owner.epoch < owner.epoch || now-s.usedAt > evictionAge) {
			c.removeLocked(s)
		}
	}
}

// evictLocked tries to free a slot. It evicts the session that has been idle longest, or else the
// smallest session with fewer than size partitions; the idle time or age must exceed evictionAge.
// Only a follower can evict a follower's session, and it can evict a consumer's of any size and age.
//
// One principal cannot take the cache from the others: its size does not count against a principal with
// fewer sessions, and as a last resort the principal with the most sessions gives one up.
func (c *fetchSessionCache) evictLocked(size int, owner sessionOwner, now int64) bool {
	held := make(map[string]int) // sessions of consumers, by principal
	for _, s := range c.byID {
		if !s.owner.isFollower() {
			held[s.owner.principal]++
		}
	}
	var idle, small, surplus *fetchSession
	for _, s := range c.byID {
		if s.owner.isFollower() && !owner.isFollower() {
			continue
		}
		if now-s.usedAt > evictionAge && (idle == nil || s.usedAt < idle.usedAt) {
			idle = s
		}
		lead := held[s.owner.principal] - held[owner.principal]
		isOutgrown := now-s.createdAt > evictionAge && s.size < size && (owner.isFollower() || lead >= 0)
		isOutranked := owner.isFollower() && !s.owner.isFollower()
		if (isOutgrown || isOutranked) && (small == nil || s.size < small.size) {
			small = s
		}
		isSurplus := !s.owner.isFollower() && lead > 1
		if isSurplus && (surplus == nil || held[s.owner.principal] > held[surplus.owner.principal]) {
			surplus = s
		}
	}
	victim := cmp.Or(idle, small, surplus)
	if victim == nil {
		return false
	}
	c.evictions++
	c.removeLocked(victim)
	return true
}

// acquire validates an incremental request against its session, advances the epoch and marks the
// session busy until release.
func (c *fetchSessionCache) acquire(
	id, epoch int32, replica ident.BrokerID, usesTopicIDs bool, now int64,
) (*fetchSession, errcode.Code) {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.byID[id]
	switch {
	case s == nil || max(s.owner.replica, ident.NoBroker) != max(replica, ident.NoBroker):
		return nil, errcode.FetchSessionIDNotFound
	case s.usesTopicIDs != usesTopicIDs:
		return nil, errcode.FetchSessionTopicIDError
	case s.epoch != epoch || s.busy:
		return nil, errcode.InvalidFetchSessionEpoch
	}
	s.busy, s.usedAt = true, now
	s.epoch++
	if s.epoch < 0 {
		s.epoch = 1
	}
	return s, errcode.None
}

// release ends the session's current request. If the session was removed in the meantime, it
// unregisters the watches.
func (s *fetchSession) release() {
	s.cache.mu.Lock()
	defer s.cache.mu.Unlock()
	s.busy, s.size = false, len(s.partitions.order)
	if s.removed {
		s.partitions.unwatch()
	}
}

// close removes the session if it exists.
func (c *fetchSessionCache) close(id int32) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if s := c.byID[id]; s != nil {
		c.removeLocked(s)
	}
}

func (c *fetchSessionCache) removeLocked(s *fetchSession) {
	delete(c.byID, s.id)
	s.removed = true
	if !s.busy {
		s.partitions.unwatch()
	}
}

// FetchSessions returns the number of fetch sessions, the total number of partitions in them, and
// the number of evictions since startup.
func (h *Handlers) FetchSessions() (count, partitions int, evictions int64) {
	t := h.sessions
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, s := range t.byID {
		partitions += s.size
	}
	return len(t.byID), partitions, t.evictions
}

var _ server.Router = (*Handlers)(nil)
