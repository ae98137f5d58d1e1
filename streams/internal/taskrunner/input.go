package taskrunner

import (
	"errors"
	"fmt"
	"math"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/offsetmeta"
	"github.com/moldau/moldau/internal/proto/record"
)

// inputPartition is a partition that a task reads. Values for the offset metadata have the type
// Timestamp, whatever they mean.
type inputPartition struct {
	source            Source // source.Flow identifies it, and says how its records are ordered with others
	initialPartitions int32  // of its topic; only if source.Latest is set
	queue             *queue
	counts            *recordCounts // of the task; nil unless this partition commits them
	newHandler        func(topic string) SourceHandler
	prefetcher        Prefetcher // may be nil
	prefetched        int        // the number of upcoming records whose state has been loaded
	keys              [][]byte   // scratch
	codecs            *record.Codecs
	position          moldau.Offset // the offset to commit: all earlier records are processed
	// epoch is committed with position. It is the leader epoch of the last processed record, or of a
	// later record. A broker with a lower epoch is a deposed leader.
	epoch             ident.LeaderEpoch
	purged            moldau.Offset       // records below this offset have been deleted
	time              moldau.Timestamp    // partition time: the highest timestamp processed (ST-4)
	recent            [2]moldau.Timestamp // the timestamps of the last two records; see observe
	committedProgress inputProgress       // what the last commit told other tasks
	topologyVersion   topologyVersion     // committed with the position, for downstream applications
	dependentSinks    moldau.Timestamp    // a metadata value with a bit for each output that depends on it
	run               runState            // where a run to the end of the input stops
	watermark         moldau.Timestamp    // the lowest timestamp that is still expected
	lanesChanged      bool                // watermark must be derived again from those of the lanes
	clock             sourceClock         // yields the watermark; only for an input topic
	awaitedEnd        *progressSnapshot   // an earlier poll, whose end offset the task has yet to reach
	saved             savedLanes          // the lanes' positions, if they are too many for the offset metadata

	// A lane is the sequence of records that one upstream task (a writer) has put into a
	// repartition partition. A header on the records names the writer. lanes[1+n] has the records
	// of writer n, and lanes[0] those without that header. If split is nil, lanes[0] is the only
	// lane and has all records.
	lanes []*Input
	split *splitter // nil unless the partition is split into lanes
	grant grant     // caches which records need not wait for other inputs

	sorter *sorter // nil unless its records are sorted

	unread     *UnreadRows     // nil unless it is a table that may have been loaded after its stream
	tombstones *tombstoneGuard // nil without source.FeedsStoredTable

	// skips has the offsets that `moldau streams skip` has named. It does not change once the task is
	// open, so the goroutines of asynchronous operators may read it.
	skips []offsetmeta.SkipRange

	fieldEntries []string // the field names to commit with the offset, shortest first
}

// Input is a sequence of records in one partition, positioned at its next record. It is either the
// whole partition or one lane of it.
type Input struct {
	Topic     string
	Partition int32
	Offset    moldau.Offset   // of the next record
	Headers   []moldau.Header // of the next record; valid until it has been processed
	Time      moldau.Timestamp

	*inputPartition
	lane
	handler      SourceHandler
	cursor       record.Cursor
	raw          record.Record
	key          mergeKey      // of the next record
	ready        bool          // the next record is decoded
	next         moldau.Offset // earlier records are processed, and are skipped if they are read again
	suspended    bool          // this is a copy that an asynchronous operator holds
	isFromSorter bool          // its records come from the store of a sorter
	// ownTime is the time that the next record vouches for. It is Time unless that is derived from the
	// partition time, and NoTimestamp if the record has no time of its own.
	ownTime moldau.Timestamp
}

func (p *inputPartition) newInput() *Input {
	return &Input{
		Topic:          p.queue.Topic,
		Partition:      p.queue.Partition,
		inputPartition: p,
		handler:        p.newHandler(p.queue.Topic),
	}
}

// loadNext decodes the input's next record, unless one is ready or none has been fetched. A corrupt
// batch is fatal, because its records cannot be identified and skipped.
func (t *Task) loadNext(in *Input) error {
	if in.isFromSorter {
		return t.loadDueRecord(in)
	}
	for !in.ready && !in.isAtEnd() {
		before := in.position
		more, err := in.readRecord()
		if err != nil {
			return fmt.Errorf("task %v: %w", t.ID, err)
		}
		if !more {
			if in.position > before && !in.source.Internal {
				in.clock.passMarkers(t.worker.now)
			}
			return nil
		}
		switch {
		// The runtime's own headers carry watermarks, and operators must not see them.
		case len(in.raw.Headers) == 0:
		case in.source.Internal:
			in.stripWriterHeader()
		default:
			t.stripWatermarkHeader(in)
		}
		if in.source.Internal {
			// The writer adds this header if the user's last one could be mistaken for one of the runtime.
			in.raw.Headers, _ = cutLastHeader(in.raw.Headers, endHeaderKey)
		} else if in.raw.Offset == in.clock.batchStart {
			in.clock.hasBatchStart = true
		}
		if in.raw.Offset < in.next {
			continue
		}
		in.Offset = in.raw.Offset
		in.Headers = in.raw.Headers
		t.In = in
		if t.decodeOrFail(in) {
			if !in.source.Internal {
				// A timestamp far ahead moves the watermark only once the next record confirms it.
				t.confirmTime(in)
			}
			in.ready = true
			// The task takes the record with the lowest key among its inputs. order breaks ties
			// between inputs, and the highest time is reserved for an input without a record.
			in.key = in.keyAt(in.Time)
			t.In = nil // timers that fire before the record is processed must not see it
			return nil
		}
		if err := t.skipUndecoded(in); err != nil {
			return err
		}
		if t.uncommitted.poisonHandled { // such a skip must be committed before the next record
			return nil
		}
	}
	return nil
}

// skipUndecoded moves past a record for which decodeOrFail has failed, if the failure handler allows that.
//
// A record that its serde has chosen to skip moves the watermark, as one that a filter drops does. That is
// not possible with a timestamp extractor, which needs the decoded record.
func (t *Task) skipUndecoded(in *Input) error {
	decided, isDecided := errors.AsType[*decidedError](t.failure.err)
	isUnwanted := isDecided && isSkippedBySerde(decided.failure)
	if err := t.handleFailure(in); err != nil {
		return err
	}
	in.Time = in.raw.Timestamp
	in.ownTime = in.Time
	hasEventTime := isUnwanted && !in.source.Internal && !in.source.Flow.ExtractsTimestamps
	if hasEventTime && t.checkTimestamp(in) == nil {
		t.confirmTime(in)
		t.advanceSource(in)
		if in.sorter != nil {
			in.sorter.updateLastTime()
		}
	} else {
		// The record moves no watermark, so it must not keep the partition from becoming idle.
		in.clock.markEmpty(t.worker.now)
	}
	in.advance()
	return nil
}

// sourceOperator is the operator in the Failure of a record that cannot be decoded.
const sourceOperator = "the source"

// decodeOrFail decodes in.raw and reports whether the record may be processed. Otherwise it has
// called Fail.
func (t *Task) decodeOrFail(in *Input) bool {
	err := t.decode(in)
	if err == nil {
		err = t.checkTimestamp(in)
	}
	if err != nil {
		t.Fail(sourceOperator, err)
		return false
	}
	isPoison := t.markPoisonRecord(in) // fails a record that is known to break the commit
	return !isPoison
}

// decode decodes in.raw and sets in.Time. The failure handler may have the call repeated.
func (t *Task) decode(in *Input) error {
	t.worker.activity.at(in)
	call := func() (err error) {
		in.ownTime = maxTimestamp // a timestamp extractor may lower it
		in.Time, err = in.handler.Decode(&in.raw)
		in.ownTime = min(in.ownTime, in.Time)
		return err
	}
	if in.source.Lossless { // its records must not be skipped, so mark a failure as unskippable
		decode := call
		call = func() error { return decodeLossless(decode) }
	}
	if err := call(); err != nil {
		return t.Retrier(sourceOperator, 0 /* retriesBeforeHandler */).Retry(err, call)
	}
	return nil
}

// idleBufferBytesMax is the largest decompression buffer that a partition keeps while it has no records.
const idleBufferBytesMax = 64 << 10

// readRecord reads the next record into in.raw and reports whether there was one.
func (in *Input) readRecord() (bool, error) {
	if in.split != nil {
		return in.readFromRuns() // from the records that were sorted into this lane
	}
	for {
		if in.prefetched == 0 {
			var err error
			if in.prefetched, err = in.prefetch(&in.cursor); err != nil {
				return false, err
			}
		}
		more, err := in.cursor.Next(&in.raw)
		if err != nil {
			return more, err
		}
		if more {
			in.prefetched = max(in.prefetched-1, 0)
			return true, nil
		}
		b, from := in.queue.pop()
		if err := in.checkTombstones(); err != nil {
			return false, err
		}
		if b == nil { // skip trailing markers, or an idle group would report lag
			if from.Offset != in.position {
				in.position, in.epoch = from.Offset, from.Epoch
			}
			if in.cursor.DecompressedBytes() > idleBufferBytesMax {
				in.cursor = record.Cursor{}
				in.raw = record.Record{} // it points into the buffer
			}
			return false, nil
		}
		in.next, in.epoch = from.Offset, from.Epoch
		// The partition's event time is tracked per producer. An upstream application names itself
		// in a header of the batch's first record, which compaction may have removed.
		in.clock.current = nil
		in.clock.batchStart = b.BaseOffset()
		in.clock.hasBatchStart = false
		in.clock.hasAppendTime = b.IsLogAppendTime()
		// With a large backlog, the watermark follows the records at once, so that windows close.
		in.clock.backlog.measure(from.Offset, in.queue.lastStableOffset())
		if err := in.cursor.Open(in.codecs, b); err != nil {
			return false, err
		}
		if b.BaseOffset() >= in.run.end { // only transaction markers were left before the end
			in.position = in.run.end
			return false, nil
		}
	}
}

// prefetch lets the operators load the state of the next records of c, and returns the number of those.
func (p *inputPartition) prefetch(c *record.Cursor) (int, error) {
	if p.prefetcher == nil {
		return 0, nil
	}
	limit := p.prefetcher.PrefetchLimit()
	if limit == 0 {
		return 0, nil
	}
	if p.split != nil { // the lanes take the records in another order
		limit = math.MaxInt
	}
	p.keys = c.Keys(p.keys[:0], limit)
	defer clear(p.keys) // they would keep the batch in memory
	return len(p.keys), p.prefetcher.Prefetch(p.keys)
}

// advance moves the input past the current record.
func (in *Input) advance() {
	in.ready = false
	if in.sorter != nil {
		in.sorter.task.noteHandled(in, nil /* buffered */)
	}
	if in.isFromSorter {
		in.sorter.buffer.removeTaken()
		return
	}
	in.next = in.Offset + 1
	if in.split == nil {
		in.position = in.next
	}
}

// maxLiveAge is the age in milliseconds up to which a record counts as live.
const maxLiveAge = 250

// observe notes that the decoded record is being processed at the wall-clock time now.
func (in *Input) observe(now moldau.Timestamp) {
	in.time = max(in.time, in.Time)
	if in.ownTime == moldau.NoTimestamp {
		return
	}
	in.recent = [2]moldau.Timestamp{in.recent[1], in.ownTime}
	// The wall clock confirms the timestamp of live input. To await the next record instead would add
	// the gap between the two to the latency.
	followsLiveRecord := in.recent[0] != moldau.NoTimestamp && in.recent[0] >= now-maxLiveAge
	if followsLiveRecord && in.ownTime <= now {
		in.recent[0] = in.ownTime
	}
}

// floor returns the time from which the partition's unread records are expected: the lower of the
// last two timestamps. The partition time would not do, because one timestamp far in the future
// would then stop all waiting for this partition.
func (p *inputPartition) floor() moldau.Timestamp { return min(p.recent[0], p.recent[1]) }

// writersFloor is like floor for a split partition, but uses the progress that its writers have
// committed. It returns NoTimestamp if that is unknown. If records are rare, it is well ahead of
// floor, whose delay would add up over a chain of repartition topics.
func (p *inputPartition) writersFloor() moldau.Timestamp {
	hasWriterLanes := p.split != nil && len(p.lanes) != 1
	// Nothing is known about records without a writer, which lane 0 has or may have missed.
	if !hasWriterLanes || !p.lanes[0].isEmpty() || p.lanes[0].isBehind() {
		return moldau.NoTimestamp
	}
	lowest := maxTimestamp
	for _, in := range p.writerLanes() {
		// in.known is the newest poll of the group's offsets that the lane has caught up with.
		if in.known == nil {
			return moldau.NoTimestamp
		}
		// floors has, by writer, the lowest timestamp that it may still send.
		floors := in.known.laneFloors[p.source.Flow]
		if len(floors) != len(p.writerLanes()) { // the number of writers has changed
			return moldau.NoTimestamp
		}
		floor := floors[in.index-1]
		if in.ready {
			floor = in.Time
		}
		lowest = min(lowest, floor)
	}
	return lowest
}

// progress returns what the task tells other tasks, and its next owner, about the partition. head
// is the lowest timestamp of a decoded record, and no record below the offset scanned is older.
func (p *inputPartition) progress() inputProgress {
	if s := p.sorter; s != nil {
		return inputProgress{head: s.buffer.oldest(), floor: s.releaseTime, scanned: p.position, run: p.run}
	}
	progress := inputProgress{
		head:    maxTimestamp,
		floor:   max(p.floor(), p.writersFloor()),
		scanned: maxOffset,
		run:     p.run,
	}
	for _, in := range p.lanes {
		switch {
		case in.ready:
			progress.head = min(progress.head, in.Time, maxMergeTime)
		case p.split == nil:
			progress.scanned = p.position
		case !in.isEmpty():
			progress.scanned = -1 // unknown, because the lane has records that are not decoded
		case in.index > 0 || in.isBehind():
			// No task writes to lane 0, so it counts only if it may have missed records.
			progress.scanned = min(progress.scanned, in.scanned)
		}
		if p.split != nil && !p.hasManyLanes() { // many positions are saved in a record instead
			progress.lanes = append(progress.lanes, in.resumeOffset()-p.position)
		}
	}
	return progress
}
