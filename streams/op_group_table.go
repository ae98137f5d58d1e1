package streams

import (
	"errors"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

// GroupedTable is a table regrouped by a new key for aggregation, like KGroupedTable. When a row
// changes, its old value is subtracted from its old group and its new value is added to its new
// group (ST-35).
type GroupedTable[K, V any] struct {
	b       *Builder
	changes *nodeOutput[K, Change[V]]
	keys    serde.Serde[K]
	values  serde.Serde[V]
	table   *node      // the table that was grouped
	ttl     timeToLive // of its rows
	// sendsRowKeys says whether the changes get a rowKeyHeader, which has the key of the original
	// row. It is a pointer, so that Build can set it for all copies of the GroupedTable.
	sendsRowKeys *bool
	// isLookedUp says that the rows have a time to live and that a join or processor looks up the
	// result. Build sets it likewise. A lookup in an aggregation needs both flags, and one in a
	// TopN only this one.
	isLookedUp *bool
}

// GroupTable groups the rows of t. f returns a row's group key and the value to aggregate.
//
// The value to subtract is computed again from a row's previous value. Reset the application if you
// change f, what add and subtract do with a value, or a function that computes t and whose result is
// not Materialized. Otherwise an aggregate subtracts values that it has not added.
func GroupTable[K, V any, L comparable, W any](t Table[K, V], f func(K, V) (L, W), opts ...Option) GroupedTable[L, W] {
	f = isolatePair(f)       // f receives and returns copies
	requireExactOldValues(t) // the value that is subtracted must be the one that was added
	n := t.b.addNode(processorNode, "KTABLE-SELECT-", parseOptions(opts))
	g := GroupedTable[L, W]{
		b:            t.b,
		changes:      &nodeOutput[L, Change[W]]{node: n},
		table:        t.out.node,
		ttl:          t.store.timeToLive,
		sendsRowKeys: new(bool),
		isLookedUp:   new(bool),
	}
	isSameGroup := keyEquality[L]()
	t.out.addChild(n, func(task *taskrunner.Task) func(*Record[K, Change[V]]) {
		next, out := g.changes.open(task), new(Record[L, Change[W]])
		emit := func(r *Record[K, Change[V]], key L, change Change[W]) {
			*out = Record[L, Change[W]]{Key: key, Value: change, Timestamp: r.Timestamp, Headers: r.Headers}
			next(out)
		}
		regroup := func(r *Record[K, Change[V]]) {
			var oldKey, newKey L
			var change Change[W]
			if old := r.Value.Old; old.ok {
				key, value := f(r.Key, old.value)
				oldKey, change.Old = key, Some(value)
			}
			if updated := r.Value.New; updated.ok {
				key, value := f(r.Key, updated.value)
				newKey, change.New = key, Some(value)
			}
			if change.Old.ok && change.New.ok && isSameGroup(oldKey, newKey) {
				emit(r, newKey, change)
				return
			}
			if change.Old.ok {
				emit(r, oldKey, Change[W]{Old: change.Old})
			}
			if change.New.ok {
				emit(r, newKey, Change[W]{New: change.New})
			}
		}
		if *g.sendsRowKeys {
			regroup = failOnError(task, n, addRowKeyHeader(bindForInProcessUse(t.keys), regroup))
		}
		if *g.isLookedUp {
			// An expired row is deleted when the Grace of its TimeToLive has passed, or at its next
			// update if that is earlier. Its tombstone is sent with that time instead of the
			// expiry. It would otherwise overtake the out-of-order lookups that must still find the
			// row. A header carries the expiry itself.
			regroup = withTombstonesAtDeletion(t, task, regroup)
		}
		// The application's headers must not be mistaken for those that are added above.
		return withReservedHeadersEscaped(regroup)
	})
	return g
}

// addRowKeyHeader returns a handler that passes each record to next with a rowKeyHeader.
func addRowKeyHeader[K, V any](keys serde.Serde[K], next func(*Record[K, V])) func(*Record[K, V]) error {
	out := new(Record[K, V])
	var key []byte
	var headers []Header
	return func(r *Record[K, V]) (err error) {
		if key, err = keys.Append(key[:0], r.Key); err != nil {
			return err
		}
		headers = append(headers[:0], r.Headers...)
		headers = append(headers, Header{Key: rowKeyHeader, Value: key})
		*out = *r
		out.Headers = headers
		next(out)
		return nil
	}
}

// WithKeySerde sets the serde of the keys in the repartition topic and the state store.
func (g GroupedTable[K, V]) WithKeySerde(keys serde.Serde[K]) GroupedTable[K, V] {
	g.keys = keys
	return g
}

// WithValueSerde sets the serde of the values in the repartition topic and in the result of Reduce.
func (g GroupedTable[K, V]) WithValueSerde(values serde.Serde[V]) GroupedTable[K, V] {
	g.values = values
	return g
}

// Count returns a table with the number of rows in each group.
func (g GroupedTable[K, V]) Count(opts ...TableAggregateOption) Table[K, int64] {
	zero := func() int64 { return 0 }
	add := func(_ K, _ V, n int64) int64 { return n + 1 }
	subtract := func(_ K, _ V, n int64) int64 { return n - 1 }
	return AggregateTable(g, zero, add, subtract, opts...)
}

// Reduce combines the values of each group. The first value becomes the aggregate; add is called
// for each value that joins the group and subtract for each value that leaves it.
func (g GroupedTable[K, V]) Reduce(add, subtract func(sum, v V) V, opts ...TableAggregateOption) Table[K, V] {
	return aggregateTable(g, "KTABLE-REDUCE-", g.values, reducer[K](add), reducer[K](subtract),
		false /* deletesGroups */, opts)
}

// AggregateTable folds the rows of each group into an aggregate that starts as initializer(). add
// is called for each value that joins the group and subtract for each value that leaves it.
func AggregateTable[K, V, A any](
	g GroupedTable[K, V],
	initializer func() A,
	add, subtract func(K, V, A) A,
	opts ...TableAggregateOption,
) Table[K, A] {
	return aggregateTable(g, "KTABLE-AGGREGATE-", nil /* values */, aggregator(initializer, add),
		aggregator(initializer, subtract), false /* deletesGroups */, opts)
}

// AggregateTableOpt is like AggregateTable, but add and subtract may return None to delete the
// result row, for example when a group becomes empty. For an update within a group subtract runs
// first; if it deletes the row, add starts again from initializer() (ST-11).
func AggregateTableOpt[K, V, A any](
	g GroupedTable[K, V],
	initializer func() A,
	add, subtract func(K, V, A) Opt[A],
	opts ...TableAggregateOption,
) Table[K, A] {
	return aggregateTable(g, "KTABLE-AGGREGATE-", nil /* values */, optAggregator(initializer, add),
		optAggregator(initializer, subtract), true /* deletesGroups */, opts)
}

func aggregateTable[K, V, A any](
	g GroupedTable[K, V],
	prefix string,
	values serde.Serde[A],
	add, subtract func(K, V, Opt[A]) Opt[A],
	deletesGroups bool,
	opts []TableAggregateOption,
) Table[K, A] {
	b := g.b
	o := parseOptions(opts)
	add = isolateAggregator(add, o) // it gets copies; InPlace exempts the aggregate
	subtract = isolateAggregator(subtract, o)
	name := o.store
	if name == "" {
		name = b.generateName("KTABLE-AGGREGATE-STATE-STORE-")
	}
	repartitioned, keys := g.repartition(name)
	t := newTable(b, b.addNode(processorNode, prefix, o), keys, values, &storeSpec{
		name:        name,
		changelog:   !o.loggingDisabled,
		timestamped: true,
	})
	t.materialize()                              // adds the store to the topology
	t.out.node.learnsExpiryFromTombstones = true // if the grouped table has a time to live
	t.out.node.regroupsRows = true
	openRemainders := offerExpiryTracking(g, &t, add, subtract)
	repartitioned.addChild(t.out.node, func(task *taskrunner.Task) func(*Record[K, Change[V]]) {
		writer := t.openWriter(task, o)
		remainders := openRemainders(task)
		change := taskMemberChange(task, t.store)
		if remainders != nil {
			warnOfUntrackedRows(task, t.store, remainders.members.spec)
		}
		return func(r *Record[K, Change[V]]) {
			headers, internal := cutInternalHeaders(r.Headers)
			// If the change deletes an expired row, a lookup for a time before the expiry now
			// misses that row. The metrics count such a lookup as late.
			recordDeletedExpiry(task, t.store, internal.deletedRowExpiry)
			row := writer.beginUpdate(r.Key)
			if row == nil { // the task has failed
				return
			}
			agg := Opt[A]{row.value, row.present}
			ts := groupChangeTime(writer, row, r.Timestamp, internal.deletedRowExpiry.ok)
			if err := remainders.keepReplaced(ts, row, writer.cache.replaced); err != nil {
				task.Fail(t.out.node.name, err)
				return
			}
			if r.Value.Old.ok && !agg.ok && !deletesGroups {
				warnOfMissingGroup(writer.cache.store)
			}
			if old := r.Value.Old; old.ok && agg.ok {
				agg = subtract(r.Key, old.value, agg)
			}
			isNewAggregate := !agg.ok
			if updated := r.Value.New; updated.ok {
				agg = add(r.Key, updated.value, agg)
			}
			*change = memberChange{isExpiry: internal.deletedRowExpiry.ok}
			if remainders != nil {
				removed, err := remainders.apply(r, internal.rowKey, isNewAggregate)
				if err != nil {
					task.Fail(t.out.node.name, err)
					return
				}
				change.removed = removed
			}
			if !agg.ok {
				writer.cache.recordDecision(row, ts)
			}
			writer.set(row, agg, ts, headers)
		}
	})
	return t
}

// warnOfMissingGroup reports a subtraction from a group to which nothing was added.
func warnOfMissingGroup(s *taskrunner.Store) {
	s.Warn("store "+s.Spec().Name+" subtracts from a group that it does not have, so its aggregates may stay wrong",
		errors.New("reset the application if the function of GroupTable or one before it has changed, if the "+
			"aggregate was added later, if a failed update was skipped, or if a store without a changelog has "+
			"lost its rows"))
}

// offerExpiryTracking matters if the rows of g have a time to live. A lookup in t, their
// aggregation, must then leave out the rows that have expired by its timestamp, even if their
// tombstones have not arrived. For that, Build can add a store with the rows of each group by
// timestamp. The returned function opens that store with its remainders, or returns nil if Build has
// not added it.
func offerExpiryTracking[K, V, A any](
	g GroupedTable[K, V], t *Table[K, A], add, subtract func(K, V, Opt[A]) Opt[A],
) func(*taskrunner.Task) *groupRemainders[K, V, A] {
	n := t.out.node
	values := serdeOrDefault(g.b, g.values)
	var spec *storeSpec
	open := func(task *taskrunner.Task) *groupRemainders[K, V, A] {
		if spec == nil {
			return nil
		}
		return taskrunner.Once(task, groupRemaindersKey{spec}, func() *groupRemainders[K, V, A] {
			return &groupRemainders[K, V, A]{
				members:       openGroupMembers(task, n, spec, t.keys, values, g.ttl),
				add:           add,
				subtract:      subtract,
				copyAggregate: copier[A](),
				aggregates:    bindForInProcessUse(*t.values),
				byGroup:       make(map[string]groupRemainder[A]),
			}
		})
	}
	if g.ttl.length == 0 {
		return open
	}
	n.derivedFrom = []*node{g.table} // tells Build whose rows expire, across the repartition topic
	// Build calls this if an operator looks up t.
	n.trackExpiry = func() {
		if spec == nil {
			// An auxiliary store starts empty again after a version of the topology has run without
			// it.
			spec = newAuxiliaryStore(t.store.name+"-expiry", n)
			spec.changelog = t.store.changelog
			g.b.addStore(n, spec)
			*g.sendsRowKeys = true
			*g.isLookedUp = true
		}
	}
	t.openSubtraction = func(task *taskrunner.Task) expiredSubtraction[K, A] { return open(task).lookUpEarlier }
	t.lookupSupplier = withoutExpired(*t, func(task *taskrunner.Task) rowWithoutExpired[K, A] {
		return open(task).lookUp
	})
	return open
}

// expiredSubtraction is like rowWithoutExpired for an earlier aggregate of a group. removed
// has the encoded values of its expired rows that have left the groupMembers since.
type expiredSubtraction[K, A any] = func(group K, stored A, now moldau.Timestamp, removed []string) (Opt[A], error)

// repartition routes the changes through the repartition topic of the store with the given name. It
// returns them with the serde of their keys.
func (g GroupedTable[K, V]) repartition(name string) (*nodeOutput[K, Change[V]], serde.Serde[K]) {
	b := g.b
	topic := name + "-repartition"
	keys := requireSerde(b, g.keys, "keys")
	changes := changeSerde[V]{requireSerde(b, g.values, "values")}
	sink := b.addNamedNode(sinkNode, b.generateName("KSTREAM-SINK-"))
	sink.hasInternalTopic = true
	addSink(b, g.changes, sink, topic, keys, changes)
	source := b.addNamedNode(sourceNode, b.generateName("KSTREAM-SOURCE-"))
	source.hasInternalTopic = true
	return newMessageSource(b, source, topic, keys, changes), keys
}
