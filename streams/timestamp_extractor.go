package streams

import (
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// WithTimestampExtractor makes a source take the timestamps of its records from f. s must be the
// result of Source or SourcePattern. The method changes that source for all its readers, and
// returns s.
//
// f is not called for a tombstone, which gets the highest timestamp that precedes it in its
// partition, or the Unix epoch if there is none. A tombstone never advances event time, and does not
// confirm the timestamp of an outlier. f may be called twice for the update of a table.
// With Builder.SortInputs, a tombstone instead gets the time of its predecessor, unless the next record
// shows that to be an outlier. It keeps its place among the records of its key, and follows all released ones.
func (s Stream[K, V]) WithTimestampExtractor(f func(K, V) time.Time) Stream[K, V] {
	extractFromValues(f).install(s.b, s.out.node)
	return s
}

// WithRecordTimestampExtractor is like WithTimestampExtractor, but f receives every record,
// tombstones included, with its headers and its timestamp in the topic. partitionTime is the highest
// timestamp that precedes the record in its partition, or the Unix epoch (ST-3). With
// Builder.SortInputs, it is the time that two consecutive records have reached, minus the grace period.
// A tombstone for which f returns it unchanged then gets its time as with WithTimestampExtractor.
//
// f must be pure, because it may be called several times for a record. A result that is derived
// from partitionTime must not confirm an outlier. If the two are within a second and not yet confirmed,
// as for the second record of a burst, f is therefore called again with an earlier partitionTime.
// That second result affects only the watermark, and a panic in that call is ignored.
func (s Stream[K, V]) WithRecordTimestampExtractor(
	f func(r Record[K, V], partitionTime time.Time) time.Time,
) Stream[K, V] {
	extractFromRecords(f).install(s.b, s.out.node)
	return s
}

// WithTimestampExtractor is like [Stream.WithTimestampExtractor] for the result of TableSource.
func (t Table[K, V]) WithTimestampExtractor(f func(K, V) time.Time) Table[K, V] {
	extractFromValues(f).install(t.b, t.source)
	return t
}

// WithRecordTimestampExtractor is like [Stream.WithRecordTimestampExtractor] for the result of
// TableSource.
func (t Table[K, V]) WithRecordTimestampExtractor(
	f func(r Record[K, V], partitionTime time.Time) time.Time,
) Table[K, V] {
	extractFromRecords(f).install(t.b, t.source)
	return t
}

// timestampExtractor returns the timestamp of a source's record.
type timestampExtractor[K, V any] func(r *Record[K, V], in *taskrunner.Input) moldau.Timestamp

func extractFromValues[K, V any](f func(K, V) time.Time) timestampExtractor[K, V] {
	f = isolate2(f) // f receives copies of the key and the value
	return func(r *Record[K, V], in *taskrunner.Input) moldau.Timestamp {
		if r.NullValue {
			return in.InheritTime()
		}
		return timestamp(f(r.Key, r.Value))
	}
}

func extractFromRecords[K, V any](f func(Record[K, V], time.Time) time.Time) timestampExtractor[K, V] {
	copyRecord := recordCopier[K, V]()
	return func(r *Record[K, V], in *taskrunner.Input) moldau.Timestamp {
		return in.ExtractTime(func(partitionTime moldau.Timestamp) moldau.Timestamp {
			return timestamp(f(copyRecord(r), timeOf(partitionTime)))
		})
	}
}

// install makes e the extractor of n, which must be the source of an input topic.
func (e timestampExtractor[K, V]) install(b *Builder, n *node) {
	switch {
	case n == nil || n.sourceSettings == nil || n.hasInternalTopic:
		b.addError("a timestamp extractor must directly follow Source, SourcePattern or TableSource")
	case n.sourceSettings.extractTime != nil:
		b.addError("the source of topic %s already has a timestamp extractor", n.topic)
	default:
		n.sourceSettings.extractTime = e
	}
}
