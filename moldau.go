// Package moldau defines the types that the broker shares with applications of the stream library:
// offsets, timestamps, headers and topic partitions. It imports no other package of this module.
package moldau

import (
	"cmp"
	"strconv"
)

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

// Compare orders partitions by the name of the topic, and then by their number. It returns -1 if tp
// precedes other, 0 if they are equal, and otherwise 1.
func (tp TopicPartition) Compare(other TopicPartition) int {
	return cmp.Or(cmp.Compare(tp.Topic, other.Topic), cmp.Compare(tp.Partition, other.Partition))
}
