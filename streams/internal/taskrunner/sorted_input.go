package taskrunner

import (
	"errors"
	"fmt"
	"math"

	"github.com/moldau/moldau"
)

// With Builder.SortInputs, the rest of the runtime sees input that is in order, and whose producers
// do not lag. See docs/adr/0094.
//  1. A reader moves the records of each input partition into a store. It advances the committed
//     offset and the time of the partition, and never waits for the merge.
//  2. The release time is the watermark of the source's group minus the grace period. Each task
//     commits its own, and also takes the highest one that another task of the group has committed.
//  3. The records before the release time are due. They enter the merge from the store, in timestamp
//     order. A partition without a due record is waited for as if it had one at its release time.
//
// All tasks reach the release time of any due record without further input, so none waits forever.
// sorted_progress.go has what a poll says about the release times.

// InputSort describes how the records of an input topic are sorted.
type InputSort struct {
	Grace moldau.Timestamp // in milliseconds
	Store string           // also names the sort in the status and the metrics
}

// sorter is the state of a sorted input partition. The only lane of that has the due records.
type sorter struct {
	InputSort
	task        *Task
	reader      *Input
	buffer      *sortBuffer
	late        *DropCounters
	releaseTime moldau.Timestamp // is committed as inputProgress.floor
	readTime    moldau.Timestamp // the highest timestamp that reader has read
	// The reader takes the records in chunks of limited size; see mayRead.
	chunkBytes int
	chunkStart moldau.Timestamp // the time that the partition had at the start of the chunk
}

// The entries in the offset metadata of a sorted partition.
const (
	bufferedRecordsEntry = partitionEntryPrefix + "k"
	readTimeEntry        = partitionEntryPrefix + "p"
)

// openSorters must run after the inputs have been opened.
func (t *Task) openSorters() error {
	committed := make(map[moldau.TopicPartition]entries)
	for _, o := range decodeOffsets(t.committed) {
		committed[o.TopicPartition] = o.entries
	}
	for _, p := range t.inputs {
		if err := t.openSorter(p, committed[p.queue.TopicPartition]); err != nil {
			return fmt.Errorf("task %v: %w", t.ID, err)
		}
	}
	return nil
}

func (t *Task) openSorter(p *inputPartition, committed entries) error {
	sort := p.source.Flow.Sort
	buffered, wasSorted := committed[bufferedRecordsEntry]
	if sort == nil && buffered > 0 {
		return fmt.Errorf("the topology no longer calls SortInputs, which still holds %d records of %v: let the "+
			"previous version process them with RunToEnd, or with AdvanceWhenIdle while the producers pause",
			buffered, p.queue.TopicPartition)
	}
	if sort == nil {
		return nil
	}
	s := &sorter{
		InputSort:   *sort,
		task:        t,
		reader:      p.newInput(),
		buffer:      newSortBuffer(t.Store(sort.Store), t.Now),
		late:        t.DropCounters(sort.Store),
		releaseTime: moldau.NoTimestamp,
		readTime:    max(p.time, committed.get(readTimeEntry)),
		chunkStart:  moldau.NoTimestamp,
	}
	p.sorter = s
	p.queue.isSorted = true
	p.lanes[0].isReleased = true
	p.prefetch = nil // the keys of a batch are not the next ones to be processed
	t.sorters = append(t.sorters, s)
	t.worker.instance.bufferedPartitions.Add(1)
	t.RegisterCache(math.MaxInt /* order */, s.buffer.store, s.buffer)
	if wasSorted {
		s.releaseTime = p.committedProgress.floor
		s.buffer.count = int64(buffered)
		return nil
	}
	t.commitNeeded = true
	return s.buffer.recount() // a tool may have erased the entries
}

func (s *sorter) addEntries(to entries) {
	to[bufferedRecordsEntry] = moldau.Timestamp(s.buffer.count)
	to[readTimeEntry] = s.readTime
}

// bufferRecords moves up to limit records from the topics into the stores, and adds their number to *n.
// That stays right if a function of the user panics.
func (t *Task) bufferRecords(limit int, n *int) error {
	for hasRead := true; hasRead; {
		hasRead = false
		for _, s := range t.sorters {
			if *n >= limit || t.uncommitted.poisonHandled {
				return nil
			}
			if !s.mayRead() {
				continue
			}
			if err := t.loadNext(s.reader); err != nil {
				return err
			}
			if s.reader.ready {
				s.bufferRecord()
				hasRead = true
				*n++
			}
		}
	}
	return nil
}

// mayRead keeps a partition from being read far ahead of the others and of the processing. A chunk
// starts when the watermark has reached the start of the previous one, unless it depends on the chunk.
func (s *sorter) mayRead() bool {
	i := s.task.worker.instance
	if s.chunkBytes <= i.perBufferedPartition()/2 {
		return true
	}
	p := s.reader.inputPartition
	latest := i.poller.latest.Load()
	if latest == nil || s.hasDueRecord() {
		return false
	}
	group := latest.sourceGroups[p.source.Flow.Group]
	holdsWatermark := group.heldBy == p.queue.TopicPartition
	cannotAdvance := group.isIdle() || latest.isAtRunEnd(latest.partitions[group.heldBy])
	if group.watermark < s.chunkStart && !holdsWatermark && !cannotAdvance {
		return false
	}
	s.chunkBytes = 0
	s.chunkStart = p.times().confirmed
	return true
}

var errBehindSort = errors.New("SortInputs has already released later records, so this one is processed out of " +
	"order; increase its grace period if a partition is out of order, increase Config.IdleTimeout if a producer " +
	"pauses, set Config.MaxTimestampLead if timestamps are too far ahead, or use App.CatchUp instead of RunToEnd")

// bufferRecord moves the decoded record of the reader into the store.
func (s *sorter) bufferRecord() {
	t := s.task
	in := s.reader
	if lastReleased := s.releaseTime - 1; in.Time < lastReleased {
		t.In = in
		s.late.countOutOfOrder(errBehindSort)
		t.In = nil
	}
	s.readTime = max(s.readTime, in.Time)
	s.chunkBytes += s.buffer.add(&in.raw, in.Time)
	t.advanceSource(in)
	t.lastInput = in
	t.bufferedInRound++
	in.advance()
}

// advanceReleaseTime follows the last poll.
func (s *sorter) advanceReleaseTime() {
	t := s.task
	p := s.reader.inputPartition
	latest := t.worker.instance.poller.latest.Load()
	// An uncommitted record cannot be read, so later ones would overtake it.
	if latest == nil || len(s.buffer.added) > 0 {
		return
	}
	before := p.progress()
	groupID := p.source.Flow.Group
	s.releaseTime = max(s.releaseTime, latest.sorts[groupID].releaseTime)
	if p.run.stage == reading {
		group := latest.sourceGroups[groupID]
		isFinal := p.run.number == latest.run && p.hasFinalWatermark(latest)
		if isFinal {
			p.run.stage = releasing
		}
		s.releaseTime = max(s.releaseTime, group.releaseTime(s.currentGrace()))
	}
	if !p.progress().equal(before) {
		t.worker.progressed = true
	}
}

// releasesAll reports whether App.RunToEnd has read all input of the source's group.
func (s *sorter) releasesAll() bool { return s.reader.run.releasesAll() }

func (s *sorter) currentGrace() moldau.Timestamp {
	if s.releasesAll() {
		return 0
	}
	return s.Grace
}

// lastDueTime returns the highest timestamp that a due record can have.
func (s *sorter) lastDueTime() moldau.Timestamp {
	if s.releasesAll() {
		return maxTimestamp
	}
	return s.releaseTime - 1
}

func (s *sorter) hasDueRecord() bool { return s.buffer.oldest() <= min(s.lastDueTime(), maxMergeTime) }

// watermark returns the lowest timestamp that the operators still expect from the partition.
func (s *sorter) watermark() moldau.Timestamp {
	ofTopic := max(s.reader.watermark-s.currentGrace(), moldau.NoTimestamp)
	return min(ofTopic, s.releaseTime, s.buffer.oldest())
}

// loadDueRecord is loadNext for the lane of a sorted partition.
func (t *Task) loadDueRecord(in *Input) error {
	s := in.sorter
	for !in.ready && !t.uncommitted.poisonHandled {
		isDue, err := s.buffer.take(s.lastDueTime(), &in.raw)
		if err != nil {
			return fmt.Errorf("task %v: %w", t.ID, err)
		}
		if !isDue {
			return nil
		}
		in.Offset = in.raw.Offset
		in.Headers = in.raw.Headers
		t.In = in
		if t.decodeOrFail(in) {
			in.ready = true
			in.key = mergeKey{time: min(in.Time, maxMergeTime), order: in.order}
		} else if err := t.handleFailure(in); err != nil {
			return err
		} else {
			in.advance() // skip the failed record
		}
		t.In = nil
	}
	return nil
}

// SortedTime returns the event time by which the record that is being decoded has been sorted, if it has.
func (in *Input) SortedTime() (moldau.Timestamp, bool) {
	if !in.isReleased {
		return 0, false
	}
	return in.sorter.buffer.taken.time(), true
}

// partitionTime returns the highest timestamp that precedes the next record in the topic, or 0.
func (p *inputPartition) partitionTime() moldau.Timestamp {
	if p.sorter != nil {
		return max(0, p.sorter.readTime)
	}
	return max(0, p.time)
}

// status returns the release time as the watermark of an operator.
func (s *sorter) status(latest *progressSnapshot) OperatorWatermark {
	heldBy := latest.sourceGroups[s.reader.source.Flow.Group].heldBy
	return OperatorWatermark{
		Task:     s.task.ID,
		Operator: s.Store,
		Time:     s.releaseTime,
		HeldBy:   heldBy,
		Upstream: latest.holdingWriter(heldBy),
	}
}
