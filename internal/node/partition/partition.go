// Package partition is one replica on this broker: its log, the arithmetic of its replication and those who wait for
// it, under one mutex. Readers do not take the mutex, which is held across the write of an append.
package partition

import (
	"errors"
	"sync/atomic"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/replica"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/must"
	"github.com/moldau/moldau/internal/kit/plant"
	"github.com/moldau/moldau/internal/store/commitlog"
)

// Errors that say why a partition does not serve.
var (
	// ErrGone: the topic was deleted, or the replica moved away.
	ErrGone = errors.New("the partition is not on this broker any more")
	// ErrOffline: its log cannot be used. It could not be opened, or has failed, or is not open yet, or no longer.
	ErrOffline = errors.New("the partition's log is offline")
)

type state int32

const (
	loading state = iota // the log is being opened
	online
	offline
	gone
)

// NumCheckpoints is how many checkpoints a directory has.
const NumCheckpoints = 4

// CheckpointedOffsets is what each checkpoint of its directory says of a partition, -1 where it has no row.
type CheckpointedOffsets [NumCheckpoints]moldau.Offset

// NotCheckpointed is that of a partition without rows.
var NotCheckpointed = CheckpointedOffsets{-1, -1, -1, -1}

// Partition is one replica. All methods are safe for concurrent use.
type Partition struct {
	Name moldau.TopicPartition
	ID   moldau.TopicID

	logDir     atomic.Pointer[Directory]
	flusherDir *Directory // home as of New: the directory of the flusher
	stats      *TopicStats

	// Checkpointed is for whoever writes the checkpoints, and guarded by him.
	Checkpointed CheckpointedOffsets

	// Read without the mutex. The log is set before state becomes online. The high watermark and the stable offset are
	// stored after the bytes below them can be read.
	state            atomic.Int32
	epoch            atomic.Int32
	log              atomic.Pointer[commitlog.Log]
	highWatermark    atomic.Int64
	lastStableOffset atomic.Int64 // last stable offset: below it no transaction is open (L-28)
	epochStartOffset atomic.Int64 // end of the log when the leadership began

	mu struct {
		env.Mutex
		pendingLeadership *Leadership     // noted while loading; nil before and after
		leader            *replica.Leader // nil while not leading or loading
		waiting           waitlist
		unflushedRecords  int64                                // messages since the last flush was asked for
		unsyncedBytes     int64                                // bytes that the flusher counts for this log
		rolled            bool                                 // a sealed segment is to be synced
		flushScheduled    bool                                 // the flusher has the log on its schedule
		failure           error                                // why the partition is offline
		creating          chan struct{}                        // closed when its files were made; nil while nobody makes them
		verifications     map[moldau.ProducerID][]verification // into transactions, see Enter
		lastGuard         VerificationGuard                    // the newest that was given out
		loaded            chan struct{}                        // closed when loading has ended; nil while nobody waits for that
	}
	watchers       watchers
	flusher        *Flusher
	flushState     flushState // guarded by flusher.mu
	settings       atomic.Pointer[Settings]
	readCorruption atomic.Pointer[error] // damaged bytes that a read has met last
}

// Leadership is what the metadata says of this partition.
type Leadership struct {
	Self           moldau.BrokerID
	Epoch          moldau.LeaderEpoch
	PartitionEpoch int32
	Replicas       []moldau.BrokerID
	InSync         []moldau.BrokerID
}

// New returns a partition whose log is still to be opened, in the directory home.
func New(name moldau.TopicPartition, id moldau.TopicID, logDir *Directory, flusher *Flusher, stats *TopicStats, s *Settings) *Partition {
	p := &Partition{
		Name: name, ID: id, flusherDir: logDir, flusher: flusher, stats: stats, Checkpointed: NotCheckpointed,
	}
	p.logDir.Store(logDir)
	p.settings.Store(s)
	return p
}

// Settings are the topic's settings that an append and a read obey.
func (p *Partition) Settings() *Settings { return p.settings.Load() }

// LogDir is the log directory that holds the partition.
func (p *Partition) LogDir() *Directory { return p.logDir.Load() }

// Stats are the counters of the partition's topic.
func (p *Partition) Stats() *TopicStats { return p.stats }

// BecomeLeader makes this replica the leader at a new epoch, or takes new metadata for the epoch that it leads already. While
// the log is being opened it only notes the leadership.
func (p *Partition) BecomeLeader(l Leadership) error {
	p.mu.Lock()
	var n notifications
	var err error
	switch state(p.state.Load()) {
	case online:
		n, err = p.becomeLeaderLocked(l)
	case loading:
		p.mu.pendingLeadership = &l
		p.epoch.Store(int32(l.Epoch))
	}
	p.mu.Unlock()
	p.notify(n)
	return err
}

// becomeLeaderLocked puts a leadership into effect. The epoch is in the log's cache before anything is served.
func (p *Partition) becomeLeaderLocked(l Leadership) (notifications, error) {
	cfg := replica.Config{Self: l.Self, Epoch: l.Epoch, Began: p.flusher.env.Clock.Now(), Replicas: l.Replicas, InSync: l.InSync}
	if p.mu.leader != nil && p.mu.leader.Epoch() == l.Epoch {
		return p.reconfigureLocked(cfg), nil
	}
	p.applyConfigLocked(&cfg)
	if err := p.log.Load().AssignEpoch(l.Epoch); err != nil {
		return p.failLocked(err), err
	}
	p.epoch.Store(int32(l.Epoch))
	end := p.log.Load().End()
	p.epochStartOffset.Store(int64(end))
	p.mu.verifications = nil // who had leave to begin a transaction asks again
	p.mu.leader = replica.NewLeader(cfg, end, min(p.log.Load().RecoveryPoint(), end), min(p.HighWatermark(), end))
	n := p.publishHighWatermarkLocked()
	n.readable = -1 // a fetch with the epoch before is told so (W-45)
	return n, nil
}

// reconfigureLocked goes on with the leadership that cfg describes, as the settings of now say.
func (p *Partition) reconfigureLocked(cfg replica.Config) notifications {
	p.applyConfigLocked(&cfg)
	p.mu.leader.Reconfigured(cfg)
	return p.publishHighWatermarkLocked()
}

// applyConfigLocked puts into cfg what the settings say of a leadership.
func (p *Partition) applyConfigLocked(cfg *replica.Config) {
	s := p.settings.Load()
	cfg.MinInSync, cfg.Durable = s.MinInSync, s.durable() && !plant.Has(plant.AckBeforeSync)
	if cfg.Durable {
		p.flusher.enqueue(p) // what was appended before is not synced, perhaps
	}
}

// FinishLoading hands the partition its log and ends loading. known is the high watermark that was checkpointed. After an error
// the log stays the caller's.
func (p *Partition) FinishLoading(log *commitlog.Log, hw moldau.Offset) error {
	p.mu.Lock()
	switch state(p.state.Load()) {
	case gone:
		p.mu.Unlock()
		return ErrGone
	case loading:
	default:
		p.mu.Unlock()
		return ErrOffline
	}
	if cause := p.logDir.Load().Failure(); cause != nil {
		n := p.failLocked(cause)
		p.mu.Unlock()
		p.notify(n)
		return cause
	}
	p.log.Store(log)
	hw = max(log.Start(), min(hw, log.End()))
	p.highWatermark.Store(int64(hw))
	p.lastStableOffset.Store(int64(hw))
	var n notifications
	var err error
	if l := p.mu.pendingLeadership; l != nil {
		n, err = p.becomeLeaderLocked(*l)
	}
	if err == nil && state(p.state.Load()) != loading {
		err = ErrOffline // the directory has failed meanwhile
	}
	if err != nil {
		p.log.Store(nil) // nobody has seen it
	} else {
		p.state.Store(int32(online))
		if s := p.settings.Load(); log.RecoveryPoint() < log.End() { // what a recovery has found
			p.scheduleFlushLocked(s.flushInterval())
			if s.durable() {
				p.flusher.enqueue(p) // once more: who took the mark of applyConfigLocked before this moment has found no log
			}
		}
		p.signalLoadedLocked()
		n.readable = -1
	}
	p.mu.Unlock()
	p.notify(n)
	return err
}

// Fail takes the partition offline: its log could not be opened, or its directory failed.
func (p *Partition) Fail(cause error) {
	p.mu.Lock()
	n := p.failLocked(cause)
	p.mu.Unlock()
	p.notify(n)
}

// failLocked takes the partition offline. Nothing is acknowledged any more, also what was written before the failure:
// what a failed write or sync has left is known only after a recovery (KAFKA-10778).
func (p *Partition) failLocked(cause error) notifications {
	switch state(p.state.Load()) {
	case gone, offline:
		return notifications{}
	case loading:
		p.signalLoadedLocked()
	}
	p.state.Store(int32(offline))
	p.mu.failure = cause
	p.cancelFlushLocked()
	return notifications{done: p.mu.waiting.popAll(), code: moldau.KafkaStorageError, readable: -1}
}

// MarkGone ends the partition's service. It returns the log, if one was opened, for the caller to close and remove; nobody
// appends to it any more, and reads under way hold their files. A second call returns nil.
func (p *Partition) MarkGone() *commitlog.Log {
	p.mu.Lock()
	before := state(p.state.Swap(int32(gone)))
	if before == loading {
		p.signalLoadedLocked()
	}
	p.mu.leader = nil
	n := notifications{done: p.mu.waiting.popAll(), code: moldau.NotLeaderOrFollower, readable: -1}
	log := p.log.Load()
	p.cancelFlushLocked()
	p.mu.Unlock()
	p.notify(n)
	if before == gone {
		return nil
	}
	return log
}

// cancelFlushLocked ends what the flusher does for this log.
func (p *Partition) cancelFlushLocked() {
	p.setUnsyncedLocked(0)
	p.mu.flushScheduled = false
	p.flusher.unschedule(p)
}

// closedChan is closed, for those who need not wait.
var closedChan = func() chan struct{} {
	c := make(chan struct{})
	close(c)
	return c
}()

// Loaded is closed once the log was opened or that failed.
func (p *Partition) Loaded() <-chan struct{} {
	if !p.Loading() {
		return closedChan
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.Loading() {
		return closedChan
	}
	if p.mu.loaded == nil {
		p.mu.loaded = make(chan struct{})
	}
	return p.mu.loaded
}

// signalLoadedLocked ends loading for those who wait for that. The next state is set under the same hold of the mutex.
func (p *Partition) signalLoadedLocked() {
	if p.mu.loaded != nil {
		close(p.mu.loaded)
	}
	p.mu.loaded, p.mu.pendingLeadership = nil, nil
}

// Loading reports whether the log is still being opened.
func (p *Partition) Loading() bool { return state(p.state.Load()) == loading }

// Online reports whether the partition serves. One whose directory has failed does not, from that moment on.
func (p *Partition) Online() bool {
	return state(p.state.Load()) == online && p.logDir.Load().Failure() == nil
}

// IsGone reports whether the partition was taken off this broker.
func (p *Partition) IsGone() bool { return state(p.state.Load()) == gone }

// Failure is why the partition is offline, or nil.
func (p *Partition) Failure() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.failureLocked()
}

func (p *Partition) failureLocked() error {
	if p.mu.failure == nil {
		return p.logDir.Load().Failure()
	}
	return p.mu.failure
}

// Corruption is why not all of the log can be read, or nil: it was found damaged when it was opened (commitlog.Corruption), or a read has
// met damaged bytes since. The partition is online all the same.
func (p *Partition) Corruption() error {
	if log := p.Log(); log != nil && log.Corruption() != nil {
		return log.Corruption()
	}
	if readErr := p.readCorruption.Load(); readErr != nil && p.Online() {
		return *readErr
	}
	return nil
}

// Epoch is the leader epoch that this replica serves.
func (p *Partition) Epoch() moldau.LeaderEpoch { return moldau.LeaderEpoch(p.epoch.Load()) }

// HighWatermark is the offset below which all is committed.
func (p *Partition) HighWatermark() moldau.Offset { return moldau.Offset(p.highWatermark.Load()) }

// LastStableOffset is the last stable offset: what read_committed reads up to (L-28).
func (p *Partition) LastStableOffset() moldau.Offset {
	return min(moldau.Offset(p.lastStableOffset.Load()), p.HighWatermark())
}

// Log is the partition's log while it is online, else nil.
func (p *Partition) Log() *commitlog.Log {
	if !p.Online() {
		return nil
	}
	return p.log.Load()
}

// Watch registers w to be marked when there is something new; Unwatch ends that.
func (p *Partition) Watch(w *Watch) { p.watchers.add(w) }

// Unwatch ends a registration; one that does not exist is none.
func (p *Partition) Unwatch(w *Watch) { p.watchers.remove(w) }

// unavailableCode is the code of a partition that does not serve, or None.
func (p *Partition) unavailableCode() moldau.Code {
	switch state(p.state.Load()) {
	case online:
		if p.logDir.Load().Failure() != nil {
			return moldau.KafkaStorageError
		}
		return moldau.None
	case offline:
		return moldau.KafkaStorageError
	default:
		return moldau.NotLeaderOrFollower
	}
}

// HighWatermarkCaughtUp reports whether the high watermark has come to where the log ended when this leadership began. Before that, what was
// acknowledged by the leader before, or by ourselves before a restart, may lie above it: it is not the latest offset.
func (p *Partition) HighWatermarkCaughtUp() bool {
	return p.highWatermark.Load() >= p.epochStartOffset.Load()
}

// CheckEpoch compares the leader epoch that a client knows with the partition's (W-46). NoEpoch passes.
func (p *Partition) CheckEpoch(clientEpoch moldau.LeaderEpoch) moldau.Code {
	switch current := p.Epoch(); {
	case clientEpoch == moldau.NoEpoch || clientEpoch == current:
		return moldau.None
	case clientEpoch < current:
		return moldau.FencedLeaderEpoch
	default:
		return moldau.UnknownLeaderEpoch
	}
}

// notifications is what a change under the mutex has to tell outside of it.
type notifications struct {
	done     []waiter // who need not wait any more
	code     moldau.Code
	readable int // how many bytes became readable; negative wakes every fetcher
}

// notify answers waiters and wakes fetchers. It is called without the mutex.
func (p *Partition) notify(n notifications) {
	for _, w := range n.done {
		w.Committed(w.index, n.code)
	}
	if n.readable != 0 {
		p.watchers.mark(n.readable)
	}
}

// publishHighWatermarkLocked publishes the leader's high watermark and takes off those who waited for it. In a directory that has failed
// it takes the partition offline instead: a sync that went well before may have covered what is lost now.
func (p *Partition) publishHighWatermarkLocked() notifications {
	if cause := p.logDir.Load().Failure(); cause != nil {
		return p.failLocked(cause)
	}
	hw := p.mu.leader.HighWatermark()
	stable := hw
	if first, open := p.log.Load().FirstUnstable(hw); open && first < hw {
		stable = first
	}
	if start, end := p.log.Load().Start(), p.log.Load().End(); stable < start || hw > end {
		must.True(false, "partition %v: log start %d ≤ last stable offset %d ≤ high watermark %d ≤ log end %d (R8)", p.Name, start, stable, hw, end)
	}
	moved := p.highWatermark.Swap(int64(hw)) != int64(hw)
	moved = p.lastStableOffset.Swap(int64(stable)) != int64(stable) || moved
	n := notifications{done: p.mu.waiting.popCommitted(hw)}
	if moved {
		n.readable = -1
	}
	return n
}
