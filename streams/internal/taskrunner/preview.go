package taskrunner

import (
	"fmt"
	"slices"
	"sort"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
)

// The merge sees only the next record of a partition. A straggler is a record with a lower timestamp
// than an unprocessed one before it. If it updates a table, the lookups between the two timestamps
// would miss it. Every record behind an outlier is a straggler, as is much of the output of an
// application that has processed a backlog.
//
// Before a task lets a lookup pass the next record of a table, it therefore previews the records
// behind that. They are still processed in the order of their offsets, so the position stays one offset.
// It waits for no record that has yet to be written. See docs/adr/0093.

// StragglerPolicy says how lookups get to see the stragglers of a source.
type StragglerPolicy int

const (
	// IndexStragglers is for a source whose records are the rows that are looked up. Lookups find
	// the stragglers in an index.
	IndexStragglers StragglerPolicy = iota + 1
	// RunAheadToStragglers is for versioned tables, which hide the updates that are processed early.
	RunAheadToStragglers
	// RunAheadToMany is for other tables. Lookups see the updates that are processed early, so the
	// source runs ahead only if those are fewer than the stragglers, or if an application writes it.
	RunAheadToMany
)

// Previewer is a SourceHandler that can look at records before their turn.
type Previewer interface {
	// PreviewTime returns the timestamp that Decode will return. in is for the timestamp extractor.
	PreviewTime(r *record.Record, in *Input) (moldau.Timestamp, error)
	// AddStraggler makes a record visible to the lookups from the time at.
	AddStraggler(r *record.Record, at moldau.Timestamp) error
	// RemoveStragglers undoes that for the records below an offset.
	RemoveStragglers(end moldau.Offset)
	// StragglerBytes estimates the memory of the added records.
	StragglerBytes() int
}

// preview has what a task knows about the unprocessed records of a table's partition.
type preview struct {
	table   *Input
	handler Previewer // not that of table, which holds the next record
	reader  Input     // is at the last previewed record; has its own partition time

	coversOpenBatch bool // the rest of the batch that table reads has been previewed
	batches         int  // previewed ones at the start of the queue
	batchBytes      int
	isCurrent       bool // there is nothing more to preview for now
	isFull          bool // it has stopped at its memory limit, and not at the end of the partition

	// latest has the unprocessed records that are later than all that follow, so their times descend.
	latest []previewedRecord
	// earliest has the stragglers that are older than all later ones, so their times ascend.
	earliest []previewedRecord
	// tail has the last unprocessed records. If the preview is full, the records beyond it are expected
	// to continue from tailTime.
	tail     []previewedRecord
	tailTime moldau.Timestamp
	// writerWatermark is from the last header of an application that writes the partition.
	writerWatermark moldau.Timestamp
	hasWriter       bool
	// retryAt is the offset at which a serde has failed temporarily. The preview pauses until the task
	// has got past it, because only the task retries and reports such a failure.
	retryAt moldau.Offset
}

type previewedRecord struct {
	offset moldau.Offset
	time   moldau.Timestamp
}

const (
	previewedRecordBytes = 16
	maxTailRecords       = 256
)

// openPreviews gives a preview to the partitions of the tables that the task looks up.
func (t *Task) openPreviews() {
	for _, p := range t.inputs {
		if len(p.source.Flow.PreviewedFor) == 0 || !t.KeepsTimestampOrder() {
			continue
		}
		p.preview = &preview{
			table:   p.lanes[0],
			handler: p.newHandler(p.queue.Topic).(Previewer),
			reader: Input{
				Topic:          p.queue.Topic,
				Partition:      p.queue.Partition,
				isPreviewed:    true,
				inputPartition: &inputPartition{queue: p.queue},
			},
			retryAt: -1, // none
		}
		t.worker.instance.bufferedPartitions.Add(1)
		for _, reader := range t.inputs {
			if slices.Contains(p.source.Flow.PreviewedFor, reader.source.Flow) {
				reader.tables = append(reader.tables, p.preview)
			}
		}
	}
}

// nextPreviewedInput is like nextInput, but first previews the tables that the record looks up.
func (t *Task) nextPreviewedInput() (*Input, error) {
	in, err := t.nextInput()
	if in == nil {
		return nil, err
	}
	for _, pv := range in.tables {
		isPassed := pv.table.ready && in.key.time < pv.table.key.time
		if !isPassed {
			continue
		}
		if err := t.extendPreview(pv); err != nil {
			return nil, fmt.Errorf("task %v: %w", t.ID, err)
		}
		if !pv.isCurrent {
			t.merge.awaited = pv.table
			return nil, nil
		}
		if pv.hiddenTime() <= in.key.time && slices.Contains(t.merge.heads, pv.table) {
			t.merge.moveToFront(pv.table)
			return t.nextInput()
		}
	}
	return in, nil
}

// hiddenTime returns the time from which a lookup needs the table to process its next record early,
// or maxTimestamp.
func (pv *preview) hiddenTime() moldau.Timestamp {
	hidden := maxTimestamp
	if len(pv.earliest) > 0 && pv.runsAheadToStragglers() {
		hidden = pv.earliest[0].time
	}
	if !pv.isFull {
		return hidden
	}
	hidden = min(hidden, pv.tailTime)
	// In a disordered output of an application, further records may be as old as its watermark.
	if pv.hasWriter && len(pv.earliest) > 0 {
		hidden = min(hidden, pv.writerWatermark)
	}
	return hidden
}

func (pv *preview) runsAheadToStragglers() bool {
	policy := pv.table.source.Flow.Stragglers
	if policy != RunAheadToMany {
		return policy == RunAheadToStragglers
	}
	uncovered := sort.Search(len(pv.earliest), func(i int) bool { return pv.earliest[i].time >= pv.table.Time })
	early := int(pv.earliest[0].offset - pv.table.Offset)
	return pv.hasWriter || early <= uncovered
}

// extendPreview previews the fetched records, up to the memory limit. Unless it sets pv.isCurrent,
// it must be called again.
func (t *Task) extendPreview(pv *preview) error {
	if pv.isCurrent {
		return nil
	}
	if !pv.coversOpenBatch {
		pv.startAtNextRecord()
		rest := pv.table.cursor.Fork()
		if err := t.previewBatch(pv, &rest); err != nil {
			return err
		}
	}
	limit := t.worker.instance.perBufferedPartition()
	for range maxFillSteps {
		room := limit - pv.bytes()
		pv.table.queue.reserve(room)
		b, hasMore := pv.table.queue.peek(pv.batches, pv.table.run.end)
		hasMore = hasMore && !pv.isPaused()
		// The last quarter is for the batches that are fetched while the task processes others.
		pv.isFull = hasMore && pv.batchBytes >= room-limit/4
		if pv.isFull {
			pv.tailTime = lowTimeOf(pv.tail[len(pv.tail)/2:]) // a short tail starts at the next record
		}
		pv.isCurrent = pv.isFull || !hasMore
		if pv.isCurrent || b == nil {
			return nil
		}
		pv.batches++
		pv.reader.clock.batchStart = b.BaseOffset()
		pv.batchBytes += len(b)
		t.worker.progressed = true
		if err := pv.reader.cursor.Open(&pv.table.codecs, b); err != nil {
			return err
		}
		if err := t.previewBatch(pv, &pv.reader.cursor); err != nil {
			return err
		}
	}
	return nil
}

// lowTimeOf returns the lowest time of the records, or maxTimestamp. It ignores the oldest sixteenth,
// and at least one record, because a few old ones must not make a table run far ahead.
func lowTimeOf(records []previewedRecord) moldau.Timestamp {
	ignored := max(1, len(records)/16)
	if len(records) <= ignored {
		return maxTimestamp
	}
	times := make([]moldau.Timestamp, 0, maxTailRecords)
	for _, r := range records {
		times = append(times, r.time)
	}
	slices.Sort(times)
	return times[ignored]
}

func (pv *preview) isPaused() bool { return pv.table.position <= pv.retryAt }

// startAtNextRecord begins the preview anew, because the task has processed all that it covered.
func (pv *preview) startAtNextRecord() {
	pv.coversOpenBatch = true
	pv.latest = append(pv.latest[:0], previewedRecord{offset: pv.table.Offset, time: pv.table.Time})
	pv.reader.time = max(pv.table.time, pv.table.Time)
	writer := pv.table.clock.current
	pv.hasWriter = writer != nil && writer.isSink()
	if pv.hasWriter {
		pv.writerWatermark = writer.confirmed
	}
}

func (t *Task) previewBatch(pv *preview, records *record.Cursor) error {
	in := &pv.reader
	t.In = in
	defer func() { t.In = nil }()
	for !pv.isPaused() {
		more, err := records.Next(&in.raw)
		if !more || in.raw.Offset >= pv.table.run.end {
			return err
		}
		in.Offset = in.raw.Offset
		t.worker.activity.at(in)
		// The task handles a failure when it is the record's turn.
		if err := Try(pv.previewRecord); isTemporary(err) {
			pv.retryAt = in.Offset
		}
	}
	return nil
}

func (pv *preview) previewRecord() (err error) {
	in := &pv.reader
	pv.readWatermarkHeader()
	in.Time, err = pv.handler.PreviewTime(&in.raw, in)
	if err != nil || in.Time < 0 {
		return err
	}
	in.time = max(in.time, in.Time)
	previewed := previewedRecord{offset: in.Offset, time: in.Time}
	if len(pv.tail) == maxTailRecords {
		pv.tail = pv.tail[1:]
	}
	pv.tail = append(pv.tail, previewed)
	later := sort.Search(len(pv.latest), func(i int) bool { return pv.latest[i].time <= in.Time })
	pv.latest = append(pv.latest[:later], previewed)
	if later == 0 {
		return nil
	}
	policy := pv.table.source.Flow.Stragglers
	// One record that was late for its writer must not make the table run far ahead.
	wasLate := pv.hasWriter && in.Time < pv.writerWatermark
	if !wasLate || policy == RunAheadToStragglers {
		older := sort.Search(len(pv.earliest), func(i int) bool { return pv.earliest[i].time > in.Time })
		pv.earliest = append(pv.earliest[:older], previewed)
	}
	if policy != IndexStragglers {
		return nil
	}
	return pv.handler.AddStraggler(&in.raw, in.Time)
}

func (pv *preview) readWatermarkHeader() {
	header, ok := pv.reader.cutWatermarkHeader()
	if !ok {
		if pv.reader.Offset == pv.reader.clock.batchStart { // an ordinary producer has written the batch
			pv.hasWriter = false
		}
		return
	}
	sink, isSink := parseUpstreamSink(header.writer)
	pv.hasWriter = isSink && !sink.mayChangeTimestampsFor(pv.table.source.Flow)
	pv.writerWatermark = min(header.watermark, header.limit)
}

// takeBatch notes that the task has taken the first batch out of the queue.
func (pv *preview) takeBatch(b record.Batch) {
	pv.isCurrent = false
	if pv.batches == 0 {
		pv.coversOpenBatch = false
		return
	}
	pv.batches--
	pv.batchBytes -= len(b)
}

// removeProcessed forgets the stragglers that the task has processed or skipped.
func (pv *preview) removeProcessed() {
	pv.earliest = recordsFrom(pv.earliest, pv.table.position)
	pv.latest = recordsFrom(pv.latest, pv.table.position)
	pv.tail = recordsFrom(pv.tail, pv.table.position)
	pv.handler.RemoveStragglers(pv.table.position)
}

func recordsFrom(records []previewedRecord, first moldau.Offset) []previewedRecord {
	for len(records) > 0 && records[0].offset < first {
		records = records[1:]
	}
	return records
}

// bytes estimates the memory of the preview, without the batches in the queue.
func (pv *preview) bytes() int {
	return pv.handler.StragglerBytes() + (len(pv.earliest)+len(pv.latest))*previewedRecordBytes
}
