package share

import (
	"iter"
	"math"
	"sort"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/schema"
)

// endless is the end of the last span.
const endless moldau.Offset = math.MaxInt64

// A span is the offsets from first to before end.
type span struct {
	first, end moldau.Offset
	status
}

// status is what the offsets of a span have in common. The zero value describes a record of which
// nothing is known.
type status struct {
	// due is when a lock or a wait ends, measured from the load of the partition. It is 0 for a
	// record that does not wait, and for a lock whose acquisition is not yet written.
	due time.Duration
	// version numbers the change that acquired the records, or that made them Archiving. In the
	// second case it becomes 0 once that change is stored.
	version Version
	member  Member // holds the lock
	key     uint64 // hash of the record's key if the group orders deliveries by key; otherwise 0
	// firstDeliverySize is the number of records that were first delivered together. Records that
	// keep failing are delivered in ever smaller parts of it (G-52).
	firstDeliverySize int32
	deliveryCount     int16 // including the current delivery
	state             schema.DeliveryState
	cause             Cause // why the records become dead letters; only in the state Archiving
	// handBacks counts how often a member has closed its session during the last delivery that the
	// limit allows. That delivery is granted again each time, and after a few times only after a
	// growing wait.
	handBacks  int8
	isSent     bool // the holder of the lock was told of it
	isExamined bool // a read of the log has found the records, with their keys and timestamps
	isBlocked  bool // waits for another record with its key
}

func (s *span) size() int64 { return int64(s.end - s.first) }

func (s *status) isFinished() bool {
	return s.state == schema.Acknowledged || s.state == schema.Archived
}

// isSkipped reports whether the offsets were finished without a delivery. All finished offsets
// below the start offset count as skipped.
func (s *status) isSkipped() bool { return s.state == schema.Archived && s.deliveryCount == 0 }

// isReady reports whether nothing is known that prevents a delivery.
func (s *status) isReady() bool { return s.state == schema.Available && s.due == 0 && !s.isBlocked }

func (s *status) isHeldBy(m Member) bool { return s.state == schema.Acquired && s.member == m }

// skip finishes offsets that have no record to deliver.
func (s *status) skip() { *s = status{state: schema.Archived} }

// finish forgets how often the records were delivered, so that finished spans merge. The count of 1
// tells them from skipped offsets.
func (s *status) finish(state schema.DeliveryState) { *s = status{state: state, deliveryCount: 1} }

func (s *status) unlock() {
	s.state = schema.Available
	s.member = 0
	s.version = 0
	s.due = 0
	s.isSent = false
}

// within yields the spans that overlap the offsets from first to before end, cut to that range.
func (p *Partition) within(first, end moldau.Offset) iter.Seq[span] {
	return func(yield func(span) bool) {
		i := sort.Search(len(p.spans), func(i int) bool { return p.spans[i].end > first })
		for _, s := range p.spans[i:] {
			s.first = max(s.first, first)
			s.end = min(s.end, end)
			if s.first >= s.end || !yield(s) {
				return
			}
		}
	}
}

// An edit changes ranges of offsets in ascending order. It copies the spans once, however many
// ranges it splits. Until commit, the partition's spans are valid only for the offsets that the edit
// has not passed.
type edit struct {
	done []span // the offsets that the edit has passed
	rest []span // the others
}

func (p *Partition) edit() edit { return edit{done: p.spare[:0], rest: p.spans} }

// update calls change for each span from first to before end that the edit has not yet passed.
func (e *edit) update(first, end moldau.Offset, change func(*span)) {
	e.passTo(first)
	from := len(e.done)
	e.passTo(end)
	for i := from; i < len(e.done); i++ {
		change(&e.done[i])
	}
}

// passTo moves the offsets below end to done.
func (e *edit) passTo(end moldau.Offset) {
	for len(e.rest) > 0 && e.rest[0].first < end {
		s := e.rest[0]
		if s.end > end {
			s.end = end
			e.rest[0].first = end
		} else {
			e.rest = e.rest[1:]
		}
		e.done = append(e.done, s)
	}
}

// commit replaces the spans with those of the edit. The caller must then call updateDerivedState.
func (p *Partition) commit(e edit) {
	p.spare = p.spans
	p.spans = append(e.done, e.rest...)
}

// update is an edit of one range.
func (p *Partition) update(first, end moldau.Offset, change func(*span)) {
	e := p.edit()
	e.update(first, end, change)
	p.commit(e)
}

// merge advances the start offset and joins equal neighbours. No span crosses the start offset, and
// a record with a key has a span of its own.
func (p *Partition) merge() {
	kept := p.spans[:0]
	for _, s := range p.spans {
		if s.isFinished() && s.first <= p.start {
			p.start = max(p.start, s.end)
			s.skip()
		}
		last := len(kept) - 1
		mayJoin := last >= 0 && s.first != p.start && s.key == 0
		if mayJoin && kept[last].status == s.status {
			kept[last].end = s.end
		} else {
			kept = append(kept, s)
		}
	}
	p.spans = kept
}

// trackedEnd returns the offset from which nothing is known.
func (p *Partition) trackedEnd() moldau.Offset { return p.spans[len(p.spans)-1].first }
