package streams

import (
	"errors"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// Versioned makes TableSource or ToTable keep the versions of each row by timestamp (KIP-889,
// KIP-914). The current row is the update with the highest timestamp, not the last one to arrive,
// and JoinTable looks up the version that was valid at the stream record's timestamp.
//
// Versions are kept for historyRetention before the highest timestamp of the table's partition. An
// older update is dropped as late, and an older lookup finds only the current row. Versions are kept
// longer for a stream that is behind the table.
//
// The table emits every update immediately. An update that is older than the current row reaches
// ToStream, but not joins, aggregations or Suppress. Filter and MapTable return a versioned table,
// unless they are Materialized (ST-36, ST-61, ST-80).
func Versioned(historyRetention time.Duration) interface {
	TableSourceOption
	ToTableOption
} {
	return optionFunc(func(o *options) { o.versioned = Some(historyRetention) })
}

// tableVersions gives access to the history of a versioned table.
type tableVersions[K, V any] struct {
	retention moldau.Timestamp
	open      func(*taskrunner.Task) versionReader[K, V]
	// outOfOrder carries the updates that are older than the current row. The table's own output
	// has only the others, so an operator ignores them unless it also consumes this one.
	outOfOrder *nodeOutput[K, Change[V]]
	late       *lateOutput[K, V] // gets the updates that are too old; nil for a derived table
}

// versionReader reads the history of a table in one task. onExpiry registers f, which is called
// just before the versions older than its argument are dropped. A join can thus process its
// buffered records while their versions exist.
type versionReader[K, V any] interface {
	getAsOf(key K, ts moldau.Timestamp) (version[V], error)
	onExpiry(f func(until moldau.Timestamp) error)
	isPastRetention(ts moldau.Timestamp) bool
}

// addConsumer passes the out-of-order updates to a node that is already a child of the table. It
// does nothing if v is nil.
func (v *tableVersions[K, V]) addConsumer(open func(*taskrunner.Task) func(*Record[K, Change[V]])) {
	if v != nil {
		v.outOfOrder.children = append(v.outOfOrder.children, open)
	}
}

// versionedTableFromStream makes n a table with the versions of each key in s.
func versionedTableFromStream[K, V any](s Stream[K, V], n *node, latest *storeSpec, o *options) Table[K, V] {
	t := newTable(s.b, n, s.keys, s.values, latest)
	// latest has the current rows, and spec.history the earlier versions.
	spec := newVersionedSpec(latest, o.versioned.value)
	latest.emitEach = true
	t.materialize()
	s.b.addStore(n, spec.history)
	t.versions = &tableVersions[K, V]{
		retention:  spec.retention,
		outOfOrder: &nodeOutput[K, Change[V]]{node: n},
		open: func(task *taskrunner.Task) versionReader[K, V] {
			return openVersionCache(task, n, spec, t.keys, *t.values)
		},
	}
	// Table.Late returns the records that are sent here. s is already partitioned by key, so it is
	// both the operator's input and the stream whose serdes the late records keep.
	t.versions.late = &lateOutput[K, V]{input: s.out, partitioned: s, from: n}
	// The order decides which versions a lookup finds, and which updates are too late. To keep it
	// without waiting, Build may send s through a topic named after the store, a detour.
	s.addOrderSensitiveChild(n, latest.name /* detourName */, func(task *taskrunner.Task) func(*Record[K, V]) {
		writer := t.openWriter(task, o)
		versions := openVersionCache(task, n, spec, t.keys, *t.values)
		writer.cache.enablePrefetch(task, s.out.node) // loads the rows for a batch of records at once
		outOfOrder := t.versions.outOfOrder.open(task)
		out := new(Record[K, Change[V]])
		late := t.versions.late.open(task)
		dropped := task.DropCounters(n.name)
		return failOnError(task, n, func(r *Record[K, V]) error {
			if r.NullKey {
				dropped.NullKey()
				return nil
			}
			isWithinRetention, err := versions.admit(r.Timestamp)
			if err != nil {
				return err
			}
			if !isWithinRetention {
				dropped.Late()
				late(r)
				return nil
			}
			row := writer.beginUpdate(r.Key)
			value := Opt[V]{r.Value, !r.NullValue}
			if row == nil { // the task has failed
				return nil
			}
			// updateHistory records an older version, or moves the current row to the history.
			isLatest, err := versions.updateHistory(row, value, r.Timestamp)
			if isLatest {
				writer.set(row, value, r.Timestamp, r.Headers)
			} else if err == nil {
				writer.cache.checkUpdateOrder(row, r.Timestamp)
				*out = Record[K, Change[V]]{Key: r.Key, Timestamp: r.Timestamp, Headers: r.Headers}
				out.Value.New = value
				outOfOrder(out)
			}
			return err
		})
	})
	return t
}

// mappedVersions returns the history of the table of node n, whose values f computes from those of
// parent. It returns nil if parent is nil.
func mappedVersions[K, V, W any](parent *tableVersions[K, V], n *node, f func(K, Opt[V]) Opt[W]) *tableVersions[K, W] {
	if parent == nil {
		return nil
	}
	v := &tableVersions[K, W]{
		retention:  parent.retention,
		outOfOrder: &nodeOutput[K, Change[W]]{node: n},
		open: func(t *taskrunner.Task) versionReader[K, W] {
			return mappedVersionReader[K, V, W]{parent.open(t), f}
		},
	}
	parent.addConsumer(func(t *taskrunner.Task) func(*Record[K, Change[V]]) {
		next, out := v.outOfOrder.open(t), new(Record[K, Change[W]])
		return func(r *Record[K, Change[V]]) {
			*out = Record[K, Change[W]]{
				Key:       r.Key,
				Value:     Change[W]{New: f(r.Key, r.Value.New)},
				Timestamp: r.Timestamp,
				Headers:   r.Headers,
			}
			next(out)
		}
	})
	return v
}

type mappedVersionReader[K, V, W any] struct {
	versionReader[K, V]
	f func(K, Opt[V]) Opt[W]
}

func (m mappedVersionReader[K, V, W]) getAsOf(key K, ts moldau.Timestamp) (version[W], error) {
	v, err := m.versionReader.getAsOf(key, ts)
	return version[W]{value: m.f(key, v.value), start: v.start, end: v.end, expired: v.expired}, err
}

// GetAsOf returns the version of key that was valid at the given time, like
// VersionedHandle.GetAsOf. It returns an error if the table is not Versioned.
func (v *TableView[K, V]) GetAsOf(key K, at time.Time) (_ Version[V], ok bool, err error) {
	if v.versions == nil {
		return Version[V]{}, false, errors.New("the table has no history: create it with the option Versioned")
	}
	v.beginRead()
	defer v.late.endLookup()
	found, err := v.versions.getAsOf(v.copyKey(key), timestamp(at))
	if found.expired {
		v.countLateRead(timestamp(at))
	}
	if err == nil && !found.value.ok {
		err = v.checkAbsent(key)
	}
	return found.export(v.copyValue), found.value.ok, err
}

// openLookup returns the function with which a stream record finds the version at its timestamp.
// reader is the node that counts the record as late if that version may have expired.
func (v *tableVersions[K, V]) openLookup(task *taskrunner.Task, reader *node) rowLookup[K, V] {
	versions := v.open(task)
	dropped := task.DropCounters(reader.name)
	return func(key K, ts moldau.Timestamp) (Opt[V], error) {
		found, err := versions.getAsOf(key, ts)
		if found.expired {
			dropped.PartlyLate() // it counts as late, but is still joined
		}
		return found.value, err
	}
}
