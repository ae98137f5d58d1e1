package run

import (
	"fmt"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
)

// Input is a partition that a task reads, with the record that is next.
type Input struct {
	Topic     string
	Partition int32
	Offset    moldau.Offset   // of the record that is next
	Headers   []moldau.Header // of the record that is next, borrowed until it was processed
	Time      moldau.Timestamp

	source   Source
	queue    *queue
	handler  SourceHandler
	prefetch func(keys [][]byte) error
	keys     [][]byte // scratch
	cursor   record.Cursor
	codecs   record.Codecs
	raw      record.Record
	ready    bool          // there is a next record
	from     moldau.Offset // on which the records of the batch count
	position moldau.Offset // behind what was processed
	epoch    moldau.LeaderEpoch
	purged   moldau.Offset    // up to which the topic's records are deleted
	time     moldau.Timestamp // the highest that was processed (S-4)
}

// loadNext gets the next record of an input where there is none yet. Batches that cannot be read are an error: nothing says what they held.
func (t *Task) loadNext(in *Input) error {
	for !in.ready {
		more, err := in.cursor.Next(&in.raw)
		if err != nil {
			return fmt.Errorf("task %v: %w", t.ID, err)
		}
		if !more {
			b, from := in.queue.pop()
			if b == nil {
				if from.Offset != in.position { // or the group would lag by a marker for as long as nothing comes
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
		if in.Time, err = in.handler.Decode(&in.raw); err != nil {
			t.Fail("the source", err)
		} else if in.Time < 0 {
			t.Fail("the source", fmt.Errorf("the timestamp is negative: %d", in.Time)) // S-3
		} else if !t.markPoisonRecord(in) {
			in.ready, t.In = true, nil // timers may come before it is processed
			return nil
		}
		if err := t.handleFailure(in); err != nil {
			return err
		}
		in.advance() // it is left out, and must not come again
		if t.poisonHandled {
			return nil
		}
	}
	return nil
}

// advance moves the position behind the record that was next.
func (in *Input) advance() {
	in.ready = false
	in.position = in.Offset + 1
}
