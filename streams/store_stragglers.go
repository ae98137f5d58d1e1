package streams

import (
	"sort"
	"unsafe"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// stragglerIndex has the unprocessed updates of a table that follow a later one in their partition.
// A lookup prefers them to the stored row from their timestamps on. The task fills the index from
// the input topic, so it needs no changelog; see taskrunner/preview.go.
type stragglerIndex[K, V any] struct {
	table    *entryCache[K, V]
	byOffset []*straggler[V]
	// byKey omits an update that is followed by one with at most its timestamp, because no lookup
	// would find it. The offsets and the timestamps of each list thus ascend.
	byKey map[string][]*straggler[V]
	bytes int
	// lastOffset is the highest offset that was added, and is committed. restoredOffset is its value
	// from before the task was opened.
	lastOffset     *moldau.Timestamp
	restoredOffset moldau.Offset
}

type straggler[V any] struct {
	rawKey string // as in the store
	value  Opt[V]
	time   moldau.Timestamp
	offset moldau.Offset
	bytes  int
}

// stragglerIndexKey is the key under which a task holds the stragglerIndex of a source.
type stragglerIndexKey struct{ source *node }

func taskStragglerIndex[K, V any](task *taskrunner.Task, source *node) *stragglerIndex[K, V] {
	return taskrunner.Once(task, stragglerIndexKey{source}, func() *stragglerIndex[K, V] {
		return &stragglerIndex[K, V]{byKey: make(map[string][]*straggler[V])}
	})
}

// enableStragglers makes lookups in c find the stragglers of source.
func (c *entryCache[K, V]) enableStragglers(task *taskrunner.Task, source *node) {
	c.stragglers = taskStragglerIndex[K, V](task, source)
	c.stragglers.table = c
	c.stragglers.lastOffset = task.LookupEntry(source.topic + "/stragglers")
	c.stragglers.restoredOffset = moldau.Offset(*c.stragglers.lastOffset)
}

// add adds r, which was decoded from raw. It counts as late if a lookup has already missed it.
func (s *stragglerIndex[K, V]) add(r *Record[K, V], raw *record.Record) (err error) {
	c := s.table
	if c.key, err = c.keys.Append(c.key[:0], r.Key); err != nil {
		return err
	}
	lookedUpAt := c.order.evictedLookup
	if slot, ok := c.slotOf(c.key); ok {
		lookedUpAt = c.slots[slot].lookedUpAt
	}
	*s.lastOffset = max(*s.lastOffset, moldau.Timestamp(raw.Offset))
	if r.Timestamp < lookedUpAt && !s.wasShownByPreviousOwner(raw.Offset, lookedUpAt) {
		c.order.late.countUpdateOutOfOrder(c.order.table)
	}
	added := &straggler[V]{
		rawKey: string(c.key),
		value:  Opt[V]{r.Value, !r.NullValue},
		time:   r.Timestamp,
		offset: raw.Offset,
	}
	added.bytes = int(unsafe.Sizeof(*added)) + indexOverhead + len(c.key) + len(raw.Value)
	s.bytes += added.bytes
	s.byOffset = append(s.byOffset, added)
	older := s.until(added.rawKey, added.time-1)
	s.byKey[added.rawKey] = append(older, added)
	return nil
}

// until returns the updates of a key up to the time last.
func (s *stragglerIndex[K, V]) until(rawKey string, last moldau.Timestamp) []*straggler[V] {
	updates := s.byKey[rawKey]
	end := sort.Search(len(updates), func(i int) bool { return updates[i].time > last })
	return updates[:end]
}

// isEmpty is true for a nil index.
func (s *stragglerIndex[K, V]) isEmpty() bool { return s == nil || len(s.byOffset) == 0 }

// find returns the update that a lookup at ts must see, or nil.
func (s *stragglerIndex[K, V]) find(rawKey string, ts moldau.Timestamp) *straggler[V] {
	if s.isEmpty() {
		return nil
	}
	visible := s.until(rawKey, ts)
	if len(visible) == 0 {
		return nil
	}
	return visible[len(visible)-1]
}

// hasShownCurrentRecord reports whether the update that the table is processing has been in an index,
// which has checked it against the lookups of its key. The last of those was at lookedUpAt.
func (s *stragglerIndex[K, V]) hasShownCurrentRecord(lookedUpAt moldau.Timestamp) bool {
	in := s.table.order.late.task.In
	if in == nil {
		return false
	}
	isIndexed := !s.isEmpty() && in.Offset == s.byOffset[0].offset
	return isIndexed || s.wasShownByPreviousOwner(in.Offset, lookedUpAt)
}

func (s *stragglerIndex[K, V]) wasShownByPreviousOwner(offset moldau.Offset, lookedUpAt moldau.Timestamp) bool {
	return offset <= s.restoredOffset && lookedUpAt <= s.table.order.restoredLookup
}

// removeBefore removes the updates below an offset.
func (s *stragglerIndex[K, V]) removeBefore(end moldau.Offset) {
	for !s.isEmpty() && s.byOffset[0].offset < end {
		first := s.byOffset[0]
		s.byOffset[0] = nil
		s.byOffset = s.byOffset[1:]
		s.bytes -= first.bytes
		updates := s.byKey[first.rawKey]
		switch {
		case updates[0] != first: // a later one has replaced it
		case len(updates) == 1:
			delete(s.byKey, first.rawKey)
		default:
			s.byKey[first.rawKey] = updates[1:]
		}
	}
}

// The following methods make a sourceDecoder a taskrunner.Previewer.

func (d *sourceDecoder[K, V]) PreviewTime(raw *record.Record, in *taskrunner.Input) (moldau.Timestamp, error) {
	if d.extractTime == nil {
		return raw.Timestamp, nil
	}
	if err := d.deserialize(raw); err != nil {
		return 0, err
	}
	return d.extractTime(&d.record, in), nil
}

func (d *sourceDecoder[K, V]) AddStraggler(raw *record.Record, at moldau.Timestamp) error {
	if raw.Key == nil {
		return nil
	}
	if d.extractTime == nil { // otherwise PreviewTime has done that
		if err := d.deserialize(raw); err != nil {
			return err
		}
	}
	d.record.Timestamp = at
	return d.stragglers.add(&d.record, raw)
}

func (d *sourceDecoder[K, V]) RemoveStragglers(end moldau.Offset) { d.stragglers.removeBefore(end) }

func (d *sourceDecoder[K, V]) StragglerBytes() int { return d.stragglers.bytes }
