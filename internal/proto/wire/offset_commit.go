package wire

import (
	"fmt"
	"iter"
	"reflect"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
)

// OffsetCommitVersions is what DecodeOffsetCommit knows.
var OffsetCommitVersions = Range{0, 10}

// OffsetCommitRequest is an OffsetCommit (key 8) with room for its answers. Every consumer sends it
// all the time, and so it is read in one pass, where Decode takes two. It keeps nothing of the
// frame.
type OffsetCommitRequest struct {
	Version     int16
	Generation  int32 // or the epoch of a member of the consumer protocol; -1: no member asks
	Group       string
	Member      string
	Instance    *string // of a static member, from version 7 on
	RetentionMs int64   // versions 2 to 4; -1: as the broker has it
	Topics      []OffsetCommitTopic
}

// OffsetCommitTopic is one topic of an OffsetCommitRequest. Up to version 9 it has a Name, from 10
// on an ID.
type OffsetCommitTopic struct {
	Name       string
	ID         moldau.TopicID
	Partitions []OffsetCommitPartition
}

// OffsetCommitPartition is the position of a group in one partition.
type OffsetCommitPartition struct {
	Index     int32
	Epoch     moldau.LeaderEpoch // NoEpoch before version 6
	Next      moldau.Offset      // the record that the group reads next
	Timestamp moldau.Timestamp   // of the commit, in version 1 only; otherwise NoTimestamp
	Metadata  string             // empty for null too
	Code      moldau.Code        // what the response tells of it
}

// DecodeOffsetCommit reads the body of a request of one of OffsetCommitVersions. budget is how many
// bytes its lists may take; its strings take no more than the body. Errors: ErrUnknownVersion,
// ErrMalformed, ErrBudget.
func DecodeOffsetCommit(version int16, body []byte, budget int64) (OffsetCommitRequest, error) {
	if !OffsetCommitVersions.Contains(version) {
		return OffsetCommitRequest{}, fmt.Errorf("%w: %s v%d, served are %d to %d", ErrUnknownVersion, OffsetCommit, version,
			OffsetCommitVersions.Min, OffsetCommitVersions.Max)
	}
	w := validator{reader: reader{src: body, flexible: OffsetCommit.Flexible(version)}, version: version, budget: budget}
	q := OffsetCommitRequest{Version: version, Group: string(w.string()), Generation: -1, RetentionMs: -1}
	if version >= 1 {
		q.Generation, q.Member = w.int32(), string(w.string())
	}
	if version >= 7 {
		if instance := w.nullableString(); instance != nil {
			q.Instance = kmsg.StringPtr(string(instance))
		}
	}
	if version >= 2 && version <= 4 {
		q.RetentionMs = w.int64()
	}
	q.Topics = makeArray[OffsetCommitTopic](&w)
	for i := 0; i < len(q.Topics) && w.ok(); i++ {
		q.Topics[i].read(&w)
	}
	if w.skipTags(); !w.ok() {
		return OffsetCommitRequest{}, w.err(OffsetCommit)
	}
	return q, nil
}

// makeArray takes the count of an array and makes room for its elements, if the budget has it.
func makeArray[T any](w *validator) []T {
	n := w.arrayLen(false)
	if w.charge(int64(n) * int64(reflect.TypeFor[T]().Size())); !w.ok() {
		return nil
	}
	return make([]T, n)
}

func (t *OffsetCommitTopic) read(w *validator) {
	if w.version >= 10 {
		t.ID = w.uuid()
	} else {
		t.Name = string(w.string())
	}
	t.Partitions = makeArray[OffsetCommitPartition](w)
	for i := 0; i < len(t.Partitions) && w.ok(); i++ {
		p := &t.Partitions[i]
		p.Index, p.Next, p.Epoch, p.Timestamp = w.int32(), moldau.Offset(w.int64()), moldau.NoEpoch, moldau.NoTimestamp
		if w.version == 1 {
			p.Timestamp = moldau.Timestamp(w.int64())
		}
		if w.version >= 6 {
			p.Epoch = moldau.LeaderEpoch(w.int32())
		}
		p.Metadata = string(w.nullableString())
		w.skipTags()
	}
	w.skipTags()
}

// Partitions yields those of all topics, in the order of the request.
func (q *OffsetCommitRequest) Partitions() iter.Seq[*OffsetCommitPartition] {
	return func(yield func(*OffsetCommitPartition) bool) {
		for _, t := range q.Topics {
			for i := range t.Partitions {
				if !yield(&t.Partitions[i]) {
					return
				}
			}
		}
	}
}

// AppendResponse appends the body of the response, which tells the Code of each partition, to dst.
func (q *OffsetCommitRequest) AppendResponse(dst []byte, throttleMs int32) []byte {
	a := appender{buf: dst, version: q.Version, flexible: OffsetCommit.Flexible(q.Version)}
	if q.Version >= 3 {
		a.int32(throttleMs)
	}
	a.count(len(q.Topics))
	for _, t := range q.Topics {
		if q.Version >= 10 {
			a.uuid(t.ID)
		} else {
			a.string(t.Name)
		}
		a.count(len(t.Partitions))
		for _, p := range t.Partitions {
			a.int32(p.Index)
			a.int16(int16(p.Code))
			a.tagCount(0)
		}
		a.tagCount(0)
	}
	a.tagCount(0)
	return a.buf
}
