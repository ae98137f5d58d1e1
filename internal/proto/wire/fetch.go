package wire

import (
	"fmt"
	"iter"
	"math"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/ident"
)

// FetchVersions is the version range that ParseFetch and FetchResponse support.
var FetchVersions = Range{0, 18}

// FetchRequest is a zero-copy view of a Fetch request body (key 1); its byte slices alias the
// frame. ParseFetch validates the whole body, so iteration cannot fail. Fields that the version
// lacks have Kafka's defaults. A known tagged field is read in every flexible version, even in one
// that is too early for it.
type FetchRequest struct {
	// ClusterID is set by metadata quorum fetches since v12, and is nil otherwise.
	ClusterID    []byte
	WantsWritten bool // see WrittenTag
	// Replica is the follower's ID, NoBroker for a consumer, or -2 for a debugging consumer.
	Replica      ident.BrokerID
	ReplicaEpoch ident.BrokerEpoch // v15+; -1 if unknown (KIP-903)
	MaxWaitMs    int32
	MinBytes     int32
	MaxBytes     int32
	Isolation    int8  // 0 read_uncommitted, 1 read_committed
	SessionID    int32 // 0 if the client has no fetch session
	SessionEpoch int32
	// TopicCount and ForgottenCount count topics. PartitionCount counts the partitions to fetch.
	TopicCount, ForgottenCount, PartitionCount int
	Rack                                       []byte // empty if unset (KIP-392)

	version           int16
	topics, forgotten []byte
}

// FetchTopic is one topic of a FetchRequest. Name is set up to v12, and ID since v13 (KIP-516).
type FetchTopic struct {
	Name           []byte
	ID             ident.TopicID
	PartitionCount int

	version    int16
	partitions []byte
}

// FetchPartition holds the fetch position and byte limit for one partition.
type FetchPartition struct {
	Index            int32
	LeaderEpoch      ident.LeaderEpoch // the sender's current leader epoch, or NoEpoch
	Offset           moldau.Offset
	LastFetchedEpoch ident.LeaderEpoch // of the record before Offset, or NoEpoch (KIP-595)
	LogStart         moldau.Offset     // of a follower; -1 from a consumer
	MaxBytes         int32
	DirectoryID      ident.DirectoryID // of a follower, v17+; otherwise zero (KIP-853)
	HighWatermark    moldau.Offset     // of a follower, v18+; MaxInt64 if unset (KIP-1166)
}

// ForgottenTopic lists partitions of a topic to remove from the fetch session.
type ForgottenTopic struct {
	Name           []byte
	ID             ident.TopicID
	PartitionCount int

	partitions []byte
}

// ParseFetch validates a Fetch request body and returns a view of it, without allocating. It
// returns ErrUnknownVersion for a version outside FetchVersions and ErrMalformed for an invalid
// body.
func ParseFetch(version int16, body []byte) (FetchRequest, error) {
	if !FetchVersions.Contains(version) {
		return FetchRequest{}, fmt.Errorf("%w: %s v%d, supported versions are %d to %d",
			ErrUnknownVersion, Fetch, version,
			FetchVersions.Min, FetchVersions.Max)
	}
	r := reader{src: body, flexible: Fetch.Flexible(version)}
	request := FetchRequest{version: version, Replica: ident.NoBroker, ReplicaEpoch: -1, SessionEpoch: -1}
	if version <= 14 { // later versions have it in a tagged field
		request.Replica = ident.BrokerID(r.int32())
	}
	request.MaxWaitMs = r.int32()
	request.MinBytes = r.int32()
	request.MaxBytes = math.MaxInt32
	if version >= 3 { // KIP-74
		request.MaxBytes = r.int32()
	}
	if version >= FetchBatchesVersion {
		request.Isolation = r.int8()
	}
	hasSessions := version >= 7 // KIP-227
	if hasSessions {
		request.SessionID, request.SessionEpoch = r.int32(), r.int32()
	}
	request.readTopics(&r)
	if hasSessions {
		request.readForgotten(&r)
	}
	if version >= 11 { // KIP-392
		request.Rack = r.string()
	}
	request.readTags(&r)
	if !r.ok() {
		return FetchRequest{}, fmt.Errorf("%w: %s v%d: at byte %d of the body: %s", ErrMalformed, Fetch, version, r.pos,
			r.failure)
	}
	return request, nil
}

func (f *FetchRequest) readTopics(r *reader) {
	f.TopicCount = r.arrayLen(false /* nullable */)
	from := r.pos
	for n := f.TopicCount; n > 0 && r.ok(); n-- {
		t := readFetchTopic(r, f.version)
		f.PartitionCount += t.PartitionCount
	}
	if r.ok() {
		f.topics = r.src[from:r.pos:r.pos]
	}
}

func (f *FetchRequest) readForgotten(r *reader) {
	f.ForgottenCount = r.arrayLen(false /* nullable */)
	from := r.pos
	for n := f.ForgottenCount; n > 0 && r.ok(); n-- {
		readForgottenTopic(r, f.version)
	}
	if r.ok() {
		f.forgotten = r.src[from:r.pos:r.pos]
	}
}

func (f *FetchRequest) readTags(r *reader) {
	for n := r.tagCount(); n > 0 && r.ok(); n-- {
		tag, outer := r.openTag() // limits the reader to the field until closeTag
		switch tag {
		case 0: // ClusterId
			f.ClusterID = r.nullableString()
		case 1: // ReplicaState
			f.Replica = ident.BrokerID(r.int32())
			f.ReplicaEpoch = ident.BrokerEpoch(r.int64())
			r.skipTags()
		case WrittenTag:
			f.WantsWritten = true
		}
		r.closeTag(outer, tag <= 1 /* known */)
	}
}

// readFetchTopic reads one topic and checks its partitions.
func readFetchTopic(r *reader, version int16) FetchTopic {
	t := FetchTopic{version: version}
	if version >= 13 { // topic IDs (KIP-516)
		t.ID = r.uuid()
	} else {
		t.Name = r.string()
	}
	t.PartitionCount = r.arrayLen(false /* nullable */)
	from := r.pos
	for n := t.PartitionCount; n > 0 && r.ok(); n-- {
		readFetchPartition(r, version)
	}
	if r.ok() {
		t.partitions = r.src[from:r.pos:r.pos]
	}
	r.skipTags()
	return t
}

func readFetchPartition(r *reader, version int16) FetchPartition {
	p := FetchPartition{
		Index:            r.int32(),
		LeaderEpoch:      ident.NoEpoch,
		LastFetchedEpoch: ident.NoEpoch,
		LogStart:         -1,
		HighWatermark:    math.MaxInt64,
	}
	if version >= 9 { // KIP-320
		p.LeaderEpoch = ident.LeaderEpoch(r.int32())
	}
	p.Offset = moldau.Offset(r.int64())
	if version >= 12 { // KIP-595
		p.LastFetchedEpoch = ident.LeaderEpoch(r.int32())
	}
	if version >= 5 { // KIP-107
		p.LogStart = moldau.Offset(r.int64())
	}
	p.MaxBytes = r.int32()
	for n := r.tagCount(); n > 0 && r.ok(); n-- {
		tag, outer := r.openTag() // limits the reader to the field until closeTag
		switch tag {
		case 0: // ReplicaDirectoryId
			p.DirectoryID = r.uuid()
		case 1: // HighWatermark
			p.HighWatermark = moldau.Offset(r.int64())
		}
		r.closeTag(outer, tag <= 1 /* known */)
	}
	return p
}

func readForgottenTopic(r *reader, version int16) ForgottenTopic {
	var t ForgottenTopic
	if version >= 13 { // topic IDs (KIP-516)
		t.ID = r.uuid()
	} else {
		t.Name = r.string()
	}
	t.PartitionCount = r.arrayLen(false /* nullable */)
	t.partitions = r.readBytes(4 * t.PartitionCount) // an int32 each
	r.skipTags()
	return t
}

// Topics yields the topics in request order, which is the order in which the byte limit applies. A
// topic may be repeated.
func (f *FetchRequest) Topics() iter.Seq[FetchTopic] {
	return decodeEach(f.topics, Fetch, f.version, readFetchTopic)
}

// Partitions yields the topic's partitions in request order. A partition may be repeated.
func (t FetchTopic) Partitions() iter.Seq[FetchPartition] {
	return decodeEach(t.partitions, Fetch, t.version, readFetchPartition)
}

// Forgotten yields the topics with partitions to remove from the session. A topic ID may be zero,
// which matches no topic in the session.
func (f *FetchRequest) Forgotten() iter.Seq[ForgottenTopic] {
	return decodeEach(f.forgotten, Fetch, f.version, readForgottenTopic)
}

// Partitions yields the indexes of the partitions to remove.
func (t ForgottenTopic) Partitions() iter.Seq[int32] {
	return func(yield func(int32) bool) {
		r := reader{src: t.partitions}
		for r.remaining() > 0 && yield(r.int32()) {
		}
	}
}
