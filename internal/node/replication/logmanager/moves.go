package logmanager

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
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/throttle"
	"github.com/moldau/moldau/internal/node/replication/partition"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/store/commitlog"
	"github.com/moldau/moldau/internal/store/logdir"
)

// moveQueue holds the pending moves of replicas between log directories. One goroutine
// executes them one at a time.
type moveQueue struct {
	mu struct {
		sync.Mutex
		all map[*partition.Partition]*move // at most one move per partition
	}
	wake env.Signal
}

// move is a request to move one replica to another log directory.
type move struct {
	partition   *partition.Partition
	to          *logDir
	cancelled   atomic.Bool
	future      atomic.Pointer[commitlog.Log] // the future log; nil until copying starts
	requestedAt time.Time
}

func newMoveQueue() *moveQueue {
	m := &moveQueue{wake: env.NewSignal()}
	m.mu.all = make(map[*partition.Partition]*move)
	return m
}

// MoveReplica schedules a move of p's log to the directory at path and returns without waiting for
// it. Naming the replica's current directory cancels a move in progress. p is nil for an unknown
// partition; the directory is validated first even then.
func (lm *Manager) MoveReplica(p *partition.Partition, path string) errcode.Code {
	i := slices.IndexFunc(lm.dirs, func(d *logDir) bool { return d.path == path })
	switch {
	case i < 0 && slices.ContainsFunc(lm.unopened, func(d DirInfo) bool { return d.Path == path }):
		return errcode.KafkaStorageError
	case i < 0:
		return errcode.LogDirNotFound
	case p == nil:
		return errcode.UnknownTopicOrPartition
	case p.Loading() || p.IsGone(): // gone: removed from this broker
		return errcode.ReplicaNotAvailable
	case !p.Online() || p.Corruption() != nil || lm.dirs[i].handle.Failure() != nil:
		return errcode.KafkaStorageError
	case len(logdir.FutureName(p.Name, ident.UUID{})) > logdir.FileNameMax:
		return errcode.InvalidTopicException
	// If p may have lost records in a machine crash that has not been dealt with yet, it would look
	// intact in a directory without that crash.
	case lm.moveHidesCrash(p, lm.dirs[i]):
		return errcode.ReplicaNotAvailable
	}
	lm.moves.enqueue(p, lm.dirs[i], lm.env.Clock.Now())
	return errcode.None
}

// enqueue sets the destination of p and cancels any move of p to a different one. The cancellation
// may come too late, so the new move is queued even if p is currently in the destination.
func (m *moveQueue) enqueue(p *partition.Partition, to *logDir, now time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	pending := m.mu.all[p]
	switch {
	case pending == nil && p.LogDir() == to.handle:
		return // it is there already
	case pending != nil && pending.to == to:
		return // it is on its way
	case pending != nil:
		pending.cancelled.Store(true)
	}
	m.mu.all[p] = &move{partition: p, to: to, requestedAt: now}
	m.wake.Notify()
}

// oldest returns the move that was requested first, or nil.
func (m *moveQueue) oldest() (first *move) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, mv := range m.mu.all {
		if first == nil || mv.requestedAt.Before(first.requestedAt) {
			first = mv
		}
	}
	return first
}

// remove dequeues a finished move, unless a newer move has replaced it.
func (m *moveQueue) remove(done *move) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.mu.all[done.partition] == done {
		delete(m.mu.all, done.partition)
	}
}

// futureReplicas returns the replicas that are being moved into d, for DescribeLogDirs.
func (m *moveQueue) futureReplicas(d *logDir) (list []FutureReplica) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, mv := range m.mu.all {
		log := mv.partition.Log()
		if mv.to != d || log == nil || mv.partition.LogDir() == d.handle {
			continue
		}
		f := FutureReplica{Partition: mv.partition.Name, Lag: int64(log.End() - log.Start())}
		if future := mv.future.Load(); future != nil {
			f.Size = future.Size()
			f.Lag = int64(max(log.End()-future.End(), 0))
		}
		list = append(list, f)
	}
	return list
}

// runMoveLoop executes queued moves until ctx is done.
func (lm *Manager) runMoveLoop(ctx context.Context) {
	lm.resumeMoves(ctx)
	for {
		m := lm.moves.oldest()
		if m == nil {
			select {
			case <-ctx.Done():
				return
			case <-lm.moves.wake:
			}
			continue
		}
		if m.partition.LogDir() == m.to.handle { // the move that this one replaced was cancelled in time
			lm.moves.remove(m)
			continue
		}
		err := lm.executeMove(ctx, m)
		if ctx.Err() != nil {
			return // the next startup resumes the move
		}
		lm.moves.remove(m)
		switch {
		case errors.Is(err, errCancelled):
			lm.logger.Info("replica move cancelled", "partition", m.partition.Name.String(), "to", m.to.path)
		case err != nil:
			// The replica usually stays where it is. After a failure past the rename, it is offline,
			// and the next startup finds it in the destination.
			lm.logger.Error("replica move failed",
				"partition", m.partition.Name.String(), "to", m.to.path, "error", err)
		default:
			lm.logger.Info("moved replica to another log directory",
				"partition", m.partition.Name.String(), "to", m.to.path)
		}
	}
}

// resumeMoves restarts the moves that the previous run left unfinished.
func (lm *Manager) resumeMoves(ctx context.Context) {
	for _, d := range lm.dirs {
		for _, f := range d.futures { // the future logs that were on disk at startup
			if p := lm.partitions.Get(f.TopicID, f.Partition.Partition); p != nil {
				select {
				case <-p.Loaded():
					// This replaces any move of p that was requested since the startup. If it is
					// refused, as for an offline replica, p stays where it is.
					lm.MoveReplica(p, d.path)
				case <-ctx.Done():
					return
				}
			}
		}
	}
}

var errCancelled = errors.New("the move was cancelled")

const (
	copyBytes     = 1 << 20  // bytes copied per step
	flushBytes    = 64 << 20 // bytes copied between flushes of the future log
	caughtUpBytes = 64 << 10 // below this lag, the rest is copied with appends blocked
)

// executeMove copies the log to a future log while appends continue. It then blocks appends, copies
// the remainder and replaces the log with the future log.
func (lm *Manager) executeMove(ctx context.Context, m *move) (err error) {
	if err := lm.ensureLogFiles(ctx, m); err != nil {
		return err
	}
	if err := lm.awaitPreviousMove(ctx, m); err != nil {
		return err
	}
	from := lm.dirOf(m.partition.LogDir())
	dir := filepath.Join(m.to.path, logdir.FutureName(m.partition.Name, ident.NewUUID(lm.env.Rand)))
	// Only a log that has been flushed and closed is clean, so that it opens without recovery.
	future, err := lm.openFutureLog(m.to, m.partition, dir, false /* clean */)
	if err != nil {
		return fmt.Errorf("create future log: %w", errors.Join(err, m.to.fs.RemoveAll(dir)))
	}
	m.future.Store(future)
	if err = lm.catchUpFutureLog(ctx, m, future); err == nil {
		err = lm.promoteFutureLog(m, from, future, dir)
	}
	if err != nil {
		err = errors.Join(err, future.Close())
		// At a shutdown the future log stays, so that the next startup restarts the move. That
		// startup deletes it and copies from the beginning.
		if _, statErr := m.to.fs.Stat(dir); statErr == nil && ctx.Err() == nil {
			err = errors.Join(err, m.to.fs.RemoveAll(dir))
		}
	}
	return err
}

// ensureLogFiles creates the files of a replica that was never written, because a replica without
// files cannot be moved.
func (lm *Manager) ensureLogFiles(ctx context.Context, m *move) error {
	for log := m.partition.Log(); log != nil && log.NeedsCreate(); log = m.partition.Log() {
		select {
		case <-m.partition.Writable(): // starts the creation
		case <-ctx.Done():
			return ctx.Err()
		}
		if err := env.Sleep(ctx, lm.env.Clock, 10*time.Millisecond); err != nil {
			return err
		}
	}
	return nil
}

// awaitPreviousMove waits until an earlier move of the replica is fully cleaned up. A directory's
// move list is a file that records the replicas that have left it, until the metadata does. The
// entry of that move must be gone, because startup could not tell which of two entries is newer.
// Its old files must be gone too, because this move may return to that directory.
func (lm *Manager) awaitPreviousMove(ctx context.Context, m *move) error {
	for backoff := time.Millisecond; ; backoff = min(2*backoff, time.Second) {
		if m.cancelled.Load() || m.partition.IsGone() {
			return errCancelled
		}
		listed := slices.ContainsFunc(lm.dirs, func(d *logDir) bool { return d.hasMoveEntry(m.partition) })
		_, err := m.to.fs.Stat(m.to.PartitionDir(m.partition.Name))
		switch {
		case err != nil && !errors.Is(err, fs.ErrNotExist):
			return err
		case err != nil && !listed: // the old files are gone too
			return nil
		case listed && backoff == time.Second: // retry the metadata update
			lm.assignDirectory(m.partition, lm.dirOf(m.partition.LogDir()))
		}
		if err := env.Sleep(ctx, lm.env.Clock, backoff); err != nil {
			return err
		}
	}
}

// catchUpFutureLog copies the log to future at the throttled rate until future has nearly caught
// up.
func (lm *Manager) catchUpFutureLog(ctx context.Context, m *move, future *commitlog.Log) error {
	unsynced := 0
	var limiter throttle.Limiter
	rateReadAt := time.Time{}
	for {
		log := m.partition.Log()
		switch {
		case m.cancelled.Load() || m.partition.IsGone():
			return errCancelled
		case log == nil:
			return partition.ErrOffline
		}
		// Short pauses let a cancellation or a new rate take effect. Resolving the config is expensive.
		now := lm.env.Clock.Now()
		if now.Sub(rateReadAt) >= time.Second {
			limiter.SetRate(max(lm.broker.liveConfig().MoveBytesPerSecond, 1))
			rateReadAt = now
		}
		delay := limiter.Delay(now)
		if err := env.Sleep(ctx, lm.env.Clock, min(delay, time.Second)); err != nil {
			return err
		}
		if delay > time.Second {
			continue
		}
		n, err := future.CopyFrom(log, copyBytes)
		limiter.Record(lm.env.Clock.Now(), n)
		// A transient error is a lack of disk space or of file descriptors.
		if err != nil && !commitlog.IsTransient(err) {
			return err
		}
		if m.to.volume != nil { // the copy proceeds at the pace of the disk
			future.WriteBack(m.to.volume, int64(n)+commitlog.WritebackBytes)
		}
		unsynced += n
		isCaughtUp := err == nil && n < caughtUpBytes
		if unsynced >= flushBytes || isCaughtUp {
			unsynced = 0
			if _, err := future.Flush(); err != nil && !commitlog.IsTransient(err) {
				return err
			}
		}
		if isCaughtUp {
			return nil
		}
		if err != nil { // wait for disk space
			if err := env.Sleep(ctx, lm.env.Clock, time.Second); err != nil {
				return err
			}
		}
	}
}

// promoteFutureLog replaces the current log with the future log. The commit point is the rename of
// the future log's directory: after a failure before it the partition is in the source, and after
// it in the destination (see logdir.Move). If a log directory fails meanwhile, the partition
// still ends up in exactly one of the two (KAFKA-16297).
func (lm *Manager) promoteFutureLog(m *move, from *logDir, future *commitlog.Log, dir string) error {
	p := m.partition
	entry := logdir.Move{Partition: p.Name, TopicID: p.ID, To: m.to.id}
	replaced := make(chan struct{})
	prepare := func(old *commitlog.Log) error {
		if m.cancelled.Load() {
			return errCancelled
		}
		for n := 1; n > 0; { // until nothing is left to copy
			var err error
			if n, err = future.CopyFrom(old, copyBytes); err != nil {
				return err
			}
		}
		// This adds the log start offset, the leader epochs and the producer state, and flushes.
		if err := future.FinishCopy(old); err != nil {
			return err
		}
		if err := future.Close(); err != nil {
			return err
		}
		err := lm.addMoveEntry(from, entry) // first: a manifest entry without files would look like data loss
		if err == nil {
			err = lm.prepareDestination(m.to, p, old)
		}
		if err == nil {
			err = from.handle.Failure()
		}
		return err
	}
	isRenamed := false
	finish := func(old *commitlog.Log) (*commitlog.Log, error) {
		err := m.to.fs.Rename(dir, m.to.PartitionDir(p.Name))
		if err == nil {
			isRenamed = true
			err = m.to.fs.SyncDir(m.to.path)
		}
		if err != nil {
			return nil, err
		}
		// Queue the removal now, ahead of any job for a new partition of the same name in this
		// directory.
		from.submit(p.Name, func() {
			<-replaced // a flush or read that finds the current log closed takes the partition offline
			old.Discard()
			lm.removeFiles(from, p.Name, deleteDelay(p))
		})
		return lm.openFutureLog(m.to, p, m.to.PartitionDir(p.Name), true /* clean */)
	}
	// Move calls prepare and then finish, with appends blocked.
	err := p.Move(m.to.handle, m.to.flusher, prepare, finish)
	close(replaced)
	// p takes over the checkpoint entries in the destination, or they are obsolete after a failure.
	lm.claimCheckpoints(m.to, p, err == nil /* hasLog */)
	if err != nil {
		if !isRenamed { // otherwise the next startup needs the entries to find the partition
			err = errors.Join(err, lm.rollBackMove(from, entry, m.to))
		}
		return fmt.Errorf("promote future log: %w", err)
	}
	lm.markStale(from, p.Name) // its checkpoint entries in the source are obsolete
	lm.assignDirectory(p, m.to)
	return nil
}

// assignDirectory records p's log directory in the metadata. It then removes the move list entries
// that recorded the location until now.
func (lm *Manager) assignDirectory(p *partition.Partition, to *logDir) {
	lm.broker.controller.AssignDirectory(p.ID, p.Name.Partition, to.id, func(err error) {
		if err != nil {
			lm.logger.Error("failed to record replica move in the metadata; the next startup will record it",
				"partition", p.Name.String(),
				"to", to.path, "error", err)
			return
		}
		for _, from := range lm.dirs {
			if !from.hasMoveEntry(p) {
				continue
			}
			from.submit(p.Name, func() {
				err := lm.removeMoveEntry(from, logdir.Move{Partition: p.Name, TopicID: p.ID, To: to.id})
				if err != nil {
					lm.logger.Error("failed to remove completed move from the move list; "+
						"the next startup will remove it", "directory", from.path, "error", err)
				}
			})
		}
	})
}

// hasMoveEntry reports whether d's move list records that p moved to another directory.
func (d *logDir) hasMoveEntry(p *partition.Partition) bool {
	d.manifestMu.Lock()
	defer d.manifestMu.Unlock()
	return slices.ContainsFunc(d.moves, func(m logdir.Move) bool { return m.Partition == p.Name && m.TopicID == p.ID })
}

// maybeAssignDirectory records the directory in which p's files were found, if the metadata names
// another one or a move list still has an entry for p.
func (lm *Manager) maybeAssignDirectory(p *partition.Partition, in *logDir, assigned ident.DirectoryID) {
	if len(lm.config.LogDirs) <= 1 {
		return
	}
	listsMove := func(d *logDir) bool { return d.hasMoveEntry(p) }
	if assigned != in.id || slices.ContainsFunc(lm.dirs, listsMove) {
		lm.assignDirectory(p, in)
	}
}

// prepareDestination writes p's checkpoint entries and manifest entry in d before p moves there.
// The manifest is the file that lists a directory's partitions.
func (lm *Manager) prepareDestination(d *logDir, p *partition.Partition, log *commitlog.Log) error {
	if err := d.journalWriter.Journal.Forget(p.JournalID()); err != nil { // p may have been there before
		return err
	}
	lm.checkpointMu.Lock()
	defer lm.checkpointMu.Unlock()
	offsets := partition.NotCheckpointed
	offsets[logStarts] = log.Start()
	offsets[highWatermarks] = p.HighWatermark()
	offsets[recoveryPoints] = log.End()
	// p is not in d yet. Every write of d's checkpoints, also a concurrent one, includes the
	// entries in unclaimed until a partition takes them over.
	d.unclaimed[p.Name] = offsets
	for c, o := range offsets {
		if o < 0 {
			continue
		}
		// This adds p's entry from unclaimed. The other partitions keep the offsets that the file
		// has.
		err := d.writeCheckpointLocked(checkpointKind(c), lm.partitions.All(), checkpointKind.savedOffsetLocked)
		if err != nil {
			return err
		}
	}
	d.manifestMu.Lock()
	defer d.manifestMu.Unlock()
	return d.AddToManifest(map[moldau.TopicPartition]ident.TopicID{p.Name: p.ID})
}

// addMoveEntry durably records in the source directory that a partition is about to move.
func (lm *Manager) addMoveEntry(from *logDir, entry logdir.Move) error {
	from.manifestMu.Lock()
	defer from.manifestMu.Unlock()
	moves := append(slices.Clone(from.moves), entry)
	if err := from.WriteMoves(moves); err != nil {
		return err
	}
	from.moves = moves
	return nil
}

// removeMoveEntry removes a completed or aborted move from the source directory's move list.
func (lm *Manager) removeMoveEntry(from *logDir, entry logdir.Move) error {
	from.manifestMu.Lock()
	defer from.manifestMu.Unlock()
	moves := slices.DeleteFunc(slices.Clone(from.moves), func(m logdir.Move) bool { return m == entry })
	if len(moves) == len(from.moves) {
		return nil
	}
	if err := from.WriteMoves(moves); err != nil {
		return err
	}
	from.moves = moves
	return nil
}

// rollBackMove removes the move list entry and the manifest entry of a failed move. If the rename
// of the future log has taken effect despite its error, it leaves both for the next startup to
// resolve.
func (lm *Manager) rollBackMove(from *logDir, entry logdir.Move, to *logDir) error {
	if _, err := to.fs.Stat(to.PartitionDir(entry.Partition)); err == nil {
		return nil
	}
	err := lm.removeMoveEntry(from, entry)
	to.manifestMu.Lock()
	defer to.manifestMu.Unlock()
	return errors.Join(err, to.RemoveFromManifest(entry.Partition))
}

// recoverMoves resolves the moves that the previous run had recorded. If the destination has the
// partition's directory, the move completed; otherwise the partition is still in the source. If the
// destination is unavailable, the outcome is unknown and the partition stays offline. A directory's
// found map has the partitions that are on disk, and listed has those in its manifest.
func (lm *Manager) recoverMoves() error {
	for _, from := range lm.dirs {
		for _, m := range slices.Clone(from.moves) {
			if m.To == from.id { // a move to the same directory is a no-op
				if err := lm.removeMoveEntry(from, m); err != nil {
					return err
				}
				continue
			}
			i := slices.IndexFunc(lm.dirs, func(d *logDir) bool { return d.id == m.To })
			if i < 0 {
				from.undecided[m.Partition] = m
				continue
			}
			to := lm.dirs[i]
			found, inDestination := to.found[m.Partition]
			source, inSource := from.found[m.Partition]
			var err error
			switch {
			case inDestination && found.TopicID == m.TopicID: // keep the entry until the metadata is updated
				err = lm.deleteMovedLog(from, m)
			case inSource && source.TopicID == m.TopicID:
				if to.listed[m.Partition] == m.TopicID {
					delete(to.listed, m.Partition)
					err = to.RemoveFromManifest(m.Partition)
				}
				if err == nil {
					err = lm.removeMoveEntry(from, m)
				}
			}
			if err != nil {
				return fmt.Errorf("finish the move of %v from %s to %s: %w", m.Partition, from.path, to.path, err)
			}
		}
	}
	return nil
}

// deleteMovedLog removes the source files of a partition that has moved to another directory.
func (lm *Manager) deleteMovedLog(from *logDir, m logdir.Move) error {
	found, exists := from.found[m.Partition]
	isListed := from.listed[m.Partition] == m.TopicID
	isOnDisk := exists && found.TopicID == m.TopicID
	if !isListed && !isOnDisk {
		return nil
	}
	delete(from.found, m.Partition)
	delete(from.listed, m.Partition)
	renamed, err := from.DeletePartition(m.Partition, ident.NewUUID(lm.env.Rand))
	if renamed != "" {
		err = errors.Join(err, from.fs.RemoveAll(renamed))
	}
	return err
}
