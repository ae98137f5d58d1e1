package share

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/saturate"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// DelayMax limits the delay of one record, because waiting records fill the window.
const DelayMax = 15 * time.Minute

// A recordDelay is the DelayHeader of one record. Every leader derives the same time from it, so it is
// not stored.
type recordDelay struct {
	offset    moldau.Offset
	timestamp moldau.Timestamp
	delay     time.Duration
	problem   string // or ""
}

func parseDelay(value []byte) (delay time.Duration, problem string) {
	whole, _, _ := strings.Cut(string(value), ".") // a producer may have calculated with floats
	ms, err := strconv.ParseUint(whole, 10, 32)    // the maximum if it is out of range
	switch {
	case errors.Is(err, strconv.ErrSyntax):
		return 0, "is not milliseconds in decimal digits"
	case ms > uint64(DelayMax.Milliseconds()):
		return 0, "exceeds 15 minutes"
	}
	return time.Duration(ms) * time.Millisecond, ""
}

// addDelays must precede the extents of b. Records that cannot be decoded have no delay.
func (sc *Scan) addDelays(b record.Batch, codecs *record.Codecs) {
	_ = b.FindHeaders(codecs, record.DelayHeader,
		func(offset moldau.Offset, timestamp moldau.Timestamp, value []byte) bool {
			if offset >= sc.next {
				d := recordDelay{offset: offset, timestamp: timestamp}
				d.delay, d.problem = parseDelay(value)
				sc.delays = append(sc.delays, d)
			}
			return len(sc.delays) < windowMax+lookAheadMax // later records lie beyond the window
		})
}

// applyDelays applies those from first to before end, whose records are about to be examined. It
// returns the later ones.
func (p *Partition) applyDelays(delays []recordDelay, first, end moldau.Offset) []recordDelay {
	for ; len(delays) > 0 && delays[0].offset < end; delays = delays[1:] {
		if d := delays[0]; d.offset >= first {
			p.update(d.offset, d.offset+1, func(s *span) { p.applyDelay(s, d) })
		}
	}
	return delays
}

func (p *Partition) applyDelay(s *span, d recordDelay) {
	if s.isExamined || s.state != staterecord.Available || s.deliveryCount > 0 {
		return
	}
	if d.problem != "" {
		p.refuseDelay(s, d)
		return
	}
	var age time.Duration
	if d.timestamp > 0 && d.timestamp < p.clusterTime {
		age = saturate.Millis(p.clusterTime - d.timestamp)
	}
	s.due = p.dueIn(d.delay - age)
}

// refuseDelay keeps a record from running earlier than its producer has meant it to. Only a redrive
// delivers it.
func (p *Partition) refuseDelay(s *span, d recordDelay) {
	if s.first < p.start || s.cause == wasRedriven {
		return
	}
	p.stats.InvalidDelays++
	p.delayWarning = fmt.Sprintf("the header %s at offset %d %s", record.DelayHeader, d.offset, d.problem)
	if p.config.HasDeadLetterTopic {
		p.giveUp(s, InvalidDelay)
	} else {
		s.isHeld = true
	}
}

// Held returns the number of records that have an invalid delay and cannot become dead letters, and the
// lowest offset among them if there are any.
func (p *Partition) Held() (count int64, first moldau.Offset) {
	for s := range p.where(func(s *summary) bool { return s.held > 0 }) {
		if s.isHeld {
			return p.total.held, s.first
		}
	}
	return 0, 0
}

// DelayWarning describes the last invalid DelayHeader since Load, or is empty.
func (p *Partition) DelayWarning() string { return p.delayWarning }
