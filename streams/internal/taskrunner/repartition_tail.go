package taskrunner

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/internal/cluster"
)

// A task commits its records in a repartition topic together with its input offsets, and their writer
// headers say how far it had read. If a committed record claims more than the group's offsets do, older
// offsets were restored. After a restore of all offsets, that is true of the last committed record in
// each partition that was written since, so only the end (the tail) of each partition is read. If those
// records have been purged, the restored offset of their reader is below the start of the log, which
// its positionGuard notices.

// inputPosition says how far a task has read one of its inputs. The zero value is unknown.
type inputPosition struct {
	topicID moldau.Timestamp // from hashTopicID
	end     moldau.Offset    // the offset after the record that the task has begun to process last
}

// writerInput identifies an input partition of a task that writes a repartition topic.
type writerInput struct {
	topicID   moldau.Timestamp // from hashTopicID
	partition int32
}

// readEnds has an inputPosition.end for each input.
type readEnds map[writerInput]moldau.Offset

// tailCheckTimeout limits how long brokers that do not respond can delay the start.
const tailCheckTimeout = 5 * time.Second

// checkRepartitionTails returns an error if a repartition topic has results of input that the group's
// offsets do not cover. Tools can set offsets only while no instance runs, so this is checked at the start.
func (i *Instance) checkRepartitionTails(ctx context.Context) error {
	if !i.config.ExactlyOnce || len(i.repartitionedTopics()) == 0 {
		return nil
	}
	all, err := i.fetchAllOffsets(ctx)
	if err != nil {
		return err
	}
	offsets := decodeOffsets(all)
	ends, err := i.readTails(ctx, i.tailStarts(offsets))
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if err != nil {
		i.log("cannot read the ends of all repartition topics, so restored offsets may go unnoticed", err)
	}
	var suspects []moldau.TopicPartition
	for _, o := range offsets {
		if ends.exceed(o) {
			suspects = append(suspects, o.TopicPartition)
		}
	}
	if len(suspects) == 0 {
		return nil
	}
	// Other instances may have committed meanwhile. Stable offsets cover all records that were read.
	err = i.retry(ctx, func() (err error) {
		all, err = i.cluster.Offsets(ctx, i.config.Application, suspects)
		return err
	})
	if err != nil {
		return err
	}
	for _, o := range decodeOffsets(all) {
		if ends.exceed(o) {
			evidence := fmt.Sprintf("%v was processed up to offset %d, but its offset is %d",
				o.TopicPartition, ends[o.writerInput()], o.Offset)
			return i.restoredOffsetsError(o.Topic, evidence)
		}
	}
	return nil
}

func (o committedOffset) writerInput() writerInput {
	return writerInput{topicID: o.entries[topicIDEntry], partition: o.Partition}
}

// exceed reports whether records beyond o were processed. It is false if o has no checkpoint, or if
// checkOffsets reports that a tool has moved it.
func (ends readEnds) exceed(o committedOffset) bool {
	if o.entries.get(offsetEntry) != moldau.Timestamp(o.Offset) {
		return false
	}
	// The reader of a repartition topic has a position for each upstream task (a lane), and commits
	// the lowest one as its offset.
	highest := max(o.Offset, moldau.Offset(o.entries[laneEndEntry]))
	for _, distance := range o.progress.lanes {
		highest = max(highest, o.Offset+distance)
	}
	return ends[o.writerInput()] > highest
}

// tailStarts returns, for each repartition partition that has a checkpoint, where it ended at the first
// one. Earlier records prove nothing, because offsets may have been moved and accepted after them.
func (i *Instance) tailStarts(offsets []committedOffset) map[moldau.TopicPartition]moldau.Offset {
	isRepartitionTopic := make(map[string]bool)
	for _, sub := range i.plan.Subs {
		for name := range sub.RepartitionSinks {
			isRepartitionTopic[i.topicName(name, true /* internal */)] = true
		}
	}
	starts := make(map[moldau.TopicPartition]moldau.Offset)
	for _, o := range offsets {
		initialEnd, hasCheckpoint := o.entries[initialEndEntry]
		partitions, _ := i.cachedPartitionCount(o.Topic)
		if hasCheckpoint && isRepartitionTopic[o.Topic] && o.Partition < partitions {
			starts[o.TopicPartition] = moldau.Offset(initialEnd)
		}
	}
	return starts
}

// readTails returns what the last committed records of partitions say about their input. It ignores
// the records below starts. With an error, it returns what it has found so far.
func (i *Instance) readTails(ctx context.Context, starts map[moldau.TopicPartition]moldau.Offset) (readEnds, error) {
	ctx, cancel := context.WithTimeout(ctx, tailCheckTimeout)
	defer cancel()
	bounds, err := i.fetchBounds(ctx, sortedPartitions(starts))
	if err != nil {
		return nil, err
	}
	search := tailSearch{tails: make(map[moldau.TopicPartition]*tail), ends: make(readEnds)}
	for p, b := range bounds {
		t := &tail{start: max(starts[p], b.LogStart), from: b.LastStable}
		if t.stepBack() {
			search.tails[p] = t
		}
	}
	for len(search.tails) > 0 && err == nil {
		err = i.retry(ctx, func() error { return search.fetch(ctx, i.cluster) })
	}
	return search.ends, err
}

// tail is the search for the last committed records of one partition. It reads the range [from, end),
// and then the one before it, until a range has more than aborted records and transaction markers.
type tail struct {
	start      moldau.Offset // the lowest offset to read
	from, end  moldau.Offset
	next       moldau.Offset // in the range
	hasRecords bool
}

// stepBack moves to the preceding range, which is larger, and reports whether there is one.
func (t *tail) stepBack() bool {
	const minOffsets = 64
	size := max(minOffsets, 8*(t.end-t.from))
	t.end = t.from
	t.from = max(t.start, t.end-size)
	t.next = t.from
	return t.from < t.end
}

// tailSearch reads the tails of several partitions with shared requests.
type tailSearch struct {
	tails  map[moldau.TopicPartition]*tail // those that are not finished
	ends   readEnds
	codecs record.Codecs
}

// fetch sends one request for the unfinished tails.
func (s *tailSearch) fetch(ctx context.Context, c cluster.Cluster) error {
	var positions []cluster.Position
	for _, p := range sortedPartitions(s.tails) {
		positions = append(positions, cluster.At(p, s.tails[p].next))
	}
	fetched, err := c.Fetch(ctx, positions, fetchWait)
	if err != nil {
		return err
	}
	if len(fetched) == 0 {
		return cluster.ErrorFor(errcode.LeaderNotAvailable, "read %v", positions[0].TopicPartition)
	}
	var errs []error
	for n := range fetched {
		errs = append(errs, s.read(&fetched[n]))
	}
	return cmp.Or(errs...)
}

func (s *tailSearch) read(f *cluster.Fetched) error {
	t := s.tails[f.TopicPartition]
	if f.Code == errcode.OffsetOutOfRange { // a running instance has purged the records
		delete(s.tails, f.TopicPartition)
		return nil
	}
	if err := cluster.ErrorFor(f.Code, "read %v", f.TopicPartition); err != nil {
		return err
	}
	batches, next, err := f.CommittedBatches(cluster.At(f.TopicPartition, t.next))
	if err != nil {
		return err
	}
	for _, b := range batches {
		if b.BaseOffset() >= t.end {
			break
		}
		isOfWriter, err := s.readBatch(b)
		if err != nil {
			return err
		}
		t.hasRecords = t.hasRecords || isOfWriter
	}
	t.next = next.Offset
	if t.next < t.end {
		return nil
	}
	if t.hasRecords || !t.stepBack() {
		delete(s.tails, f.TopicPartition)
	}
	return nil
}

// readBatch adds the positions in b to s.ends. It reports whether an upstream task has written b. The
// reader of the partition also appends records, which hold the positions of its lanes.
func (s *tailSearch) readBatch(b record.Batch) (isOfWriter bool, err error) {
	for r, err := range b.Records(&s.codecs) {
		if err != nil {
			return false, err
		}
		isOfWriter = isOfWriter || !isLanePositions(&r)
		tag, _ := parseWriterHeader(r.Headers)
		if tag.input.topicID != 0 {
			input := writerInput{topicID: tag.input.topicID, partition: int32(tag.partition)}
			s.ends[input] = max(s.ends[input], tag.input.end)
		}
	}
	return isOfWriter, nil
}
