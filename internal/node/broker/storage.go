package broker

import (
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/saturate"
	"github.com/moldau/moldau/internal/node/api"
	"github.com/moldau/moldau/internal/node/cluster"
	"github.com/moldau/moldau/internal/node/partition"
	"github.com/moldau/moldau/internal/store/commitlog"
	"github.com/moldau/moldau/internal/store/filecache"
	"github.com/moldau/moldau/internal/store/logdir"
)

// storage manages the log directories and the goroutines that open, close and remove logs in them.
type storage struct {
	env    env.Env
	logger *slog.Logger
	// partitions holds all partitions of the broker.
	partitions *partition.Table
	dirs       []*logDir // the directories that were opened
	// unopened lists the directories that failed to open, with the errors.
	unopened []api.LogDir

	files *filecache.Cache // shared by all logs
	pools commitlog.Pools  // shared by all logs
	// alarm wakes the directory monitor when a directory fails or a write finds the disk full.
	alarm chan struct{}
	// noSpaceRetries holds the jobs that failed because the disk was full.
	noSpaceRetries struct {
		sync.Mutex
		jobs []func()
	}

	// checkpointMu guards the checkpoints of all directories, both in memory and on disk.
	checkpointMu sync.Mutex

	initialReconcile sync.Once // runs after the first metadata delta
	recovery         recoveryTracker
	recovered        atomic.Bool // the directories no longer need to remember a machine crash

	stopping atomic.Bool
	running  sync.WaitGroup
}

// logDir is one log directory and its workers. All jobs for one topic name and partition go to the
// same worker, so the log of a recreated topic is opened only after the old log was removed.
type logDir struct {
	*logdir.Directory
	path  string
	home  *partition.Directory // the state shared with the directory's partitions
	fs    env.FS               // used for all I/O; an I/O failure takes the directory offline
	id    moldau.DirectoryID
	clean bool
	// formatted is true if an earlier run has used the directory.
	formatted bool
	// lastShutdown is how the previous run ended, if it was unclean. pendingLoads counts the logs
	// that are still loading, plus one until the first metadata delta has determined which logs
	// exist. loaded is set when the count reaches zero.
	lastShutdown commitlog.ShutdownKind
	pendingLoads atomic.Int64
	loaded       atomic.Bool
	opened       chan struct{} // closed when loaded is set
	// syncedAtStart is the list of synced topics found at startup, or nil if there was none.
	syncedAtStart map[moldau.TopicID]bool
	// The content of the checkpoint files is mirrored in Partition.Checkpointed, or in unclaimed
	// for partitions that are not registered yet. stale has one bit per checkpointKind whose file
	// may have an obsolete entry for the name, such as that of a deleted partition. These fields
	// are guarded by storage.checkpointMu.
	unclaimed        map[moldau.TopicPartition]partition.CheckpointedOffsets
	stale            map[moldau.TopicPartition]uint8
	checkpointFailed [partition.NumCheckpoints]bool // the last write failed, and that was logged
	// found holds the partition directories found at startup that no partition in the metadata has
	// claimed yet. listed holds the partitions that the manifest lists.
	found  map[moldau.TopicPartition]logdir.PartitionDir
	listed map[moldau.TopicPartition]moldau.TopicID
	// moves lists the partitions that moved from this directory to another, and is guarded by
	// manifestMu. undecided holds the moves whose outcome startup could not determine. futures
	// holds the unfinished future logs that the previous run left here.
	moves          []logdir.Move
	undecided      map[moldau.TopicPartition]logdir.Move
	futures        []logdir.PartitionDir
	partitionCount int // number of assigned partitions, for balancing new ones
	// manifestMu serializes the workers' changes to the manifest.
	manifestMu sync.Mutex

	volume  env.Volume // nil if the OS cannot sync a whole file system
	flusher *partition.Flusher
	workers []*worker
	// Only the directory monitor accesses these fields.
	failureHandled     bool
	lastEarlyRetention time.Time
}

// lostPower reports whether the previous run may have ended in a power loss or an operating system
// crash.
func (d *logDir) lostPower() bool {
	return d.formatted && !d.clean && d.lastShutdown != commitlog.ShutdownKilled
}

// openDir opens and locks a log directory. Its content is loaded later, after the clean shutdown
// marker has been removed, so that a crash during loading does not look like a clean shutdown
// (KAFKA-10471).
func (s *storage) openDir(path string) (*logDir, error) {
	d := &logDir{path: path, home: partition.NewDirectory(path), stale: make(map[moldau.TopicPartition]uint8)}
	d.opened = make(chan struct{})
	d.undecided = make(map[moldau.TopicPartition]logdir.Move)
	d.home.Create = func(p *partition.Partition) { d.workerOf(p.Name).add(task{create: p}) }
	d.fs = s.files.Wrap(env.Watch(s.env.FS, func(err error) { // shared by all logs in the directory
		d.home.Fail(err)
		s.wakeMonitor()
	}, func(error) { s.wakeMonitor() }))
	var err error
	if d.Directory, err = logdir.Open(d.fs, path); err != nil {
		return nil, err
	}
	_, d.formatted = d.Identity()
	d.pendingLoads.Store(1) // released after the first metadata delta
	d.volume, err = d.fs.OpenVolume(path)
	if err != nil && !errors.Is(err, errors.ErrUnsupported) {
		d.release()
		return nil, err
	}
	d.flusher = partition.NewFlusher(s.env, s.logger, d.volume)
	return d, nil
}

// release closes the directory and releases its lock. Errors are ignored, because process exit
// releases the lock too.
func (d *logDir) release() {
	if d.volume != nil {
		_ = d.volume.Close() // nothing was written through it
	}
	_ = d.Close()
}

// load reads the checkpoints, the move list, the synced topics and the partition directories.
func (d *logDir) load() (err error) {
	if err := d.loadCheckpoints(); err != nil {
		return err
	}
	if err := d.PurgeDeleted(); err != nil {
		return err
	}
	if d.futures, err = d.RemoveFutureLogs(); err != nil {
		return err
	}
	if d.moves, err = d.ReadMoves(); err != nil {
		return err
	}
	if d.syncedAtStart, err = d.ReadSyncedTopics(); err != nil {
		return err
	}
	parts, err := d.Partitions()
	if err != nil {
		return err
	}
	d.listed = d.ManifestPartitions()
	d.found = make(map[moldau.TopicPartition]logdir.PartitionDir, len(parts))
	for _, p := range parts {
		d.found[p.Partition] = p
	}
	return nil
}

// checkUnused returns an error if any directory holds logs. It is called when the metadata log is
// empty. A new cluster has no logs, so finding one means that the metadata log was lost.
func (s *storage) checkUnused() error {
	for _, d := range s.dirs {
		logs := maps.Clone(d.listed)
		for tp, found := range d.found {
			logs[tp] = found.TopicID
		}
		for tp := range logs {
			return fmt.Errorf("the metadata log is empty, but log directory %s holds the logs of %d partitions, such as %v: "+
				"the metadata was lost; restore %s, or set log.dirs to an empty directory", d.path, len(logs), tp, cluster.MetadataDir)
		}
	}
	return nil
}

// start starts the workers of every directory. They run until stop is called.
func (s *storage) start(threads int) {
	for _, d := range s.dirs {
		for range max(threads, 1) {
			w := &worker{wake: make(chan struct{}, 1), create: func(fresh []*partition.Partition) { s.createLogs(d, fresh) }}
			d.workers = append(d.workers, w)
			s.running.Add(1)
			s.env.Go("log directory", func() { // ends with stop
				defer s.running.Done()
				w.run()
			})
		}
	}
}

// stop waits for the queued jobs to finish. Logs that have not been opened yet are skipped.
func (s *storage) stop() {
	s.stopping.Store(true)
	for _, d := range s.dirs {
		for _, w := range d.workers {
			w.add(task{})
		}
	}
	s.running.Wait()
}

// locatePartition returns the directory of a partition, and whether the partition has a log there.
// It prefers the directory that holds the log, then the one that the metadata assigns, and then the
// one with the fewest partitions.
//
// It returns an error if the manifest lists a log that is missing, if the log's identity is
// corrupt, or if the log may be in an offline directory. Such a partition must go offline rather
// than restart empty. If the directory is known, it is returned with the error, so that its
// checkpoints keep the partition's entries.
func (s *storage) locatePartition(tp moldau.TopicPartition, id moldau.TopicID, assigned moldau.DirectoryID) (d *logDir, hasLog bool, err error) {
	var least *logDir
	for _, d := range s.dirs {
		found, ok := d.found[tp]
		delete(d.found, tp)
		if m, moving := d.undecided[tp]; moving && m.TopicID == id {
			return d, true, fmt.Errorf("the partition was being moved from log directory %s to the one with directory.id=%v, "+
				"which is missing: the location of its newest records is unknown; restore that directory", d.path, m.To)
		}
		if listed := d.listed[tp] == id; listed || ok && (found.Err != nil || found.TopicID == id) {
			d.partitionCount++
			return d, true, d.checkFound(found, ok, id)
		}
		if !ok && d.ManifestLost() && s.hasCheckpointedRecords(d, tp) {
			d.partitionCount++
			return d, true, d.recordLostPartition(tp, id)
		}
		if ok && !d.removeUnused(found) {
			if err := s.renameStray(d, found); err != nil {
				return nil, false, err
			}
		}
		if d.home.Failure() == nil && (least == nil || d.partitionCount < least.partitionCount) {
			least = d
		}
	}
	if assigned.IsZero() && len(s.unopened) == 0 && least != nil {
		least.partitionCount++
		return least, false, nil
	}
	return s.locateAssigned(assigned)
}

// locateAssigned returns the assigned directory of a partition that has no files in any online
// directory.
func (s *storage) locateAssigned(assigned moldau.DirectoryID) (d *logDir, hasLog bool, err error) {
	for _, d := range s.dirs {
		if d.id == assigned {
			d.partitionCount++
			return d, false, d.home.Failure()
		}
	}
	switch {
	case len(s.unopened) > 0:
		return nil, false, fmt.Errorf("the partition's files may be in log directory %s, which is offline: %w",
			s.unopened[0].Path, s.unopened[0].Failure)
	case assigned.IsZero():
		return nil, false, errors.New("no log directory is online")
	}
	return nil, false, fmt.Errorf("the partition's files are in the log directory with directory.id=%v, and log.dirs has "+
		"none with that id: restore the directory (its volume may not be mounted), or delete the topic", assigned)
}

// hasCheckpointedRecords reports whether a checkpoint of d has a positive offset for tp. The entry
// may belong to a deleted topic of the same name, since those are purged only before the name is
// written again. It therefore counts as evidence only if the manifest is lost.
func (s *storage) hasCheckpointedRecords(d *logDir, tp moldau.TopicPartition) bool {
	s.checkpointMu.Lock()
	defer s.checkpointMu.Unlock()
	for _, o := range d.unclaimed[tp] {
		if o > 0 {
			return true
		}
	}
	return false
}

// recordLostPartition adds a partition that was lost together with the manifest to the new
// manifest, so that the next startup also detects the loss. It returns the error that takes the
// partition offline.
func (d *logDir) recordLostPartition(tp moldau.TopicPartition, id moldau.TopicID) error {
	d.manifestMu.Lock()
	defer d.manifestMu.Unlock()
	err := fmt.Errorf("the checkpoints of log directory %s show that the partition had records, but its files "+
		"and the manifest are missing; restore the files, or delete the topic", d.path)
	return errors.Join(err, d.AddToManifest(map[moldau.TopicPartition]moldau.TopicID{tp: id}))
}

// checkFound verifies that a partition's directory exists and has the topic ID that the metadata
// expects. It accepts a directory without partition.metadata, because the manifest lists it: the
// file was lost, or a crash preceded its creation.
func (d *logDir) checkFound(found logdir.PartitionDir, ok bool, id moldau.TopicID) error {
	switch {
	case !ok:
		return fmt.Errorf("the partition's files are missing from log directory %s; restore them, or delete the topic", d.path)
	case found.Err != nil:
		return found.Err
	case found.TopicID != id && !found.TopicID.IsZero():
		return fmt.Errorf("partition.metadata in %s names topic id %v, but the manifest of %s lists the files with "+
			"topic id %v: restore the corrupt file, or delete the topic", found.Dir, found.TopicID, d.path, id)
	}
	return nil
}

// removeUnused removes an empty partition directory that a crash left before it was added to the
// manifest, and reports whether it did.
func (d *logDir) removeUnused(found logdir.PartitionDir) bool {
	return found.Err == nil && found.TopicID.IsZero() && d.fs.Remove(found.Dir) == nil // Remove fails unless it is empty
}

// renameStray renames the log of a topic that has the same name as a current topic but is unknown
// to the metadata. The broker never deletes such a log.
func (s *storage) renameStray(d *logDir, found logdir.PartitionDir) error {
	strayDir := fmt.Sprintf("%s.%s-stray", found.Dir, moldau.NewUUID(s.env.Rand))
	s.logger.Warn("renaming stray log of another topic with the same name",
		"directory", found.Dir, "topic_id", found.TopicID.String(), "renamed_to", strayDir)
	if err := d.fs.Rename(found.Dir, strayDir); err != nil {
		return err
	}
	return d.fs.SyncDir(d.path)
}

// warnUnknownPartitions logs the partition directories found at startup that the metadata does not
// know. They are not deleted. They may be left over from an interrupted topic deletion, but if
// metadata was lost they are the only copy of the data.
func (s *storage) warnUnknownPartitions() {
	for _, d := range s.dirs {
		for tp := range d.found {
			s.logger.Warn("found partitions that are not in the metadata; they are ignored and must be removed manually",
				"directory", d.path, "partitions", len(d.found), "example", tp.String())
			break
		}
	}
}

// pruneManifest removes the manifest entries of partitions that are neither in the metadata nor on
// disk. A crash between the two steps of a deletion leaves such entries, and they would otherwise
// be reported as missing forever.
func (s *storage) pruneManifest(d *logDir) {
	d.manifestMu.Lock()
	defer d.manifestMu.Unlock()
	listed := d.ManifestPartitions() // a new topic of the same name may have been added since startup
	var deleted []moldau.TopicPartition
	for tp, id := range d.listed {
		if _, exists := d.found[tp]; !exists && listed[tp] == id && s.partitions.Get(id, tp.Partition) == nil {
			deleted = append(deleted, tp)
			delete(d.listed, tp)
		}
	}
	if err := d.RemoveFromManifest(deleted...); err != nil {
		s.logger.Error("failed to remove deleted partitions from the manifest", "directory", d.path, "partitions", len(deleted), "error", err)
	}
}

// shrinkStartupMaps frees the memory that d.found and d.listed use for partitions that are now
// registered.
func (s *storage) shrinkStartupMaps(d *logDir) {
	found, listed := d.found, d.listed
	d.found, d.listed = make(map[moldau.TopicPartition]logdir.PartitionDir), make(map[moldau.TopicPartition]moldau.TopicID)
	maps.Copy(d.found, found) // copy, because deleting keys does not shrink a map
	for tp, id := range listed {
		if s.partitions.Get(id, tp.Partition) == nil {
			d.listed[tp] = id
		}
	}
}

// loadBatch holds the partitions with existing files that one metadata delta adds to one directory.
// Those that the manifest does not list yet are added to it in one write, before the first log is
// opened.
type loadBatch struct {
	partitions      []*partition.Partition
	unlisted        map[moldau.TopicPartition]moldau.TopicID
	mu              sync.Mutex
	manifestWritten bool
	err             error // result of the manifest write
}

func (a *loadBatch) add(d *logDir, p *partition.Partition) {
	a.partitions = append(a.partitions, p)
	if d.listed[p.Name] != p.ID {
		a.unlisted[p.Name] = p.ID
	}
}

// ensureInManifest adds the batch's unlisted partitions to the manifest, once. Otherwise a
// partition that later loses its files would look like one that never had any.
func (d *logDir) ensureInManifest(a *loadBatch) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.manifestWritten {
		return a.err
	}
	d.manifestMu.Lock()
	defer d.manifestMu.Unlock()
	for _, p := range a.partitions {
		if p.IsGone() { // deleted meanwhile; its files may already be removed
			delete(a.unlisted, p.Name)
		}
	}
	err := d.AddToManifest(a.unlisted)
	if env.NoSpace(err) {
		return err // the caller retries
	}
	a.manifestWritten, a.err = true, err
	return a.err
}

// loadLogs opens the batch's logs in the background.
func (s *storage) loadLogs(d *logDir, a *loadBatch) {
	d.pendingLoads.Add(int64(len(a.partitions)))
	for _, p := range a.partitions {
		d.submit(p.Name, func() { s.loadLog(d, a, p, d.clean) })
	}
}

// loadLog opens p's log. If the disk is full, it schedules a retry. Any other error takes p
// offline.
func (s *storage) loadLog(d *logDir, a *loadBatch, p *partition.Partition, clean bool) {
	if p.IsGone() || s.stopping.Load() {
		s.finishLoad(d)
		return
	}
	err := d.ensureInManifest(a)
	if err == nil {
		err = s.openLog(d, p, clean)
	}
	if env.NoSpace(err) && d.home.Failure() == nil {
		s.retryOnNoSpace(d, p.Name, err, func() { s.loadLog(d, a, p, false) })
		return
	}
	if err != nil && !errors.Is(err, partition.ErrGone) {
		s.logger.Error("failed to open log; the partition is offline", "partition", p.Name.String(),
			"directory", d.path, "error", err)
		p.Fail(err)
	}
	s.finishLoad(d)
}

// finishLoad decrements d.pendingLoads and closes d.opened when it reaches zero.
func (s *storage) finishLoad(d *logDir) {
	if d.pendingLoads.Add(-1) == 0 && !s.stopping.Load() && !d.loaded.Swap(true) {
		close(d.opened)
	}
}

// logOptions returns the options for p's log in d.
func (s *storage) logOptions(d *logDir, p *partition.Partition) commitlog.Options {
	return commitlog.Options{
		FS: d.fs, Files: s.files, Pools: &s.pools, Now: s.env.Clock.Now, Dir: d.PartitionDir(p.Name), Partition: p.Name, TopicID: p.ID,
		Config: p.Settings().Log,
	}
}

// openLog opens one log and hands it to its partition.
func (s *storage) openLog(d *logDir, p *partition.Partition, clean bool) error {
	s.checkpointMu.Lock()
	saved := p.Checkpointed
	s.checkpointMu.Unlock()
	progress, finish := s.recovery.begin(d.path, p.Name)
	defer finish()
	o := s.logOptions(d, p)
	o.Clean, o.RecoveryPoint, o.RequireComplete, o.ShutdownKind = clean, max(saved[recoveryPoints], 0), true, d.lastShutdown
	o.LogStart, o.LogStartKnown, o.FirstDirty, o.Progress = max(saved[logStarts], 0), saved[logStarts] >= 0, max(saved[firstDirty], 0), progress
	log, err := commitlog.Open(o)
	if err != nil {
		return err
	}
	corruption := log.Corruption()
	if corruption != nil {
		s.logCorruption(p.Name.String(), corruption)
	} else {
		s.logRecoveryResult(p.Name.String(), d.path, log.Recovery())
	}
	if err := p.FinishLoading(log, max(saved[highWatermarks], 0)); err != nil {
		s.closeLog(p.Name, log)
		return err
	}
	return nil
}

// openFutureLog opens a future log of p at dir, within d. clean is false for a new future log, and
// true to reopen one that was just promoted.
func (s *storage) openFutureLog(d *logDir, p *partition.Partition, dir string, clean bool) (*commitlog.Log, error) {
	o := s.logOptions(d, p)
	o.Dir, o.Clean = dir, clean
	if clean {
		s.checkpointMu.Lock()
		saved := d.unclaimed[p.Name]
		o.LogStart, o.LogStartKnown, o.RecoveryPoint = saved[logStarts], true, saved[recoveryPoints]
		s.checkpointMu.Unlock()
	}
	return commitlog.Open(o)
}

// logRecoveryResult logs the files that recovery rebuilt and any truncation.
func (s *storage) logRecoveryResult(partition, directory string, r commitlog.Recovery) {
	for _, note := range r.Notes {
		s.logger.Info("rebuilt log file during recovery", "partition", partition, "directory", directory, "note", note)
	}
	if r.Reason == "" {
		return
	}
	message := "truncated log at a torn write"
	if r.DiscardedValidBatches {
		message = "truncated log after power loss; later unflushed batches were also discarded"
	}
	s.logger.Warn(message, "partition", partition, "directory", directory,
		"end", int64(r.TruncatedAt), "bytes", r.TruncatedBytes, "segments", r.SegmentsRemoved, "reason", r.Reason)
}

// logCorruption logs corruption that recovery must not repair by truncating.
func (s *storage) logCorruption(partition string, d *commitlog.Corruption) {
	s.logger.Error("log is corrupt; records before the corruption are served and appends are rejected", "partition", partition,
		"offset", int64(d.Offset), "file", d.File, "byte", d.Byte, "reason", d.Reason, "batches_after", d.HasLaterBatches,
		"remedy", "stop the broker and run: moldau log repair "+filepath.Dir(d.File))
}

func (s *storage) closeLog(tp moldau.TopicPartition, log *commitlog.Log) {
	if err := log.Close(); err != nil {
		s.logger.Error("failed to close log", "partition", tp.String(), "error", err)
	}
}

// deleteLog deletes a partition's log in the background. The directory is renamed immediately and
// removed after a delay, so that active readers can finish (L-52).
func (s *storage) deleteLog(p *partition.Partition) {
	log := p.MarkGone()
	d := s.dirOf(p.LogDir())
	if d == nil {
		return // the partition never had a directory
	}
	d.partitionCount--
	if d.home.Failure() != nil {
		return // leave a failed disk alone; the next startup reports the files as unknown
	}
	d.submit(p.Name, func() {
		if log != nil {
			log.Discard()
		}
		s.markStale(d, p.Name)
		s.removeFiles(d, p)
	})
}

// removeFiles renames the directory of a deleted partition and removes it after
// file.delete.delay.ms. If disk space is low it skips the delay, which is safe because active
// readers hold their files open.
func (s *storage) removeFiles(d *logDir, p *partition.Partition) {
	d.manifestMu.Lock()
	renamed, err := d.DeletePartition(p.Name, moldau.NewUUID(s.env.Rand))
	d.manifestMu.Unlock()
	if renamed != "" {
		delay := saturate.Millis(p.Settings().Log.FileDeleteDelayMs)
		if d.home.Space().Level >= partition.SpaceThrottled {
			delay = 0
		}
		s.env.Clock.AfterFunc(delay, func() { // after a shutdown, the next startup removes it
			d.submit(p.Name, func() { // on the worker, or thousands of removals would each block a thread
				if err := d.fs.RemoveAll(renamed); err != nil {
					s.logger.Error("failed to remove directory of deleted partition", "directory", renamed, "error", err)
				}
			})
		})
	}
	switch {
	case env.NoSpace(err) && !s.stopping.Load():
		s.retryOnNoSpace(d, p.Name, err, func() { s.removeFiles(d, p) })
	case err != nil:
		s.logger.Error("failed to rename directory of deleted partition", "partition", p.Name.String(), "error", err)
	}
}

// dirOf returns the logDir that corresponds to home, or nil if there is none.
func (s *storage) dirOf(home *partition.Directory) *logDir {
	for _, d := range s.dirs {
		if d.home == home {
			return d
		}
	}
	return nil
}

// describeDirs returns the state of all log directories for DescribeLogDirs.
func (b *Broker) describeDirs() []api.LogDir {
	all := make([]api.LogDir, len(b.storage.dirs))
	for i, d := range b.storage.dirs {
		all[i] = api.LogDir{Path: d.path, Total: -1, Free: -1, Failure: d.home.Failure(), Futures: b.moves.futureReplicas(d)}
		if total, free, err := d.fs.Space(d.path); err == nil {
			all[i].Total, all[i].Free = total, free
		}
	}
	return append(all, b.storage.unopened...)
}

// directoryIDs returns the IDs of the log directories that were opened.
func (s *storage) directoryIDs() []moldau.DirectoryID {
	ids := make([]moldau.DirectoryID, len(s.dirs))
	for i, d := range s.dirs {
		ids[i] = d.id
	}
	return ids
}
