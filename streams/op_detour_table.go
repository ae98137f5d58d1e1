package streams

import (
	"cmp"
	"encoding/binary"
	"reflect"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

// tableDetour is the detour of one side of a table-table join. The join needs it if the other side
// results from this one, as its groups do, and an operator depends on the order of the results.
//
// The table runs ahead, and its changes reach the join through the detour. The join must read each
// row as it has last received it, so a store has that row while changes of its key are in the detour:
//  1. The first such change adds the row that it has replaced.
//  2. Each change gets the next number of its key.
//  3. A change that returns replaces the row. If it has the last number, it removes the row instead.
//
// A lookup in the join reads that row too, unless it has views or the join has a store.
//
// The store is empty whenever the detour is, so an existing application can start with both empty.
type tableDetour[K, V any] struct {
	name  string // starts the names of its topic and its store
	table Table[K, V]
	side  *node // receives the changes

	// These are nil unless Build has added the detour.
	store   *storeSpec
	changes serde.Serde[numberedChange[V]]
}

// numberedChange is a record in a tableDetour. In its store, it has the row as the new value, and
// the number of the key's last change.
type numberedChange[V any] struct {
	change Change[V]
	number uint64
}

// supportsDetour reports whether the changes of t tell all that a join reads from it. They do not
// with EmitFinal, whose open windows are visible, or with a suppression, whose rows have the
// timestamps of the updates that it still holds.
func (t Table[K, V]) supportsDetour() bool {
	rows := t.valueGetterSupplier()
	// The keys of such a join may have the window ends of either side, but its serde restores only one.
	joinsWindows := rows.windowed && len(rows.stores) > 1
	return rows.replacedTimeOf != nil && !rows.emitFinal && !joinsWindows && t.hasExactOldValues()
}

// offerToBuild offers the detour for side, which must be the last child of the table.
func (td *tableDetour[K, V]) offerToBuild(side, otherSide *node) {
	t := td.table
	side.otherSide = otherSide
	td.side = side
	if !t.supportsDetour() {
		return
	}
	child := len(t.out.children) - 1
	d := newDetour(t.out.node, t.keys, *t.values)
	side.sideStores = t.backingStores()
	d.findLostType = func() (reflect.Type, string) {
		values := detourValueSerde(t.b, *t.values, true /* isDeclared */)
		return findLostType(t.keys, true /* isKeySerdeDeclared */, values)
	}
	d.route = func(ends detourEnds) sourceOpener {
		td.addStore()
		openSide := t.out.children[child]
		openReceiver := func(task *taskrunner.Task) func(*Record[K, numberedChange[V]]) {
			return td.openReceiver(task, openSide(task))
		}
		openSink := routeDetour(t.b, d, ends, t.keys, td.changes, openReceiver)
		t.out.children[child] = func(task *taskrunner.Task) func(*Record[K, Change[V]]) {
			send := td.openSender(task, openSink(task))
			return func(r *Record[K, Change[V]]) {
				task.CallOperator(ends.sink.name, ends.sink.needsEveryRecord, func() { send(r) })
			}
		}
		return ends.source.sourceSettings.open
	}
	d.offerToBuild(side, td.name)
}

func (td *tableDetour[K, V]) addStore() {
	t := td.table
	t.enableOldValues(true /* force */)
	t.enableEmitEach()
	td.changes = numberedChangeSerde[V]{changeSerde[V]{detourValueSerde(t.b, *t.values, true /* isDeclared */)}}
	td.store = newAuxiliaryStore(td.name+"-pending", t.out.node)
	t.b.addStore(td.side, td.store)
	if slices.ContainsFunc(t.b.nodes, func(n *node) bool { return n.looksUpReceivedRows(td.side) }) {
		td.store.lookedUpTable = t.out.node
	}
}

func (td *tableDetour[K, V]) openRows(task *taskrunner.Task) *entryCache[K, numberedChange[V]] {
	return openEntryCache(task, td.store, td.table.keys, td.changes, td.side /* owner */)
}

// openSender returns the handler that numbers the changes of the table, and passes them to send.
func (td *tableDetour[K, V]) openSender(
	task *taskrunner.Task, send func(*Record[K, numberedChange[V]]),
) func(*Record[K, Change[V]]) {
	rows := td.openRows(task)
	replacedTime := taskReplacedTime(task, td.table.valueGetterSupplier().replacedTimeOf)
	out := new(Record[K, numberedChange[V]])
	return failOnError(task, td.side, func(r *Record[K, Change[V]]) error {
		row, err := rows.find(r.Key)
		if err != nil {
			return err
		}
		change := Change[V]{New: zeroIfAbsent(r.Value.New), Old: zeroIfAbsent(r.Value.Old)}
		rows.markDirty(row)
		if !row.present {
			row.value = numberedChange[V]{change: Change[V]{New: change.Old}}
			row.time = *replacedTime
			row.present = true
		}
		row.value.number++
		*out = Record[K, numberedChange[V]]{Key: r.Key, Timestamp: r.Timestamp, Headers: r.Headers}
		out.Value = numberedChange[V]{change: change, number: row.value.number}
		send(out)
		return nil
	})
}

// zeroIfAbsent drops the value that a deletion may carry, which would not survive a round trip.
func zeroIfAbsent[V any](o Opt[V]) Opt[V] {
	if !o.ok {
		return None[V]()
	}
	return o
}

// openReceiver returns the handler that passes the changes from the detour to join.
func (td *tableDetour[K, V]) openReceiver(
	task *taskrunner.Task, join func(*Record[K, Change[V]]),
) func(*Record[K, numberedChange[V]]) {
	rows := td.openRows(task)
	out := new(Record[K, Change[V]])
	receive := failOnError(task, td.side, func(r *Record[K, numberedChange[V]]) error {
		row, err := rows.find(r.Key)
		if err != nil {
			return err
		}
		rows.checkUpdateOrder(row, r.Timestamp)
		if row.present {
			rows.markDirty(row)
			row.value.change.New = r.Value.change.New
			row.time = r.Timestamp
			row.present = r.Value.number != row.value.number
		}
		*out = Record[K, Change[V]]{Key: r.Key, Value: r.Value.change, Timestamp: r.Timestamp, Headers: r.Headers}
		join(out)
		return nil
	})
	return func(r *Record[K, numberedChange[V]]) {
		task.CallOperator(td.side.name, td.side.needsEveryRecord, func() { receive(r) })
	}
}

// supplier returns the supplier through which the join's result reads the table.
func (td *tableDetour[K, V]) supplier() *readerSupplier[K, V] {
	supplier := *td.table.valueGetterSupplier()
	supplier.open = td.openReader
	return &supplier
}

// openReader returns a reader of the table that shows a change once the join has received it.
func (td *tableDetour[K, V]) openReader(task *taskrunner.Task) tableReader[K, V] {
	current := td.table.openReader(task)
	if td.store == nil {
		return current
	}
	return receivedRowReader[K, V]{tableReader: current, received: td.openRows(task)}
}

// openReplacedTime returns the timestamp of the row that the join's current change has replaced.
func (td *tableDetour[K, V]) openReplacedTime(task *taskrunner.Task) *moldau.Timestamp {
	return taskReplacedTime(task, cmp.Or(td.store, td.table.valueGetterSupplier().replacedTimeOf))
}

type receivedRowReader[K, V any] struct {
	tableReader[K, V]
	received *entryCache[K, numberedChange[V]]
}

func (r receivedRowReader[K, V]) get(key K, which rowValue) (Opt[V], moldau.Timestamp, error) {
	row, err := r.received.find(key)
	if err != nil {
		return None[V](), 0, err
	}
	if !row.present {
		return r.getFromTable(key, which)
	}
	r.checkLookupOrder(row)
	return row.value.change.New, row.time, nil
}

// getFromTable reads a key that has no change in the detour. The table's store may still have later
// updates, such as those that a filter has dropped. As with a view, they do not make a lookup late.
func (r receivedRowReader[K, V]) getFromTable(key K, which rowValue) (Opt[V], moldau.Timestamp, error) {
	if order := r.received.order; order != nil {
		enclosingViewTime := order.late.viewTime
		defer func() { order.late.viewTime = enclosingViewTime }()
		order.late.viewTime = Some(*order.highestUpdate)
	}
	return r.tableReader.get(key, which)
}

// checkLookupOrder checks the current lookup, if any, against the changes that the join has received.
// The table's own store cannot do that, because it is ahead.
func (r receivedRowReader[K, V]) checkLookupOrder(row *cacheEntry[K, numberedChange[V]]) {
	order := r.received.order
	if order == nil || !order.late.isLookingUp() {
		return
	}
	order.recordLookup(&row.lookedUpAt, order.late.lookup.time)
	if row.value.change.New.ok {
		order.checkLookup(row.time)
	} else { // the table may have forgotten when it deleted the row
		order.checkLookup(*order.highestUpdate)
	}
}

// replacedTimeKey is the key under which a task holds the taskReplacedTime of a store.
type replacedTimeKey struct{ *storeSpec }

// taskReplacedTime returns the timestamp of the row that the last write to s has replaced. A
// table join sets it even if its store is not in the topology.
func taskReplacedTime(task *taskrunner.Task, s *storeSpec) *moldau.Timestamp {
	return taskrunner.Once(task, replacedTimeKey{s}, func() *moldau.Timestamp { return new(moldau.Timestamp) })
}

// numberedChangeSerde encodes the number as an unsigned varint. The change follows if it has a value.
type numberedChangeSerde[V any] struct{ changes serde.Serde[Change[V]] }

func (s numberedChangeSerde[V]) Bind(c serde.Context) serde.Serde[numberedChange[V]] {
	return numberedChangeSerde[V]{serde.Bind(s.changes, c)}
}

func (s numberedChangeSerde[V]) Append(dst []byte, c numberedChange[V]) ([]byte, error) {
	dst = binary.AppendUvarint(dst, c.number)
	if !c.change.New.ok && !c.change.Old.ok {
		return dst, nil
	}
	return s.changes.Append(dst, c.change)
}

func (s numberedChangeSerde[V]) Decode(b []byte) (c numberedChange[V], err error) {
	number, size := binary.Uvarint(b)
	if size <= 0 {
		return c, errInvalidChange
	}
	c.number = number
	if size < len(b) {
		c.change, err = s.changes.Decode(b[size:])
	}
	return c, err
}
