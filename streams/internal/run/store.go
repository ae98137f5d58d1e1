package run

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

// The first byte of an engine's keys: what is in a store, when its rows are due, and how far its changelog was read never meet in a scan.
const (
	expirySpace   = 'd'
	rowSpace      = 'r'
	positionSpace = 's' // behind the rows, so that a commit writes in the order of the keys
)

// Store is the part of a task's store that lasts: rows in the engine, and the changelog from which they can be had again.
// Whoever computes keeps the values above it, as they are in Go, and writes here at commits (Keeper).
type Store struct {
	spec      StoreSpec
	engine    state.Engine
	changelog *PartitionBuffer // nil without one
	batch     *state.Batch     // of the worker's commit

	instance      *Instance
	worker        *Worker          // whose task it belongs to
	prefix        []byte           // of its rows; key is appended to it
	expiryPrefix  []byte           // before its dues
	positionKey   []byte           // the row that has position
	position      moldau.Offset    // behind what the rows have of the changelog
	caughtUpAt    moldau.Timestamp // when that was all that it had
	changelogID   moldau.TopicID   // the changelog that they are of
	firstSegment  Segment          // the segments before it are removed
	expiredBefore moldau.Timestamp // rows of earlier times are over
	latest        moldau.Timestamp // the highest time of a row
	prefixes      []changelogPrefix
	key           []byte // scratch
	value         []byte // scratch
}

// StoreCache is what keeps the values of a store while the task works.
type StoreCache interface {
	// Emit sends on what was held back for the commit. It is called in the order of the chain, and may change keepers below.
	Emit()
	// Save writes what has changed into the store, in the order of the keys.
	Save() error
	// Committed is told that what was saved is committed.
	Committed()
}

// CacheBytes is how much a keeper may hold of what is committed: the store's part of what the process has for that.
func (s *Store) CacheBytes() int { return s.instance.caches.perStore() }

// RequestCommit asks for a commit before it is due.
func (s *Store) RequestCommit() { s.worker.commitAt = time.Time{} }

// TrackWriteOnce is told of a row, which takes so many bytes, that is written once and stays as it is. A commit that comes later writes no less of such rows,
// and has them several times over in memory: so it comes early where there are many.
func (s *Store) TrackWriteOnce(bytes int) {
	if s.worker.writeOnceBytes += bytes; s.worker.writeOnceBytes > int(s.instance.caches.bytes/writeOnceDivisor) {
		s.RequestCommit()
	}
}

// writeOnceDivisor is which part of the caches the rows of a worker that are written once may take until they are committed.
const writeOnceDivisor = 64

func newStore(i *Instance, spec StoreSpec, partition int32) *Store {
	h := fnv.New64a()
	_, _ = h.Write([]byte(i.changelog(spec.Name))) // a hash takes everything
	id := binary.BigEndian.AppendUint32(h.Sum(nil), uint32(partition))
	return &Store{spec: spec, instance: i, engine: i.config.Engine,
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

// timeOf is where in time a row is, in stores with times in their keys.
func (s *Store) timeOf(key []byte) moldau.Timestamp {
	return moldau.Timestamp(binary.BigEndian.Uint64(key[len(key)-s.spec.TimeSuffixLen:]))
}

// Each calls f for the committed rows whose times are from low on and below high, in their order, until it returns false or an error. Without
// high it goes on to the last row. What f gets is valid during the call.
func (s *Store) Each(low, high []byte, f func(key, value []byte, at moldau.Timestamp) (more bool, err error)) error {
	end := prefixEnd(s.prefix)
	if high != nil {
		end = slices.Concat(s.prefix, high)
	}
	return s.scan(slices.Concat(s.prefix, low), end, f)
}

// scan is Each for keys of the engine.
func (s *Store) scan(low, high []byte, f func(key, value []byte, at moldau.Timestamp) (more bool, err error)) error {
	rows := s.engine.Scan(low, high, false)
	var key []byte
	var err error
	for more := true; more && err == nil && rows.Next(); {
		row := rows.Key()[len(s.prefix):]
		if s.spec.SegmentInterval > 0 {
			key = append(key[:0], row[8:]...)
		} else {
			key = append(append(key[:0], row[s.spec.TimeSuffixLen:]...), row[:s.spec.TimeSuffixLen]...)
		}
		var value []byte
		var at moldau.Timestamp
		if value, at, err = s.splitTimestamp(rows.Value()); err == nil {
			more, err = f(key, value, at)
		}
	}
	return errors.Join(err, rows.Err(), rows.Close())
}

// Expire removes the rows whose times are from low on and below high, those of the commit that is being made too. None may be left before
// low. The changelog is told no more than where its beginning ends.
func (s *Store) Expire(low, high []byte) {
	s.expiredBefore = max(s.expiredBefore, moldau.Timestamp(binary.BigEndian.Uint64(high)))
	s.batch.DeleteRange(slices.Concat(s.prefix, low), slices.Concat(s.prefix, high))
}

// Get appends the committed value of a key to dst, and tells the time of the row in timed stores.
func (s *Store) Get(key, dst []byte) (value []byte, at moldau.Timestamp, found bool, err error) {
	s.value, found, err = s.engine.Get(s.rowKey(key), s.value[:0])
	if err != nil || !found {
		return dst, 0, false, err
	}
	value, at, err = s.splitTimestamp(s.value)
	return append(dst, value...), at, true, err
}

// ScanExpiryIndex calls f for the committed dues from one on, in their order, until it returns false. What f gets is valid during the call.
func (s *Store) ScanExpiryIndex(from []byte, f func(key []byte) bool) error {
	rows := s.engine.Scan(slices.Concat(s.expiryPrefix, from), prefixEnd(s.expiryPrefix), false)
	for rows.Next() && f(rows.Key()[len(s.expiryPrefix):]) {
	}
	return errors.Join(rows.Err(), rows.Close())
}

// TrimExpiryIndex removes the dues before one.
func (s *Store) TrimExpiryIndex(until []byte) {
	s.batch.DeleteRange(s.expiryPrefix, slices.Concat(s.expiryPrefix, until))
}

// prefixEnd is where everything ends that begins with a prefix, which has the partition last: that is never the highest number.
func prefixEnd(prefix []byte) []byte {
	end := slices.Clone(prefix)
	binary.BigEndian.PutUint32(end[len(end)-4:], binary.BigEndian.Uint32(end[len(end)-4:])+1)
	return end
}

// clear removes all rows.
func (s *Store) clear() {
	s.batch.DeleteRange(s.expiryPrefix, prefixEnd(s.expiryPrefix))
	s.batch.DeleteRange(s.prefix, prefixEnd(s.prefix))
	s.setPosition(0)
}

// Empty reports whether nothing is committed.
func (s *Store) Empty() (bool, error) {
	rows := s.engine.Scan(s.prefix, prefixEnd(s.prefix), false)
	found := rows.Next()
	return !found, errors.Join(rows.Err(), rows.Close())
}

// GetMany looks for keys that ascend, at less cost than as many calls of Get. found gets the index of each that has a row; the value is valid
// during the call. It is not for stores with times in their keys.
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

// DecodeError explains why a value of the store cannot be decoded.
func (s *Store) DecodeError(err error) error {
	return &storeDecodeError{s.spec.Name, s.worker.instance.config.Application, err}
}

// storeDecodeError is a value of a store that cannot be decoded. The record for which it was looked up is not to blame.
type storeDecodeError struct {
	store, application string
	err                error
}

func (m *storeDecodeError) Error() string {
	return fmt.Sprintf("store %s has a value that is not what its serde reads: %v; if its type has changed, give it another name, or begin anew with `moldau streams reset %s`",
		m.store, m.err, m.application)
}

func (m *storeDecodeError) Unwrap() error { return m.err }

func (s *Store) splitTimestamp(row []byte) (value []byte, at moldau.Timestamp, err error) {
	if !s.spec.Timestamped {
		return row, 0, nil
	}
	if len(row) < 8 {
		return nil, 0, fmt.Errorf("store %s has a row of %d bytes, too short for a time", s.spec.Name, len(row))
	}
	return row[8:], moldau.Timestamp(binary.BigEndian.Uint64(row)), nil
}

// Set writes a row into the commit that is being made, and into the changelog.
func (s *Store) Set(key, value []byte, at moldau.Timestamp) {
	if s.changelog != nil {
		s.changelog.Add(&record.Record{Key: notNull(key), Value: notNull(value), Timestamp: at, Headers: s.spec.Headers})
	}
	s.put(key, value, at)
}

// notNull keeps empty bytes from being taken for none: a restore would pass over the record of such a key, and take such a value for a
// tombstone.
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

// Delete removes a row, and leaves a tombstone in the changelog.
func (s *Store) Delete(key []byte, at moldau.Timestamp) {
	if s.changelog != nil {
		s.changelog.Add(&record.Record{Key: notNull(key), Timestamp: at})
	}
	s.batch.Delete(s.rowKey(key))
}

// restoreRecord takes a record of the changelog into the batch. One without a key is no row's.
func (s *Store) restoreRecord(r *record.Record) error {
	switch {
	case r.Key == nil:
	case len(r.Key) < s.spec.TimeSuffixLen:
		return fmt.Errorf("offset %d of the changelog has a key of %d bytes, which is too short for its times", r.Offset, len(r.Key))
	case r.Value == nil:
		s.batch.Delete(s.rowKey(r.Key))
	default:
		s.put(r.Key, r.Value, r.Timestamp)
	}
	return nil
}

// loadPosition reads how far the changelog is in the engine.
func (s *Store) loadPosition() error {
	row, found, err := s.engine.Get(s.positionKey, nil)
	switch {
	case err != nil:
		return err
	case !found:
		s.position, s.caughtUpAt, s.changelogID = 0, 0, moldau.TopicID{}
	case len(row) != 8+8+len(s.changelogID):
		return fmt.Errorf("store %s has a position of %d bytes: remove the directory of the state, and it is made anew from the changelog", s.spec.Name, len(row))
	default:
		s.position, s.caughtUpAt = moldau.Offset(binary.BigEndian.Uint64(row)), moldau.Timestamp(binary.BigEndian.Uint64(row[8:]))
		s.changelogID = moldau.TopicID(row[16:])
	}
	return nil
}

// setPosition has the position of the changelog committed with the rows.
func (s *Store) setPosition(position moldau.Offset) {
	s.position = position
	row := binary.BigEndian.AppendUint64(make([]byte, 0, 8+8+len(s.changelogID)), uint64(position))
	row = binary.BigEndian.AppendUint64(row, uint64(s.caughtUpAt))
	s.batch.Set(s.positionKey, append(row, s.changelogID[:]...))
}
