package partition

import (
	"fmt"
	"maps"
	"slices"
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
	// released has the queues whose groups do not exist, although their configs do. Each has the end of the
	// records that had expired when that was found, so an outdated entry gives up no job of a new queue.
	released atomic.Pointer[map[string]moldau.Offset]
	// topicBytes is what queues keep past the retention in all partitions of the topic in this log directory.
	topicBytes atomic.Int64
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
	if end, isReleased := p.releasedEnd(queue); isReleased {
		return end
	}
	if all := p.holds.positions.Load(); all != nil && (*all)[queue] != nil {
		return moldau.Offset((*all)[queue].offset.Load())
	}
	return 0
}

func (p *Partition) releasedEnd(queue string) (end moldau.Offset, isReleased bool) {
	if all := p.holds.released.Load(); all != nil {
		end, isReleased = (*all)[queue]
	}
	return end, isReleased
}

// ReviewHolds ends the holds of the queues that have been deleted, and measures the others. hosted has all
// partitions of the broker. isDeleted may block. It must be called regularly, by one goroutine.
func ReviewHolds(hosted []*Partition, isDeleted func(queue string) bool) {
	type place struct {
		topic string
		dir   *Directory
	}
	sums := map[place]int64{}
	var affected []*Partition
	for _, p := range hosted {
		if e := p.holds.expiry.Load(); e != nil {
			affected = append(affected, p)
			p.releaseDeletedQueues(e, isDeleted)
			sums[place{p.Name.Topic, p.LogDir()}] += p.heldBytes(e)
		}
	}
	for _, p := range affected {
		p.holds.topicBytes.Store(sums[place{p.Name.Topic, p.LogDir()}])
	}
}

func (p *Partition) releaseDeletedQueues(e *expiry, isDeleted func(queue string) bool) {
	holding := p.HoldingQueues()
	var released map[string]moldau.Offset
	for _, queue := range e.settings.Queues {
		_, wasReleased := p.releasedEnd(queue)
		if (wasReleased || slices.Contains(holding, queue)) && isDeleted(queue) {
			if released == nil {
				released = map[string]moldau.Offset{}
			}
			released[queue] = e.end
		}
	}
	if released != nil || p.holds.released.Load() != nil {
		p.holds.released.Store(&released)
	}
}

// heldBytes returns the size of the local segments that only queues keep.
func (p *Partition) heldBytes(e *expiry) int64 {
	log, first := p.Log(), p.heldFrom()
	if log == nil || first == nil || len(p.HoldingQueues()) == 0 {
		return 0
	}
	return log.SizeFrom(max(*first, log.Start())) - log.SizeFrom(e.end)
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
		_, isReleased := p.releasedEnd(queue)
		if !isReleased && max(p.queuePosition(queue), p.LogStart()) < e.end {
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
// works on would otherwise fill it for all topics. The held records of a tiered topic leave the disk, and
// less than a tenth of the threshold for low space is not its cause.
func (p *Partition) HoldRefusal(space Space) string {
	if space.Level < SpaceLow || p.Settings().Tier.Enabled {
		return ""
	}
	queues := p.HoldingQueues()
	if len(queues) == 0 || p.holds.topicBytes.Load() < lowThreshold(space.Total, space.Reserve)/10 {
		return ""
	}
	return "disk space is low, and " + DescribeHold(queues[0], p.Name.Topic)
}
