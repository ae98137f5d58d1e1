package mirrorfetcher

import (
	"errors"
	"sync"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/mirror"
	"github.com/moldau/moldau/internal/node/replication/partition"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/store/commitlog"
)

// route says where a partition is in the source, the cluster from which the mirror copies.
type route struct {
	topicID ident.TopicID // zero if the source has no topic IDs
	leader  int32
	epoch   ident.LeaderEpoch // NoEpoch if the source has no leader epochs
}

// noRoute is that of a partition whose leader in the source is unknown.
var noRoute = route{leader: -1, epoch: ident.NoEpoch}

// copier is the state of copying one partition in one local leader epoch.
type copier struct {
	part       *partition.Partition
	localEpoch ident.LeaderEpoch

	// claim is held by the goroutine that fetches the partition, from the request until the append,
	// and guards the fields up to mu. It is taken only with TryLock.
	claim      sync.Mutex
	decider    *mirror.Copier // decides what to fetch and append; nil before the first fetch
	log        localLog
	fetchRoute route // of the current or last fetch
	// checkedEpoch is the source's last leader epoch in which it is known to have had the local
	// records.
	checkedEpoch ident.LeaderEpoch
	servedAt     time.Time // when a response last had records
	failures     int       // consecutive ones
	retryAt      time.Time

	mu struct {
		sync.Mutex
		route    route
		progress progress
		// stop is set once the copier has found a reason to stop, which the metadata may still lack.
		stop *mirror.StopError
	}
}

// progress is what a copier reports.
type progress struct {
	sourceEnd   moldau.Offset // the source's high watermark at lastContact, or -1
	lastContact time.Time
	caughtUp    time.Time         // when the source last had nothing that the copy now lacks
	checkpoint  mirror.Checkpoint // when the copy last lacked none of the source's tombstones
	lastGap     time.Time         // when it last copied offsets whose records the source had removed
	problem     error             // why the last attempt failed, or nil
}

// newCopier returns a copier that continues the progress of previous, which may be nil.
func newCopier(p *partition.Partition, epoch ident.LeaderEpoch, previous *copier) *copier {
	c := &copier{part: p, localEpoch: epoch, fetchRoute: noRoute, checkedEpoch: ident.NoEpoch}
	c.mu.route = noRoute
	c.mu.progress.sourceEnd = -1
	if previous != nil {
		c.mu.progress = previous.progress()
		c.mu.progress.problem = nil
	}
	return c
}

// isActive reports whether the metadata wants the partition copied.
func (c *copier) isActive() bool {
	state := c.part.Settings().Mirror
	return state.Copies() && state.StopReason(c.part.Name.Partition) == "" && c.part.Epoch() == c.localEpoch
}

func (c *copier) progress() progress {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.progress
}

// route returns noRoute once the copier has stopped.
func (c *copier) route() route {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.stop != nil {
		return noRoute
	}
	return c.mu.route
}

// setRoute ignores a route that is older than the current one.
func (c *copier) setRoute(r route) {
	c.mu.Lock()
	defer c.mu.Unlock()
	// Without topic IDs, the epochs of a recreated topic begin again. With them, the caller notices
	// the recreation and stops the copier instead.
	if r.epoch >= c.mu.route.epoch || r.topicID.IsZero() {
		c.mu.route = r
	}
}

// setProblem notes the outcome of an attempt. A *mirror.StopError ends the copying.
func (c *copier) setProblem(err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.stop != nil {
		return
	}
	c.mu.progress.problem = err
	c.mu.stop, _ = errors.AsType[*mirror.StopError](err)
}

func (c *copier) stopError() *mirror.StopError {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.stop
}

// prepare gets the copier ready for a fetch from the leader in r. The caller holds c.claim.
// producerMask is the mirror's random number. It is XORed with the copied producer IDs, so that
// they differ from those of local producers.
func (c *copier) prepare(r route, producerMask int64, now time.Time) error {
	// Fetch even with a full disk: the response has the source's log start offset, which may free
	// space.
	if err := c.part.CheckMirrorAppend(c.localEpoch); err != nil && !errors.Is(err, commitlog.ErrNoSpace) {
		return err
	}
	c.log = localLog{Log: c.part.Log(), part: c.part}
	if c.log.Log == nil {
		return partition.ErrOffline
	}
	settings := c.part.Settings()
	if c.decider == nil {
		began := time.UnixMilli(settings.Mirror.ChangedMs)
		inherited := c.progress()
		stored := storedCheckpoint(settings, c.part.Name.Partition)
		// A checkpoint is a time at which the copy lacked none of the source's tombstones. Until
		// delete.retention.ms after it, the source has removed none that the copy needs. Take the
		// latest that is known: from the start of copying, the metadata or the previous copier.
		checkpoint := mirror.LatestCheckpoint(c.log, mirror.Checkpoint{At: began}, stored, inherited.checkpoint)
		c.decider = &mirror.Copier{
			Epoch:        c.localEpoch,
			ProducerMask: producerMask,
			CommonEnd:    settings.Mirror.CommonEnd(c.part.Name.Partition),
			Lag:          mirror.InitialLag(c.log, began, now),
			Checkpoint:   checkpoint,
		}
		if inherited.caughtUp.After(c.decider.Lag.CaughtUp) {
			c.decider.Lag.CaughtUp = inherited.caughtUp
		}
		// The metadata stores this epoch plus one, so that its zero value yields NoEpoch.
		c.checkedEpoch = settings.Mirror.Partitions[c.part.Name.Partition].NextSourceEpoch - 1
	}
	c.decider.DeleteRetention = deleteRetention(settings)
	if r != c.fetchRoute {
		c.decider.Distrust() // the next fetch compares the last copied batch with the source's
		c.fetchRoute = r
	}
	return nil
}

// succeed notes that a claimed copier has handled a response.
func (c *copier) succeed(sourceEnd moldau.Offset, now time.Time) {
	c.failures = 0
	c.decider.Observe(c.log, sourceEnd, now)
	c.mu.Lock()
	defer c.mu.Unlock()
	p := &c.mu.progress
	p.sourceEnd = sourceEnd
	p.lastContact = now
	p.caughtUp = c.decider.Lag.CaughtUp
	p.checkpoint = c.decider.Checkpoint
	if c.mu.stop == nil {
		p.problem = nil
	}
}

// localLog adapts a partition to mirror.Log.
type localLog struct {
	*commitlog.Log
	part *partition.Partition
}

func (l localLog) OpenProducers() []mirror.Producer { return l.part.OpenProducers() }

// noteGap records that the copy has passed offsets whose records the source had removed.
func (c *copier) noteGap(now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.progress.lastGap = now
}
