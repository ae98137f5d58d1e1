package broker

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/controller"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/node/api"
	"github.com/moldau/moldau/internal/node/partition"
	"github.com/moldau/moldau/internal/proto/config"
	"github.com/moldau/moldau/internal/proto/schema"
	"github.com/moldau/moldau/internal/store/commitlog"
)

// moveQueue is the replicas that are on their way to another log directory. They are copied one after another, by one task.
type moveQueue struct {
	mu struct {
		sync.Mutex
		all map[*partition.Partition]*move // at most one a partition
	}
	wake chan struct{}
}

// move is one of them.
type move struct {
	p           *partition.Partition
	to          *logDir
	cancelled   atomic.Bool
	future      atomic.Pointer[commitlog.Log] // the copy, once it is begun
	requestedAt time.Time
}

func newMoveQueue() *moveQueue {
	m := &moveQueue{wake: make(chan struct{}, 1)}
	m.mu.all = make(map[*partition.Partition]*move)
	return m
}

// moveReplica has the log of p moved to the directory at path, and answers before that is done. The directory where it is already
// ends a move that is under way.
func (b *Broker) moveReplica(p *partition.Partition, path string) moldau.Code {
	i := slices.IndexFunc(b.storage.dirs, func(d *logDir) bool { return d.path == path })
	switch {
	case i < 0 && slices.ContainsFunc(b.storage.unopened, func(d api.LogDir) bool { return d.Path == path }):
		return moldau.KafkaStorageError
	case i < 0:
		return moldau.LogDirNotFound
	case p == nil:
		return moldau.UnknownTopicOrPartition
	case p.Loading() || p.IsGone():
		return moldau.ReplicaNotAvailable
	case !p.Online() || p.Corruption() != nil || b.storage.dirs[i].home.Failure() != nil:
		return moldau.KafkaStorageError
	case len(commitlog.FutureName(p.Name, moldau.UUID{})) > commitlog.FileNameMax:
		return moldau.InvalidTopicException
	case b.storage.moveHidesCrash(p, b.storage.dirs[i]):
		return moldau.ReplicaNotAvailable
	}
	b.moves.enqueue(p, b.storage.dirs[i], b.env.Clock.Now())
	return moldau.None
}

// enqueue notes where a replica is to be. It may be too late to cancel a move that is under way, so that the wish stands behind it also where
// the replica is there now.
func (m *moveQueue) enqueue(p *partition.Partition, to *logDir, now time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	pending := m.mu.all[p]
	switch {
	case pending == nil && p.LogDir() == to.home || pending != nil && pending.to == to:
		return
	case pending != nil:
		pending.cancelled.Store(true)
	}
	m.mu.all[p] = &move{p: p, to: to, requestedAt: now}
	select {
	case m.wake <- struct{}{}:
	default:
	}
}

// oldest is the move that was asked for first, or nil.
func (m *moveQueue) oldest() (first *move) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, one := range m.mu.all {
		if first == nil || one.requestedAt.Before(first.requestedAt) {
			first = one
		}
	}
	return first
}

// remove takes a move off the list, unless another has taken its place.
func (m *moveQueue) remove(done *move) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.mu.all[done.p] == done {
		delete(m.mu.all, done.p)
	}
}

// futureReplicas lists the replicas that are on their way into a directory, as DescribeLogDirs shows them.
func (m *moveQueue) futureReplicas(d *logDir) (list []api.FutureReplica) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, one := range m.mu.all {
		log := one.p.Log()
		if one.to != d || log == nil || one.p.LogDir() == d.home {
			continue
		}
		f := api.FutureReplica{Partition: one.p.Name, Lag: int64(log.End() - log.Start())}
		if future := one.future.Load(); future != nil {
			f.Size, f.Lag = future.Size(), int64(max(log.End()-future.End(), 0))
		}
		list = append(list, f)
	}
	return list
}

// runMoveLoop carries out moves until ctx is done.
func (b *Broker) runMoveLoop(ctx context.Context) {
	b.resumeMoves(ctx)
	for {
		m := b.moves.oldest()
		if m == nil {
			select {
			case <-ctx.Done():
				return
			case <-b.moves.wake:
			}
			continue
		}
		if m.p.LogDir() == m.to.home { // asked for when it was too late to cancel another
			b.moves.remove(m)
			continue
		}
		err := b.executeMove(ctx, m)
		if ctx.Err() != nil {
			return // the next start takes it up again
		}
		b.moves.remove(m)
		switch {
		case errors.Is(err, errCancelled):
			b.logger.Info("the move of a replica was cancelled", "partition", m.p.Name.String(), "to", m.to.path)
		case err != nil:
			b.logger.Error("a replica could not be moved; it stays where it is", "partition", m.p.Name.String(), "to", m.to.path, "error", err)
		default:
			b.logger.Info("a replica was moved", "partition", m.p.Name.String(), "to", m.to.path)
		}
	}
}

// resumeMoves begins those moves anew that the last life has left half done.
func (b *Broker) resumeMoves(ctx context.Context) {
	for _, d := range b.storage.dirs {
		for _, f := range d.futures {
			if p := b.partitions.Get(f.TopicID, f.Partition.Partition); p != nil {
				select {
				case <-p.Loaded():
					b.moveReplica(p, d.path) // one that is offline stays
				case <-ctx.Done():
					return
				}
			}
		}
	}
}

var errCancelled = errors.New("the move was cancelled")

const (
	copyBytes     = 1 << 20  // copied at once
	flushBytes    = 64 << 20 // of a copy are synced at once
	caughtUpBytes = 64 << 10 // that are left to copy are copied with appends held off
)

// executeMove copies the log beside appends, and then, with appends held off, what is left, and puts the copy in its place.
func (b *Broker) executeMove(ctx context.Context, m *move) (err error) {
	if err := b.ensureLogFiles(ctx, m); err != nil {
		return err
	}
	if err := b.awaitPreviousMove(ctx, m); err != nil {
		return err
	}
	from := b.storage.dirOf(m.p.LogDir())
	dir := filepath.Join(m.to.path, commitlog.FutureName(m.p.Name, moldau.NewUUID(b.env.Rand)))
	future, err := b.storage.openFutureLog(m.to, m.p, dir, false)
	if err != nil {
		return fmt.Errorf("begin the copy: %w", errors.Join(err, m.to.fs.RemoveAll(dir)))
	}
	m.future.Store(future)
	if err = b.catchUpFutureLog(ctx, m, future); err == nil {
		err = b.promoteFutureLog(m, from, future, dir)
	}
	if err != nil {
		err = errors.Join(err, future.Close())
		if _, statErr := m.to.fs.Stat(dir); statErr == nil && ctx.Err() == nil {
			err = errors.Join(err, m.to.fs.RemoveAll(dir))
		}
	}
	return err
}

// ensureLogFiles has a replica that was never written get its files: what has none is nowhere, and cannot be moved.
func (b *Broker) ensureLogFiles(ctx context.Context, m *move) error {
	for log := m.p.Log(); log != nil && log.NeedsCreate(); log = m.p.Log() {
		select {
		case <-m.p.Writable():
		case <-ctx.Done():
			return ctx.Err()
		}
		if err := env.Sleep(ctx, b.env.Clock, 10*time.Millisecond); err != nil {
			return err
		}
	}
	return nil
}

// awaitPreviousMove waits until nothing is left of an earlier move of the replica: its row in a list of moves, since a start could not tell
// which of two is the newer one, and the files in the directory that it left, where it may be to go back.
func (b *Broker) awaitPreviousMove(ctx context.Context, m *move) error {
	for pause := time.Millisecond; ; pause = min(2*pause, time.Second) {
		if m.cancelled.Load() || m.p.IsGone() {
			return errCancelled
		}
		listed := slices.ContainsFunc(b.storage.dirs, func(d *logDir) bool { return d.hasMoveEntry(m.p) })
		_, err := m.to.fs.Stat(m.to.PartitionDir(m.p.Name))
		switch {
		case err != nil && !errors.Is(err, fs.ErrNotExist):
			return err
		case err != nil && !listed:
			return nil
		case listed && pause == time.Second: // the metadata could not be told
			b.assignDirectory(m.p, b.storage.dirOf(m.p.LogDir()))
		}
		if err := env.Sleep(ctx, b.env.Clock, pause); err != nil {
			return err
		}
	}
}

// catchUpFutureLog has the copy follow the log until it is near its end, at the rate that is allowed.
func (b *Broker) catchUpFutureLog(ctx context.Context, m *move, future *commitlog.Log) error {
	unsynced := 0
	for {
		log := m.p.Log()
		switch {
		case m.cancelled.Load() || m.p.IsGone():
			return errCancelled
		case log == nil:
			return partition.ErrOffline
		}
		n, err := future.CopyFrom(log, copyBytes)
		if err != nil && !commitlog.IsTransient(err) {
			return err
		}
		if unsynced += n; unsynced >= flushBytes || n < caughtUpBytes && err == nil {
			unsynced = 0
			if _, err := future.Flush(); err != nil && !commitlog.IsTransient(err) {
				return err
			}
		}
		if err == nil && n < caughtUpBytes {
			return nil
		}
		pause := time.Second // for space
		if err == nil {
			pause = time.Duration(float64(n) / float64(b.moveRate()) * float64(time.Second))
		}
		if err := env.Sleep(ctx, b.env.Clock, min(pause, time.Minute)); err != nil {
			return err
		}
	}
}

// moveRate is how many bytes a second moves may copy.
func (b *Broker) moveRate() int64 {
	c, err := config.ResolveBrokerLayers(controller.BrokerConfig(b.cluster.Image(), controller.Env{Config: &b.config, Static: b.static}))
	if err != nil {
		return b.config.MoveBytesPerSecond
	}
	return max(c.MoveBytesPerSecond, 1)
}

// promoteFutureLog puts the copy in the place of the log. Once its directory has its name, the partition is there, whatever happens; what
// comes before leaves it where it was (see commitlog.Move). KAFKA-16297: a directory that fails meanwhile ends it on one side.
func (b *Broker) promoteFutureLog(m *move, from *logDir, future *commitlog.Log, dir string) error {
	s, p := b.storage, m.p
	entry := commitlog.Move{Partition: p.Name, TopicID: p.ID, To: m.to.id}
	err := p.Move(m.to.home, func(old *commitlog.Log) error {
		if m.cancelled.Load() {
			return errCancelled
		}
		for n := 1; n > 0; {
			var err error
			if n, err = future.CopyFrom(old, copyBytes); err != nil {
				return err
			}
		}
		if err := future.FinishCopy(old); err != nil {
			return err
		}
		if err := future.Close(); err != nil {
			return err
		}
		err := s.addMoveEntry(from, entry) // before the other directory lists it: one that lists what it does not have has lost it
		if err == nil {
			err = s.prepareDestination(m.to, p, old)
		}
		if err == nil {
			err = from.home.Failure()
		}
		return err
	}, func(old *commitlog.Log) (*commitlog.Log, error) {
		err := m.to.fs.Rename(dir, m.to.PartitionDir(p.Name))
		if err == nil {
			err = m.to.fs.SyncDir(m.to.path)
		}
		if err != nil {
			return nil, err
		}
		// In line before whatever a namesake may bring to this directory.
		from.submit(p.Name, func() {
			old.Discard()
			s.removeFiles(from, p)
		})
		return s.openFutureLog(m.to, p, m.to.PartitionDir(p.Name), true)
	})
	s.claimCheckpoints(m.to, p, err == nil)
	if err != nil {
		return fmt.Errorf("put the copy in place: %w", errors.Join(err, s.rollBackMove(from, entry, m.to)))
	}
	s.markStale(from, p.Name)
	b.assignDirectory(p, m.to)
	return nil
}

// assignDirectory tells the metadata where the partition is, and then strikes the rows that said so meanwhile.
func (b *Broker) assignDirectory(p *partition.Partition, to *logDir) {
	b.cluster.Change(func(head *metadata.Image) []schema.Record {
		return controller.AssignDirectory(head, b.config.NodeID, p.ID, p.Name.Partition, to.id)
	}, func(err error) {
		if err != nil {
			b.logger.Error("the metadata does not know where a replica was moved; the next start tells it", "partition", p.Name.String(),
				"to", to.path, "error", err)
			return
		}
		for _, from := range b.storage.dirs {
			if !from.hasMoveEntry(p) {
				continue
			}
			from.submit(p.Name, func() {
				if err := b.storage.removeMoveEntry(from, commitlog.Move{Partition: p.Name, TopicID: p.ID, To: to.id}); err != nil {
					b.logger.Error("a move could not be struck off the list; the next start does it", "directory", from.path, "error", err)
				}
			})
		}
	})
}

// hasMoveEntry reports whether the directory's list says that it was given up to another.
func (d *logDir) hasMoveEntry(p *partition.Partition) bool {
	d.manifestMu.Lock()
	defer d.manifestMu.Unlock()
	return slices.ContainsFunc(d.moves, func(m commitlog.Move) bool { return m.Partition == p.Name && m.TopicID == p.ID })
}

// maybeAssignDirectory tells the metadata where the files of a partition were found, where it thinks otherwise.
func (b *Broker) maybeAssignDirectory(p *partition.Partition, in *logDir, assigned moldau.DirectoryID) {
	if len(b.config.LogDirs) > 1 && (assigned != in.id || slices.ContainsFunc(b.storage.dirs, func(d *logDir) bool { return d.hasMoveEntry(p) })) {
		b.assignDirectory(p, in)
	}
}

// prepareDestination prepares a directory for a partition that is about to be in it: what its checkpoints and its manifest have to say.
func (s *storage) prepareDestination(d *logDir, p *partition.Partition, log *commitlog.Log) error {
	s.checkpointMu.Lock()
	defer s.checkpointMu.Unlock()
	offsets := partition.NotCheckpointed
	offsets[logStarts], offsets[highWatermarks], offsets[recoveryPoints] = log.Start(), p.HighWatermark(), log.End()
	d.unclaimed[p.Name] = offsets // others that write a checkpoint meanwhile keep them
	for c, o := range offsets {
		if o < 0 {
			continue
		}
		if err := d.writeCheckpointLocked(checkpointKind(c), s.partitions.All(), checkpointKind.savedOffsetLocked); err != nil {
			return err
		}
	}
	d.manifestMu.Lock()
	defer d.manifestMu.Unlock()
	return d.AddToManifest(map[moldau.TopicPartition]moldau.TopicID{p.Name: p.ID})
}

// addMoveEntry notes in the directory from that a partition is about to be in another.
func (s *storage) addMoveEntry(from *logDir, entry commitlog.Move) error {
	from.manifestMu.Lock()
	defer from.manifestMu.Unlock()
	moves := append(slices.Clone(from.moves), entry)
	if err := from.WriteMoves(moves); err != nil {
		return err
	}
	from.moves = moves
	return nil
}

// removeMoveEntry takes a move off the list of the directory that the partition has left, or stays in after all.
func (s *storage) removeMoveEntry(from *logDir, entry commitlog.Move) error {
	from.manifestMu.Lock()
	defer from.manifestMu.Unlock()
	moves := slices.DeleteFunc(slices.Clone(from.moves), func(m commitlog.Move) bool { return m == entry })
	if len(moves) == len(from.moves) {
		return nil
	}
	if err := from.WriteMoves(moves); err != nil {
		return err
	}
	from.moves = moves
	return nil
}

// rollBackMove takes back what was noted of a move that has failed, unless its copy is in place already: a start has to find that out.
func (s *storage) rollBackMove(from *logDir, entry commitlog.Move, to *logDir) error {
	if _, err := to.fs.Stat(to.PartitionDir(entry.Partition)); err == nil {
		return nil
	}
	err := s.removeMoveEntry(from, entry)
	to.manifestMu.Lock()
	defer to.manifestMu.Unlock()
	return errors.Join(err, to.RemoveFromManifest(entry.Partition))
}

// recoverMoves finds out where the partitions are that the last life was moving. Whose name is in the directory that it was moved
// to is there, else it never left. Where that directory is not here, nobody can tell, and the partition is offline.
func (s *storage) recoverMoves() error {
	for _, from := range s.dirs {
		for _, m := range slices.Clone(from.moves) {
			if m.To == from.id { // what is given up to where it is has not moved
				if err := s.removeMoveEntry(from, m); err != nil {
					return err
				}
				continue
			}
			i := slices.IndexFunc(s.dirs, func(d *logDir) bool { return d.id == m.To })
			if i < 0 {
				from.undecided[m.Partition] = m
				continue
			}
			to := s.dirs[i]
			found, inDestination := to.found[m.Partition]
			source, inSource := from.found[m.Partition]
			var err error
			switch {
			case inDestination && found.TopicID == m.TopicID: // the row stays until the metadata knows
				err = s.deleteMovedLog(from, m)
			case inSource && source.TopicID == m.TopicID:
				if to.listed[m.Partition] == m.TopicID {
					delete(to.listed, m.Partition)
					err = to.RemoveFromManifest(m.Partition)
				}
				if err == nil {
					err = s.removeMoveEntry(from, m)
				}
			}
			if err != nil {
				return fmt.Errorf("finish the move of %v from %s to %s: %w", m.Partition, from.path, to.path, err)
			}
		}
	}
	return nil
}

// deleteMovedLog removes the files of a partition that has moved away.
func (s *storage) deleteMovedLog(from *logDir, m commitlog.Move) error {
	found, exists := from.found[m.Partition]
	if from.listed[m.Partition] != m.TopicID && (!exists || found.TopicID != m.TopicID) {
		return nil
	}
	delete(from.found, m.Partition)
	delete(from.listed, m.Partition)
	renamed, err := from.DeletePartition(m.Partition, moldau.NewUUID(s.env.Rand))
	if renamed != "" {
		err = errors.Join(err, from.fs.RemoveAll(renamed))
	}
	return err
}
