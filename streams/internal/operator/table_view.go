package operator

import (
	"errors"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/cache"
	"github.com/moldau/moldau/streams/internal/data"
	"github.com/moldau/moldau/streams/internal/keycheck"
	"github.com/moldau/moldau/streams/internal/plan"
)

// TableView gives a processor read-only access to a Table or a GlobalTable. It implements
// streams.TableView.
type TableView struct {
	reader   tableReader
	versions versionReader // nil unless the table is versioned
	// beginRead runs before each read. For a Table, it sets the time of the lookup.
	// For a GlobalTable, it evicts the cached rows that have changed.
	beginRead func()
	readTime  *moldau.Timestamp      // of the task
	order     *lookupOrder           // nil for a GlobalTable
	misses    *missCheck             // nil for a GlobalTable
	check     func(data.Value) error // nil if the keys of lookups are not checked
}

// Open implements streams.Table.Open.
func (t *Table) Open(c *ProcessorContext) *TableView {
	// resolve fails the task if the table was not connected with WithStores. A derived table reads
	// the stores of its parents. WithStores connects all of them, so only the first is checked.
	store := t.backingStores()[0]
	task, processor, ok := c.resolve(store)
	if !ok {
		return nil
	}
	readTime := cache.ReadTime(task) // the task's readers skip the rows that have expired by this time
	beginRead := func() { *readTime = c.readTime() }
	v := &TableView{
		reader:    t.openReader(task),
		beginRead: beginRead,
		readTime:  readTime,
		order:     new(openLookupOrder(task, processor, t.backingStores()...)),
		misses:    t.openMissCheck(task, processor),
		check:     keycheck.OpenLookupCheck(task, processor, t.out.node, store.Name),
	}
	if t.versions != nil {
		v.versions = t.versions.open(task)
	}
	return v
}

// Open implements streams.GlobalTable.Open.
func (t GlobalTable) Open(c *ProcessorContext) *TableView {
	task := c.task
	rows := t.open(task)
	return &TableView{
		reader:    &rows.Entries,
		beginRead: rows.InvalidateChanged,
		readTime:  cache.ReadTime(task),
	}
}

func (t *Table) connectTo(_ *plan.Builder, n *plan.Node) {
	t.connectReader(n)
	t.requireCurrentRows() // the processor must see updates before they are committed
}

func (t GlobalTable) connectTo(*plan.Builder, *plan.Node) {} // every task can already read it

// Get implements streams.TableView.Get.
func (v *TableView) Get(key data.Value) (value data.Value, ok bool, err error) {
	v.beginRead()
	found, rowTime, err := v.reader.Get(key, cache.CurrentValue)
	if v.order != nil {
		v.order.recordLookup(*v.readTime, found.OK, rowTime)
	}
	if err == nil && !found.OK {
		err = v.checkAbsent(key)
	}
	if err == nil && !found.OK && v.misses != nil {
		err = v.misses.check(key, *v.readTime)
	}
	return found.Value, found.OK, err
}

// checkAbsent returns an error if nothing was found for key because it belongs to another task.
func (v *TableView) checkAbsent(key data.Value) error {
	if v.check == nil {
		return nil
	}
	return v.check(key)
}

// Scan iterates over the selected rows.
func (v *TableView) Scan(keys cache.KeyRange) data.Rows {
	return func(yield data.Yield) {
		v.beginRead()
		yield = v.resumingScan(yield)
		if keys.HasBounds() || keys.Reverse {
			scanReaderRange(v.reader, keys, yield)
		} else {
			v.reader.All(yield)
		}
	}
}

// resumingScan wraps yield so that the scan keeps its read time. A record that the processor forwards may
// reach a lookup, which sets that time for the whole task.
func (v *TableView) resumingScan(yield data.Yield) data.Yield {
	scanTime := *v.readTime
	return func(row data.Row, err error) bool {
		more := yield(row, err)
		*v.readTime = scanTime
		return more
	}
}

// FetchWindows implements streams.FetchWindows.
func FetchWindows(v *TableView, key data.Value, from, to time.Time) data.Rows {
	return func(yield data.Yield) {
		v.beginRead()
		windowed := data.Windowed{Key: key}.Value()
		isAbsent := true
		yieldFound := func(row data.Row, err error) bool {
			isAbsent = false
			return yield(row, err)
		}
		fetchFromReader(v.reader, windowed, data.TimestampOf(from), data.TimestampOf(to), v.resumingScan(yieldFound))
		if !isAbsent {
			return
		}
		if err := v.checkAbsent(windowed); err != nil {
			yield(data.Row{}, err)
		}
	}
}

// GetAsOf implements streams.TableView.GetAsOf.
func (v *TableView) GetAsOf(key data.Value, at time.Time) (cache.Version, error) {
	if v.versions == nil {
		return cache.Version{}, errors.New("the table has no history: create it with the option Versioned")
	}
	v.beginRead()
	found, err := v.versions.GetAsOf(key, data.TimestampOf(at))
	if err == nil && !found.Value.OK {
		err = v.checkAbsent(key)
	}
	return found, err
}
