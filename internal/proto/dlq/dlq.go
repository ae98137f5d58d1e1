// Package dlq defines the headers of a dead letter (KIP-1191).
//
// A dead letter has the headers of the original record, if the group copies records, and then the
// headers that the broker adds, beginning with TopicHeader. The original may have headers of the same
// names, because it is a dead letter itself or because its producer chose them. Only those from the
// last TopicHeader on are the broker's.
//
// The timestamp of a dead letter is the time at which it was written, so that the retention of the
// dead-letter topic counts from then. The original timestamp is in TimestampHeader.
package dlq

import (
	"bytes"
	"errors"
	"fmt"
	"strconv"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/ident"
)

// Kafka's headers, in their order. Numbers are decimal text.
const (
	TopicHeader         = "__dlq.errors.topic"
	PartitionHeader     = "__dlq.errors.partition"
	OffsetHeader        = "__dlq.errors.offset"
	GroupHeader         = "__dlq.errors.group"
	DeliveryCountHeader = "__dlq.errors.delivery.count"
	MessageHeader       = "__dlq.errors.message"
)

// The headers that Moldau adds after Kafka's.
const (
	// TopicIDHeader tells the source topic from a later topic of the same name.
	TopicIDHeader = "__dlq.moldau.topic.id"
	// TimestampHeader has the original timestamp in milliseconds. Only a copy has it.
	TimestampHeader = "__dlq.moldau.timestamp"
	// MissingHeader says why a dead letter is no copy although its group copies records.
	MissingHeader = "__dlq.moldau.missing"
	// FailureHeader has what the consumer has said about the last delivery, such as an HTTP status.
	FailureHeader = "__dlq.moldau.failure"
)

// The values of MessageHeader, of which the first two are Kafka's.
const (
	Rejected      = "Offset rejected by client."
	LimitExceeded = "Offset delivery count exceeded the threshold."
	ReportedAsGap = "Offset acknowledged as a gap by client, although it has a record."
	InvalidDelay  = "The header moldau.delay.ms is malformed or exceeds 15 minutes."
)

// The values of MissingHeader.
const (
	// Deleted means that retention, compaction or DeleteRecords had removed the original.
	Deleted = "deleted"
	// Unreadable means that the batch of the original is stored as it was produced, but is malformed.
	Unreadable = "unreadable"
)

// ErrNotDeadLetter reports a record that lacks the headers of a dead letter.
var ErrNotDeadLetter = errors.New("the record is not a dead letter")

// Origin is the content of the headers that the broker adds.
type Origin struct {
	Topic         string
	TopicID       ident.TopicID // zero in a dead letter of Apache Kafka
	Partition     int32
	Offset        moldau.Offset
	Group         string
	DeliveryCount int16
	Message       string // Rejected, LimitExceeded, ReportedAsGap or InvalidDelay
	Failure       string // may be empty

	// IsCopy means that the dead letter has the key, value and headers of the original, whose timestamp
	// is Timestamp. It is false for Apache Kafka's copies, which are incomplete.
	IsCopy    bool
	Timestamp moldau.Timestamp
	Missing   string // Deleted, Unreadable or empty
}

// AppendHeaders appends the headers that describe o to dst.
func (o *Origin) AppendHeaders(dst []moldau.Header) []moldau.Header {
	add := func(key, value string) { dst = append(dst, moldau.Header{Key: []byte(key), Value: []byte(value)}) }
	addNumber := func(key string, n int64) { add(key, strconv.FormatInt(n, 10)) }
	add(TopicHeader, o.Topic)
	addNumber(PartitionHeader, int64(o.Partition))
	addNumber(OffsetHeader, int64(o.Offset))
	add(GroupHeader, o.Group)
	addNumber(DeliveryCountHeader, int64(o.DeliveryCount))
	add(MessageHeader, o.Message)
	add(TopicIDHeader, o.TopicID.String())
	if o.IsCopy {
		addNumber(TimestampHeader, int64(o.Timestamp))
	}
	if o.Missing != "" {
		add(MissingHeader, o.Missing)
	}
	if o.Failure != "" {
		add(FailureHeader, o.Failure)
	}
	return dst
}

// IsAdded reports whether h has the name of a header that a broker adds, now or in a later release.
func IsAdded(h moldau.Header) bool { return bytes.HasPrefix(h.Key, []byte("__dlq.")) }

// Parse splits the headers of a dead letter into its origin and the headers of the original record,
// which alias headers. It ignores added headers that it does not know. An error wraps
// ErrNotDeadLetter.
func Parse(headers []moldau.Header) (o Origin, original []moldau.Header, err error) {
	first := len(headers) - 1
	for first >= 0 && string(headers[first].Key) != TopicHeader {
		first--
	}
	if first < 0 {
		return Origin{}, nil, fmt.Errorf("%w: it has no header %s", ErrNotDeadLetter, TopicHeader)
	}
	o = Origin{Partition: -1, Offset: -1} // they stay negative if their headers are missing
	for _, h := range headers[first:] {
		if err := o.set(string(h.Key), string(h.Value)); err != nil {
			return Origin{}, nil, fmt.Errorf("%w: header %s has the value %.40q", ErrNotDeadLetter, h.Key, h.Value)
		}
	}
	if o.Partition < 0 || o.Offset < 0 {
		return Origin{}, nil, fmt.Errorf("%w: it names no partition or no offset", ErrNotDeadLetter)
	}
	return o, headers[:first:first], nil
}

func (o *Origin) set(key, value string) (err error) {
	switch key {
	case TopicHeader:
		o.Topic = value
	case PartitionHeader:
		o.Partition, err = parseNumber[int32](value)
	case OffsetHeader:
		o.Offset, err = parseNumber[moldau.Offset](value)
	case GroupHeader:
		o.Group = value
	case DeliveryCountHeader:
		o.DeliveryCount, err = parseNumber[int16](value)
	case MessageHeader:
		o.Message = value
	case TopicIDHeader:
		o.TopicID, err = ident.ParseUUID(value)
	case TimestampHeader:
		o.IsCopy = true
		o.Timestamp, err = parseNumber[moldau.Timestamp](value)
	case MissingHeader:
		o.Missing = value
	case FailureHeader:
		o.Failure = value
	}
	return err
}

func parseNumber[T ~int16 | ~int32 | ~int64](text string) (T, error) {
	n, err := strconv.ParseInt(text, 10, 64)
	if err == nil && int64(T(n)) != n {
		return 0, strconv.ErrRange
	}
	return T(n), err
}
