package api

import (
	"bytes"
	"slices"
	"sync"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/node/partition"
	"github.com/moldau/moldau/internal/node/server"
	"github.com/moldau/moldau/internal/proto/wire"
)

// cachedPartition is one partition of a fetch: what the client asks of it, and what it has been told.
type cachedPartition struct {
	wire.FetchPartition
	name    []byte // as the client named the topic, empty from v13 on
	id      moldau.TopicID
	topicID moldau.TopicID // of the topic that was found, which may have been asked for by name
	topic   string

	part  *partition.Partition // nil while unresolved
	watch *partition.Watch

	sentHighWatermark, sentLogStart moldau.Offset
}

// normalizeEpochs makes every negative epoch the one that means none, as Kafka takes them in a Fetch.
func normalizeEpochs(p wire.FetchPartition) wire.FetchPartition {
	p.LeaderEpoch = max(p.LeaderEpoch, moldau.NoEpoch)
	p.LastFetchedEpoch = max(p.LastFetchedEpoch, moldau.NoEpoch)
	return p
}

func (e *cachedPartition) sameTopic(o *cachedPartition) bool {
	return e.id == o.id && bytes.Equal(e.name, o.name)
}

// recordSent notes what the client knows after this response. After an error it knows nothing, so that the partition is named
// again once it is well (W-41).
func (e *cachedPartition) recordSent(res *partition.ReadResult) {
	e.sentHighWatermark, e.sentLogStart = res.HighWatermark, res.LogStartOffset
	if res.Code != moldau.None {
		e.sentHighWatermark, e.sentLogStart = -1, -1
	}
}

// fetchPartitions is the partitions of a fetch, and the list of those with news.
type fetchPartitions struct {
	ready    partition.ReadyList
	byKey    map[fetchPartitionKey]*cachedPartition // nil for a sessionless fetch
	order    []*cachedPartition
	watching bool // watched
}

type fetchPartitionKey struct {
	name  string
	id    moldau.TopicID
	index int32
}

func newFetchPartitions() *fetchPartitions { return &fetchPartitions{} }

func (s *fetchPartitions) add(t wire.FetchTopic, p wire.FetchPartition) *cachedPartition {
	e := &cachedPartition{FetchPartition: normalizeEpochs(p), name: bytes.Clone(t.Name), id: t.ID, sentHighWatermark: -1, sentLogStart: -1}
	e.watch = partition.NewWatch(&s.ready, e)
	s.order = append(s.order, e)
	return e
}

// watch registers every partition that was found; what happens from now on marks the list.
func (s *fetchPartitions) watch() {
	if s.watching {
		return
	}
	s.watching = true
	for _, e := range s.order {
		if e.part != nil {
			e.part.Watch(e.watch)
		}
	}
}

func (s *fetchPartitions) unwatch() {
	if !s.watching {
		return
	}
	s.watching = false
	for _, e := range s.order {
		if e.part != nil {
			e.part.Unwatch(e.watch)
		}
	}
}

// resolveFetchPartition finds the partition behind an entry, again where it is gone meanwhile.
func (b *Broker) resolveFetchPartition(f *fetchOp, e *cachedPartition) (*partition.Partition, moldau.Code) {
	if e.part != nil && !e.part.IsGone() {
		if !b.canRead(f, e.topic) {
			return nil, moldau.TopicAuthorizationFailed
		}
		return e.part, moldau.None
	}
	if e.part != nil {
		e.part.Unwatch(e.watch)
		e.part = nil
	}
	im := b.Metadata.Image()
	topic, code := b.resolveFetchTopic(im, f, e)
	if code != moldau.None {
		return nil, code
	}
	p, code := b.leaderPartition(topic, e.Index)
	if code != moldau.None {
		return nil, code
	}
	e.topicID, e.topic = topic.ID, topic.Name
	if f.replica >= 0 && !slices.Contains(topic.Partitions[e.Index].Replicas, f.replica) {
		if e.LeaderEpoch < 0 {
			return nil, moldau.NotLeaderOrFollower
		}
		return nil, moldau.UnknownLeaderEpoch // the epoch is right: this broker may not have heard yet of the assignment
	}
	e.part = p
	if f.partitions.watching {
		p.Watch(e.watch)
	}
	return p, moldau.None
}

// resolveFetchTopic finds the topic of an entry (W-43).
func (b *Broker) resolveFetchTopic(im *metadata.Image, f *fetchOp, e *cachedPartition) (*metadata.Topic, moldau.Code) {
	if f.version >= 13 {
		topic := im.TopicByID(e.id)
		switch {
		case topic == nil:
			return nil, e.missingTopicCode(im)
		case !b.canRead(f, topic.Name):
			return nil, moldau.TopicAuthorizationFailed
		}
		return topic, moldau.None
	}
	if !b.canRead(f, string(e.name)) {
		return nil, moldau.TopicAuthorizationFailed
	}
	return im.Topic(string(e.name)), moldau.None
}

// missingTopicCode says why the id of an entry does not resolve: it never did, or its topic was deleted, or made anew.
func (e *cachedPartition) missingTopicCode(im *metadata.Image) moldau.Code {
	switch {
	case e.topic == "":
		return moldau.UnknownTopicID
	case im.Topic(e.topic) == nil:
		return moldau.UnknownTopicOrPartition
	}
	return moldau.InconsistentTopicID
}

func (b *Broker) canRead(f *fetchOp, topic string) bool {
	return f.replica >= 0 || b.Authorizer.Allowed(access.Action{
		Principal: f.caller.Principal, Host: f.caller.Remote, Listener: f.caller.Listener.Name,
		Operation: access.Read, Resource: access.Topic, Name: topic,
	})
}

// fetchSession is a fetch session (KIP-227): the partitions of a client that asks again and again, kept here so that neither
// request nor response names what has not changed.
type fetchSession struct {
	id           int32
	usesTopicIDs bool // made with topic ids (v13 on)
	partitions   *fetchPartitions
	cache        *fetchSessionCache

	// Guarded by table.mu.
	epoch     int32 // that the next request must bear
	busy      bool  // a request is under way
	removed   bool  // closed or evicted while one was
	usedAt    int64 // Unix nanoseconds
	createdAt int64
	replica   bool
}

// fetchSessionCache is the table of fetch sessions, bounded by max.incremental.fetch.session.cache.slots.
type fetchSessionCache struct {
	slots int
	mu    sync.Mutex
	byID  map[int32]*fetchSession
	// Evictions counts sessions that had to make room.
	evictions int64
}

func newFetchSessionCache(slots int) *fetchSessionCache {
	return &fetchSessionCache{slots: slots, byID: make(map[int32]*fetchSession)}
}

// evictionAge is how long a session must have been idle, or been there, before another may take its place (W-42), in
// nanoseconds.
const evictionAge = int64(2 * time.Minute)

// attachSession finds or makes the session that a request belongs to, and applies the request to it (W-40).
func (f *fetchOp) attachSession(req wire.FetchRequest) moldau.Code {
	cache := f.b.sessions
	if req.SessionEpoch != 0 && req.SessionEpoch != -1 { // any other is that of a session, negative ones too
		return f.resumeSession(cache, req)
	}
	if req.SessionID != 0 {
		cache.close(req.SessionID)
	}
	f.full = true
	f.partitions = newFetchPartitions()
	for t := range req.Topics() {
		for p := range t.Partitions() {
			f.partitions.add(t, p)
		}
	}
	if req.SessionEpoch == -1 || f.version < 7 || len(f.partitions.order) == 0 {
		f.resolveAll()
		return moldau.None
	}
	f.session = cache.create(f.b.Env.Rand, f.partitions, f.version >= 13, f.replica >= 0, f.arrived.UnixNano())
	if f.session == nil {
		f.resolveAll()
		return moldau.None
	}
	f.partitions.watching = true
	f.partitions.byKey = make(map[fetchPartitionKey]*cachedPartition, len(f.partitions.order))
	kept := f.partitions.order[:0]
	for _, e := range f.partitions.order {
		k := fetchPartitionKey{string(e.name), e.id, e.Index}
		if f.partitions.byKey[k] == nil {
			f.partitions.byKey[k] = e
			kept = append(kept, e)
		}
	}
	f.partitions.order = kept
	f.resolveAll()
	return moldau.None
}

// resolveAll finds the partitions, so that they can be watched. Those that are not there answer for themselves when read.
func (f *fetchOp) resolveAll() {
	for _, e := range f.partitions.order {
		_, _ = f.b.resolveFetchPartition(f, e)
	}
}

// resumeSession continues a session with an incremental request.
func (f *fetchOp) resumeSession(cache *fetchSessionCache, req wire.FetchRequest) moldau.Code {
	s, code := cache.acquire(req.SessionID, req.SessionEpoch, f.version >= 13, f.arrived.UnixNano())
	if code != moldau.None {
		return code
	}
	f.session, f.partitions = s, s.partitions
	for t := range req.Topics() {
		for p := range t.Partitions() {
			k := fetchPartitionKey{string(t.Name), t.ID, p.Index}
			e := s.partitions.byKey[k]
			if e == nil {
				e = s.partitions.add(t, p)
				s.partitions.byKey[k] = e
				_, _ = f.b.resolveFetchPartition(f, e)
			}
			e.FetchPartition = normalizeEpochs(p)
			e.watch.Mark(0)
		}
	}
	if req.ForgottenCount > 0 {
		s.forget(req)
	}
	if len(s.partitions.order) == 0 { // W-44
		cache.close(s.id)
		f.session, f.full = nil, true
	}
	return moldau.None
}

func (s *fetchSession) forget(req wire.FetchRequest) {
	for t := range req.Forgotten() {
		for index := range t.Partitions() {
			k := fetchPartitionKey{string(t.Name), t.ID, index}
			e := s.partitions.byKey[k] // one that is not in the session is no error
			if e == nil {
				continue
			}
			delete(s.partitions.byKey, k)
			if e.part != nil {
				e.part.Unwatch(e.watch)
			}
			s.partitions.order = slices.DeleteFunc(s.partitions.order, func(o *cachedPartition) bool { return o == e })
			s.partitions.ready.Remove(e.watch)
		}
	}
}

// create makes a session, or returns nil where there is no slot and none can be freed.
func (t *fetchSessionCache) create(random func([]byte), set *fetchPartitions, usesTopicIDs, replica bool, now int64) *fetchSession {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.byID) >= t.slots && !t.evictLocked(len(set.order), replica, now) {
		return nil
	}
	s := &fetchSession{usesTopicIDs: usesTopicIDs, partitions: set, cache: t, epoch: 1, busy: true, usedAt: now, createdAt: now, replica: replica}
	for s.id == 0 || t.byID[s.id] != nil {
		var raw [4]byte
		random(raw[:])
		s.id = int32(raw[0])<<23 | int32(raw[1])<<15 | int32(raw[2])<<7 | int32(raw[3])>>1
	}
	t.byID[s.id] = s
	return s
}

// evictLocked frees a slot: a session idle for long, else an older and smaller one; those of followers last.
func (t *fetchSessionCache) evictLocked(size int, replica bool, now int64) bool {
	var idle, small *fetchSession
	for _, s := range t.byID {
		if s.replica && !replica {
			continue
		}
		if now-s.usedAt > evictionAge && (idle == nil || s.usedAt < idle.usedAt) {
			idle = s
		}
		if now-s.createdAt > evictionAge && len(s.partitions.order) < size && (small == nil || len(s.partitions.order) < len(small.partitions.order)) {
			small = s
		}
	}
	victim := idle
	if victim == nil {
		victim = small
	}
	if victim == nil {
		return false
	}
	t.evictions++
	t.removeLocked(victim)
	return true
}

// acquire begins a request of a session.
func (t *fetchSessionCache) acquire(id, epoch int32, usesTopicIDs bool, now int64) (*fetchSession, moldau.Code) {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.byID[id]
	switch {
	case s == nil:
		return nil, moldau.FetchSessionIDNotFound
	case s.usesTopicIDs != usesTopicIDs:
		return nil, moldau.FetchSessionTopicIDError
	case s.epoch != epoch || s.busy:
		return nil, moldau.InvalidFetchSessionEpoch
	}
	s.busy, s.usedAt = true, now
	if s.epoch++; s.epoch < 0 {
		s.epoch = 1
	}
	return s, moldau.None
}

// release ends a request of the session.
func (s *fetchSession) release() {
	s.cache.mu.Lock()
	defer s.cache.mu.Unlock()
	s.busy = false
	if s.removed {
		s.partitions.unwatch()
	}
}

// close ends a session; one that does not exist is none.
func (t *fetchSessionCache) close(id int32) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if s := t.byID[id]; s != nil {
		t.removeLocked(s)
	}
}

func (t *fetchSessionCache) removeLocked(s *fetchSession) {
	delete(t.byID, s.id)
	s.removed = true
	if !s.busy {
		s.partitions.unwatch()
	}
}

// FetchSessions is the number of fetch sessions, the partitions in them, and how many had to make room.
func (b *Broker) FetchSessions() (count, partitions int, evictions int64) {
	t := b.sessions
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, s := range t.byID {
		partitions += len(s.partitions.order)
	}
	return len(t.byID), partitions, t.evictions
}

var _ server.Router = (*Broker)(nil)
