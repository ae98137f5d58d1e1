package coordinator

import (
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/proto/record"
)

// recordOverhead is what a record without headers takes at most beside key and value.
const recordOverhead = 40

// encoder makes the records and batches of a log from the records of a machine, in memory that it uses again.
type encoder[R rsm.Record] struct {
	records []record.Record
	bytes   []byte // their keys and values
	batch   record.Batch
}

// encode returns the records of a step, which are borrowed until the next call, and how many bytes they take in a batch at most.
// It stops once that is more than room: each key has the name of its group, so a small request can be gigabytes of them.
func (e *encoder[R]) encode(input []R, now time.Time, room int) (records []record.Record, size int) {
	records, bytes := e.records[:0], e.bytes[:0]
	for _, r := range input {
		keyAt := len(bytes)
		bytes = r.AppendKey(bytes)
		valueAt := len(bytes)
		bytes = r.AppendValue(bytes)
		encoded := record.Record{Timestamp: moldau.Timestamp(now.UnixMilli()), Key: bytes[keyAt:valueAt]}
		if len(bytes) > valueAt {
			encoded.Value = bytes[valueAt:]
		}
		records = append(records, encoded)
		if size = len(bytes) + len(records)*recordOverhead; size > room {
			break
		}
	}
	e.records, e.bytes = records, bytes
	if size > batchFlushBytes {
		*e = encoder[R]{} // so large a step is rare
	}
	return records, size
}

// build returns the batch that b has gathered, which is borrowed until the next call.
func (e *encoder[R]) build(b *record.Builder, codecs *record.Codecs) (record.Batch, error) {
	batch, err := b.BuildIn(e.batch, codecs)
	if len(batch) <= batchFlushBytes {
		e.batch = batch
	}
	return batch, err
}
