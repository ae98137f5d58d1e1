package taskrunner

import (
	"errors"
	"fmt"
	"math"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/saturate"
	"github.com/moldau/moldau/internal/proto/offsetmeta"
)

// With Builder.SortInputs, the rest of the runtime sees input that is in order, and whose producers
// do not lag. See docs/internals/event-time.md.
//  1. A reader moves the records of each input partition into a store. It advances the committed
//     offset and the time of the partition, and never waits for the merge.
//  2. The release time is the watermark of the source's group minus the grace period. Each task
//     commits its own, and also takes the highest one that another task of the group has committed.
//  3. The records before the committed one are due. They enter the merge from the store, in timestamp
//     order. A partition without a due record is waited for as if it had one at its release time.
//
// All tasks reach the release time of any due record without further input, so none waits forever.
// sorted_progress.go has what a poll says about the release times.

// InputSort describes how the records of an input topic are sorted.
type InputSort struct {
	Grace moldau.Timestamp // in milliseconds
	Store string           // also names the sort in the status and the metrics
}

// sorter is the state of a sorted input partition. The partition's only lane has the due records.
type sorter struct {
	InputSort
	task        *Task
	reader      *Input
	buffer      *sortBuffer
	late        *DropCounters
	lateCause   error            // why the current record of the reader is late, or nil
	releaseTime moldau.Timestamp // is committed as inputProgress.floor
	// The reader takes the records in chunks of limited size; see mayStartChunk.
	chunkBytes int
	chunkStart moldau.Timestamp // the time that the partition had at the start of the chunk
	// lastTime is the timestamp of the last record of an ordinary producer, plus the grace period.
	lastTime moldau.Timestamp
	stall    sortStall
}

// bufferedRecordsEntry is in the offset metadata of a sorted partition, besides unreadLimitEntry.
const bufferedRecordsEntry = offsetmeta.SortedRecordsEntry

// openSorters must run after the inputs have been opened.
func (t *Task) openSorters() error {
	offsets := decodeOffsets(t.committed)
	// An instance of another version may have run the task since this one has started.
	if err := t.worker.instance.checkRemovedSortsAreEmpty(offsets); err != nil {
		return err
	}
	committed := make(map[moldau.TopicPartition]entries)
	for _, o := range offsets {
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
	if sort == nil {
		return nil
	}
	s := &sorter{
		InputSort:  *sort,
		task:       t,
		reader:     p.newInput(),
		buffer:     newSortBuffer(t.Store(sort.Store), t.Now),
		late:       t.DropCounters(sort.Store),
		lastTime:   committed.unreadLimit(),
		chunkStart: moldau.NoTimestamp,
	}
	p.sorter = s
	p.queue.isSorted = true
	p.lanes[0].isFromSorter = true
	p.prefetcher = nil // the keys of a batch are not the next ones to be processed
	t.sorters = append(t.sorters, s)
	t.worker.instance.bufferedPartitions.Add(1)
	t.RegisterCache(math.MaxInt /* order */, s.buffer.store, s.buffer)
	buffered, wasSorted := committed[bufferedRecordsEntry]
	if !wasSorted {
		p.committedProgress.floor = moldau.NoTimestamp // it is no release time
		t.commitNeeded = true
	}
	s.releaseTime = p.committedProgress.floor
	s.buffer.count = int64(buffered)
	if p.source.Flow.ExtractsTimestamps {
		s.buffer.newest = newNewestRows()
		s.buffer.tombstones = newWaitingTombstones()
	} else if wasSorted { // otherwise a tool may have erased the count
		return nil
	}
	return s.buffer.scan(s.timeBeforeJump())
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
			if s.isChunkFull() {
				if !s.mayStartChunk() {
					continue
				}
				s.startChunk()
			}
			if err := t.loadNext(s.reader); err != nil {
				return err
			}
			if s.reader.ready {
				if err := s.bufferRecord(); err != nil {
					return fmt.Errorf("task %v: %w", t.ID, err)
				}
				hasRead = true
				*n++
			}
		}
	}
	return nil
}

func (s *sorter) isChunkFull() bool {
	return s.chunkBytes > s.task.worker.instance.perBufferedPartition()/2
}

// mayStartChunk keeps a partition from being read far ahead of the others and of the processing. The
// watermark must have reached the start of the full chunk, unless waiting for that could take forever.
func (s *sorter) mayStartChunk() bool {
	p := s.reader.inputPartition
	latest := s.task.worker.instance.poller.latest.Load()
	if latest == nil || s.hasDueRecord() {
		return false
	}
	group := latest.sourceGroups[p.source.Flow.Group]
	holdsWatermark := group.heldBy == p.queue.TopicPartition
	cannotAdvance := group.isIdle() || latest.isAtRunEnd(latest.partitions[group.heldBy])
	return group.watermark >= s.chunkStart || holdsWatermark || cannotAdvance
}

func (s *sorter) startChunk() {
	s.reportGrowth()
	s.chunkBytes = 0
	s.chunkStart = min(s.reader.confirmedTime(), s.lastTime)
}

var errBehindSort = errors.New("SortInputs has already released later records, so this one is processed out of " +
	"order; increase its grace period")

// bufferRecord moves the decoded record of the reader into the store.
func (s *sorter) bufferRecord() error {
	t := s.task
	in := s.reader
	if err := s.correctTombstones(); err != nil {
		return err
	}
	s.markIfLate(in.Time, errBehindSort)
	s.countIfLate()
	size := s.buffer.add(&in.raw, in.Time, s.inheritedBounds())
	s.chunkBytes += size
	s.updateLastTime()
	t.advanceSource(in)
	t.lastInput = in
	t.bufferedInRound++
	in.advance()
	return nil
}

// markIfLate sets s.lateCause if records after the time at were released.
func (s *sorter) markIfLate(at moldau.Timestamp, cause error) {
	lastReleased := s.releaseTime - 1
	if at < lastReleased {
		s.lateCause = cause
	}
}

// countIfLate counts the current record of the reader once, even if it is late for several causes.
func (s *sorter) countIfLate() {
	if s.lateCause == nil {
		return
	}
	s.task.counts.late++
	s.task.In = s.reader
	s.late.countOutOfOrder(s.lateCause)
	s.task.In = nil
	s.lateCause = nil
}

// updateLastTime sets s.lastTime for the current record of the reader.
func (s *sorter) updateLastTime() {
	s.lastTime = maxTimestamp
	if s.reader.movesTime() {
		s.lastTime = saturate.Add(s.reader.ownTime, s.Grace)
	}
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
		s.stall = sortStall{}
		t.worker.progressed = true
		s.requestCommitInBacklog()
	}
}

// requestCommitInBacklog keeps a reader that has paused from waiting for the commit interval.
func (s *sorter) requestCommitInBacklog() {
	if s.isChunkFull() {
		s.buffer.store.RequestCommit()
	}
}

// releasesAll reports whether App.RunToEnd has read all input of the source's group.
func (s *sorter) releasesAll() bool {
	return s.reader.run.releasesAll() && s.task.worker.instance.config.runsToEnd()
}

func (s *sorter) currentGrace() moldau.Timestamp {
	if s.releasesAll() {
		return 0
	}
	return s.Grace
}

// lastDueTime returns the highest timestamp that a due record can have. Only committed values count, so that
// a poll which follows the results of a record shows that it was due; see cutTracker.evaluate.
func (s *sorter) lastDueTime() moldau.Timestamp {
	committed := &s.reader.committedProgress
	if s.releasesAll() && committed.run.releasesAll() {
		return maxTimestamp
	}
	return committed.floor - 1
}

// hasDueRecord reports whether a record is due, or will be after the next commit.
func (s *sorter) hasDueRecord() bool {
	if s.releasesAll() {
		return !s.buffer.isEmpty()
	}
	return s.buffer.oldest() < s.releaseTime
}

// wakeForDueRecords gives the task another round if a commit has made records due.
func (t *Task) wakeForDueRecords() {
	for _, s := range t.sorters {
		if s.hasDueRecord() && !s.reader.lanes[0].ready {
			t.worker.progressed = true
		}
	}
}

// watermark returns the lowest timestamp that the operators still expect from the partition.
func (s *sorter) watermark() moldau.Timestamp {
	ofTopic := max(s.reader.watermark-s.currentGrace(), moldau.NoTimestamp)
	return min(ofTopic, s.reader.committedProgress.floor, s.buffer.oldest())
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
			in.key = in.keyAt(in.Time)
			t.In = nil
			return nil
		}
		if err := t.handleFailure(in); err != nil {
			return err
		}
		in.advance() // skip the failed record
		t.In = nil
	}
	return nil
}

// SortedTime returns the event time of the record that is being decoded, if that comes from a sorter.
func (in *Input) SortedTime() (moldau.Timestamp, bool) {
	if !in.isFromSorter {
		return 0, false
	}
	return in.sorter.buffer.taken.time(), true
}
