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
	"github.com/moldau/moldau/streams/internal/store"
)

// A task commits its records in a repartition topic together with its input offsets, and their writer
// headers say how far it had read. If a committed record claims more than the group's offsets do, older
// offsets were restored. After a restore of all offsets, that is true of the last committed record in
// each partition that was written since, so only the end (the tail) of each partition is read. If those
// records have been purged, the restored offset of their reader is below the start of the log.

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
const tailCheckTimeout = 10 * time.Second

// checkRepartitionTails returns an error if a repartition topic has results of input that the group's
// offsets do not cover. Tools can set offsets only while no instance runs, so this is checked at the start.
func (i *Instance) checkRepartitionTails(ctx context.Context) error {
	if !i.config.ExactlyOnce || len(i.repartitionedTopics()) == 0 {
		return nil
	}
	offsets, err := i.fetchAllOffsets(ctx)
	if err != nil {
		return err
	}
	search := tailSearch{
		instance:  i,
		tails:     make(map[moldau.TopicPartition]*tail),
		logStarts: make(map[moldau.TopicPartition]moldau.Offset),
		ends:      make(readEnds),
	}
	err = search.run(ctx, i.tailStarts(decodeOffsets(offsets)))
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if err != nil {
		i.log("cannot read the ends of all repartition topics, so restored offsets may go unnoticed", err)
	}
	offsets, err = i.fetchAllOffsets(ctx) // other instances may have committed meanwhile
	if err != nil {
		return err
	}
	for _, o := range decodeOffsets(offsets) {
		if search.check(o) == nil {
			continue
		}
		// A transaction can complete in a repartition topic before it does in the group. Each offset
		// gets its own request, because a busy group always has some offset that is not stable.
		var stable []cluster.Offset
		err := i.retry(ctx, func() (err error) {
			stable, err = i.cluster.Offsets(ctx, i.config.Application, []moldau.TopicPartition{o.TopicPartition})
			return err
		})
		for _, confirmed := range decodeOffsets(stable) {
			err = cmp.Or(err, search.check(confirmed))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// check returns an error if the repartition topics contradict an offset that a task has committed.
// checkOffsets handles the others.
func (s *tailSearch) check(o committedOffset) error {
	i := s.instance
	if o.entries.get(offsetEntry) != moldau.Timestamp(o.Offset) {
		return nil
	}
	if o.Offset < s.logStarts[o.TopicPartition] {
		return store.Mismatch(i.config.Application, "the state does not match the input: %v cannot continue at "+
			"offset %d, because its records were deleted or older offsets were restored", o.TopicPartition, o.Offset)
	}
	end := s.ends[writerInput{topicID: o.entries[topicIDEntry], partition: o.Partition}]
	if end > o.highestPosition() {
		evidence := fmt.Sprintf("%v was processed up to %d, but its offset is %d", o.TopicPartition, end, o.Offset)
		return i.restoredOffsetsError(o.Topic, evidence)
	}
	return nil
}

// highestPosition returns the offset after the last processed record. The reader of a repartition topic
// has a position for each upstream task (a lane), and commits the lowest one as its offset.
func (o committedOffset) highestPosition() moldau.Offset {
	highest := max(o.Offset, moldau.Offset(o.entries[laneEndEntry]))
	for _, distance := range o.progress.lanes {
		highest = max(highest, o.Offset+distance)
	}
	return highest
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
	instance *Instance
	tails    map[moldau.TopicPartition]*tail // those that are not finished
	codecs   record.Codecs

	// The results. They are valid, but incomplete, after an error.
	logStarts map[moldau.TopicPartition]moldau.Offset
	ends      readEnds
}

// run reads the last committed records of partitions, but none below starts.
func (s *tailSearch) run(ctx context.Context, starts map[moldau.TopicPartition]moldau.Offset) error {
	if len(starts) == 0 {
		return nil
	}
	i := s.instance
	ctx, cancel := context.WithTimeout(ctx, tailCheckTimeout)
	defer cancel()
	var bounds []cluster.Bounds
	err := i.retry(ctx, func() (err error) {
		bounds, err = i.poller.fetchBounds(ctx, sortedPartitions(starts), nil /* previous */)
		return err
	})
	if err != nil {
		return err
	}
	var unreachable error
	for _, b := range bounds {
		if b.LastStable == maxOffset {
			unreachable = fmt.Errorf("the leader of %v does not respond", b.TopicPartition)
			continue
		}
		s.logStarts[b.TopicPartition] = b.LogStart
		t := &tail{start: max(starts[b.TopicPartition], b.LogStart), from: b.LastStable}
		if t.stepBack() {
			s.tails[b.TopicPartition] = t
		}
	}
	for len(s.tails) > 0 {
		if err := i.retry(ctx, func() error { return s.fetch(ctx) }); err != nil {
			return err
		}
	}
	return unreachable
}

// fetch sends one request for the unfinished tails.
func (s *tailSearch) fetch(ctx context.Context) error {
	var positions []cluster.Position
	for _, p := range sortedPartitions(s.tails) {
		positions = append(positions, cluster.At(p, s.tails[p].next))
	}
	fetched, err := s.instance.cluster.Fetch(ctx, positions, fetchWait)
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
