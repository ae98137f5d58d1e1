package streams

import (
	"github.com/moldau/moldau/streams/internal/run"
	"github.com/moldau/moldau/streams/serde"
)

// GlobalTable is a table that each process has as a whole, so that a stream can be joined with it by any key, and whatever the partitions are.
// It is for topics that are small beside the streams, and that change seldom.
type GlobalTable[K, V any] struct {
	store  *store
	keys   serde.Serde[K]
	values serde.Serde[V]
}

// GlobalTableSource reads a topic as a table that each process has as a whole. What the topic has when a process starts is there before the first
// record is joined; what comes later is there soon after, whatever the times of the records say. The topic is the table's changelog too, and rows
// are found by the bytes of their keys. A key has to stay in its partition: of records in several, the one that is read last counts. (S-66)
func GlobalTableSource[K, V any](b *Builder, topic string, keys serde.Serde[K], values serde.Serde[V], opts ...Option) GlobalTable[K, V] {
	o := b.read(naming|storing, opts)
	source, table, name := b.tableSource(topic, o)
	b.readTopic(source, topic)
	kept := &store{name: name}
	source.global, table.global = true, true
	connect(source, table)
	b.keep(table, kept)
	return GlobalTable[K, V]{store: kept, keys: need(b, keys, "keys"), values: need(b, values, "values")}
}

// looked are rows of a global table that a task has looked up. They are forgotten when they change.
type looked[K, V any] struct {
	rows[K, V]
	table *run.GlobalTable
	seen  int64 // of its changes
}

func (t GlobalTable[K, V]) open(task *run.Task) *looked[K, V] {
	return run.Once(task, t.store, func() *looked[K, V] {
		table, store := task.Global(t.store.name)
		l := &looked[K, V]{rows: newRows(store, t.keys, t.values, false), table: table}
		task.Keep(0, store, l)
		return l
	})
}

func (l *looked[K, V]) find(key K) (*row[K, V], error) {
	l.follow()
	return l.rows.find(key)
}

// follow forgets what has changed since it was looked up.
func (l *looked[K, V]) follow() {
	if !l.table.Changed(&l.seen, l.forget) {
		l.forgetAll()
	}
}

func (l *looked[K, V]) forget(key string) {
	if at, ok := l.index[key]; ok {
		l.release(&l.slots[at])
	}
}

func (l *looked[K, V]) forgetAll() {
	for _, at := range l.index {
		l.release(&l.slots[at])
	}
}
