package taskrunner

import (
	"bytes"
	"encoding/binary"
	"errors"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
)

// sortBuffer is a queue of input records in a store, ordered by event time and then by offset. A
// record can be read once it is committed.
type sortBuffer struct {
	store *Store
	now   func() moldau.Timestamp // the wall clock
	count int64                   // of the records, including the uncommitted ones

	// These index the rows by record key. They are nil unless the source extracts timestamps.
	newest     *newestRows
	tombstones *waitingTombstones

	// The changes since the last commit.
	added       []sortRow
	oldestAdded moldau.Timestamp
	removed     []sortKey

	from        sortKey   // reading continues here
	loaded      []sortRow // the first committed rows from there
	isExhausted bool      // no committed row follows those
	// taken is the row that was read last. It stays in the store until its removal is committed.
	taken   sortKey
	isTaken bool    // it has yet to be removed
	skipped sortKey // a taken row that reading passes again, because an older one was added
}

// sortKey has the event time and the offset of a record, in big-endian byte order.
type sortKey [16]byte

type sortRow struct {
	key   sortKey
	value []byte
}

func newSortKey(at moldau.Timestamp, offset moldau.Offset) (key sortKey) {
	binary.BigEndian.PutUint64(key[:8], uint64(at))
	binary.BigEndian.PutUint64(key[8:], uint64(offset))
	return key
}

// noSortKey returns a key that no record has.
func noSortKey() sortKey { return newSortKey(moldau.NoTimestamp, -1) }

func (k sortKey) time() moldau.Timestamp { return moldau.Timestamp(binary.BigEndian.Uint64(k[:8])) }

func (k sortKey) offset() moldau.Offset { return moldau.Offset(binary.BigEndian.Uint64(k[8:])) }

func (k sortKey) compare(other sortKey) int { return bytes.Compare(k[:], other[:]) }

func newSortBuffer(store *Store, now func() moldau.Timestamp) *sortBuffer {
	return &sortBuffer{store: store, now: now, oldestAdded: maxTimestamp, skipped: noSortKey()}
}

// scan sets b.count and the indexes from the store. Tombstones after lastConfirmed stay unconfirmed.
func (b *sortBuffer) scan(lastConfirmed moldau.Timestamp) error {
	b.count = 0
	var r record.Record
	var lastWithOwnTime moldau.Offset
	err := b.store.Each(nil /* low */, nil /* high */, func(key, value []byte, _ moldau.Timestamp) (bool, error) {
		bounds, isValid := decodeSortedRecord(value, &r)
		if len(key) != len(sortKey{}) || !isValid {
			return false, b.store.DecodeError(errInvalidSortRow)
		}
		b.count++
		b.index(r.Key, sortKey(key), bounds)
		if bounds == nil {
			lastWithOwnTime = max(lastWithOwnTime, sortKey(key).offset())
		}
		return true, nil
	})
	if b.tombstones != nil {
		b.tombstones.confirmBefore(lastWithOwnTime, lastConfirmed)
	}
	return err
}

func (b *sortBuffer) index(recordKey []byte, row sortKey, bounds *tombstoneBounds) {
	switch {
	case b.newest == nil:
	case bounds == nil:
		b.newest.add(recordKey, row)
	default:
		b.tombstones.add(recordKey, row, *bounds)
	}
}

func (b *sortBuffer) unindex(recordKey []byte, row sortKey, bounds *tombstoneBounds) {
	switch {
	case b.newest == nil:
	case bounds == nil:
		b.newest.remove(recordKey, row)
	default:
		b.tombstones.remove(recordKey, row)
	}
}

// sortRowOverhead estimates the memory of a row besides its value.
const sortRowOverhead = 64

// add copies r, whose event time is at, and returns the memory of the copy in bytes. bounds is nil
// unless r is a tombstone that has inherited that time.
func (b *sortBuffer) add(r *record.Record, at moldau.Timestamp, bounds *tombstoneBounds) int {
	row := sortRow{key: newSortKey(at, r.Offset), value: encodeSortedRecord(r, bounds)}
	b.added = append(b.added, row)
	b.oldestAdded = min(b.oldestAdded, at)
	b.index(r.Key, row.key, bounds)
	b.count++
	size := sortRowOverhead + len(row.value)
	b.store.TrackWriteOnce(size)
	return size
}

// move gives a row an earlier key. The row must not be due before the next commit, which reloads the rows.
func (b *sortBuffer) move(from, to sortKey) error {
	for n, row := range slices.Backward(b.added) {
		if row.key == from {
			b.added[n].key = to
			b.oldestAdded = min(b.oldestAdded, to.time())
			return nil
		}
	}
	value, _, found, err := b.store.Get(from[:], nil /* dst */)
	if err != nil || !found {
		return err
	}
	b.removed = append(b.removed, from)
	b.added = append(b.added, sortRow{key: to, value: value})
	b.oldestAdded = min(b.oldestAdded, to.time())
	b.store.TrackWriteOnce(sortRowOverhead + len(value))
	return nil
}

// oldest returns a lower bound on the times of the records, or maxTimestamp if there are none. It is
// exact after load.
func (b *sortBuffer) oldest() moldau.Timestamp {
	oldest := b.oldestAdded
	if b.isTaken {
		oldest = min(oldest, b.taken.time())
	}
	if len(b.loaded) > 0 {
		return min(oldest, b.loaded[0].key.time(), maxMergeTime)
	}
	if !b.isExhausted {
		return min(oldest, b.from.time())
	}
	return oldest
}

// newestUpTo returns the highest time of a record that is not after last, or NoTimestamp.
func (b *sortBuffer) newestUpTo(last moldau.Timestamp) (moldau.Timestamp, error) {
	newest := moldau.NoTimestamp
	for _, row := range b.added {
		if row.key.time() <= last {
			newest = max(newest, row.key.time())
		}
	}
	takeFirst := func(key, _ []byte, _ moldau.Timestamp) (bool, error) {
		if len(key) != len(sortKey{}) {
			return false, b.store.DecodeError(errInvalidSortRow)
		}
		newest = max(newest, sortKey(key).time())
		return false, nil
	}
	end := newSortKey(last+1, 0 /* offset */)
	err := b.store.EachInDirection(nil /* low */, end[:], true /* backward */, takeFirst)
	return newest, err
}

// isEmpty reports whether the buffer is known to have no record.
func (b *sortBuffer) isEmpty() bool {
	hasCommittedRows := b.isTaken || len(b.loaded) > 0 || !b.isExhausted
	return !hasCommittedRows && len(b.added) == 0
}

const maxLoadedBytes = 32 << 10

// load reads the next rows up to the time last, and one more, unless some are loaded.
func (b *sortBuffer) load(last moldau.Timestamp) error {
	if len(b.loaded) > 0 || b.isExhausted {
		return nil
	}
	size := 0
	b.isExhausted = true
	return b.store.Each(b.from[:], nil /* high */, func(key, value []byte, _ moldau.Timestamp) (bool, error) {
		if len(key) != len(sortKey{}) {
			return false, b.store.DecodeError(errInvalidSortRow)
		}
		row := sortRow{key: sortKey(key), value: slices.Clone(value)}
		if row.key == b.skipped {
			return true, nil
		}
		b.loaded = append(b.loaded, row)
		size += sortRowOverhead + len(value)
		wantsMore := size < maxLoadedBytes && row.key.time() <= last
		b.isExhausted = wantsMore
		return wantsMore, nil
	})
}

// take reads the oldest committed record into r, unless it is after the time last. The previous one
// must have been removed.
func (b *sortBuffer) take(last moldau.Timestamp, r *record.Record) (ok bool, err error) {
	if err := b.load(last); err != nil {
		return false, err
	}
	if len(b.loaded) == 0 {
		return false, nil
	}
	row := b.loaded[0]
	if row.key.time() > last {
		return false, nil
	}
	b.loaded = b.loaded[1:]
	b.from = newSortKey(row.key.time(), row.key.offset()+1)
	b.taken = row.key
	b.isTaken = true
	bounds, isValid := decodeSortedRecord(row.value, r)
	if !isValid {
		return false, b.store.DecodeError(errInvalidSortRow)
	}
	r.Offset = row.key.offset()
	b.unindex(r.Key, row.key, bounds)
	return true, nil
}

// removeTaken removes the record that take has returned last.
func (b *sortBuffer) removeTaken() {
	b.removed = append(b.removed, b.taken)
	b.isTaken = false
	b.count--
}

// Emit, Save and Committed are the steps of a commit.
func (b *sortBuffer) Emit() {}

func (b *sortBuffer) Save() error {
	// Records that were read again after the offsets were moved back have been counted twice.
	if b.isEmpty() {
		b.count = 0
	}
	// A broker may reject the event time of an outlier, so the changelog has the wall-clock time.
	now := b.now()
	for n := range b.removed {
		b.store.Delete(b.removed[n][:], now)
	}
	slices.SortFunc(b.added, func(x, y sortRow) int { return x.key.compare(y.key) })
	for n := range b.added {
		b.store.Set(b.added[n].key[:], b.added[n].value, now)
	}
	return nil
}

// Committed restarts reading at the oldest unread row, because the added ones may precede the loaded ones.
func (b *sortBuffer) Committed() {
	b.removed = nil
	if len(b.added) == 0 {
		return
	}
	first := b.added[0].key // Save has sorted them
	if len(b.loaded) > 0 {
		b.from = b.loaded[0].key
	} else if b.isExhausted {
		b.from = first
	}
	if first.compare(b.from) < 0 {
		b.from = first
	}
	b.skipped = noSortKey()
	if b.isTaken {
		b.skipped = b.taken
	}
	b.loaded = nil
	b.isExhausted = false
	b.added = nil
	b.oldestAdded = maxTimestamp
}

// CachedBytes is 0, because the buffer only reads ahead. It has the metric sort_buffer_records.
func (b *sortBuffer) CachedBytes() int { return 0 }

var errInvalidSortRow = errors.New("the row is not a buffered input record")

// encodeSortedRecord returns the timestamp that r has in its topic, as a varint, and then a field for
// its key, its value, and the key and the value of each header. A last field has the bounds, if any.
func encodeSortedRecord(r *record.Record, bounds *tombstoneBounds) []byte {
	b := make([]byte, 0, 2*binary.MaxVarintLen64+len(r.Key)+len(r.Value))
	b = binary.AppendVarint(b, int64(r.Timestamp))
	b = appendSortField(b, r.Key)
	b = appendSortField(b, r.Value)
	for _, h := range r.Headers {
		b = appendSortField(b, h.Key)
		b = appendSortField(b, h.Value)
	}
	if bounds != nil {
		b = binary.AppendVarint(b, tombstoneBoundsBytes)
		b = binary.BigEndian.AppendUint64(b, uint64(bounds.earliest))
		b = binary.BigEndian.AppendUint64(b, uint64(bounds.withoutOutlier))
	}
	return b
}

const tombstoneBoundsBytes = 16

func decodeTombstoneBounds(field []byte) (_ *tombstoneBounds, isValid bool) {
	if len(field) != tombstoneBoundsBytes {
		return nil, false
	}
	return &tombstoneBounds{
		earliest:       moldau.Timestamp(binary.BigEndian.Uint64(field)),
		withoutOutlier: moldau.Timestamp(binary.BigEndian.Uint64(field[8:])),
	}, true
}

// appendSortField appends the length of a field as a varint, or -1 for null, and its bytes.
func appendSortField(b, field []byte) []byte {
	if field == nil {
		return binary.AppendVarint(b, -1)
	}
	b = binary.AppendVarint(b, int64(len(field)))
	return append(b, field...)
}

// decodeSortedRecord is the inverse of encodeSortedRecord. r shares the memory of b.
func decodeSortedRecord(b []byte, r *record.Record) (_ *tombstoneBounds, isValid bool) {
	timestamp, size := binary.Varint(b)
	if size <= 0 {
		return nil, false
	}
	fields := sortFields{rest: b[size:]}
	*r = record.Record{Timestamp: moldau.Timestamp(timestamp)}
	r.Key = fields.next()
	r.Value = fields.next()
	for len(fields.rest) > 0 {
		key := fields.next()
		if len(fields.rest) == 0 {
			return decodeTombstoneBounds(key)
		}
		value := fields.next()
		r.Headers = append(r.Headers, moldau.Header{Key: key, Value: value})
	}
	return nil, !fields.isInvalid
}

// sortFields reads what appendSortField has written.
type sortFields struct {
	rest      []byte
	isInvalid bool
}

func (f *sortFields) next() []byte {
	length, size := binary.Varint(f.rest)
	hasLength := size > 0 && length >= -1
	if !hasLength || length > int64(len(f.rest)-size) {
		*f = sortFields{isInvalid: true}
		return nil
	}
	f.rest = f.rest[size:]
	if length < 0 {
		return nil
	}
	field := f.rest[:length:length]
	f.rest = f.rest[length:]
	return field
}
