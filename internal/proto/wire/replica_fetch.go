package wire

import (
	"encoding/binary"
	"fmt"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
)

// ReplicaFetchVersion is the version of the Fetch requests that followers send.
const ReplicaFetchVersion = 18

// ReplicaFetch is a follower's Fetch request. Neighboring partitions of one topic share an entry in
// the encoding, so the order of the partitions is kept.
type ReplicaFetch struct {
	Replica                       ident.BrokerID
	ReplicaEpoch                  ident.BrokerEpoch
	MaxWaitMs, MinBytes, MaxBytes int32
	SessionID, SessionEpoch       int32
	Partitions                    []ReplicaFetchPartition
	Forgotten                     []ReplicaFetchPartition // only Topic and Index are sent
}

// ReplicaFetchPartition is one partition of a ReplicaFetch. FetchPartition holds the partition's
// fields of Kafka's Fetch request, of which DirectoryID is not sent.
type ReplicaFetchPartition struct {
	Topic ident.TopicID
	FetchPartition
}

// AppendTo appends the request body to dst.
func (f *ReplicaFetch) AppendTo(dst []byte) []byte {
	a := appender{buf: dst, version: ReplicaFetchVersion, flexible: true}
	a.int32(f.MaxWaitMs)
	a.int32(f.MinBytes)
	a.int32(f.MaxBytes)
	a.buf = append(a.buf, 0) // read_uncommitted
	a.int32(f.SessionID)
	a.int32(f.SessionEpoch)
	a.fetchTopics(f.Partitions, true /* positions */)
	a.fetchTopics(f.Forgotten, false /* positions */)
	a.string("") // rack
	a.tagCount(1)
	a.tag(1, 4+8+1 /* bytes */) // ReplicaState: the ID, the epoch and no tags
	a.int32(int32(f.Replica))
	a.int64(int64(f.ReplicaEpoch))
	a.tagCount(0)
	return a.buf
}

// fetchTopics writes the partitions grouped by topic, with or without their fetch positions.
func (a *appender) fetchTopics(all []ReplicaFetchPartition, positions bool) {
	topics := 0
	for rest := all; len(rest) > 0; rest = rest[sameTopicLen(rest):] {
		topics++
	}
	a.count(topics)
	for len(all) > 0 {
		n := sameTopicLen(all)
		a.uuid(all[0].Topic)
		a.count(n)
		for i := range n {
			a.int32(all[i].Index)
			if positions {
				a.fetchPosition(&all[i].FetchPartition)
			}
		}
		a.tagCount(0)
		all = all[n:]
	}
}

// sameTopicLen returns how many partitions at the start of all belong to one topic.
func sameTopicLen(all []ReplicaFetchPartition) int {
	n := 1
	for n < len(all) && all[n].Topic == all[0].Topic {
		n++
	}
	return n
}

func (a *appender) fetchPosition(p *FetchPartition) {
	a.int32(int32(p.LeaderEpoch))
	a.int64(int64(p.Offset))
	a.int32(int32(p.LastFetchedEpoch))
	a.int64(int64(p.LogStart))
	a.int32(p.MaxBytes)
	a.tagCount(1)
	a.tag(1, 8 /* bytes */) // HighWatermark
	a.int64(int64(p.HighWatermark))
}

// ReplicaFetchResponse is the response to a ReplicaFetch, without the fields that only consumers
// use.
type ReplicaFetchResponse struct {
	Code       errcode.Code
	SessionID  int32
	Partitions []FetchedPartition
}

// FetchedPartition is the result for one partition. CompactionRemovals describes the tombstones and
// markers that compaction has removed from the leader's log. It is a Moldau extension, which
// travels in the tagged field removalsTag.
type FetchedPartition struct {
	Topic                   ident.TopicID
	Index                   int32
	Code                    errcode.Code
	HighWatermark, LogStart moldau.Offset
	Diverging               EpochEndOffset // EndOffset is -1 if the logs do not diverge
	CompactionRemovals      CompactionRemovals
	Written                 moldau.Timestamp // 0 if the records are new; see WrittenTag
	Tombstones              []byte           // see TombstonesTag
	Records                 []byte
}

// Parse decodes a response body into resp, reusing the capacity of resp.Partitions. The records
// alias body. It returns ErrMalformed for an invalid body.
func (resp *ReplicaFetchResponse) Parse(body []byte) error {
	r := reader{src: body, flexible: true}
	r.int32() // throttle time
	resp.Code = errcode.Code(r.int16())
	resp.SessionID = r.int32()
	resp.Partitions = resp.Partitions[:0]
	for topics := r.arrayLen(false /* nullable */); topics > 0 && r.ok(); topics-- {
		topic := r.uuid()
		for n := r.arrayLen(false /* nullable */); n > 0 && r.ok(); n-- {
			resp.Partitions = append(resp.Partitions, readFetchedPartition(&r, topic))
		}
		r.skipTags()
	}
	r.skipTags()
	if !r.ok() {
		return fmt.Errorf("%w: %s response: at byte %d of the body: %s", ErrMalformed, Fetch, r.pos, r.failure)
	}
	return nil
}

func readFetchedPartition(r *reader, topic ident.TopicID) FetchedPartition {
	p := FetchedPartition{
		Topic:         topic,
		Index:         r.int32(),
		Code:          errcode.Code(r.int16()),
		HighWatermark: moldau.Offset(r.int64()),
	}
	r.int64() // last stable offset
	p.LogStart = moldau.Offset(r.int64())
	p.Diverging = EpochEndOffset{Epoch: ident.NoEpoch, EndOffset: -1}
	for n := r.arrayLen(true /* nullable */); n > 0 && r.ok(); n-- { // aborted transactions
		r.advance(8 + 8) // the producer ID and the first offset
		r.skipTags()
	}
	r.int32() // preferred read replica
	p.Records = r.nullableBytes()
	for n := r.tagCount(); n > 0 && r.ok(); n-- {
		tag, outer := r.openTag()
		switch tag {
		case divergingEpochTag:
			p.Diverging = EpochEndOffset{ident.LeaderEpoch(r.int32()), moldau.Offset(r.int64())}
			r.skipTags()
		case removalsTag:
			p.CompactionRemovals = CompactionRemovals{
				Count: r.int64(),                // changes with every removal
				End:   moldau.Offset(r.int64()), // none was removed at or above it
			}
		case WrittenTag:
			p.Written = moldau.Timestamp(r.int64())
		case TombstonesTag:
			p.Tombstones = r.src[r.pos:] // openTag has limited the reader to the field
		}
		r.closeTag(outer, tag == divergingEpochTag || tag == removalsTag || tag == WrittenTag /* known */)
	}
	return p
}

// WakeFetchRequest identifies the Fetch request that a [WakeFetch] completes. WakeFetch is Moldau's
// own request, with which a follower ends the wait of its Fetch so that it can send the next one.
type WakeFetchRequest struct{ SessionID, SessionEpoch int32 }

// AppendTo appends the request body to dst.
func (r WakeFetchRequest) AppendTo(dst []byte) []byte {
	return binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint32(dst, uint32(r.SessionID)),
		uint32(r.SessionEpoch))
}

// ParseWakeFetch decodes a request body. It returns ErrMalformed if the body is too short.
func ParseWakeFetch(body []byte) (WakeFetchRequest, error) {
	r := reader{src: body}
	q := WakeFetchRequest{r.int32(), r.int32()}
	if !r.ok() {
		return q, fmt.Errorf("%w: %s: %s", ErrMalformed, WakeFetch, r.failure)
	}
	return q, nil
}

// VerifyLogRequest names the records that a [VerifyLog] asks the leader to check: those that a
// fetch of MaxBytes at Offset returns. VerifyLog is Moldau's own request, which a follower sends
// after it has received corrupt records.
type VerifyLogRequest struct {
	Topic    ident.TopicID
	Index    int32
	Offset   moldau.Offset
	MaxBytes int32
}

// AppendTo appends the request body to dst.
func (r VerifyLogRequest) AppendTo(dst []byte) []byte {
	a := appender{buf: dst}
	a.uuid(r.Topic)
	a.int32(r.Index)
	a.int64(int64(r.Offset))
	a.int32(r.MaxBytes)
	return a.buf
}

// ParseVerifyLog decodes a request body. It returns ErrMalformed if the body is too short.
func ParseVerifyLog(body []byte) (VerifyLogRequest, error) {
	r := reader{src: body}
	q := VerifyLogRequest{Topic: r.uuid(), Index: r.int32(), Offset: moldau.Offset(r.int64()), MaxBytes: r.int32()}
	if !r.ok() {
		return q, fmt.Errorf("%w: %s: %s", ErrMalformed, VerifyLog, r.failure)
	}
	return q, nil
}
