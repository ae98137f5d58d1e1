package coordinator

import (
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/proto/record"
)

// recordOverhead is the maximum size in bytes of a record without headers, excluding its key and
// value.
const recordOverhead = 40

// encoder converts the records of a coordinator's replicated state machine (package rsm) to log
// records and batches, reusing its buffers. It keeps none above batchFlushBytes, the size at which
// a coordinator appends a batch.
type encoder[R rsm.Record] struct {
	records []record.Record
	bytes   []byte // backs the keys and values of records
	batch   record.Batch
}

// encode returns the encoded records, which are valid until the next call, and an upper bound of
// their size in a batch. It stops early once the size exceeds room, because every key repeats the
// group ID and a small request can expand to gigabytes.
func (e *encoder[R]) encode(input []R, now time.Time, room int) (records []record.Record, size int) {
	records, bytes := e.records[:0], e.bytes[:0]
	for _, r := range input {
		keyAt := len(bytes)
		bytes = r.AppendKey(bytes)
		valueAt := len(bytes)
		bytes = r.AppendValue(bytes)
		encoded := record.Record{Timestamp: moldau.Timestamp(now.UnixMilli()), Key: bytes[keyAt:valueAt]}
		if len(bytes) > valueAt { // without a value, the record is a tombstone
			encoded.Value = bytes[valueAt:]
		}
		records = append(records, encoded)
		size = len(bytes) + len(records)*recordOverhead
		if size > room {
			break
		}
	}
	e.records, e.bytes = records, bytes
	if size > batchFlushBytes {
		*e = encoder[R]{} // do not retain unusually large buffers
	}
	return records, size
}

// build returns the batch accumulated in b, which is valid until the next call.
func (e *encoder[R]) build(b *record.Builder, codecs *record.Codecs) (record.Batch, error) {
	batch, err := b.BuildIn(e.batch, codecs)
	if len(batch) <= batchFlushBytes {
		e.batch = batch
	}
	return batch, err
}
