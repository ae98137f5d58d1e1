package share

import (
	"maps"
	"slices"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/share"
	"github.com/moldau/moldau/internal/node/replication/partition"
)

// reportPosition tells the replica which records of a queue retention may delete. It precedes the write
// of a change, so a redriven record is held by the time that the redrive returns.
func (r *runner) reportPosition() {
	var first moldau.Offset
	isQueue := false
	r.withState(func(state *share.Partition, _ time.Time) {
		isQueue = r.mu.config.IsQueue
		if isQueue {
			first = state.FirstUnfinished()
		}
	})
	if !isQueue {
		r.withdrawPosition()
		return
	}
	if r.position == nil {
		r.position, r.stopTracking = r.replica.TrackQueue(r.key.Group)
	}
	r.position.Set(first)
}

func (r *runner) withdrawPosition() {
	if r.position != nil {
		r.stopTracking()
		r.position = nil
	}
}

// skipHeldMarkers keeps transaction markers and aborted records from holding the log of a queue without
// workers. Only a read finishes them.
func (r *runner) skipHeldMarkers(now time.Time) {
	const timeMax = 20 * time.Millisecond // acknowledgements wait meanwhile
	if slices.Contains(r.replica.HoldingQueues(), r.key.Group) {
		r.examineAhead(now.Add(timeMax))
	}
}

// holdWarnings has one warning for each queue and topic with records past the retention.
func (m *Manager) holdWarnings() []string {
	warnings := make(map[string]bool)
	for _, replica := range m.opt.Partitions.All() {
		for _, queue := range replica.HoldingQueues() {
			warnings[partition.DescribeHold(queue, replica.Name.Topic)] = true
		}
	}
	return slices.Sorted(maps.Keys(warnings))
}
