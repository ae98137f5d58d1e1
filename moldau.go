// Package moldau defines the types that the broker shares with applications of the stream library:
// offsets, timestamps, headers and topic partitions. It imports no other package of this module.
package moldau

import "strconv"

// Offset is the position of a record in a partition's log, starting at 0. An offset is never reused
// for different content.
type Offset int64

// Timestamp is milliseconds since the Unix epoch; NoTimestamp means none.
type Timestamp int64

// NoTimestamp marks a record without a timestamp.
const NoTimestamp Timestamp = -1

// Header is a record header (KIP-82). A record may have several headers with the same key.
type Header struct {
	Key   []byte // UTF-8 by convention, never null
	Value []byte // nil is null
}

// TopicPartition names one partition of a topic.
type TopicPartition struct {
	Topic     string
	Partition int32
}

// String returns "topic-partition", which is also the name of the partition's directory.
func (tp TopicPartition) String() string {
	return tp.Topic + "-" + strconv.Itoa(int(tp.Partition))
}
