package streams

import (
	"errors"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

// With Grace, a stream-table join buffers each stream record before it looks it up. The buffer
// reuses unmatchedStore, in which an outer join keeps its unmatched records. That store's
// emitExpired emits the records whose join window ends before a given time. Here all records are on
// the left side, and the zero joinLookAhead makes each window end at the record's timestamp.

// addGraceBuffer adds the store in which join node n buffers the records of s. It wraps openJoin,
// so that the join's handler receives the records from that buffer.
func addGraceBuffer[K, V, T any](s Stream[K, V], t Table[K, T], n *node, period time.Duration,
	openJoin func(*taskrunner.Task) func(*Record[K, V])) func(*taskrunner.Task) func(*Record[K, V]) {
	b, grace := s.b, milliseconds(period)
	switch {
	case t.versions == nil:
		b.addError("Grace requires a table with the option Versioned")
	case period < 0 || grace > t.versions.retention:
		b.addError("the grace period %v must be between zero and the table's history retention, %v",
			period, duration(t.versions.retention))
	}
	keys := requireSerde(b, s.keys, "keys")
	values := requireSerde(b, s.values, "values")
	spec := &storeSpec{
		name:            n.name + "-Buffer",
		changelog:       true,
		appendExpiryKey: joinLookAhead{}.appendExpiryKey, // indexes the records by when they are due
	}
	b.addStore(n, spec)
	n.maxOutputDelay = grace
	return func(task *taskrunner.Task) func(*Record[K, V]) {
		store := task.Store(spec.name)
		g := &graceBuffer[K, V]{
			task:   task,
			node:   n.name,
			keys:   bindForStoreKeys(store, keys),
			values: bindForStoreValues(store, values),
			join:   openJoin(task),
			due:    task.Clock(n.name, spec.name, grace),
		}
		g.records = newUnmatchedStore(store, joinLookAhead{})
		if err := g.records.preload(); err != nil {
			task.Fail(n.name, err)
		}
		g.records.emitBySide[leftSide] = g.release
		task.RegisterCache(n.index, store, g.records)
		// The event time is committed in the metadata of the offsets. If that has expired or was
		// erased, the highest buffered timestamp replaces it.
		task.RecoverClock(g.due, store, unmatchedEntryTime)
		// Records are also released when g.due advances without a record, and before the table's
		// history for their timestamps expires.
		g.due.OnAdvance(g.releaseDue)
		t.versions.open(task).onExpiry(g.records.emitExpired)
		return failOnError(task, n, g.process)
	}
}

// graceBuffer delays the stream records of a stream-table join in one task.
type graceBuffer[K, V any] struct {
	task    *taskrunner.Task
	node    string
	records *unmatchedStore
	keys    serde.Serde[K]
	values  serde.Serde[V]
	due     *taskrunner.Clock // records up to this time are joined
	join    func(*Record[K, V])
	out     Record[K, V]
}

func (g *graceBuffer[K, V]) process(r *Record[K, V]) error {
	// Such a record needs no lookup, so it need not wait.
	if r.NullKey || r.NullValue {
		g.join(r)
		return nil
	}
	if err := checkEventTime(r.Timestamp); err != nil {
		return err
	}
	// g.due is the event time that the join's input has reached, minus the grace period. Observe
	// advances it for this record and returns it.
	due := g.due.Observe(r.Timestamp)
	if err := g.releaseDue(); err != nil {
		return err
	}
	if r.Timestamp <= due {
		g.join(r)
		return nil
	}
	key, err := g.keys.Append(nil, r.Key)
	if err != nil {
		return err
	}
	value, err := g.values.Append([]byte{presentField}, r.Value)
	if err != nil {
		return err
	}
	fields := [][]byte{value}
	for _, h := range r.Headers {
		fields = append(fields, encodeField(h.Key), encodeField(h.Value))
	}
	return g.records.add(leftSide, r.Timestamp, string(key), appendValues(nil, fields))
}

func (g *graceBuffer[K, V]) releaseDue() error { return g.records.emitExpired(g.due.Now() + 1) }

// release joins a buffered record.
func (g *graceBuffer[K, V]) release(key, value []byte, ts moldau.Timestamp) {
	// A failure here must not fail the current record, which only advanced the clock.
	g.task.RunIsolated(g.node, func() {
		g.out = Record[K, V]{Timestamp: ts}
		if err := g.decode(key, value); err != nil {
			g.task.Fail(g.node, g.records.store.DecodeError(err))
			return
		}
		g.join(&g.out)
	})
}

// decode sets the key, value and headers of g.out. A buffered record is a list of fields: the
// value, and then the key and value of each header.
func (g *graceBuffer[K, V]) decode(key, encoded []byte) error {
	fields, err := parseValues(encoded) // rejects empty fields
	if err != nil || len(fields)%2 != 1 {
		return errors.New("invalid buffered record")
	}
	for i := 1; i < len(fields); i += 2 {
		g.out.Headers = append(g.out.Headers, Header{Key: decodeField(fields[i]), Value: decodeField(fields[i+1])})
	}
	if g.out.Key, err = g.keys.Decode(key); err == nil {
		g.out.Value, err = g.values.Decode(decodeField(fields[0]))
	}
	return err
}

// The first byte of a field of a buffered record.
const nullField, presentField = 0, 1

func encodeField(b []byte) []byte {
	if b == nil {
		return []byte{nullField}
	}
	return append([]byte{presentField}, b...)
}

func decodeField(b []byte) []byte {
	if b[0] == nullField {
		return nil
	}
	return b[1:]
}
