// Package remotereader serves reads of the remote log from a memory cache (KIP-405,
// docs/internals/tiers-and-backups.md).
//
// Read never waits. If the index or the chunk that it needs is not cached, it queues a download,
// and wakes the caller when that has ended. Readers of the same chunk share the download. A reader
// that continues where it stopped is sequential, and the chunks ahead of it are downloaded in
// parallel with the threads and the memory that no waiting reader needs.
//
// The chunks never exceed the cache size. Two rules let every reader progress when they compete for
// it. First, downloads start in the order in which they were requested, and a new chunk has a lease
// that keeps it cached until its reader has used it. Second, every lease expires. A response only
// refers to its chunks, and downloads them again if the client was so slow that they were evicted.
// A client that stops reading therefore holds only the chunk that is being written to its socket,
// and the cache continues without that one.
package remotereader

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/throttle"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/store/objectstore"
	"github.com/moldau/moldau/internal/store/remote"
)

// Options holds the dependencies of a Reader.
type Options struct {
	Env      env.Env
	Logger   *slog.Logger
	Store    objectstore.Store
	Settings config.RemoteStorage
	// IsCommitted reports whether s is in the newest known remote log of p. The object of any other
	// segment may be missing. IsCommitted must not block.
	IsCommitted func(p remote.Partition, s metadata.RemoteSegment) bool
	// TopicExists selects the topics that get series of their own in the metrics.
	TopicExists func(topic string) bool
}

// Reader reads remote logs. It is safe for concurrent use.
type Reader struct {
	opt     Options
	ctx     context.Context // ends at Stop
	cancel  context.CancelFunc
	loads   sync.WaitGroup
	quota   throttle.Limiter
	codecs  record.Codecs
	buffers sync.Pool // of *chunkBuffer

	mu struct {
		sync.Mutex
		settings config.RemoteStorage
		cache
		// scheduler has the queued downloads, and the timer retry for those that wait for memory or
		// quota.
		scheduler
		streams      map[streamKey]stream   // the readers, by the position at which they should continue
		readingAhead int                    // the number of streams with read-ahead
		failures     map[failureKey]failure // recent ones, for /healthz
		stats        Stats
		topics       map[string]*TopicStats
		sweep        env.Timer // nil while there is nothing to expire
	}
}

// Log is the part of a partition's log that only the remote tier has.
type Log struct {
	Partition remote.Partition
	Name      moldau.TopicPartition
	Segments  *metadata.RemoteLog
	// End is the local log start offset. The segments from there on are not read.
	End moldau.Offset
}

// segment returns segment i, or false if there is none or the local log has all its records.
func (l *Log) segment(i int) (metadata.RemoteSegment, bool) {
	if i >= l.Segments.Len() {
		return metadata.RemoteSegment{}, false
	}
	s := l.Segments.At(i)
	return s, s.Base < l.End
}

func (l *Log) object(s metadata.RemoteSegment) object { return object{l.Partition, l.Name, s} }

var errStopped = errors.New("the broker is shutting down")

// New returns a Reader. It has no goroutines while nothing is being downloaded.
func New(opt Options) *Reader {
	r := &Reader{opt: opt}
	r.ctx, r.cancel = context.WithCancel(context.Background())
	r.mu.entries = make(map[entryKey]*entry)
	r.mu.streams = make(map[streamKey]stream)
	r.mu.failures = make(map[failureKey]failure)
	r.mu.topics = make(map[string]*TopicStats)
	r.Configure(opt.Settings)
	return r
}

// Configure applies changed settings.
func (r *Reader) Configure(s config.RemoteStorage) {
	r.quota.SetRate(s.FetchBytesPerSecond)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.settings = s
	r.dispatchLocked(r.now()) // higher limits may let queued downloads start
}

// Settings returns the current settings.
func (r *Reader) Settings() config.RemoteStorage {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.mu.settings
}

// Stop cancels the downloads and waits for them. Afterwards, a Read of data that is not cached
// stays pending forever. The methods that block for a download, such as OffsetForTimestamp, fail.
func (r *Reader) Stop() {
	r.mu.Lock()
	r.cancel()
	for _, t := range []env.Timer{r.mu.sweep, r.mu.retry} {
		if t != nil {
			t.Stop()
		}
	}
	r.mu.Unlock()
	r.loads.Wait()
}

func (r *Reader) now() time.Time { return r.opt.Env.Clock.Now() }

const sweepInterval = 5 * time.Second

func (r *Reader) scheduleSweepLocked() {
	if r.mu.sweep == nil && r.ctx.Err() == nil {
		r.mu.sweep = r.opt.Env.Clock.AfterFunc(sweepInterval, r.sweep)
	}
}

// sweep frees what has not been used for a while, so that an idle Reader holds no memory.
func (r *Reader) sweep() {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := r.now()
	r.expireEntriesLocked(now)
	r.expireStreamsLocked(now)
	r.mu.sweep = nil
	if len(r.mu.entries)+len(r.mu.streams) > 0 {
		r.scheduleSweepLocked()
	}
}
