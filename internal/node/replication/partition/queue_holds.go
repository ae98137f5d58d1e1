package partition

import (
	"fmt"
	"maps"
	"sync/atomic"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/store/commitlog"
)

// A retention.ms that a topic only inherits does not delete the records that one of its queues has not
// finished. The metadata says which queues there are, and each reports its position while its state is
// loaded on the leader. A queue without a position holds all records.
type queueHolds struct {
	positions atomic.Pointer[map[string]*QueuePosition] // by queue; replaced with the partition's mutex held
	expiry    atomic.Pointer[expiry]
}

// expiry is the offset up to which the last retention check would have deleted if there were no queues.
type expiry struct {
	end      moldau.Offset
	settings *Settings // to which it applies
}

// A QueuePosition is the lowest offset of a partition that a queue has not finished. It is 0 at first.
type QueuePosition struct{ offset atomic.Int64 }

// Set may also lower the position.
func (q *QueuePosition) Set(offset moldau.Offset) { q.offset.Store(int64(offset)) }

// TrackQueue makes retention follow the returned position for a queue, until the caller calls stop.
func (p *Partition) TrackQueue(queue string) (position *QueuePosition, stop func()) {
	position = new(QueuePosition)
	p.changeQueuePositions(func(all map[string]*QueuePosition) { all[queue] = position })
	return position, func() {
		p.changeQueuePositions(func(all map[string]*QueuePosition) {
			if all[queue] == position { // otherwise the state has been loaded again
				delete(all, queue)
			}
		})
	}
}

func (p *Partition) changeQueuePositions(change func(map[string]*QueuePosition)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	all := make(map[string]*QueuePosition)
	if old := p.holds.positions.Load(); old != nil {
		maps.Copy(all, *old)
	}
	change(all)
	p.holds.positions.Store(&all)
}

func (p *Partition) queuePosition(queue string) moldau.Offset {
	if all := p.holds.positions.Load(); all != nil && (*all)[queue] != nil {
		return moldau.Offset((*all)[queue].offset.Load())
	}
	return 0
}

// heldFrom returns the first offset that retention.ms must not delete, or nil if there is none.
func (p *Partition) heldFrom() (first *moldau.Offset) {
	for _, queue := range p.Settings().Queues {
		if offset := p.queuePosition(queue); first == nil || offset < *first {
			first = &offset
		}
	}
	return first
}

// noteExpiry finds out for HoldingQueues which records are past retention.ms. After a failure none are, and
// the retention check that follows reports it.
func (p *Partition) noteExpiry(now time.Time) {
	s := p.Settings()
	if len(s.Queues) == 0 {
		return
	}
	e := &expiry{settings: s}
	switch {
	case !p.Serving() || !p.clusterClock().Confirms(now):
	case s.Tier.Enabled:
		if l, _, ok, _ := p.TierLog(); ok {
			l.HeldFrom = nil
			l.RetentionBytes = -1
			e.end = l.RetentionStart(now, true /* confirmed */)
		}
	default:
		byTime := s.Log.Retention()
		byTime.Bytes = -1
		_ = p.WithLog(func(log *commitlog.Log) error {
			e.end, _ = log.StartAfterDeletion(now, p.HighWatermark(), byTime)
			return nil
		})
	}
	p.holds.expiry.Store(e)
}

// HoldingQueues returns the queues that keep records on this leader past retention.ms.
func (p *Partition) HoldingQueues() (queues []string) {
	e := p.holds.expiry.Load()
	if e == nil || e.settings != p.Settings() || !p.Serving() {
		return nil
	}
	for _, queue := range e.settings.Queues {
		if max(p.queuePosition(queue), p.LogStart()) < e.end {
			queues = append(queues, queue)
		}
	}
	return queues
}

// DescribeHold says that a queue keeps records of a topic past retention.ms, and how to release them.
func DescribeHold(queue, topic string) string {
	return fmt.Sprintf("queue %.100[1]q keeps unfinished jobs past the retention of topic %[2]s; "+
		"start its workers, resume it if it is paused, or give the jobs up with 'moldau queue purge %[3]s', "+
		"'moldau queue delete %[3]s' or 'moldau topic alter %[2]s -c retention.ms=DURATION'",
		queue, humanize.ShellWord(topic), humanize.ShellWord(fmt.Sprintf("%.255s", queue)))
}

// HoldRefusal returns why producers are refused although the disk is not full, or "". A queue that nobody
// works on would otherwise fill it for all topics. The held records of a tiered topic leave the disk.
func (p *Partition) HoldRefusal(space Space) string {
	if space.Level < SpaceLow || p.Settings().Tier.Enabled {
		return ""
	}
	queues := p.HoldingQueues()
	if len(queues) == 0 {
		return ""
	}
	return "disk space is low, and " + DescribeHold(queues[0], p.Name.Topic)
}
