package broker

import (
	"slices"
	"sync"
	"sync/atomic"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/node/status"
)

// recoveryTracker tracks the progress of log loading for the status pages.
type recoveryTracker struct {
	read atomic.Int64 // bytes scanned in logs that have finished loading

	mu struct {
		sync.Mutex
		active map[moldau.TopicPartition]*logProgress
	}
}

// logProgress is the recovery progress of one log.
type logProgress struct {
	directory             string
	done, total, segments atomic.Int64
}

// begin starts tracking a log. The log calls progress with the bytes scanned, the total bytes and
// the number of segments left. The caller must call finish when loading ends.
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

// state returns the bytes scanned in loaded logs and the logs still being recovered, largest first.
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

// Recovery implements status.Source.
func (s statusSource) Recovery() status.Recovery { return s.b.storage.recovery.state() }
