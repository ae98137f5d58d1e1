package backupsession

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"path/filepath"
	"sync"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/node/replication/partition"
	"github.com/moldau/moldau/internal/proto/backupctl"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/store/commitlog"
	"github.com/moldau/moldau/internal/store/logdir"
)

// session is one backup's state on this broker.
type session struct {
	opt    *Options
	expiry env.Timer // ends the session when it is idle; owned by the Manager

	mu struct {
		sync.Mutex
		logs     map[backupctl.LogID]pinnedLog // nil once the session is closed
		pauseEnd env.Timer                     // not nil while the session pauses the markers
	}
}

// pinnedLog is a log that the session may serve. The pin keeps compaction and retention from
// changing its files.
type pinnedLog struct {
	part *partition.Partition
	dir  string
	pin  *commitlog.Pin // nil if the log is offline, in which case its files do not change
	end  moldau.Offset  // as reported to the tool
}

// fileError is a failure to read a log that is still pinned.
type fileError struct{ error }

func (e *fileError) cause() backupctl.Cause {
	if errors.Is(e.error, fs.ErrNotExist) {
		return backupctl.NoFile
	}
	return backupctl.Unreadable
}

func newSession(opt *Options) *session {
	s := &session{opt: opt}
	s.mu.logs = make(map[backupctl.LogID]pinnedLog)
	return s
}

func (s *session) close() {
	s.mu.Lock()
	logs := s.mu.logs
	s.mu.logs = nil
	s.mu.Unlock()
	s.resume()
	for _, l := range logs {
		l.unpin()
	}
}

// pause keeps this broker's coordinators from writing transaction markers, until resume is called
// or pauseMax has passed. A backup pauses all brokers while it reads the end offsets, first those
// of __transaction_state, then of __consumer_offsets, then of the rest. No transaction ends
// meanwhile, so the backup has the decision of each marker and the records of each decision
// (docs/internals/tiers-and-backups.md).
func (s *session) pause() error {
	clock := s.opt.Env.Clock
	deadline := clock.Now().Add(pauseMax)
	timer := clock.NewTimer(pauseMax)
	defer timer.Stop()
	// A broker has one pause at a time, so this also waits for the end of an earlier one.
	if !s.opt.Markers.PauseMarkers(timer.C()) {
		return fmt.Errorf("the transaction markers in flight were not written within %v", pauseMax)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	// The timer also ends the pause of a session that has been closed meanwhile.
	s.mu.pauseEnd = clock.AfterFunc(deadline.Sub(clock.Now()), func() { s.resume() })
	return nil
}

// resume ends the pause, and reports whether it was still in effect.
func (s *session) resume() bool {
	s.mu.Lock()
	timer := s.mu.pauseEnd
	s.mu.pauseEnd = nil
	s.mu.Unlock()
	if timer != nil {
		timer.Stop()
		s.opt.Markers.ResumeMarkers()
	}
	return timer != nil
}

// ledPartitions iterates over the partitions that this broker leads in im.
func (s *session) ledPartitions(im *metadata.Image) iter.Seq2[*metadata.Topic, int32] {
	return func(yield func(*metadata.Topic, int32) bool) {
		for topic := range im.Topics() {
			for i, p := range topic.Partitions {
				if p.Leader == s.opt.Self && !yield(topic, int32(i)) {
					return
				}
			}
		}
	}
}

// pinLedLogs fixes the start offsets before any end offset is read. A record that is deleted later
// may still be unconsumed according to the offsets in the backup.
func (s *session) pinLedLogs(ctx context.Context, im *metadata.Image) {
	for topic, index := range s.ledPartitions(im) {
		if p := s.opt.Partitions.Get(topic.ID, index); p != nil {
			select {
			case <-p.Loaded():
			case <-ctx.Done():
			}
			s.pin(backupctl.LogID{Topic: topic.ID, Partition: index}, p)
		}
	}
}

// pin pins the log of p unless the session already has. It returns false if the log is still
// loading or the session is closed.
func (s *session) pin(id backupctl.LogID, p *partition.Partition) (pinnedLog, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if l, ok := s.mu.logs[id]; ok || s.mu.logs == nil || p.Loading() {
		return l, ok
	}
	l := pinnedLog{part: p, dir: filepath.Join(p.LogDir().Path, p.Name.String())}
	_ = p.WithLog(func(log *commitlog.Log) error { // the only error is that it is offline
		l.pin, l.dir = log.Pin(), log.Dir()
		return nil
	})
	s.mu.logs[id] = l
	return l, true
}

// readOffsets returns the state of the partitions of a stage that this broker leads in im. A stage
// is a set of topics whose end offsets are read together. StageTransactions is __transaction_state.
func (s *session) readOffsets(ctx context.Context, im *metadata.Image, stage backupctl.Stage) (logs []backupctl.Log) {
	for topic, index := range s.ledPartitions(im) {
		if backupctl.StageOf(topic.Name) != stage {
			continue
		}
		l := backupctl.Log{
			ID:          backupctl.LogID{Topic: topic.ID, Partition: index},
			LeaderEpoch: topic.Partitions[index].LeaderEpoch,
		}
		if err := s.readLogOffsets(ctx, &l, stage); err != nil {
			l.Error = err.Error()
			l.Temporary = !errors.Is(err, partition.ErrOffline)
		}
		logs = append(logs, l)
	}
	return logs
}

var errLeaderChanged = errors.New("the partition's leader has changed")

// readLogOffsets fills in l for the leader epoch that it names.
func (s *session) readLogOffsets(ctx context.Context, l *backupctl.Log, stage backupctl.Stage) error {
	p := s.opt.Partitions.Get(l.ID.Topic, l.ID.Partition)
	if p == nil {
		return errLeaderChanged
	}
	pinned, ok := s.pin(l.ID, p)
	if !ok {
		return errors.New("the log is still loading")
	}
	log, role := p.Log(), p.Leadership()
	switch {
	// A partition is gone once it has been removed from this broker.
	case p.IsGone() || role.Leader != s.opt.Self || role.Epoch != l.LeaderEpoch:
		return errLeaderChanged
	case log == nil || pinned.pin == nil:
		return fmt.Errorf("%w: %w", partition.ErrOffline, p.Failure())
	}
	firstDirty := log.FirstDirty() // before the end offset, which then follows the markers that it implies
	// A new leader's high watermark may be below records that its predecessor has committed, and stays
	// there while the ISR is too small. Its log has all of them.
	end := log.End()
	switch {
	case stage == backupctl.StageTransactions:
		// An uncommitted completion record would let the producer's next transaction begin during
		// the pause. A restore would then commit its records with the markers of the previous one.
		if err := awaitCommit(ctx, p, role.Epoch, end); err != nil {
			return err
		}
	case p.HighWatermarkCaughtUp(): // it has reached the start of this leader's epoch
		end = p.HighWatermark()
	}
	if !p.InEpoch(role) { // the leader epoch has changed meanwhile
		return errLeaderChanged
	}
	l.Start = pinned.pin.Start
	l.End = end
	l.FirstDirty = firstDirty
	l.Tombstones = new(log.RemovedTombstones())
	l.Compacted = p.Settings().Log.CompactEnabled
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, ok := s.mu.logs[l.ID]; ok {
		pinned.end = end
		s.mu.logs[l.ID] = pinned
	}
	return nil
}

// commitWaiter receives the outcome of partition.AwaitCommit.
type commitWaiter chan errcode.Code

// Committed implements partition.Waiter.
func (w commitWaiter) Committed(_ int, code errcode.Code) { w <- code }

func awaitCommit(ctx context.Context, p *partition.Partition, epoch ident.LeaderEpoch, end moldau.Offset) error {
	outcome := make(commitWaiter, 1)
	pending, code := p.AwaitCommit(epoch, end, outcome)
	if pending {
		select {
		case code = <-outcome:
		case <-ctx.Done():
			code = errcode.RequestTimedOut
		}
	}
	if code != errcode.None {
		return fmt.Errorf("the partition's last records are not committed: %v", code)
	}
	return nil
}

// withLog calls access for a pinned log, and then verifies that the pin has protected the files.
func (s *session) withLog(id backupctl.LogID, access func(pinnedLog) error) error {
	s.mu.Lock()
	l, ok := s.mu.logs[id]
	s.mu.Unlock()
	if !ok {
		return errors.New("the log is not part of the backup's session")
	}
	err := access(l)
	if l.part.IsGone() {
		return partition.ErrGone
	}
	if l.pin != nil {
		if err := l.pin.Check(l.end); err != nil {
			return err
		}
	}
	if err != nil {
		return &fileError{err}
	}
	return nil
}

func (s *session) list(id backupctl.LogID) (listing backupctl.Listing, err error) {
	err = s.withLog(id, func(l pinnedLog) error {
		if l.pin != nil {
			// A compaction from before the pin may still have to swap its segment in.
			if err := l.pin.FinishRenames(); err != nil {
				return err
			}
		}
		listing, err = ListFiles(s.opt.Env.FS, l.dir)
		if err != nil {
			return err
		}
		if listing.Corruption == "" {
			return nil
		}
		return s.readCheckpoints(l.part, &listing)
	})
	return listing, err
}

// readCheckpoints adds the offsets from which a broker detects the corruption again after a restore.
func (s *session) readCheckpoints(p *partition.Partition, listing *backupctl.Listing) error {
	dir, err := logdir.Inspect(s.opt.Env.FS, p.LogDir().Path)
	if err != nil {
		return err
	}
	starts, err := dir.ReadCheckpoint(logdir.LogStarts)
	if err != nil {
		return err
	}
	points, err := dir.ReadCheckpoint(logdir.RecoveryPoints)
	listing.CheckpointedStart = starts[p.Name]
	listing.RecoveryPoint = points[p.Name]
	return err
}

func (s *session) read(id backupctl.LogID, name string, position int64, buf []byte) (data []byte, err error) {
	err = s.withLog(id, func(l pinnedLog) error {
		data, err = ReadFile(s.opt.Env.FS, l.dir, name, position, buf)
		return err
	})
	return data, err
}

// reportCorruption starts the repair of a replica in which the tool has found corruption. Otherwise
// every backup would copy it, instead of an intact replica, until the background check finds it.
func (s *session) reportCorruption(id backupctl.LogID, description string) {
	s.mu.Lock()
	l, ok := s.mu.logs[id]
	s.mu.Unlock()
	// Nothing is to be done if the fault is known, or if there is no other replica to copy.
	if !ok || l.part.Fault() != nil || len(l.part.Leadership().Replicas) < 2 {
		return
	}
	s.opt.Logger.Error("a backup found corruption in a segment; the replica is copied again if another one is in sync",
		"partition", l.part.Name.String(), "reason", description)
	l.part.ReportFault(errors.New(description))
}

func (s *session) release(id backupctl.LogID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.logs[id].unpin()
	delete(s.mu.logs, id)
}

func (l pinnedLog) unpin() {
	if l.pin != nil {
		l.pin.Release()
	}
}
