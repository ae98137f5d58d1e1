package streams

import (
	"time"

	"github.com/moldau/moldau/streams/internal/cache"
	"github.com/moldau/moldau/streams/internal/data"
	"github.com/moldau/moldau/streams/internal/operator"
	"github.com/moldau/moldau/streams/serde"
)

// Table holds the latest value of each key, like KTable. Like a Stream, it is a small value that
// may be copied and reused.
type Table[K, V any] struct {
	_ typed[K, V]
	t *operator.Table
}

// WithValueSerde sets the serde of the table's values, for its state store and for downstream
// operators, like Materialized.withValueSerde. It changes t itself and returns it. Call it before
// any operator reads the table.
func (t Table[K, V]) WithValueSerde(values serde.Serde[V]) Table[K, V] {
	return Table[K, V]{t: t.t.WithValueSerde(boxSerde(values))}
}

// ToStream returns the stream of the table's updates. A deleted row becomes a tombstone, a record
// with a null value.
//
// If the stream reaches a Filter, a Split, a FlatMap, ToFunc, a processor, a join or an aggregation, it has
// every update, whenever the commits happen. If it only reaches To and ForEach,
// the updates of a key between two commits are merged into the last one, unless the table has [EmitEach].
//
// The intermediate rows of a foreign-key join depend on timing, and so do those of a join of a table with
// its own GroupTable.
func (t Table[K, V]) ToStream(opts ...Option) Stream[K, V] {
	return Stream[K, V]{s: t.t.ToStream(parseOptions(opts))}
}

// TableSource reads a topic as a table. A record with a null value deletes its row, and one with a
// null key is dropped. Updates apply in offset order, regardless of timestamps, unless the table
// is Versioned. It is materialized only if its store is named or an operator reads it.
func TableSource[K, V any](
	b *Builder, topic string, keys serde.Serde[K], values serde.Serde[V], opts ...TableSourceOption,
) Table[K, V] {
	return Table[K, V]{t: operator.TableSource(b.b, topic, boxSerde(keys), boxSerde(values), parseOptions(opts))}
}

// ToTable interprets the records as table updates. A record with a null value deletes its row, and
// one with a null key is dropped. The table is materialized only if its store is named or an
// operator reads it.
func (s Stream[K, V]) ToTable(opts ...ToTableOption) Table[K, V] {
	return Table[K, V]{t: s.s.ToTable(parseOptions(opts))}
}

// Filter returns a table with the rows for which f returns true. A row that stops matching is
// deleted from the result. f borrows the row and must neither modify nor retain it.
//
// A row that matches only between two commits may never appear, unless t has [EmitEach]. For an alert on
// each update that matches, call ToStream and then [Stream.Filter].
func (t Table[K, V]) Filter(f func(K, V) bool, opts ...DerivedTableOption) Table[K, V] {
	return Table[K, V]{t: t.t.Filter(adaptPredicate(f), parseOptions(opts))}
}

// MapTable returns a table with each value replaced by the result of f, like KTable.mapValues.
func MapTable[K, V, W any](t Table[K, V], f func(V) W, opts ...DerivedTableOption) Table[K, W] {
	return MapTableWithKey(t, func(_ K, v V) W { return f(v) }, opts...)
}

// MapTableWithKey is like MapTable, but f also receives the key.
func MapTableWithKey[K, V, W any](t Table[K, V], f func(K, V) W, opts ...DerivedTableOption) Table[K, W] {
	return Table[K, W]{t: operator.MapTableWithKey(t.t, adapt2(f), typeFor[W](), parseOptions(opts))}
}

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
// unless they are Materialized.
func Versioned(historyRetention time.Duration) interface {
	TableSourceOption
	ToTableOption
} {
	return optionFunc(func(o *operator.Options) { o.Versioned = data.Some(historyRetention) })
}

// LoadFirst makes the updates of a table count as older than any stream record. A lookup then finds the
// latest row that has been written, whatever its timestamp. Use it to join old records with a table that
// was loaded later, as in a backfill. A replay also finds the latest rows, and not those of its time.
//
// Only the order of processing changes: rows and results keep their timestamps, so the option can be
// added and removed at any time. With ToTable, it applies to all topics from which the table derives.
// It excludes Versioned and Builder.SortInputs. With Config.ArrivalOrder, no record waits for the table.
func LoadFirst() interface {
	TableSourceOption
	ToTableOption
} {
	return optionFunc(func(o *operator.Options) { o.LoadFirst = true })
}

// LoadByTime declares that a lookup is to find only the rows that existed at the time of its record, as in
// a replay. A record that is older than the first row of its key then finds nothing.
//
// That is also the order without the option. But a first run then stops if a lookup misses a key whose
// first row was already in the topic, or if that topic is empty at its start and the stream's is not. It
// cannot tell a replay from a table that is loaded after its stream. See LoadFirst for those. An inner join
// also waits while its table is empty. Versioned and Builder.SortInputs imply LoadByTime.
func LoadByTime() interface {
	TableSourceOption
	ToTableOption
} {
	return optionFunc(func(o *operator.Options) { o.LoadByTime = true })
}

// TimeToLive makes each row of a table, or each entry of a KeyValueStore, expire d after its
// timestamp, in event time. The timestamp of a row is that of its last update. That of an aggregate
// or a store entry is the highest timestamp of the records that wrote it. Reading does not extend it.
//
// A record whose timestamp is at or after the expiry does not see the row: a stream-table join or a
// processor finds nothing, and an aggregation starts again from its initial value. That holds
// however long ago the row was written, so a replay gives the same result as a live run. It also
// holds for lookups through Filter, MapTable and joins of tables by key. Build rejects a lookup
// behind other table operators, such as GroupTable, which learn of an expiry only from its tombstone.
//
// The row is deleted from the store and its changelog when the watermark, the event time that all
// input has reached, passes the expiry by the Grace period in opts. A record that is further out of
// order may find it deleted too early. A table emits the deletion as a
// tombstone with the time of the expiry. Table joins and aggregations of the table apply that
// tombstone, and interactive queries see the row until then.
//
// The option can be added, changed and removed for an existing store. It then applies to the
// existing rows by their timestamps. It cannot be combined with Versioned.
func TimeToLive(d time.Duration, opts ...WindowOption) interface {
	TableSourceOption
	ToTableOption
	AggregateOption
	StoreOption
} {
	ttl := cache.TimeToLive{Length: data.Milliseconds(d)}
	ttl.Grace, ttl.Err = parseOptions(opts).Windows.Validate()
	if ttl.Length <= 0 {
		ttl.Err = "a time to live of " + d.String() + ": it must be at least 1ms"
	}
	return optionFunc(func(o *operator.Options) { o.TimeToLive = data.Some(ttl) })
}
