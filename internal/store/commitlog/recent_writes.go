package commitlog

import (
	"sync/atomic"
	"time"
)

// recentPeriod is the time for which appended bytes at least count as recent. They do for at most twice as long.
const recentPeriod = time.Minute

// recentWrites tells which bytes of a segment this process has just appended. They are still in the page cache as
// they were checked, unless memory is short.
type recentWrites struct {
	// marks hold the first append of the last two periods, as a writeMark. The later one comes first.
	marks     [2]atomic.Int64
	isEvicted atomic.Bool // some of them have been read from the disk
}

// writeMark is a Unix time in seconds and a position in a segment, with 31 bits for the latter. It is 0 for none.
type writeMark int64

const markPositionBits = 31

func (m writeMark) position() int64 { return int64(m) & (1<<markPositionBits - 1) }

func (m writeMark) isWithin(d time.Duration, now time.Time) bool {
	age := now.Sub(time.Unix(int64(m)>>markPositionBits, 0))
	return m != 0 && age >= 0 && age < d
}

// note records an append at the position pos. Its calls are serialized.
func (w *recentWrites) note(pos int64, now time.Time) {
	latest := writeMark(w.marks[0].Load())
	if latest.isWithin(recentPeriod, now) {
		return
	}
	if w.isEvicted.Load() { // readahead may have brought back any earlier byte
		latest = 0
	}
	w.marks[1].Store(int64(latest))
	w.marks[0].Store(now.Unix()<<markPositionBits | pos)
	w.isEvicted.Store(false)
}

// include reports whether all bytes from the position pos on are recent.
func (w *recentWrites) include(pos int64, now time.Time) bool {
	if w.isEvicted.Load() {
		return false
	}
	for i := range w.marks {
		if m := writeMark(w.marks[i].Load()); m.position() <= pos && m.isWithin(2*recentPeriod, now) {
			return true
		}
	}
	return false
}
