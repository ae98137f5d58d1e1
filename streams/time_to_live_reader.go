package streams

import (
	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// How far the watermark trails a record depends on timing. A lookup or a processor therefore decides by
// its own timestamp which rows have expired, whether or not they have been deleted yet.

// readTimeKey is the key under which a task holds its read time.
type readTimeKey struct{}

// taskReadTime returns the event time for which the task's readers decide whether a row has expired.
// A lookup or a processor sets it before each read.
func taskReadTime(task *taskrunner.Task) *moldau.Timestamp {
	return taskrunner.Once(task, readTimeKey{}, func() *moldau.Timestamp { return new(moldau.NoTimestamp) })
}

// expiringReader reads a table whose stored rows may have expired in whole or in part. The embedded
// reader has the rows as of the task's read time. Table joins read the stored rows instead, because
// they receive the tombstones.
type expiringReader[K, V any] struct {
	tableReader[K, V]
	stored tableReader[K, V]
}

func (r expiringReader[K, V]) get(key K, emitted bool) (Opt[V], moldau.Timestamp, error) {
	if emitted {
		return r.stored.get(key, true /* emitted */)
	}
	return r.tableReader.get(key, false /* emitted */)
}

func (r expiringReader[K, V]) scanRange(keys keyRange[K], yield func(KeyValue[K, V], error) bool) {
	scanReaderRange(r.tableReader, keys, yield)
}

func (r expiringReader[K, V]) fetch(key K, from, to moldau.Timestamp, yield func(KeyValue[K, V], error) bool) {
	fetchFromReader(r.tableReader, key, from, to, yield)
}

// rowWithoutExpired returns what remains of a stored row at a time, if the rows that it derives from
// expire. It must not modify the stored row.
type rowWithoutExpired[K, V any] = func(key K, stored V, now moldau.Timestamp) (Opt[V], error)

// withoutExpired returns the supplier for lookups in t, whose rows derive from expiring ones in other
// tasks.
func (t Table[K, V]) withoutExpired(open func(*taskrunner.Task) rowWithoutExpired[K, V]) *readerSupplier[K, V] {
	return &readerSupplier[K, V]{
		prepare: func(bool) {},
		open: func(task *taskrunner.Task) tableReader[K, V] {
			remainder := open(task)
			readTime := taskReadTime(task)
			return mappedReader[K, V, V]{t.openCache(task), func(key K, stored Opt[V]) Opt[V] {
				if !stored.ok {
					return stored
				}
				row, err := remainder(key, stored.value, *readTime)
				if err != nil {
					task.Fail(t.out.node.name, err)
				}
				return row
			}}
		},
	}
}

// retainedWindows is the cache of a windowed table.
type retainedWindows[K, V any] interface {
	tableReader[Windowed[K], V]
	// retains reports whether a window is kept while the operator's clock is at closeTime.
	retains(key Windowed[K], closeTime moldau.Timestamp) bool
}

// hideExpiredWindows returns a reader without the windows that are deleted once the watermark is at the
// read time. lag is how far the clock of the windows trails the watermark.
func hideExpiredWindows[K, V any](
	task *taskrunner.Task, windows retainedWindows[K, V], lag moldau.Timestamp,
) tableReader[Windowed[K], V] {
	readTime := taskReadTime(task)
	visible := mappedReader[Windowed[K], V, V]{windows, func(key Windowed[K], row Opt[V]) Opt[V] {
		if row.ok && windows.retains(key, *readTime-lag) {
			return row
		}
		return None[V]()
	}}
	return expiringReader[Windowed[K], V]{tableReader: visible, stored: windows}
}

func (c *windowCache[K, V]) retains(key Windowed[K], closeTime moldau.Timestamp) bool {
	return key.start() >= c.firstStartContaining(closeTime-c.retention)
}

func (s *spanCache[K, V]) retains(key Windowed[K], closeTime moldau.Timestamp) bool {
	return s.endOfKey(key) >= closeTime-s.retention
}
