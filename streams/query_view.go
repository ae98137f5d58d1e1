package streams

import (
	"iter"
	"time"
)

// TableView is what a processor sees of a Table or a GlobalTable, which it is given by Uses and finds by In when it begins:
//
//	streams.Process(orders, func() streams.Processor[string, order, string, bill] { return &pricing{table: products} }, streams.WithStores(products))
//
//	func (p *pricing) Init(c *streams.ProcessorContext[string, bill]) error {
//		p.products = p.table.In(c)
//		return nil
//	}
//
// The values are the table's own: they must not be changed. Of a table of windows FetchWindows has those of a key.
type TableView[K, V any] struct {
	reader  tableReader[K, V]
	refresh func() // sees that the rows are those that the table has now
}

// Open is the table as a processor's task has it, with what has changed since the last commit. It has the rows whose keys are in the task's partitions:
// where the processor's stream has got other keys, Repartition brings its records to them.
func (t Table[K, V]) Open(c AnyContext) *TableView[K, V] {
	task, _, ok := t.backingStores()[0].resolve(c)
	if !ok {
		return nil
	}
	return &TableView[K, V]{reader: t.openReader(task), refresh: func() {}}
}

// Open is the table as a processor's task has it: with all its rows.
func (t GlobalTable[K, V]) Open(c AnyContext) *TableView[K, V] {
	task, _ := c.taskAndNode()
	cache := t.open(task)
	return &TableView[K, V]{reader: &cache.entryCache, refresh: cache.invalidateChanged}
}

func (t Table[K, V]) connectTo(_ *Builder, n *node) {
	t.connectReader(n)
	t.requireCurrentRows()
}

func (t GlobalTable[K, V]) connectTo(*Builder, *node) {} // every task has it

// Get returns the value of a key.
func (v *TableView[K, V]) Get(key K) (value V, ok bool, err error) {
	v.refresh()
	found, _, err := v.reader.get(key, false)
	return found.value, found.ok, err
}

// All are the rows, as those of Values.All.
func (v *TableView[K, V]) All() iter.Seq2[KeyValue[K, V], error] {
	return func(yield func(KeyValue[K, V], error) bool) {
		v.refresh()
		v.reader.all(yield)
	}
}

// Range are the rows whose keys are from low on and before high, as those of Values.Range.
func (v *TableView[K, V]) Range(low, high K) iter.Seq2[KeyValue[K, V], error] {
	return func(yield func(KeyValue[K, V], error) bool) {
		v.refresh()
		scanReaderRange(v.reader, low, high, yield)
	}
}

// FetchWindows are the windows of a key in a table of windows that begin from one time to another, both included, and the sessions that have a
// time from one to another, in the order of their starts. They end with the first error. What is closed is there for as long as Retain says.
// Windows that are not in memory are asked for one by one, a lookup in the store for each that there may be between the times. (S-48, S-91)
func FetchWindows[K, V any](v *TableView[Windowed[K], V], key K, from, to time.Time) iter.Seq2[KeyValue[Windowed[K], V], error] {
	return func(yield func(KeyValue[Windowed[K], V], error) bool) {
		fetchFromReader(v.reader, Windowed[K]{Key: key}, timestamp(from), timestamp(to), yield)
	}
}
