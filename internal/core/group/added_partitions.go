package group

import (
	"math"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/ident"
)

// A consumer without an offset starts at the end by default, and so would skip the records that an
// added partition has received before the consumer learned of it. Each offset therefore remembers how
// many partitions its topic had at the group's first commit in that partition. A partition beyond that
// count was added later, and has the offset 0 until the group commits one (G-8). Nothing is written when
// a topic grows, so a coordinator may be down meanwhile.

// partitionCount is a number of partitions, or 0 if it is unknown. It fits into the padding of an Offset.
type partitionCount uint16

func partitionCountOf(t *metadata.Topic) partitionCount {
	if t == nil || len(t.Partitions) > math.MaxUint16 {
		return 0
	}
	return partitionCount(len(t.Partitions))
}

// firstPartitionCount returns the count to store with a commit in a topic, which replaces before.
func (op *groupOp) firstPartitionCount(before Offset, topic ident.TopicID) partitionCount {
	if before.topic == topic && before.firstCount != 0 {
		return before.firstCount
	}
	return partitionCountOf(op.cluster.TopicByID(topic))
}

// canStoreCount reports whether o has a count, and a record with tagged fields.
func (o Offset) canStoreCount() bool { return o.firstCount != 0 && o.Expires().IsZero() }

// needsCount reports whether an offset from an earlier release must be written again with its count. The next
// load would otherwise count the partitions that are added until then. The write would hide an open
// transaction's offset, so it waits for its end.
func (o *offsets) needsCount(tp moldau.TopicPartition) bool {
	c := o.byPartition[tp]
	return c.isAdopted && c.canStoreCount() && !o.hasPending(tp)
}

// addedPartitions holds, by topic, the range of partitions that were added after a group's first
// commit. It lacks the topics that have not grown.
type addedPartitions map[string]partitionRange

type partitionRange struct{ first, end int32 }

// addedPartitions returns the added partitions, as if the group had no offsets in ignored.
func (o *offsets) addedPartitions(im *metadata.Image, ignored map[moldau.TopicPartition]bool) addedPartitions {
	var added addedPartitions
	var t *metadata.Topic
	for tp, c := range o.byPartition { // order does not matter: this computes minimums
		if t == nil || t.Name != tp.Topic {
			t = im.Topic(tp.Topic)
		}
		hasGrown := t != nil && t.ID == c.topic && c.firstCount != 0 && int(c.firstCount) < len(t.Partitions)
		if !hasGrown || ignored[tp] {
			continue
		}
		if added == nil {
			added = addedPartitions{}
		}
		if r, ok := added[tp.Topic]; !ok || int32(c.firstCount) < r.first {
			added[tp.Topic] = partitionRange{int32(c.firstCount), int32(len(t.Partitions))}
		}
	}
	return added
}

func (a addedPartitions) contains(tp moldau.TopicPartition) bool {
	r := a[tp.Topic]
	return r.first <= tp.Partition && tp.Partition < r.end
}

// startOffset returns the offset of a group in an added partition without a commit.
func startOffset() Offset { return Offset{Next: 0, Epoch: ident.NoEpoch} }

// forEachCurrent calls visit, in no order, with each offset that the group has in an existing topic.
// That includes the start offsets of added partitions.
func (o *offsets) forEachCurrent(im *metadata.Image, visit func(moldau.TopicPartition, Offset)) {
	added := o.addedPartitions(im, nil /* ignored */)
	for tp, stored := range o.byPartition { // order does not matter: the caller sorts
		c, ok := stored.current(im, tp)
		isDeleted := c.Next < 0 && added.contains(tp) // see deleteOffsets
		if ok && !isDeleted {
			visit(tp, c)
		}
	}
	for topic, r := range added { // order does not matter: the caller sorts
		for index := r.first; index < r.end; index++ {
			tp := moldau.TopicPartition{Topic: topic, Partition: index}
			if _, ok := o.lookUp(im, tp); !ok {
				visit(tp, startOffset())
			}
		}
	}
}

// currentPartitions returns the sorted partitions that forEachCurrent visits.
func (o *offsets) currentPartitions(im *metadata.Image) []moldau.TopicPartition {
	list := make([]moldau.TopicPartition, 0, len(o.byPartition))
	o.forEachCurrent(im, func(tp moldau.TopicPartition, _ Offset) { list = append(list, tp) })
	slices.SortFunc(list, moldau.TopicPartition.Compare)
	return list
}

// deleteOffsets deletes the offsets of partitions, which may repeat. An added partition would then
// have the offset 0 again, so it gets the offset -1, which means that there is none.
func (op *groupOp) deleteOffsets(partitions []moldau.TopicPartition) {
	remaining := make(map[moldau.TopicPartition]bool, len(partitions))
	for _, tp := range partitions {
		remaining[tp] = true
	}
	added := op.offsets.addedPartitions(op.cluster, remaining)
	for _, tp := range partitions {
		if !remaining[tp] {
			continue
		}
		delete(remaining, tp)
		if _, ok := op.offsets.byPartition[tp]; ok || op.offsets.hasPending(tp) {
			op.appendRecord(&OffsetCommitRecord{ID: op.id, Partition: tp})
		}
		if added.contains(tp) {
			t := op.cluster.Topic(tp.Topic)
			op.writeOffset(tp, Offset{
				Next:       -1,
				CommitMs:   op.now.UnixMilli(),
				Epoch:      ident.NoEpoch,
				topic:      t.ID,
				firstCount: partitionCountOf(t),
			})
		}
	}
}
