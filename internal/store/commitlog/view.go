package commitlog

import (
	"sort"
	"sync/atomic"

	"github.com/moldau/moldau"
)

// tailLen is the maximum number of recent batch boundaries kept in memory. Reads by caught-up
// consumers, and reads up to a recent high watermark, are located there without disk I/O.
const tailLen = 64

// boundary is a position between two batches. All batches before byte pos are below offset next,
// and the batch at pos is the first whose last offset is >= next.
type boundary struct {
	next moldau.Offset
	pos  int64
}

// tail is a ring buffer of the latest batch boundaries of the active segment. The newest one is the
// log end. It has one writer and lock-free readers: the writer fills a slot and then increments
// count, and a reader rechecks count to detect that its slot was reused.
type tail struct {
	count atomic.Int64
	slots []slot // one while the log is idle; grows to tailLen with appends
}

type slot struct{ next, pos atomic.Int64 }

func newTail(slots int, end boundary) *tail {
	t := &tail{slots: make([]slot, slots)}
	t.add(end)
	return t
}

// shouldGrow reports whether all slots are used and the tail is below its maximum length.
func (t *tail) shouldGrow() bool {
	return len(t.slots) < tailLen && t.count.Load() >= int64(len(t.slots))
}

// grown returns a longer tail with the same boundaries.
func (t *tail) grown() *tail {
	n := len(t.slots)
	longer := &tail{slots: make([]slot, min(4*n, tailLen))}
	newest := t.count.Load()
	for i := newest - int64(n); i < newest; i++ {
		b, _ := t.at(i)
		longer.add(b)
	}
	return longer
}

// shrinkTailIfIdle shrinks the tail to one slot if nothing was appended since the previous call.
func (l *Log) shrinkTailIfIdle() {
	v, written := l.view.Load(), l.bytesAppended.Load()
	if written == l.bytesAtIdleCheck && len(v.tail.slots) > 1 {
		l.view.Store(&view{start: v.start, segs: v.segs, tail: newTail(1 /* slots */, v.tail.end())})
	}
	l.bytesAtIdleCheck = written
}

func (t *tail) add(b boundary) {
	n := t.count.Load()
	s := &t.slots[n%int64(len(t.slots))]
	s.next.Store(int64(b.next))
	s.pos.Store(b.pos)
	t.count.Store(n + 1)
}

// at returns boundary i, or false if its slot has been reused.
func (t *tail) at(i int64) (boundary, bool) {
	s := &t.slots[i%int64(len(t.slots))]
	b := boundary{next: moldau.Offset(s.next.Load()), pos: s.pos.Load()}
	// Slot i is reused by boundary i+len, written while count is i+len. A tail with one slot is
	// never written again: the next append replaces it with a longer one.
	isReused := t.count.Load() >= i+int64(len(t.slots)) && len(t.slots) != 1
	return b, !isReused
}

// end returns the newest boundary.
func (t *tail) end() boundary {
	for {
		if b, ok := t.at(t.count.Load() - 1); ok {
			return b
		}
	}
}

// find returns the last boundary that satisfies atMost, or false if the tail does not reach back
// that far. It ignores boundaries above offset limit.
func (t *tail) find(limit moldau.Offset, atMost func(boundary) bool) (boundary, bool) {
	newest := t.count.Load() - 1
	for i := newest; i >= 0 && i > newest-int64(len(t.slots)); i-- {
		b, ok := t.at(i)
		if !ok {
			break
		}
		if b.next <= limit && atMost(b) {
			return b, true
		}
	}
	return boundary{}, false
}

// view is the readers' snapshot of a log. It is immutable, except that the writer appends to tail.
type view struct {
	start moldau.Offset
	segs  []*segment // ascending, at least one; the last is the active one
	tail  *tail      // of the active segment
}

func (v *view) active() *segment { return v.segs[len(v.segs)-1] }

// bounds returns the end offset and size of segment i.
func (v *view) bounds(i int) boundary {
	if i == len(v.segs)-1 {
		return v.tail.end()
	}
	return boundary{next: v.segs[i].next, pos: v.segs[i].size}
}

// find returns the index of the last segment whose base offset is <= at, or 0 if there is none.
func (v *view) find(at moldau.Offset) int {
	n := len(v.segs)
	if at >= v.segs[n-1].base {
		return n - 1
	}
	return max(sort.Search(n, func(i int) bool { return v.segs[i].base > at })-1, 0)
}
