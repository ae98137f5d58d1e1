package streams

import (
	"encoding/binary"
	"errors"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

// recordBuffer holds the records of a stream in one task until the watermark has passed them by a grace
// period, and then releases them in timestamp order.
//
// It reuses unmatchedStore, in which an outer join keeps its unmatched records. That store emits the records
// whose join window ends before a given time. Here all records are on the left side, and the zero
// joinLookAhead makes each window end at the record's timestamp.
type recordBuffer[K, V any] struct {
	task    *taskrunner.Task
	node    string
	records *unmatchedStore
	keys    serde.Serde[K]
	values  serde.Serde[V]
	due     *taskrunner.Clock // records up to this time are released
	next    func(*Record[K, V])
	out     Record[K, V]
	// sequence, if set, numbers the records. Each then has an entry of its own, whose key starts with that
	// number. Otherwise those with the same timestamp and key share one.
	sequence *moldau.Timestamp
}

const sequenceBytes = 8

// addRecordBuffer adds the store in which node n buffers the records of s. It returns a function that opens
// the buffer in a task, given the handler of the released records.
func addRecordBuffer[K, V any](
	s Stream[K, V], n *node, storeName string, grace moldau.Timestamp,
) func(task *taskrunner.Task, next func(*Record[K, V])) *recordBuffer[K, V] {
	keys := requireSerde(s.b, s.keys, "keys")
	values := requireSerde(s.b, s.values, "values")
	s.b.addStore(n, &storeSpec{
		name:            storeName,
		changelog:       true,
		appendExpiryKey: joinLookAhead{}.appendExpiryKey, // indexes the records by when they are due
	})
	n.buffersRecords = true
	n.bufferGrace = grace
	// Even without a grace period, a record waits for the watermark. 0 would tell Build that none does.
	n.maxOutputDelay = max(grace, 1)
	return func(task *taskrunner.Task, next func(*Record[K, V])) *recordBuffer[K, V] {
		store := task.Store(storeName)
		b := &recordBuffer[K, V]{
			task:    task,
			node:    n.name,
			records: newUnmatchedStore(store, joinLookAhead{}),
			keys:    bindForStoreKeys(store, keys),
			values:  bindForStoreValues(store, values),
			due:     task.Clock(n.name, storeName, grace),
			next:    next,
		}
		if err := b.records.preload(); err != nil {
			task.Fail(n.name, err)
		}
		b.records.emitBySide[leftSide] = b.release
		task.RegisterCache(n.index, store, b.records)
		// The event time is committed in the metadata of the offsets. If that has expired or was
		// erased, the highest buffered timestamp replaces it.
		task.RecoverClock(b.due, store, unmatchedEntryTime)
		b.due.OnAdvance(b.releaseDue)
		return b
	}
}

// process releases the records that are due, and buffers r unless it is due too.
func (b *recordBuffer[K, V]) process(r *Record[K, V]) error {
	if err := checkEventTime(r.Timestamp); err != nil {
		return err
	}
	due := b.due.Observe(r.Timestamp)
	if err := b.releaseDue(); err != nil {
		return err
	}
	if r.Timestamp <= due {
		b.next(r)
		return nil
	}
	key, value, err := b.encode(r)
	if err != nil {
		return err
	}
	return b.records.add(leftSide, r.Timestamp, string(key), value)
}

func (b *recordBuffer[K, V]) releaseDue() error { return b.records.emitExpired(b.due.Now() + 1) }

// release passes on a buffered record.
func (b *recordBuffer[K, V]) release(key, value []byte, ts moldau.Timestamp) {
	if b.sequence != nil {
		key = key[min(len(key), sequenceBytes):]
	}
	raw, err := parseBufferedRecord(key, value, ts)
	// A failure here must not fail the current record, which only advanced the clock.
	b.task.RunBuffered(b.node, raw, func() {
		if err == nil {
			err = b.decode(raw)
		}
		if err != nil {
			b.task.Fail(b.node, b.records.store.DecodeError(err))
			return
		}
		b.next(&b.out)
	})
}

// A buffered record is a list of fields: the value, and then the key and the value of each header. These are
// the flags in the first byte of a field.
const (
	nullField    = 0
	presentField = 1
	nullKeyFlag  = 2 // only in the first field
)

func (b *recordBuffer[K, V]) encode(r *Record[K, V]) (key, encoded []byte, err error) {
	value := []byte{nullField}
	if !r.NullValue {
		value, err = b.values.Append([]byte{presentField}, r.Value)
		if err != nil {
			return nil, nil, err
		}
	}
	if b.sequence != nil {
		*b.sequence++
		key = binary.BigEndian.AppendUint64(key, uint64(*b.sequence))
	}
	if r.NullKey {
		value[0] |= nullKeyFlag
	} else {
		key, err = b.keys.Append(key, r.Key)
	}
	fields := [][]byte{value}
	for _, h := range r.Headers {
		fields = append(fields, encodeField(h.Key), encodeField(h.Value))
	}
	return key, appendValues(nil, fields), err
}

// parseBufferedRecord returns a record that shares no memory with encoded.
func parseBufferedRecord(key, encoded []byte, ts moldau.Timestamp) (*record.Record, error) {
	fields, err := parseValues(encoded) // rejects empty fields
	if err != nil || len(fields)%2 != 1 {
		return nil, errors.New("invalid buffered record")
	}
	raw := &record.Record{Timestamp: ts, Value: decodeField(fields[0])}
	if fields[0][0]&nullKeyFlag == 0 {
		raw.Key = notNull(key)
	}
	for i := 1; i < len(fields); i += 2 {
		raw.Headers = append(raw.Headers, Header{Key: decodeField(fields[i]), Value: decodeField(fields[i+1])})
	}
	return raw, nil
}

// decode sets b.out.
func (b *recordBuffer[K, V]) decode(raw *record.Record) (err error) {
	b.out = Record[K, V]{
		Timestamp: raw.Timestamp,
		Headers:   raw.Headers,
		NullKey:   raw.Key == nil,
		NullValue: raw.Value == nil,
	}
	if !b.out.NullKey {
		b.out.Key, err = b.keys.Decode(raw.Key)
	}
	if err == nil && !b.out.NullValue {
		b.out.Value, err = b.values.Decode(raw.Value)
	}
	return err
}

func encodeField(b []byte) []byte {
	if b == nil {
		return []byte{nullField}
	}
	return append([]byte{presentField}, b...)
}

func decodeField(b []byte) []byte {
	if b[0]&presentField == 0 {
		return nil
	}
	return b[1:]
}
