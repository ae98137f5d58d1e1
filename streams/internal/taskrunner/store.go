package taskrunner

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
	"slices"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/state"
)

// The first byte of an engine key separates the expiry index, the entries and the changelog
// positions.
const (
	expirySpace   = 'd'
	rowSpace      = 'r'
	positionSpace = 's' // sorts after the entries, so that a commit writes in key order
)

// Store is the durable part of a task's state store: its entries in the engine, and its changelog.
// Operators keep decoded values in a StoreCache, which writes to the Store at commit.
type Store struct {
	spec      StoreSpec
	partition int32
	engine    state.Engine
	changelog *PartitionBuffer // nil without one
	batch     *state.Batch     // the worker's pending engine batch

	instance      *Instance
	worker        *Worker          // owner of the store's task
	prefix        []byte           // engine key prefix of the entries
	expiryPrefix  []byte           // engine key prefix of the expiry index
	positionKey   []byte           // engine key of position, caughtUpAt, changelogID and layout
	position      moldau.Offset    // the entries reflect the changelog below this offset
	caughtUpAt    moldau.Timestamp // wall-clock time when position was last the changelog's end
	changelogID   moldau.TopicID   // detects a recreated changelog
	firstSegment  Segment          // earlier segments have been deleted
	expiredBefore moldau.Timestamp // entries with earlier times have expired
	latest        moldau.Timestamp // the highest key timestamp
	prefixes      []changelogPrefix
	loan          cacheLoan
	globalTopic   string            // of a global table; otherwise empty
	layout        uint32            // see StoreSpec.engineLayout
	storedLayout  uint32            // that the entries in the engine have
	committedEnd  *moldau.Timestamp // value of its metadata entry; nil without one
	writes        int               // see SampleWrite
	key           []byte            // scratch
	value         []byte            // scratch
}

// StoreCache holds a store's decoded and uncommitted values while its task runs.
type StoreCache interface {
	// Emit forwards the updates that were buffered until the commit. Caches are called in
	// topological order, because Emit may modify downstream caches.
	Emit()
	// Save writes the dirty entries to the Store, in key order.
	Save() error
	// Committed is called once the saved entries are committed.
	Committed()
}

// ChangelogTopic returns the name of the store's changelog, whether or not logging is enabled.
func (s *Store) ChangelogTopic() string { return s.instance.changelog(s.spec.Name) }

// CacheBytes returns the store's share of the memory for cached committed entries.
func (s *Store) CacheBytes() int { return s.instance.caches.perStore() }

// CacheLimit is like CacheBytes for a cache that reports its size, in bytes, after every commit. It
// adds a part of the memory that other such caches do not use.
func (s *Store) CacheLimit(used int) int { return s.instance.caches.limitFor(&s.loan, used) }

// RequestCommit makes the worker commit without waiting for the commit interval.
func (s *Store) RequestCommit() { s.worker.commitAt = time.Time{} }

// TrackWriteOnce accounts for an entry that will never be updated, and requests a commit when many
// have accumulated. Delaying the commit saves no writes for such entries, and a commit holds
// several copies of them in memory.
func (s *Store) TrackWriteOnce(bytes int) {
	if s.worker.writeOnceBytes += bytes; s.worker.writeOnceBytes > int(s.instance.caches.bytes/writeOnceDivisor) {
		s.RequestCommit()
	}
}

// writeOnceDivisor limits a worker's uncommitted write-once entries to this fraction of the cache
// budget.
const writeOnceDivisor = 64

func newStore(i *Instance, spec StoreSpec, partition int32) *Store {
	h := fnv.New64a()
	_, _ = h.Write([]byte(i.changelog(spec.Name))) // never fails
	id := binary.BigEndian.AppendUint32(h.Sum(nil), uint32(partition))
	return &Store{spec: spec, layout: spec.engineLayout(), partition: partition, instance: i, engine: i.config.Engine,
		prefix: append([]byte{rowSpace}, id...), expiryPrefix: append([]byte{expirySpace}, id...), positionKey: append([]byte{positionSpace}, id...)}
}

func (s *Store) rowKey(key []byte) []byte {
	times := len(key) - s.spec.TimeSuffixLen
	s.key = append(s.key[:0], s.prefix...)
	if s.spec.SegmentInterval > 0 {
		segment := s.Segment(s.timeOf(key))
		s.key = append(binary.BigEndian.AppendUint64(s.key, uint64(segment)), key...)
	} else {
		s.key = append(append(s.key, key[times:]...), key[:times]...)
	}
	return s.key
}

// timeOf returns the timestamp in a key's time suffix.
func (s *Store) timeOf(key []byte) moldau.Timestamp {
	return moldau.Timestamp(binary.BigEndian.Uint64(key[len(key)-s.spec.TimeSuffixLen:]))
}

// Each calls f for the committed entries in [low, high), in engine key order, until f returns false
// or an error. The bounds are encoded times if the keys have a time suffix. A nil high means no
// upper bound. The slices passed to f are valid only during the call.
func (s *Store) Each(low, high []byte, f func(key, value []byte, at moldau.Timestamp) (more bool, err error)) error {
	end := prefixEnd(s.prefix)
	if high != nil {
		end = slices.Concat(s.prefix, high)
	}
	return s.scan(slices.Concat(s.prefix, low), end, f)
}

// scan is like Each, but takes engine keys as bounds.
func (s *Store) scan(low, high []byte, f func(key, value []byte, at moldau.Timestamp) (more bool, err error)) error {
	rows := s.engine.Scan(low, high, false)
	var key []byte
	var err error
	for more := true; more && err == nil && rows.Next(); {
		inner, suffix := s.splitPosition(rows.Key()[len(s.prefix):])
		key = append(append(key[:0], inner...), suffix...)
		var value []byte
		var at moldau.Timestamp
		if value, at, err = s.splitTimestamp(rows.Value()); err == nil {
			more, err = f(key, value, at)
		}
	}
	return errors.Join(err, rows.Err(), rows.Close())
}

// Expire deletes the entries with times in [low, high), including those of the pending commit. No
// entries may remain before low. It writes no tombstones; maybePurge truncates the changelog
// instead.
func (s *Store) Expire(low, high []byte) {
	s.expiredBefore = max(s.expiredBefore, moldau.Timestamp(binary.BigEndian.Uint64(high)))
	s.batch.DeleteRange(slices.Concat(s.prefix, low), slices.Concat(s.prefix, high))
}

// Get appends the committed value of key to dst. at is the entry's timestamp if the store is
// timestamped.
func (s *Store) Get(key, dst []byte) (value []byte, at moldau.Timestamp, found bool, err error) {
	s.value, found, err = s.engine.Get(s.rowKey(key), s.value[:0])
	if err != nil || !found {
		return dst, 0, false, err
	}
	value, at, err = s.splitTimestamp(s.value)
	return append(dst, value...), at, true, err
}

// ScanExpiryIndex calls f for the committed expiry keys starting at from, in order, until f returns
// false. The key is valid only during the call.
func (s *Store) ScanExpiryIndex(from []byte, f func(key []byte) bool) error {
	rows := s.engine.Scan(slices.Concat(s.expiryPrefix, from), prefixEnd(s.expiryPrefix), false)
	for rows.Next() && f(rows.Key()[len(s.expiryPrefix):]) {
	}
	return errors.Join(rows.Err(), rows.Close())
}

// TrimExpiryIndex deletes the expiry keys before until.
func (s *Store) TrimExpiryIndex(until []byte) {
	s.batch.DeleteRange(s.expiryPrefix, slices.Concat(s.expiryPrefix, until))
}

// prefixEnd returns the exclusive upper bound of the keys with a store prefix. The prefix ends in
// the partition number, which cannot overflow.
func prefixEnd(prefix []byte) []byte {
	end := slices.Clone(prefix)
	binary.BigEndian.PutUint32(end[len(end)-4:], binary.BigEndian.Uint32(end[len(end)-4:])+1)
	return end
}

// clear deletes all entries and resets the changelog position.
func (s *Store) clear() {
	s.instance.queries.setUnreadable(s.id())
	s.batch.DeleteRange(s.expiryPrefix, prefixEnd(s.expiryPrefix))
	s.batch.DeleteRange(s.prefix, prefixEnd(s.prefix))
	s.setPosition(0)
}

// Empty reports whether the store has no committed entries.
func (s *Store) Empty() (bool, error) {
	rows := s.engine.Scan(s.prefix, prefixEnd(s.prefix), false)
	found := rows.Next()
	return !found, errors.Join(rows.Err(), rows.Close())
}

// GetMany looks up keys, which must be sorted, more cheaply than repeated calls to Get. It calls
// found with the index of each key that exists; the value is valid only during the call. The
// store's keys must not have a time suffix.
func (s *Store) GetMany(keys [][]byte, found func(i int, value []byte, at moldau.Timestamp)) error {
	size := len(keys) * len(s.prefix)
	for _, key := range keys {
		size += len(key)
	}
	all := make([]byte, 0, size)
	full := make([][]byte, len(keys))
	for i, key := range keys {
		at := len(all)
		all = append(append(all, s.prefix...), key...)
		full[i] = all[at:]
	}
	var failed error
	err := s.engine.GetMany(full, func(i int, row []byte) {
		value, at, err := s.splitTimestamp(row)
		if err != nil {
			failed = err
			return
		}
		found(i, value, at)
	})
	return errors.Join(err, failed)
}

// DecodeError wraps a serde's error for a stored value with the store name and a remedy.
func (s *Store) DecodeError(err error) error {
	remedy := fmt.Sprintf("if the value type has changed, rename the store or run `moldau streams reset %s`", s.instance.config.Application)
	if s.globalTopic != "" {
		remedy = fmt.Sprintf("it was loaded from topic %s by another version; delete the state directory to load it again", s.globalTopic)
	}
	return &storeDecodeError{s.spec.Name, remedy, err}
}

// storeDecodeError reports a stored value that cannot be decoded. The input record that caused the
// lookup is not at fault.
type storeDecodeError struct {
	store, remedy string
	err           error
}

func (m *storeDecodeError) Error() string {
	return fmt.Sprintf("cannot decode a value in store %s: %v; %s", m.store, m.err, m.remedy)
}

func (m *storeDecodeError) Unwrap() error { return m.err }

func (s *Store) splitTimestamp(row []byte) (value []byte, at moldau.Timestamp, err error) {
	if !s.spec.Timestamped {
		return row, 0, nil
	}
	if len(row) < 8 {
		return nil, 0, fmt.Errorf("store %s has a value of %d bytes, too short for a timestamp", s.spec.Name, len(row))
	}
	return row[8:], moldau.Timestamp(binary.BigEndian.Uint64(row)), nil
}

// Set writes an entry to the changelog and to the pending engine batch.
func (s *Store) Set(key, value []byte, at moldau.Timestamp) {
	if s.changelog != nil {
		s.changelog.Add(&record.Record{Key: notNull(key), Value: notNull(value), Timestamp: at, Headers: s.spec.Headers})
	}
	s.put(key, value, at)
}

// notNull converts nil to an empty slice. A restore would skip a record with a null key, and treat
// a null value as a tombstone.
func notNull(b []byte) []byte {
	if b == nil {
		return []byte{}
	}
	return b
}

func (s *Store) put(key, value []byte, at moldau.Timestamp) {
	if s.spec.TimeSuffixLen > 0 {
		s.latest = max(s.latest, s.timeOf(key))
	}
	if s.spec.AppendExpiryKey != nil {
		s.key = s.spec.AppendExpiryKey(append(s.key[:0], s.expiryPrefix...), key, value)
		s.batch.Set(s.key, nil)
	}
	if s.spec.Timestamped {
		s.value = append(binary.BigEndian.AppendUint64(s.value[:0], uint64(at)), value...)
		value = s.value
	}
	s.batch.Set(s.rowKey(key), value)
}

// Delete removes an entry and writes a tombstone to the changelog.
func (s *Store) Delete(key []byte, at moldau.Timestamp) {
	if s.changelog != nil {
		s.changelog.Add(&record.Record{Key: notNull(key), Timestamp: at})
	}
	s.batch.Delete(s.rowKey(key))
}

// restoreRecord adds a changelog record to the pending batch. Records with a null key are skipped.
func (s *Store) restoreRecord(r *record.Record) error {
	switch {
	case r.Key == nil:
	case len(r.Key) < s.spec.TimeSuffixLen:
		return fmt.Errorf("changelog record at offset %d has a key of %d bytes, too short for its time suffix", r.Offset, len(r.Key))
	case r.Value == nil:
		s.batch.Delete(s.rowKey(r.Key))
	default:
		s.put(r.Key, r.Value, r.Timestamp)
	}
	return nil
}

// positionBytes is the size of the position, caughtUpAt, changelogID and layout in the engine.
const positionBytes = 8 + 8 + 16 + 4

// loadPosition reads the store's changelog position from the engine.
func (s *Store) loadPosition() error {
	row, found, err := s.engine.Get(s.positionKey, nil)
	if s.storedLayout = s.layout; len(row) == positionBytes { // earlier versions wrote no layout
		row, s.storedLayout = row[:positionBytes-4], binary.BigEndian.Uint32(row[positionBytes-4:])
	}
	switch {
	case err != nil:
		return err
	case !found:
		s.position, s.caughtUpAt, s.changelogID = 0, 0, moldau.TopicID{}
	case len(row) != positionBytes-4:
		return fmt.Errorf("store %s has a corrupt changelog position of %d bytes; delete the state directory to "+
			"rebuild it from the changelog", s.spec.Name, len(row))
	default:
		s.position, s.caughtUpAt = moldau.Offset(binary.BigEndian.Uint64(row)), moldau.Timestamp(binary.BigEndian.Uint64(row[8:]))
		s.changelogID = moldau.TopicID(row[16:])
	}
	return nil
}

// setPosition adds the changelog position to the pending batch, so that it is applied atomically
// with the entries.
func (s *Store) setPosition(position moldau.Offset) {
	s.position, s.storedLayout = position, s.layout
	row := binary.BigEndian.AppendUint64(make([]byte, 0, positionBytes), uint64(position))
	row = binary.BigEndian.AppendUint64(row, uint64(s.caughtUpAt))
	s.batch.Set(s.positionKey, binary.BigEndian.AppendUint32(append(row, s.changelogID[:]...), s.layout))
}
