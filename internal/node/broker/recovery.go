package broker

import (
	"slices"
	"sync"
	"sync/atomic"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/node/status"
)

// recoveryTracker is how far the opening of logs has come, for those who wait for it.
type recoveryTracker struct {
	read atomic.Int64 // bytes of logs that are open by now

	mu struct {
		sync.Mutex
		active map[moldau.TopicPartition]*logProgress
	}
}

// logProgress is a log whose batches are being checked.
type logProgress struct {
	directory             string
	done, total, segments atomic.Int64
}

// begin notes that a log is being opened. The log tells progress how many bytes of how many it has read, and how many
// segments are left; ended ends it.
func (r *recoveryTracker) begin(directory string, tp moldau.TopicPartition) (progress func(done, total int64, segments int), finish func()) {
	entry := &logProgress{directory: directory}
	r.mu.Lock()
	if r.mu.active == nil {
		r.mu.active = make(map[moldau.TopicPartition]*logProgress)
	}
	r.mu.active[tp] = entry
	r.mu.Unlock()
	progress = func(done, total int64, segments int) {
		entry.done.Store(done)
		entry.total.Store(total)
		entry.segments.Store(int64(segments))
	}
	return progress, func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		delete(r.mu.active, tp)
		r.read.Add(entry.done.Load())
	}
}

// state tells what was read so far and what is being read.
func (r *recoveryTracker) state() status.Recovery {
	r.mu.Lock()
	defer r.mu.Unlock()
	state := status.Recovery{Read: r.read.Load()}
	for tp, entry := range r.mu.active {
		if total := entry.total.Load(); total > 0 {
			state.Active = append(state.Active, status.LogRecovery{
				Partition: tp, Directory: entry.directory, Done: entry.done.Load(), Total: total, Segments: int(entry.segments.Load()),
			})
		}
	}
	slices.SortFunc(state.Active, func(a, b status.LogRecovery) int { return int(min(max(b.Total-a.Total, -1), 1)) })
	return state
}

// Recovery tells how far the opening of logs has come.
func (s statusSource) Recovery() status.Recovery { return s.b.storage.recovery.state() }
