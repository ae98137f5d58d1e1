package mirrorfetcher

import (
	"cmp"
	"math"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/wire"
)

// position is what a fetch asks of one partition.
type position struct {
	name   moldau.TopicPartition
	route  route // the topic ID, leader and leader epoch in the source cluster
	offset moldau.Offset
}

// session is the mirror's side of a fetch session (KIP-227) with one broker of the source. A request names
// only the partitions whose position has changed, and a response only those that have news. The zero value
// asks for a new session.
type session struct {
	id, epoch  int32
	usesNames  bool // the requests name their topics, because the source has no topic IDs
	entries    map[moldau.TopicPartition]*sessionEntry
	topicNames map[ident.TopicID]string
	requests   int // counts them, to find the entries that a request no longer wants
}

// sessionEntry is a partition that the source has in the session.
type sessionEntry struct {
	position
	wantedBy int // the last request that wanted the partition
	// idle is the result if a response omits the partition: the last known offsets and no records.
	// It is nil before the first response and after an error.
	idle *kmsg.FetchResponseTopicPartition
	// news is the partition's part of the last response, or nil.
	news *kmsg.FetchResponseTopicPartition
}

// namedFetch is a Fetch request that is limited to version 12, the last that has topic names
// instead of IDs.
type namedFetch struct{ *kmsg.FetchRequest }

func (namedFetch) MaxVersion() int16 { return 12 }

// fetchOf returns the fields of a request that a session has built.
func fetchOf(req kmsg.Request) *kmsg.FetchRequest {
	if named, ok := req.(namedFetch); ok {
		return named.FetchRequest
	}
	return req.(*kmsg.FetchRequest)
}

// reset makes the next request a full one, which also closes the old session.
func (s *session) reset() { s.epoch = 0 }

// isIncremental reports whether the next request, or the one in flight, relies on the source's session.
func (s *session) isIncremental() bool { return s.epoch != 0 }

// request returns the next request, without its size limit. The caller must then call either
// advance or reset.
func (s *session) request(positions []position) kmsg.Request {
	usesNames := slices.ContainsFunc(positions, func(p position) bool { return p.route.topicID.IsZero() })
	if usesNames != s.usesNames || slices.ContainsFunc(positions, s.changesTopicID) {
		s.reset()
	}
	if !s.isIncremental() {
		s.usesNames = usesNames
		s.entries = make(map[moldau.TopicPartition]*sessionEntry, len(positions))
		s.topicNames = map[ident.TopicID]string{}
	}
	req := kmsg.NewPtrFetchRequest()
	req.ReplicaID = -1 // a consumer
	req.MaxWaitMillis = int32(fetchWait.Milliseconds())
	req.MinBytes = 1
	req.UnknownTags.Set(wire.WrittenTag, nil)
	req.SessionID = s.id
	req.SessionEpoch = s.epoch
	s.requests++
	for _, p := range positions {
		if s.want(p) {
			addPartition(req, p)
		}
	}
	if len(s.entries) > len(positions) {
		s.forgetUnwanted(req)
	}
	if usesNames {
		return namedFetch{req}
	}
	return req
}

func (s *session) changesTopicID(p position) bool {
	e := s.entries[p.name]
	return e != nil && e.route.topicID != p.route.topicID
}

// want keeps or adds a partition in the session, and reports whether the request must list it.
func (s *session) want(p position) bool {
	e := s.entries[p.name]
	if e == nil {
		e = &sessionEntry{}
		s.entries[p.name] = e
		s.topicNames[p.route.topicID] = p.name.Topic
	}
	// After an error, or records that were not appended, the source must look at the partition again.
	isRepeated := e.news != nil && (e.news.ErrorCode != 0 || len(e.news.RecordBatches) > 0)
	isNamed := e.position != p || isRepeated
	e.position = p
	e.wantedBy = s.requests
	e.news = nil
	return isNamed
}

// addPartition appends p to req. It keeps the order of the partitions, because the source fills its
// response in that order. A topic may therefore occur several times.
func addPartition(req *kmsg.FetchRequest, p position) {
	if n := len(req.Topics); n == 0 || req.Topics[n-1].Topic != p.name.Topic {
		req.Topics = append(req.Topics, kmsg.FetchRequestTopic{Topic: p.name.Topic, TopicID: p.route.topicID})
	}
	wanted := kmsg.NewFetchRequestTopicPartition()
	wanted.Partition = p.name.Partition
	wanted.CurrentLeaderEpoch = int32(p.route.epoch)
	wanted.FetchOffset = int64(p.offset)
	wanted.PartitionMaxBytes = partitionBytes
	topic := &req.Topics[len(req.Topics)-1]
	topic.Partitions = append(topic.Partitions, wanted)
}

func (s *session) forgetUnwanted(req *kmsg.FetchRequest) {
	for name, e := range s.entries {
		if e.wantedBy == s.requests {
			continue
		}
		req.ForgottenTopics = append(req.ForgottenTopics, kmsg.FetchRequestForgottenTopic{
			Topic:      name.Topic,
			TopicID:    e.route.topicID,
			Partitions: []int32{name.Partition},
		})
		delete(s.entries, name)
	}
}

// advance takes in a response that has no top-level error.
func (s *session) advance(resp *kmsg.FetchResponse) {
	s.id = resp.SessionID
	s.epoch = s.epoch%math.MaxInt32 + 1 // wraps to 1, because 0 asks for a new session
	if s.id == 0 {                      // the source keeps no session
		s.reset()
	}
	for _, t := range resp.Topics {
		topic := cmp.Or(t.Topic, s.topicNames[t.TopicID])
		for i, p := range t.Partitions {
			if e := s.entries[moldau.TopicPartition{Topic: topic, Partition: p.Partition}]; e != nil {
				e.setNews(&t.Partitions[i])
			}
		}
	}
}

func (e *sessionEntry) setNews(p *kmsg.FetchResponseTopicPartition) {
	e.news = p
	e.idle = nil
	if p.ErrorCode == 0 {
		e.idle = &kmsg.FetchResponseTopicPartition{HighWatermark: p.HighWatermark, LogStartOffset: p.LogStartOffset}
	}
}

// result returns what the last response says about a partition of the request, or nil if it says nothing.
func (s *session) result(name moldau.TopicPartition) *kmsg.FetchResponseTopicPartition {
	e := s.entries[name]
	return cmp.Or(e.news, e.idle)
}
