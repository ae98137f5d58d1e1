package wire

import (
	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/must"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
)

// Splice marks record data that is omitted from a FetchResponse buffer: Len bytes (Len > 0) must be
// sent before the byte at position At.
type Splice struct{ At, Len int }

// AbortedTransaction identifies records that read_committed consumers skip: those of the producer
// from FirstOffset to its abort marker.
type AbortedTransaction struct {
	ProducerID  ident.ProducerID
	FirstOffset moldau.Offset
}

// EpochEndOffset is a leader epoch and the offset at which it ends.
type EpochEndOffset struct {
	Epoch     ident.LeaderEpoch
	EndOffset moldau.Offset
}

// FetchResult is the response for one partition, without its records. Fields that the version lacks
// are not encoded.
type FetchResult struct {
	Index         int32
	Code          errcode.Code
	HighWatermark moldau.Offset
	// LastStable is set for both isolation levels. LogStart is encoded since v5. Both are -1
	// on error.
	LastStable moldau.Offset
	LogStart   moldau.Offset
	// Aborted is nil for read_uncommitted and non-nil for read_committed.
	Aborted []AbortedTransaction
	// PreferredReplica is NoBroker, or the replica to fetch from instead; the result then has no
	// records (v11+, KIP-392).
	PreferredReplica ident.BrokerID

	// The remaining fields are optional tagged fields of v12 and later.
	Diverging          *EpochEndOffset    // where the fetcher's log diverges from the leader's (KIP-595)
	Leader             *CurrentLeader     // the leader to retry with
	Snapshot           *EpochEndOffset    // the metadata snapshot to fetch instead
	CompactionRemovals CompactionRemovals // a Moldau extension for followers; omitted if it is zero
	Written            moldau.Timestamp   // likewise; see WrittenTag
	Tombstones         []byte             // likewise; see TombstonesTag
}

// CompactionRemovals describes the tombstones and markers that compaction has removed from the
// leader's log. A follower that has not fetched a removed tombstone or marker would
// never apply it, so it may have to copy the log again.
type CompactionRemovals struct {
	Count int64         // changes with every removal
	End   moldau.Offset // none was removed at or above this offset
}

// The tags of the optional fields of a FetchResult.
const (
	divergingEpochTag = 0
	currentLeaderTag  = 1
	snapshotIDTag     = 2
)

// FetchResponse encodes a Fetch response body incrementally and omits the record data. Splices
// lists the positions of that data in ascending order, so that the server can send it directly from
// the segment files.
//
//	w.Begin(dst, version, throttle, code, session, topics)
//	for each topic: w.Topic(name, id, partitions), then w.Partition for each partition
//	w.End(endpoints)
//
// The caller must write exactly as many topics and partitions as it declared; a mismatch fails an
// assertion. A FetchResponse can be reused and keeps the capacity of Splices.
type FetchResponse struct {
	Splices []Splice
	// Omitted is the total length of Splices, in bytes.
	Omitted int

	appender // encodes the primitives of the protocol
	nesting  // counts the topics and partitions that are declared but not yet written
}

// Begin starts a response with the given number of topics at the end of dst. version must be in
// FetchVersions. code and session are encoded since v7.
func (r *FetchResponse) Begin(dst []byte, version int16, throttleMs int32, code errcode.Code, session int32,
	topics int) {
	must.True(FetchVersions.Contains(version), "unsupported Fetch response version %d", version)
	r.appender = appender{buf: dst, version: version, flexible: Fetch.Flexible(version)}
	r.nesting = nesting{topics: topics}
	r.Splices = r.Splices[:0]
	r.Omitted = 0
	if version >= 1 {
		r.int32(throttleMs)
	}
	if version >= 7 {
		r.int16(int16(code))
		r.int32(session)
	}
	r.count(topics)
}

// Topic starts the next topic and declares its number of partitions. It encodes name up to v12 and
// id since v13.
func (r *FetchResponse) Topic(name []byte, id ident.TopicID, partitions int) {
	r.beginTopic(&r.appender, r.version >= 13 /* byID */, name, id, partitions)
}

// Partition appends the next partition's result, with a splice for recordBytes bytes of record
// data.
func (r *FetchResponse) Partition(p FetchResult, recordBytes int) {
	r.int32(p.Index)
	r.int16(int16(p.Code))
	r.int64(int64(p.HighWatermark))
	if r.version >= FetchBatchesVersion {
		r.int64(int64(p.LastStable))
		if r.version >= 5 {
			r.int64(int64(p.LogStart))
		}
		r.aborted(p.Aborted)
	}
	if r.version >= 11 {
		r.int32(int32(p.PreferredReplica))
	}
	r.count(recordBytes)
	if recordBytes > 0 {
		r.Splices = append(r.Splices, Splice{At: len(r.buf), Len: recordBytes})
		r.Omitted += recordBytes
	}
	if r.flexible {
		r.partitionTags(&p)
	}
	r.endPartition(&r.appender)
}

func (r *FetchResponse) aborted(list []AbortedTransaction) {
	if list == nil {
		r.count(-1) // a null array
		return
	}
	r.count(len(list))
	for _, t := range list {
		r.int64(int64(t.ProducerID))
		r.int64(int64(t.FirstOffset))
		r.tagCount(0)
	}
}

func (r *FetchResponse) partitionTags(p *FetchResult) {
	n := 0
	hasRemovals := p.CompactionRemovals != (CompactionRemovals{})
	for _, set := range [...]bool{
		p.Diverging != nil, p.Leader != nil, p.Snapshot != nil, hasRemovals, p.Written != 0, p.Tombstones != nil,
	} {
		if set {
			n++
		}
	}
	r.tagCount(n)
	// The size of a field is the sum of its integers, plus one byte if it ends with a count of
	// tags.
	if d := p.Diverging; d != nil {
		r.tag(divergingEpochTag, 4+8+1)
		r.int32(int32(d.Epoch))
		r.int64(int64(d.EndOffset))
		r.tagCount(0)
	}
	if p.Leader != nil {
		r.leader(currentLeaderTag, *p.Leader)
	}
	if s := p.Snapshot; s != nil {
		r.tag(snapshotIDTag, 8+4+1)
		r.int64(int64(s.EndOffset))
		r.int32(int32(s.Epoch))
		r.tagCount(0)
	}
	if hasRemovals {
		r.tag(removalsTag, 8+8)
		r.int64(p.CompactionRemovals.Count)
		r.int64(int64(p.CompactionRemovals.End))
	}
	if p.Written != 0 {
		r.tag(WrittenTag, 8)
		r.int64(int64(p.Written))
	}
	if p.Tombstones != nil {
		r.tag(TombstonesTag, len(p.Tombstones))
		r.buf = append(r.buf, p.Tombstones...)
	}
}

// End finishes the response and returns the buffer, which excludes the spliced data. nodes are the
// endpoints of the leaders named in the results, and are encoded since v16.
func (r *FetchResponse) End(nodes []NodeEndpoint) []byte {
	must.True(r.topics == 0 && r.partitions == 0, "a Fetch response lacks %d topics and %d partitions", r.topics,
		r.partitions)
	r.endpoints(r.version >= 16 /* supported */, nodes)
	return r.buf
}
