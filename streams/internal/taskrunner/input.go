package taskrunner

import (
	"fmt"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
)

// Input is a partition that a task reads, positioned at its next record.
type Input struct {
	Topic     string
	Partition int32
	Offset    moldau.Offset   // of the next record
	Headers   []moldau.Header // of the next record; valid until it has been processed
	Time      moldau.Timestamp

	source    Source
	queue     *queue
	handler   SourceHandler
	prefetch  func(keys [][]byte) error
	keys      [][]byte // scratch
	cursor    record.Cursor
	codecs    record.Codecs
	raw       record.Record
	suspended bool          // this is a copy; see Task.Suspend
	ready     bool          // the next record is decoded
	from      moldau.Offset // fetch offset; earlier records of the batch are skipped
	position  moldau.Offset // the offset to commit: one past the last processed record
	epoch     moldau.LeaderEpoch
	purged    moldau.Offset    // records below this offset have been deleted
	time      moldau.Timestamp // partition time: the highest timestamp processed (S-4)
}

// loadNext decodes the input's next record, unless one is ready or the queue is empty. A corrupt
// batch is fatal, because its records cannot be identified and skipped.
func (t *Task) loadNext(in *Input) error {
	for !in.ready {
		more, err := in.cursor.Next(&in.raw)
		if err != nil {
			return fmt.Errorf("task %v: %w", t.ID, err)
		}
		if !more {
			b, from := in.queue.pop()
			if b == nil {
				if from.Offset != in.position { // skip trailing markers, or an idle group would report lag
					in.position, in.epoch, t.commitNeeded = from.Offset, from.Epoch, true
				}
				return nil
			}
			in.from, in.epoch = from.Offset, from.Epoch
			if err := in.cursor.Open(&in.codecs, b); err != nil {
				return fmt.Errorf("task %v: %w", t.ID, err)
			}
			if in.prefetch != nil {
				in.keys = in.cursor.Keys(in.keys[:0])
				if err := in.prefetch(in.keys); err != nil {
					return fmt.Errorf("task %v: %w", t.ID, err)
				}
			}
			continue
		}
		if in.raw.Offset < in.from {
			continue
		}
		in.Offset, in.Headers = in.raw.Offset, in.raw.Headers
		t.In = in
		if err = t.decode(in); err != nil {
			t.Fail("the source", err)
		} else if in.Time < 0 {
			t.Fail("the source", fmt.Errorf("the timestamp is negative: %d", in.Time)) // S-3
		} else if !t.markPoisonRecord(in) {
			in.ready, t.In = true, nil // timers may fire before the record is processed
			return nil
		}
		if err := t.handleFailure(in); err != nil {
			return err
		}
		in.advance() // skip the failed record
		if t.poisonHandled {
			return nil
		}
	}
	return nil
}

// decode decodes in.raw and sets in.Time. A failure may be retried in place.
func (t *Task) decode(in *Input) error {
	t.worker.activity.at(in)
	call := func() (err error) {
		in.Time, err = in.handler.Decode(&in.raw)
		return err
	}
	if err := call(); err != nil {
		return t.Retrier("the source", 0).Retry(err, call)
	}
	return nil
}

// PartitionTime returns the highest timestamp among the processed records, or NoTimestamp.
func (in *Input) PartitionTime() moldau.Timestamp { return in.time }

// advance moves the position past the current record.
func (in *Input) advance() {
	in.ready = false
	in.position = in.Offset + 1
}
