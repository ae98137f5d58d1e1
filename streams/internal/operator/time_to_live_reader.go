package operator

import (
	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/cache"
	"github.com/moldau/moldau/streams/internal/data"
	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// Expired rows are deleted when the watermark passes their expiry by a grace period. When that
// happens depends on timing. A lookup or a processor therefore decides by its own timestamp which
// rows have expired, whether or not they have been deleted yet. A read behind the watermark may
// miss a deleted row that was alive at its timestamp.

// expiringReader reads a table whose stored rows may have expired in whole or in part. The embedded
// reader has the rows as of the task's read time. Table joins read the stored rows instead, because
// they receive the tombstones.
type expiringReader struct {
	tableReader
	stored tableReader
}

func (r expiringReader) Get(key data.Value, which cache.RowValue) (data.Optional, moldau.Timestamp, error) {
	if which == cache.LastEmittedValue { // table joins and suppressions ask for that
		return r.stored.Get(key, cache.LastEmittedValue)
	}
	return r.tableReader.Get(key, cache.CurrentValue)
}

func (r expiringReader) ScanRange(keys cache.KeyRange, yield data.Yield) {
	scanReaderRange(r.tableReader, keys, yield)
}

func (r expiringReader) Fetch(key data.Value, from, to moldau.Timestamp, yield data.Yield) {
	fetchFromReader(r.tableReader, key, from, to, yield)
}

// retainedWindows is the cache of a windowed table.
type retainedWindows interface {
	tableReader
	// Retains reports whether a window is still kept when the windows that end before closeTime
	// have closed.
	Retains(key data.Windowed, closeTime moldau.Timestamp) bool
}

// hideExpiredWindows returns a reader that omits the windows that would have been deleted if the
// watermark were at the read time. lag is how far the windows' close time trails the watermark.
func hideExpiredWindows(task *taskrunner.Task, windows retainedWindows, lag moldau.Timestamp) tableReader {
	readTime := cache.ReadTime(task)
	hasExpired := func(key data.Value) bool { return !windows.Retains(key.Windowed(), *readTime-lag) }
	reader := newRetentionReader(windows, hasExpired)
	return expiringReader{tableReader: reader, stored: windows}
}

// retentionReader omits the windows that are past their retention at the task's read time.
type retentionReader struct {
	mappedReader
	hasExpired func(data.Value) bool
}

func newRetentionReader(windows tableReader, hasExpired func(data.Value) bool) retentionReader {
	unlessExpired := func(key data.Value, row data.Optional) data.Optional {
		if row.OK && !hasExpired(key) {
			return row
		}
		return data.NoValue()
	}
	visible := mappedReader{windows, unlessExpired}
	return retentionReader{mappedReader: visible, hasExpired: hasExpired}
}

// isPastRetention reports whether reader reads a table that no longer retains the
// window key at the task's read time.
func isPastRetention(reader tableReader, key data.Value) bool {
	windows, ok := reader.(interface{ isPastRetention(data.Value) bool })
	return ok && windows.isPastRetention(key)
}

func (r retentionReader) isPastRetention(key data.Value) bool { return r.hasExpired(key) }
func (r expiringReader) isPastRetention(key data.Value) bool {
	return isPastRetention(r.tableReader, key)
}
func (m mappedReader) isPastRetention(key data.Value) bool { return isPastRetention(m.parent, key) }
func (r *suppressedReader) isPastRetention(key data.Value) bool {
	return isPastRetention(r.parent, key)
}

func (j *joinedReader) isPastRetention(key data.Value) bool {
	return isPastRetention(j.left, key) || isPastRetention(j.right, key)
}
