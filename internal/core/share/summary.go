package share

import (
	"cmp"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// A summary describes consecutive spans. Its counts leave out the last span of the partition, which
// is the unread rest of the log.
type summary struct {
	spanCount int
	deadline  time.Duration // the earliest due time, or 0
	// firstUnexamined is the lowest unfinished offset that no read has examined, or endless.
	firstUnexamined moldau.Offset

	// These are numbers of offsets.
	ready       int64
	readyStuck  int64 // those of ready that are stuck
	locked      int64
	archiving   int64
	deadLetters int64 // those of archiving whose dead letters may be produced
	stuck       int64
	held        int64
	complete    int64 // finished, from the start offset on

	usage usage
}

func anyPage(*summary) bool { return true }

func hasLocks(s *summary) bool { return s.locked > 0 }

// summarize renews the summaries of the changed pages, and that of the partition.
func (p *Partition) summarize() {
	p.total = summary{firstUnexamined: endless}
	for _, pg := range p.pages {
		if pg.isChanged {
			pg.isChanged = false
			pg.summary = summary{firstUnexamined: endless}
			for i := range pg.spans {
				pg.addSpan(&pg.spans[i], p.start)
			}
		}
		p.total.add(&pg.summary)
	}
}

func (sum *summary) addSpan(s *span, start moldau.Offset) {
	if !s.isFinished() && !s.isExamined {
		sum.firstUnexamined = min(sum.firstUnexamined, s.first)
	}
	if s.end == endless {
		return
	}
	sum.spanCount++
	sum.deadline = earlier(sum.deadline, s.due)
	sum.usage.add(usageOf(s, start))
	switch {
	case s.isReady():
		sum.ready += s.size()
	case s.state == staterecord.Acquired:
		sum.locked += s.size()
	case s.state == staterecord.Archiving:
		sum.archiving += s.size()
	case s.isFinished() && s.first >= start:
		sum.complete += s.size()
	}
	if s.awaitsDeadLetter() {
		sum.deadLetters += s.size()
	}
	if s.isStuck() {
		sum.stuck += s.size()
	}
	if s.isStuck() && s.isReady() {
		sum.readyStuck += s.size()
	}
	if s.isHeld {
		sum.held += s.size()
	}
}

func (sum *summary) add(other *summary) {
	sum.spanCount += other.spanCount
	sum.deadline = earlier(sum.deadline, other.deadline)
	sum.firstUnexamined = min(sum.firstUnexamined, other.firstUnexamined)
	sum.ready += other.ready
	sum.readyStuck += other.readyStuck
	sum.locked += other.locked
	sum.archiving += other.archiving
	sum.deadLetters += other.deadLetters
	sum.stuck += other.stuck
	sum.held += other.held
	sum.complete += other.complete
	sum.usage.add(other.usage)
}

// earlier returns the earlier of two due times, of which 0 means never.
func earlier(a, b time.Duration) time.Duration { return cmp.Or(min(a, b), max(a, b)) }
