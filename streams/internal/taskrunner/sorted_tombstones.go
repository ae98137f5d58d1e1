package taskrunner

import (
	"errors"
	"hash/maphash"
	"maps"
	"slices"

	"github.com/moldau/moldau"
)

// With a timestamp extractor, a tombstone inherits the time of its predecessor. While it waits in a
// sortBuffer, two kinds of later records move it to an earlier time. See docs/internals/event-time.md.
//   - The next record with a time of its own shows that the predecessor was an outlier. So may the
//     record that ends a jump beyond Config.MaxTimestampLead.
//   - A record of its key, which the tombstone must not delete, has an earlier time.

// tombstoneBounds says how far a tombstone may move. It is stored with the tombstone.
type tombstoneBounds struct {
	earliest       moldau.Timestamp // keeps it behind the earlier records of its key
	withoutOutlier moldau.Timestamp // its time if it has inherited that of an outlier
}

// tombstoneTime returns the time that the current record of the reader has if it is such a tombstone.
func (s *sorter) tombstoneTime() (moldau.Timestamp, tombstoneBounds) {
	earliest := s.timeOfKey()
	bounds := tombstoneBounds{earliest: earliest, withoutOutlier: earliest}
	ordinary := s.reader.clock.findProducer(ordinaryProducers)
	if ordinary == nil {
		return earliest, bounds
	}
	bounds.withoutOutlier = max(earliest, min(ordinary.confirmed, ordinary.last))
	return max(earliest, ordinary.confirmed, ordinary.last), bounds
}

// inheritedBounds returns nil unless the decoded record of the reader is a tombstone with the tombstoneTime.
func (s *sorter) inheritedBounds() *tombstoneBounds {
	in := s.reader
	if in.raw.Value != nil || in.ownTime != moldau.NoTimestamp {
		return nil
	}
	at, bounds := s.tombstoneTime()
	if at != in.Time {
		return nil
	}
	return &bounds
}

// correctTombstones moves the tombstones whose times the decoded record of the reader contradicts.
func (s *sorter) correctTombstones() error {
	in := s.reader
	waiting := s.buffer.tombstones
	if waiting == nil || len(waiting.byHash) == 0 {
		return nil
	}
	if in.movesTime() {
		if err := s.confirmTombstones(in.ownTime); err != nil {
			return err
		}
	}
	if in.raw.Key == nil || in.raw.Value == nil {
		return nil
	}
	for _, t := range waiting.after(in.raw.Key, newSortKey(in.Time, in.Offset)) {
		if in.Time < t.earliest { // the record also precedes the deleted row
			continue
		}
		if err := s.moveTombstone(t, in.Time); err != nil {
			return err
		}
	}
	return nil
}

// timeBeforeJump returns the time of the partition if a jump awaits confirmation, or else maxTimestamp.
func (s *sorter) timeBeforeJump() moldau.Timestamp {
	ordinary := s.reader.clock.findProducer(ordinaryProducers)
	if ordinary == nil || !ordinary.isJumping() {
		return maxTimestamp
	}
	return ordinary.confirmed
}

// confirmTombstones compares the waiting tombstones with the time of the next record.
func (s *sorter) confirmTombstones(next moldau.Timestamp) error {
	waiting := s.buffer.tombstones
	isJumping := s.reader.clock.current.isJumping()
	if !isJumping {
		waiting.endJump()
	}
	for _, t := range waiting.takeUnconfirmed() {
		if t.row.time()-s.Grace > next {
			to := t.withoutOutlier
			if isJumping { // that time precedes the jump, which may yet be confirmed
				to = max(to, next)
			}
			if err := s.moveTombstone(t, to); err != nil {
				return err
			}
		}
		if isJumping {
			waiting.inJump[t.row.offset()] = t
		} else {
			waiting.confirm(t)
		}
	}
	// Either this record is too old, or consecutive outliers have delayed a tombstone.
	isWaiting := waiting.highestConfirmed >= s.releaseTime
	if isWaiting && waiting.highestConfirmed-s.Grace > next {
		waiting.highestConfirmed = moldau.NoTimestamp
		s.lateCause = errTombstoneAheadOfRecord
	}
	return nil
}

var errTombstoneAheadOfRecord = errors.New("an earlier tombstone has inherited a time far after this record, so its " +
	"row may be deleted too late; give tombstones a time of their own with WithRecordTimestampExtractor")

var errTombstoneBehindSort = errors.New("an earlier tombstone has inherited too late a time, and SortInputs has " +
	"released other records meanwhile; give tombstones a time of their own with WithRecordTimestampExtractor")

// moveTombstone gives t an earlier time, unless it is released already.
func (s *sorter) moveTombstone(t *waitingTombstone, to moldau.Timestamp) error {
	if to >= t.row.time() {
		return nil
	}
	s.markIfLate(to, errTombstoneBehindSort)
	if t.row.time() < s.releaseTime {
		return nil
	}
	from := t.row
	s.buffer.tombstones.move(t, to)
	return s.buffer.move(from, t.row)
}

// waitingTombstones has the tombstones in a sortBuffer that have inherited their times.
type waitingTombstones struct {
	seed   maphash.Seed
	byHash map[uint64][]*waitingTombstone // by record key, in the order of their rows
	// unconfirmed has those that have yet to be compared with a later record.
	unconfirmed map[moldau.Offset]*waitingTombstone
	// inJump has those that only the records of an unconfirmed jump have followed.
	inJump map[moldau.Offset]*waitingTombstone
	// highestConfirmed is the highest time among the others, since a record has last contradicted it.
	highestConfirmed moldau.Timestamp
}

type waitingTombstone struct {
	tombstoneBounds
	row  sortKey
	hash uint64
}

func newWaitingTombstones() *waitingTombstones {
	return &waitingTombstones{
		seed:             maphash.MakeSeed(),
		byHash:           make(map[uint64][]*waitingTombstone),
		unconfirmed:      make(map[moldau.Offset]*waitingTombstone),
		inJump:           make(map[moldau.Offset]*waitingTombstone),
		highestConfirmed: moldau.NoTimestamp,
	}
}

// search returns the position of row among the tombstones of a key.
func (w *waitingTombstones) search(hash uint64, row sortKey) (at int, found bool) {
	compare := func(t *waitingTombstone, row sortKey) int { return t.row.compare(row) }
	return slices.BinarySearchFunc(w.byHash[hash], row, compare)
}

func (w *waitingTombstones) add(recordKey []byte, row sortKey, bounds tombstoneBounds) {
	t := &waitingTombstone{tombstoneBounds: bounds, row: row, hash: maphash.Bytes(w.seed, recordKey)}
	w.link(t)
	w.unconfirmed[row.offset()] = t
}

func (w *waitingTombstones) remove(recordKey []byte, row sortKey) {
	w.unlink(maphash.Bytes(w.seed, recordKey), row)
	delete(w.unconfirmed, row.offset())
	delete(w.inJump, row.offset())
}

func (w *waitingTombstones) move(t *waitingTombstone, to moldau.Timestamp) {
	w.unlink(t.hash, t.row)
	t.row = newSortKey(to, t.row.offset())
	w.link(t)
}

func (w *waitingTombstones) link(t *waitingTombstone) {
	// A record is read twice if the offsets were moved back.
	if at, found := w.search(t.hash, t.row); !found {
		w.byHash[t.hash] = slices.Insert(w.byHash[t.hash], at, t)
	}
}

func (w *waitingTombstones) unlink(hash uint64, row sortKey) {
	ofKey := w.byHash[hash]
	at, found := w.search(hash, row)
	switch {
	case !found:
	case len(ofKey) == 1:
		delete(w.byHash, hash)
	case at == 0: // a release must not copy all tombstones of a hot key
		w.byHash[hash] = ofKey[1:]
	default:
		w.byHash[hash] = slices.Delete(ofKey, at, at+1)
	}
}

// after returns the tombstones of a key that would be released after row.
func (w *waitingTombstones) after(recordKey []byte, row sortKey) []*waitingTombstone {
	hash := maphash.Bytes(w.seed, recordKey)
	at, _ := w.search(hash, row)
	return slices.Clone(w.byHash[hash][at:])
}

// endJump makes the tombstones of a jump subject to the next comparison.
func (w *waitingTombstones) endJump() {
	maps.Copy(w.unconfirmed, w.inJump)
	clear(w.inJump)
}

// takeUnconfirmed empties w.unconfirmed, and returns its tombstones in the order of their offsets.
func (w *waitingTombstones) takeUnconfirmed() (all []*waitingTombstone) {
	if len(w.unconfirmed) == 0 {
		return nil
	}
	for _, offset := range slices.Sorted(maps.Keys(w.unconfirmed)) {
		all = append(all, w.unconfirmed[offset])
	}
	w.unconfirmed = make(map[moldau.Offset]*waitingTombstone)
	return all
}

func (w *waitingTombstones) confirm(t *waitingTombstone) {
	delete(w.unconfirmed, t.row.offset())
	if t.row.time() > t.earliest { // otherwise it cannot have an earlier time
		w.highestConfirmed = max(w.highestConfirmed, t.row.time())
	}
}

// confirmBefore confirms the tombstones below the offset end, up to the time last.
func (w *waitingTombstones) confirmBefore(end moldau.Offset, last moldau.Timestamp) {
	for offset, t := range w.unconfirmed {
		if offset < end && t.row.time() <= last {
			w.confirm(t)
		}
	}
}
