package taskrunner

import (
	"cmp"
	"encoding/binary"
	"errors"
	"sync"
	"sync/atomic"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/offsetmeta"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/proto/streamstopic"
	"github.com/moldau/moldau/streams/internal/cluster"
)

// If a tool restores older offsets together with their metadata, each of them looks as if a task had
// committed it. A changelog reveals that only for its own task. Tasks that feed state therefore also
// write their offsets to a compacted topic. A copy is part of the transaction of its offset. So it is
// ahead of the group's offset only if a commit was undone; see restored_offsets.go and docs/adr/0086.

// copyGenerationEntry names the entry of a checkpoint that has offsetCopy.generation. It is named like
// that of a store, which proves to `moldau streams reset` that the topic is the application's.
func copyGenerationEntry() string {
	return offsetmeta.CheckpointPrefix + offsetmeta.HashStore(streamstopic.OffsetCopiesStore)
}

// acceptedAt returns the wall-clock time at which `moldau streams accept` has committed an offset with these
// entries, or 0 if that is unknown.
func (e entries) acceptedAt() moldau.Timestamp { return max(0, -e[offsetmeta.AcceptanceEntry()]) }

// offsetCopy is the value of a record in that topic. The key is the name of the input partition.
type offsetCopy struct {
	// generation grows whenever the offset may rightly have moved back, as after `moldau streams accept`
	// or with a recreated topic. Copies of earlier generations then prove nothing. 0 is unknown.
	generation moldau.Timestamp
	position   readPosition
	topicID    moldau.Timestamp // from hashTopicID

	isTransactional bool          // earlier versions wrote copies without transactions too
	initialEnd      moldau.Offset // as in the checkpoint
}

func (c offsetCopy) encode() (b []byte) {
	var transactional int64
	if c.isTransactional {
		transactional = 1
	}
	for _, field := range c.fields(&transactional) {
		b = binary.AppendVarint(b, *field)
	}
	return b
}

// decodeOffsetCopy leaves missing fields zero, and ignores further ones.
func decodeOffsetCopy(b []byte) (c offsetCopy) {
	var transactional int64
	for _, field := range c.fields(&transactional) {
		value, size := binary.Varint(b)
		if size <= 0 {
			break
		}
		*field = value
		b = b[size:]
	}
	c.isTransactional = transactional != 0
	return c
}

// fields returns the varints of the record's value in their order.
func (c *offsetCopy) fields(transactional *int64) []*int64 {
	return []*int64{
		(*int64)(&c.generation),
		(*int64)(&c.position.offset),
		(*int64)(&c.topicID),
		transactional,
		(*int64)(&c.initialEnd),
		&c.position.lanes,
		(*int64)(&c.position.ahead),
	}
}

// readPosition says how far an input is processed. Its offset is that of the slowest lane, which can
// stand still while the others advance.
type readPosition struct {
	offset moldau.Offset
	lanes  int64         // 0 unless the partition is split
	ahead  moldau.Offset // the sum of the lanes' distances from offset
}

func (p *inputPartition) readPosition() readPosition {
	if p.split == nil {
		return readPosition{offset: p.position}
	}
	lanes := int64(len(p.lanes))
	return readPosition{offset: p.position, lanes: lanes, ahead: p.sumLaneDistances(lanes)}
}

// sumLaneDistances returns how far the first n lanes are ahead of the offset together. A lane that p
// lacks would start at the offset.
func (p *inputPartition) sumLaneDistances(n int64) (sum moldau.Offset) {
	for _, in := range p.lanes {
		if p.split != nil && int64(in.index) < n {
			sum += in.resumeOffset() - p.position
		}
	}
	return sum
}

// hasMovedBackFrom reports whether p has moved back from a position. It ignores the lanes that were added since.
func (p *inputPartition) hasMovedBackFrom(earlier readPosition) bool {
	advance := p.position - earlier.offset
	return advance < 0 || advance*moldau.Offset(earlier.lanes)+p.sumLaneDistances(earlier.lanes) < earlier.ahead
}

// offsetCopies is an instance's view of the topic with the copies.
type offsetCopies struct {
	partition moldau.TopicPartition // the topic's only one
	isUsed    bool                  // set before the goroutines start

	checking  chan struct{} // has an element while a check runs
	lastCheck copiesCheck   // guarded by checking
	lastRead  sync.Map      // the offsetCopy of each key, as of that check

	hasFailed atomic.Bool // the last write has failed; transactions then omit the copies until a restart
}

func (c *offsetCopies) init(application string) {
	c.partition = moldau.TopicPartition{Topic: ChangelogName(application, streamstopic.OffsetCopiesStore)}
	c.checking = make(chan struct{}, 1)
}

// find returns the zero value if the last check has read no copy of an input's offset.
func (c *offsetCopies) find(input moldau.TopicPartition) offsetCopy {
	value, _ := c.lastRead.Load(input.String())
	found, _ := value.(offsetCopy)
	return found
}

// inputCopy is what a task knows about the copy of an input's offset.
type inputCopy struct {
	generation moldau.Timestamp // 0 if the offset is not copied
	position   readPosition     // no copy of the generation is further
	isWritten  bool             // the topic has a copy with these values, or will once the commit is done
}

// fitCopyGeneration makes room for the entry. Without it, some restores cause only a warning.
func (t *Task) fitCopyGeneration() {
	i := t.worker.instance
	if i.offsetCopies.isUsed && i.plan.feedsState()[t.ID.Sub] {
		t.checkpoint.hasCopyGeneration = t.budget.reserveOptional(copyGenerationEntry())
	}
}

// openOffsetCopy continues the generation in an input's checkpoint, or starts one.
func (t *Task) openOffsetCopy(in *inputPartition, checkpoint entries) {
	copies := &t.worker.instance.offsetCopies
	if !copies.isUsed {
		return
	}
	last := copies.find(in.queue.TopicPartition)
	generation := checkpoint[copyGenerationEntry()]
	if generation == 0 && checkpoint.acceptedAt() > last.generation {
		generation = checkpoint.acceptedAt() // so that the copies reveal a second start from this accepted offset
	}
	if generation == 0 {
		generation = t.worker.generationAfter(last.generation)
	}
	in.copied = inputCopy{
		generation: generation,
		position:   in.readPosition(),
		isWritten:  last.generation == generation && last.position == in.readPosition(),
	}
	if !last.isTransactional { // a transaction proves more
		in.copied.isWritten = false
	}
	t.commitNeeded = t.commitNeeded || !in.copied.isWritten
}

// generationAfter returns at least the time, which also exceeds the generations that this instance has not read.
func (w *Worker) generationAfter(earlier moldau.Timestamp) moldau.Timestamp {
	return max(earlier+1, w.now)
}

// writeOffsetCopies adds the copies of the offsets to the next commit.
func (w *Worker) writeOffsetCopies() {
	for _, t := range w.tasks {
		for _, in := range t.inputs {
			c := &in.copied
			if !t.commitNeeded || c.generation == 0 || in.readPosition() == c.position {
				continue
			}
			// The fetcher moves a position back if it was beyond the end of the log, as an accepted offset
			// may be, or if the log was truncated or recreated before the first fetch.
			if in.hasMovedBackFrom(c.position) {
				c.generation = w.generationAfter(c.generation)
			}
			c.position = in.readPosition()
			c.isWritten = false
		}
	}
	copies := &w.instance.offsetCopies
	if copies.hasFailed.Load() {
		return
	}
	for _, r := range w.takeOffsetCopies() {
		w.producer.Buffer(copies.partition).Add(r)
	}
}

// takeOffsetCopies returns the copies that have changed. The caller must write them.
func (w *Worker) takeOffsetCopies() (records []*record.Record) {
	i := w.instance
	for _, t := range w.tasks {
		for _, in := range t.inputs {
			if in.copied.generation == 0 || in.copied.isWritten {
				continue
			}
			value := offsetCopy{
				generation:      in.copied.generation,
				position:        in.copied.position,
				topicID:         hashTopicID(in.queue.topicID()),
				isTransactional: i.config.ExactlyOnce,
				initialEnd:      in.queue.guard.initialEnd,
			}
			records = append(records, &record.Record{
				Timestamp: w.now,
				Key:       []byte(in.queue.TopicPartition.String()),
				Value:     value.encode(),
			})
			in.copied.isWritten = true
		}
	}
	return records
}

// isAheadOf reports whether c is of a later commit than an offset of the given generation, and differs from it.
func (c offsetCopy) isAheadOf(generation moldau.Timestamp, offset moldau.Offset) bool {
	order := cmp.Or(cmp.Compare(c.generation, generation), cmp.Compare(c.position.offset, offset))
	return order > 0 && c.position.offset != offset
}

// noteCopiesFailure logs the first failure to write copies.
func (i *Instance) noteCopiesFailure(err error) {
	hadFailed := i.offsetCopies.hasFailed.Swap(true)
	if !hadFailed {
		i.log("cannot write copies of the offsets, so restored offsets may go unnoticed", err,
			"topic", i.offsetCopies.partition.Topic)
	}
}

// hasCaused reports whether a transaction has failed because the topic rejects writes or was deleted.
func (c *offsetCopies) hasCaused(err error) bool {
	if deleted, ok := errors.AsType[deletedTopicError](err); ok {
		return deleted.topic == c.partition.Topic
	}
	rejected, ok := errors.AsType[cluster.BrokerError](err)
	return ok && rejected.Topic == c.partition.Topic
}
