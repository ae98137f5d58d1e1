package staterecord

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/ident"
)

// ShareKey identifies a share partition: one partition of a topic, as one share group consumes it
// (KIP-932).
type ShareKey struct {
	Group     string
	Topic     ident.TopicID
	Partition int32
}

// String returns group:topicId:partition, the key that selects the share coordinator.
func (k ShareKey) String() string {
	return k.Group + ":" + k.Topic.String() + ":" + strconv.Itoa(int(k.Partition))
}

// Compare orders keys by group, topic ID and partition.
func (k ShareKey) Compare(other ShareKey) int {
	return cmp.Or(
		strings.Compare(k.Group, other.Group),
		strings.Compare(string(k.Topic[:]), string(other.Topic[:])),
		cmp.Compare(k.Partition, other.Partition))
}

// DeliveryState is the state of a record in a share partition. The numbers are Kafka's.
type DeliveryState int8

// The delivery states. Acquired is never stored, because locks end with their leader.
const (
	Available    DeliveryState = 0
	Acquired     DeliveryState = 1
	Acknowledged DeliveryState = 2
	Archiving    DeliveryState = 3 // its dead letter has yet to be written (KIP-1191)
	Archived     DeliveryState = 4
)

func (s DeliveryState) String() string {
	names := [...]string{"available", "acquired", "acknowledged", "archiving", "archived"}
	if s < 0 || int(s) >= len(names) {
		return fmt.Sprintf("state %d", s)
	}
	return names[s]
}

// StateBatch is a range of offsets that have the same state.
type StateBatch struct {
	First, Last   moldau.Offset
	State         DeliveryState
	DeliveryCount int16

	// The remaining fields are Moldau's, and are tagged.

	// AvailableAt is when the backoff of available records ends, or 0.
	AvailableAt moldau.Timestamp
	// Cause says why the records are archiving, or that available ones were redriven.
	// core/share defines the values other than 0.
	Cause int8
	// HandBacks is how often a member has closed its session during the final delivery that the
	// limit allows. That delivery is granted again each time, and a high count delays it.
	HandBacks int8
	// Holder identifies the member for which the next leader locks the available records, or is 0.
	Holder int64
}

// NoStartOffset is the start offset of a share partition whose leader has yet to choose one.
const NoStartOffset moldau.Offset = -1

// ShareState is the durable state of a share partition.
type ShareState struct {
	// Start is the offset below which all records are finished, or NoStartOffset.
	Start moldau.Offset
	// CompleteCount is the number of finished offsets from Start on, or -1 if unknown (KIP-1226).
	CompleteCount int32
	// Batches are sorted and do not overlap. An offset in none of them has never been delivered.
	Batches []StateBatch

	// The remaining fields are Moldau's, and are tagged.

	// LogEpochs identifies the log that the state refers to by its latest leader epochs, newest first.
	// Where the current log differs, it was truncated and has other records.
	LogEpochs []LogEpoch
	// Redriven holds the unfinished offsets that were made deliverable again. They may lie below
	// Start.
	Redriven []StateBatch
	// Arrivals says when records became readable, in ascending order. It is kept only for a group
	// with a delay before the first delivery.
	Arrivals []Arrival
	// ExpiredCount is the number of offsets that were deleted from the log before they were finished.
	ExpiredCount int64
}

// LogEpoch is a leader epoch and the offset at which its records end.
type LogEpoch struct {
	Epoch ident.LeaderEpoch
	End   moldau.Offset
}

// Arrival is the period from After to Before in which the high watermark rose to End, by the leader's
// clock.
type Arrival struct {
	End           moldau.Offset
	After, Before moldau.Timestamp // After is 0 if it is unknown
}

// NewShareState returns the state of a share partition that has delivered nothing.
func NewShareState(start moldau.Offset) ShareState {
	s := ShareState{Start: start}
	if start == NoStartOffset {
		s.CompleteCount = -1
	}
	return s
}

// Clone returns a copy of s that shares no memory with it.
func (s *ShareState) Clone() ShareState {
	clone := *s
	clone.Batches = slices.Clone(s.Batches)
	clone.LogEpochs = slices.Clone(s.LogEpochs)
	clone.Redriven = slices.Clone(s.Redriven)
	clone.Arrivals = slices.Clone(s.Arrivals)
	return clone
}

// FencingToken orders the requests of the successive leaders of a partition.
type FencingToken struct {
	Epoch ident.LeaderEpoch
	// Sequence increases with each request in an epoch. It is 0 in the requests and records of
	// Apache Kafka, which have no order within an epoch.
	Sequence int64
}

// NoToken returns the token that precedes all others.
func NoToken() FencingToken { return FencingToken{Epoch: ident.NoEpoch} }

// Compare returns a negative number if t precedes other, 0 if they are equal, and otherwise a
// positive number.
func (t FencingToken) Compare(other FencingToken) int {
	return cmp.Or(cmp.Compare(t.Epoch, other.Epoch), cmp.Compare(t.Sequence, other.Sequence))
}

// Moldau's tags in share state. They are numbered far above Kafka's.
const (
	// In a StateBatch.
	availableAtTag = 10000
	causeTag       = 10001
	handBacksTag   = 10002
	holderTag      = 10003

	// In a ShareState, or the message that contains it.
	sequenceTag    = 10000 // FencingToken.Sequence
	initializerTag = 10001 // the request that initialized the share partition
	logEpochsTag   = 10010
	redrivenTag    = 10011
	arrivalsTag    = 10012
	expiredTag     = 10013
)

// completeCountTag is Kafka's tag of ShareState.CompleteCount.
const completeCountTag = 0

// The encoded sizes of array elements in bytes, against which the length of an array is checked.
const (
	stateBatchSizeMin = 20
	logEpochSize      = 12
	arrivalSize       = 24
)

func (k *ShareKey) fields(c *codec) {
	c.string(&k.Group)
	c.uuid(&k.Topic)
	int32Field(c, &k.Partition)
}

func (t *FencingToken) fields(c *codec) {
	int32Field(c, &t.Epoch)
	int64Field(c, &t.Sequence)
}

func (b *StateBatch) fields(c *codec) {
	int64Field(c, &b.First)
	int64Field(c, &b.Last)
	c.int8((*int8)(&b.State))
	c.int16(&b.DeliveryCount)
	c.tags(
		tag{availableAtTag, b.AvailableAt != 0, func(c *codec) { int64Field(c, &b.AvailableAt) }},
		tag{causeTag, b.Cause != 0, func(c *codec) { c.int8(&b.Cause) }},
		tag{handBacksTag, b.HandBacks != 0, func(c *codec) { c.int8(&b.HandBacks) }},
		tag{holderTag, b.Holder != 0, func(c *codec) { int64Field(c, &b.Holder) }})
}

func (c *codec) stateBatches(v *[]StateBatch) {
	array(c, v, stateBatchSizeMin, func(b *StateBatch) { b.fields(c) })
}

func (c *codec) logEpochs(v *[]LogEpoch) {
	array(c, v, logEpochSize, func(e *LogEpoch) {
		int32Field(c, &e.Epoch)
		int64Field(c, &e.End)
	})
}

func (c *codec) arrivals(v *[]Arrival) {
	array(c, v, arrivalSize, func(a *Arrival) {
		int64Field(c, &a.End)
		int64Field(c, &a.After)
		int64Field(c, &a.Before)
	})
}

// tags reads or writes the tagged fields of the state, together with two of the message that
// contains it. Each tag has its number, whether it is written, and its encoding.
func (s *ShareState) tags(c *codec, sequence, initializer tag) {
	if !c.writing {
		s.CompleteCount = -1 // unknown, unless the tag is present
	}
	c.tags(
		tag{completeCountTag, s.CompleteCount != -1, func(c *codec) { int32Field(c, &s.CompleteCount) }},
		sequence,
		initializer,
		tag{logEpochsTag, len(s.LogEpochs) > 0, func(c *codec) { c.logEpochs(&s.LogEpochs) }},
		tag{redrivenTag, len(s.Redriven) > 0, func(c *codec) { c.stateBatches(&s.Redriven) }},
		tag{arrivalsTag, len(s.Arrivals) > 0, func(c *codec) { c.arrivals(&s.Arrivals) }},
		tag{expiredTag, s.ExpiredCount != 0, func(c *codec) { int64Field(c, &s.ExpiredCount) }})
}

func (s *ShareState) fields(c *codec) {
	int64Field(c, &s.Start)
	c.stateBatches(&s.Batches)
	s.tags(c, skippedTag(sequenceTag), skippedTag(initializerTag))
}

// skippedTag returns a tagged field that is not written, and is ignored when it is read.
func skippedTag(id uint64) tag {
	return tag{id, false, func(c *codec) { c.consume(len(c.buf)) }}
}
