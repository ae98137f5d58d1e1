package streams

import (
	"iter"
	"time"

	"github.com/moldau/moldau"
)

// TableView gives a processor read-only access to a Table or a GlobalTable. Connect the table with
// WithStores and call its Open method in Init:
//
//	streams.Process(orders, newPricing, streams.WithStores(products))
//
//	func (p *pricing) Init(c *streams.ProcessorContext[string, bill]) error {
//		p.products = p.table.Open(c)
//		return nil
//	}
//
// A stream-time timer, and a record that an operator has held back, see a Table as it was at their
// own time, within the limits in docs/develop/streams/late-records.md. Init, punctuations and
// wall-clock timers see its current rows. If the processor's records return to the table's task
// through a repartition topic, an update may become current only after a commit, in order with them.
//
// Returned keys and values are copies. Use FetchWindows to read the windows of a key in a windowed
// table.
type TableView[K, V any] struct {
	reader   tableReader[K, V]
	versions versionReader[K, V] // nil unless the table is versioned
	// countLateRead is called by GetAsOf if the version at a time has left the table's history. The
	// metrics count the read as late, unless that time is too old for the processor's record
	// anyway.
	countLateRead func(at moldau.Timestamp)
	// beginRead runs before each read. For a Table, it sets the time of the lookup, which the caller
	// must end. For a GlobalTable, it evicts the cached rows that have changed.
	beginRead        func()
	readTime         *moldau.Timestamp // of the task
	late             *lateReads
	order            tableOrder
	checksScanRanges bool // otherwise a scan counts as a lookup of all keys
	suppressions     tableSuppressions
	checkWindowOrder func(K)
	check            func(K) error // nil if the keys of lookups are not checked
	copyKey          func(K) K
	copyValue        func(V) V
}

// Open returns the view for the processor's task, including uncommitted updates. It contains only
// the keys of the task's partitions. If the processor's stream was rekeyed or has passed Deduplicate,
// call Repartition on it first. A lookup of another partition's key stops the application; see
// SkipKeyCheck.
func (t Table[K, V]) Open(c AnyContext) *TableView[K, V] {
	// resolve fails the task if the table was not connected with WithStores. A derived table reads
	// the stores of its parents. WithStores connects all of them, so only the first is checked.
	store := t.backingStores()[0]
	task, processor, ok := store.resolve(c)
	if !ok {
		return nil
	}
	readTime := taskReadTime(task) // the task's readers skip the rows that have expired by this time
	late := taskLateReads(task)
	beginRead := func() {
		*readTime = c.readTime()
		if c.hasLookupTime() {
			late.beginLookup(processor, *readTime)
		}
	}
	order := t.openOrder(task)
	// lateReads has the range of only one store scan. A view takes one for each gap between its
	// pending keys.
	scansStoreOnce := len(t.backingStores()) == 1 && len(processor.viewStores) == 0
	v := &TableView[K, V]{
		reader:           t.openReaderFor(task, processor),
		beginRead:        beginRead,
		readTime:         readTime,
		late:             late,
		order:            order,
		checksScanRanges: scansStoreOnce && len(order) == 1,
		suppressions:     t.openSuppressions(task),
		checkWindowOrder: t.openWindowOrderCheck(task),
		check:            openLookupCheck[K](task, processor, t.out.node, store.name),
		copyKey:          copier[K](),
		copyValue:        copier[V](),
	}
	if t.versions != nil {
		v.versions = t.versions.open(task)
		v.countLateRead = func(at moldau.Timestamp) { countExpiredVersion(c, at, t.versions.retention) }
	}
	return v
}

// Open returns the view for the processor's task. It contains all rows of the table.
func (t GlobalTable[K, V]) Open(c AnyContext) *TableView[K, V] {
	task, _ := c.taskAndNode()
	cache := t.open(task)
	return &TableView[K, V]{
		reader:           &cache.entryCache,
		beginRead:        cache.invalidateChanged,
		readTime:         taskReadTime(task),
		late:             taskLateReads(task),
		checkWindowOrder: func(K) {},
		copyKey:          copier[K](),
		copyValue:        copier[V](),
	}
}

func (t Table[K, V]) connectTo(_ *Builder, n *node) {
	t.connectReader(n)
	t.requireCurrentRows() // the processor must see updates before they are committed
	if n.isUserProcessor {
		n.offerViews(t.storedTables(), t.derivation != nil)
	}
}

func (t GlobalTable[K, V]) connectTo(*Builder, *node) {} // every task can already read it

// Get returns the value of key. ok is false if the key is absent.
func (v *TableView[K, V]) Get(key K) (value V, ok bool, err error) {
	v.beginRead()
	defer v.late.endLookup()
	found, _, err := v.reader.get(v.copyKey(key), currentValue)
	v.checkWindowOrder(key)
	if err == nil && !found.ok {
		err = v.checkAbsent(key)
	}
	return v.copyValue(found.value), found.ok, err
}

// checkAbsent returns an error if nothing was found for key because it belongs to another task.
func (v *TableView[K, V]) checkAbsent(key K) error {
	if v.check == nil {
		return nil
	}
	return v.check(key)
}

// All iterates over the rows, like KeyValueHandle.All.
func (v *TableView[K, V]) All(opts ...ScanOption) iter.Seq2[KeyValue[K, V], error] {
	return v.scan(allKeys[K](opts))
}

// Range iterates over the rows with keys in [low, high), like KeyValueHandle.Range.
func (v *TableView[K, V]) Range(low, high K, opts ...ScanOption) iter.Seq2[KeyValue[K, V], error] {
	return v.scan(keysBetween(low, high, opts))
}

// Prefix iterates over the rows whose keys start with prefix, like KeyValueHandle.Prefix.
func (v *TableView[K, V]) Prefix(prefix K, opts ...ScanOption) iter.Seq2[KeyValue[K, V], error] {
	return v.scan(keysWithPrefix(prefix, opts))
}

func (v *TableView[K, V]) scan(keys keyRange[K]) iter.Seq2[KeyValue[K, V], error] {
	// The caller receives copies of the rows.
	return isolateRows(func(yield func(KeyValue[K, V], error) bool) {
		v.beginScan()
		defer v.endScan()
		yield = v.resumingScan(yield)
		if keys.hasBounds() || keys.reverse {
			scanReaderRange(v.reader, keys, yield)
		} else {
			v.reader.all(yield)
		}
	})
}

// beginScan ends the lookup at once, because the processor may forward records during the scan.
func (v *TableView[K, V]) beginScan() {
	v.beginRead()
	v.late.scan = v.late.lookup
	v.late.scanned = None[scannedRange]() // an enclosing scan of several stores may have set it
	v.late.endLookup()
}

// resumingScan wraps yield so that the scan keeps its read time. A record that the processor forwards may
// reach a lookup, which sets that time for the whole task.
func (v *TableView[K, V]) resumingScan(yield func(KeyValue[K, V], error) bool) func(KeyValue[K, V], error) bool {
	scanTime := *v.readTime
	scan := v.late.scan
	return func(row KeyValue[K, V], err error) bool {
		v.late.scan = activeLookup{}
		more := yield(row, err)
		v.late.scan = scan
		*v.readTime = scanTime
		return more
	}
}

// endScan checks the order of the scan and the table's updates.
func (v *TableView[K, V]) endScan() {
	v.late.scan = activeLookup{}
	v.beginRead()
	scanned, hasRange := v.late.scanned.Get()
	v.late.scanned = None[scannedRange]()
	if hasRange && v.checksScanRanges {
		v.order[0].checkRange(scanned)
	} else {
		v.order.checkProcessorScan(v.late)
	}
	v.suppressions.checkScan()
	v.late.endLookup()
}

// FetchWindows iterates over the windows of key that start in [from, to], or its sessions that
// overlap that range, ordered by start. Iteration stops after the first error. Closed windows
// remain visible for the table's Retention. Each possible window in the range that is not cached
// costs one store lookup (ST-48, ST-91).
func FetchWindows[K, V any](
	v *TableView[Windowed[K], V], key K, from, to time.Time, opts ...ScanOption,
) iter.Seq2[KeyValue[Windowed[K], V], error] {
	rows := isolateRows(func(yield func(KeyValue[Windowed[K], V], error) bool) {
		v.beginScan()
		defer v.endScan()
		windowed := v.copyKey(Windowed[K]{Key: key})
		isAbsent := true
		yieldFound := func(row KeyValue[Windowed[K], V], err error) bool {
			isAbsent = false
			return yield(row, err)
		}
		fetchFromReader(v.reader, windowed, timestamp(from), timestamp(to), v.resumingScan(yieldFound))
		if !isAbsent {
			return
		}
		if err := v.checkAbsent(windowed); err != nil {
			yield(KeyValue[Windowed[K], V]{}, err)
		}
	})
	return inScanOrder(rows, opts) // reversed if opts has Reverse
}
