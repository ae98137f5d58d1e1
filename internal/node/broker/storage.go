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
	"github.com/moldau/moldau/internal/node/partition"
	"github.com/moldau/moldau/internal/store/commitlog"
	"github.com/moldau/moldau/internal/store/filecache"
)

// storage is the log directories and the goroutines that open, close and remove logs in them.
type storage struct {
	env    env.Env
	logger *slog.Logger
	// partitions is all of the broker.
	partitions *partition.Table
	dirs       []*logDir // those that could be opened
	// unopened are the others, with the reasons.
	unopened []api.LogDir

	files *filecache.Cache // of all logs
	pools commitlog.Pools  // likewise
	// alarm has the watch over the directories look at them at once: one has failed, or found no space.
	alarm chan struct{}
	// noSpaceRetries is the jobs that found no space.
	noSpaceRetries struct {
		sync.Mutex
		jobs []func()
	}

	// checkpointMu guards the checkpoints of all directories, in memory and in the files.
	checkpointMu sync.Mutex

	initialReconcile sync.Once // at the metadata
	recovery         recoveryTracker
	recovered        atomic.Bool // the directories no longer need to remember a machine crash

	stopping atomic.Bool
	running  sync.WaitGroup
}

// logDir is one log directory and its workers. What concerns one partition goes to one worker, so that the log of a
// topic that is made again is opened after that of its namesake was removed.
type logDir struct {
	*commitlog.Directory
	path  string
	home  *partition.Directory // as its partitions see it
	fs    env.FS               // through which all goes: its failures take home offline
	id    moldau.DirectoryID
	clean bool
	// formatted says that there was a life before.
	formatted bool
	// lastShutdown is how the last life ended where that was not clean; unsettled counts the logs that are still to be recovered from it,
	// and the look at the metadata that says which there are; settled, that there are none.
	lastShutdown commitlog.ShutdownKind
	pendingLoads atomic.Int64
	loaded       atomic.Bool
	opened       chan struct{} // closed when settled is set
	// syncedAtStart is the list of synced topics that the start found; nil if there was none.
	syncedAtStart map[moldau.TopicID]bool
	// What the checkpoint files hold stands in the partitions (Partition.Checkpointed), and of those that have not come yet in
	// unclaimed; stale has a bit for each file that may tell of somebody else, such as a partition that was deleted. All guarded
	// by storage.checkpoints.
	unclaimed        map[moldau.TopicPartition]partition.CheckpointedOffsets
	stale            map[moldau.TopicPartition]uint8
	checkpointFailed [partition.NumCheckpoints]bool // told
	// found is the partitions on disk at start that no partition of the metadata has claimed yet; listed is what the
	// manifest says should be there.
	found  map[moldau.TopicPartition]commitlog.PartitionDir
	listed map[moldau.TopicPartition]moldau.TopicID
	// moves are the partitions that the directory has given up to another; guarded by manifest. undecided are those of them of which
	// this start cannot tell where they are; futures, the copies that the last life was making here.
	moves          []commitlog.Move
	undecided      map[moldau.TopicPartition]commitlog.Move
	futures        []commitlog.PartitionDir
	partitionCount int // partitions assigned, to spread new ones
	// manifestMu guards changes of the manifest, which workers make.
	manifestMu sync.Mutex

	volume  env.Volume // nil: the system cannot sync one
	flusher *partition.Flusher
	workers []*worker
	// The watch's own: whether its partitions were told of its failure, and when retention was asked for early.
	failureHandled     bool
	lastEarlyRetention time.Time
}

// lostPower reports whether the last life ended with the operating system, or may have.
func (d *logDir) lostPower() bool {
	return d.formatted && !d.clean && d.lastShutdown != commitlog.ShutdownKilled
}

// openDir takes a directory for this broker. What it holds is read only after its clean marker was taken away: a crash
// while loading must not look like a clean stop (KAFKA-10471).
func (s *storage) openDir(path string) (*logDir, error) {
	d := &logDir{path: path, home: partition.NewDirectory(path), stale: make(map[moldau.TopicPartition]uint8)}
	d.opened = make(chan struct{})
	d.undecided = make(map[moldau.TopicPartition]commitlog.Move)
	d.home.Create = func(p *partition.Partition) { d.workerOf(p.Name).add(task{create: p}) }
	d.fs = s.files.Wrap(env.Watch(s.env.FS, func(err error) { // one for all its logs
		d.home.Fail(err)
		s.wakeMonitor()
	}, func(error) { s.wakeMonitor() }))
	var err error
	if d.Directory, err = commitlog.OpenDirectory(d.fs, path); err != nil {
		return nil, err
	}
	_, d.formatted = d.Identity()
	d.pendingLoads.Store(1) // until the metadata was looked at
	d.volume, err = d.fs.OpenVolume(path)
	if err != nil && !errors.Is(err, errors.ErrUnsupported) {
		d.release()
		return nil, err
	}
	d.flusher = partition.NewFlusher(s.env, s.logger, d.volume)
	return d, nil
}

// release gives the directory back. Its lock would go with the end of the process too.
func (d *logDir) release() {
	if d.volume != nil {
		_ = d.volume.Close() // nothing was written through it
	}
	_ = d.Close()
}

// load reads the checkpoints and what partitions there are.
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
	d.found = make(map[moldau.TopicPartition]commitlog.PartitionDir, len(parts))
	for _, p := range parts {
		d.found[p.Partition] = p
	}
	return nil
}

// checkUnused returns an error where a directory holds logs. It is for a start without metadata: a cluster that begins has
// none, so the metadata log was lost.
func (s *storage) checkUnused() error {
	for _, d := range s.dirs {
		logs := maps.Clone(d.listed)
		for tp, found := range d.found {
			logs[tp] = found.TopicID
		}
		for tp := range logs {
			return fmt.Errorf("the metadata log is empty, but log directory %s holds the logs of %d partitions, such as %v: "+
				"the metadata was lost; restore %s, or set log.dirs to an empty directory", d.path, len(logs), tp, metadataDir)
		}
	}
	return nil
}

// start runs the workers of every directory until stop.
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

// stop lets the jobs that are queued finish; logs that are not open by now stay closed.
func (s *storage) stop() {
	s.stopping.Store(true)
	for _, d := range s.dirs {
		for _, w := range d.workers {
			w.add(task{})
		}
	}
	s.running.Wait()
}

// locatePartition finds the directory of a partition: where its log is, which held tells, else the one that the metadata has assigned,
// and where that leaves it open, the one with the fewest. A log that the manifest lists and that is not there, whose identity is
// damaged, or that is or may be in a directory that is not online, is an error: it is offline, never empty. Such an error comes
// with the directory, whose checkpoints go on telling of the log, if that is known.
func (s *storage) locatePartition(tp moldau.TopicPartition, id moldau.TopicID, assigned moldau.DirectoryID) (d *logDir, hasLog bool, err error) {
	var least *logDir
	for _, d := range s.dirs {
		found, ok := d.found[tp]
		delete(d.found, tp)
		if m, moving := d.undecided[tp]; moving && m.TopicID == id {
			return d, true, fmt.Errorf("the partition was being moved from log directory %s to the one with directory.id=%v, which is not here: "+
				"without it nobody can tell where its newest records are; bring it back", d.path, m.To)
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

// locateAssigned finds the directory of a partition that has no files in any that is online.
func (s *storage) locateAssigned(assigned moldau.DirectoryID) (d *logDir, hasLog bool, err error) {
	for _, d := range s.dirs {
		if d.id == assigned {
			d.partitionCount++
			return d, false, d.home.Failure()
		}
	}
	switch {
	case len(s.unopened) > 0:
		return nil, false, fmt.Errorf("the partition's files are in log directory %s, as far as can be told, and that is offline: %w",
			s.unopened[0].Path, s.unopened[0].Failure)
	case assigned.IsZero():
		return nil, false, errors.New("no log directory is online")
	}
	return nil, false, fmt.Errorf("the partition's files are in the log directory with directory.id=%v, and log.dirs has none with that id: "+
		"bring it back (its volume may not be mounted), or delete the topic", assigned)
}

// hasCheckpointedRecords reports whether a checkpoint tells of records of tp. Rows of a deleted namesake may too; they go before its name is used
// again, so that they count only where the manifest is lost.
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

// recordLostPartition lists a partition that was lost together with the manifest, so that the next start misses it too, and returns why it
// is offline.
func (d *logDir) recordLostPartition(tp moldau.TopicPartition, id moldau.TopicID) error {
	d.manifestMu.Lock()
	defer d.manifestMu.Unlock()
	err := fmt.Errorf("the checkpoints of log directory %s tell of records of the partition, and its files are gone, as is the manifest; "+
		"bring them back, or delete the topic", d.path)
	return errors.Join(err, d.AddToManifest(map[moldau.TopicPartition]moldau.TopicID{tp: id}))
}

// checkFound compares what is on disk of a partition, if anything is, with the topic id that the metadata has. A directory
// without partition.metadata is believed: a crash came before the file, or the file was lost, and the manifest lists it.
func (d *logDir) checkFound(found commitlog.PartitionDir, ok bool, id moldau.TopicID) error {
	switch {
	case !ok:
		return fmt.Errorf("log directory %s had the partition's files and they are gone; bring them back, or delete the topic", d.path)
	case found.Err != nil:
		return found.Err
	case found.TopicID != id && !found.TopicID.IsZero():
		return fmt.Errorf("partition.metadata in %s names topic id %v, but the manifest of %s lists the files with topic id %v: "+
			"restore the file that is damaged, or delete the topic", found.Dir, found.TopicID, d.path, id)
	}
	return nil
}

// removeUnused removes a directory that a crash has left without files before it was listed.
func (d *logDir) removeUnused(found commitlog.PartitionDir) bool {
	return found.Err == nil && found.TopicID.IsZero() && d.fs.Remove(found.Dir) == nil // which fails where there are files
}

// renameStray renames the log of a namesake that the metadata does not know any more. It is not ours to delete.
func (s *storage) renameStray(d *logDir, found commitlog.PartitionDir) error {
	strayDir := fmt.Sprintf("%s.%s-stray", found.Dir, moldau.NewUUID(s.env.Rand))
	s.logger.Warn("a directory holds the log of another topic of the same name; it is set aside",
		"directory", found.Dir, "topic id", found.TopicID.String(), "now", strayDir)
	if err := d.fs.Rename(found.Dir, strayDir); err != nil {
		return err
	}
	return d.fs.SyncDir(d.path)
}

// warnUnknownPartitions logs what is on disk at the start and unknown to the metadata. It is left alone: of a topic whose deletion a
// crash has cut short it is rubbish, but where metadata was lost it is all that is left.
func (s *storage) warnUnknownPartitions() {
	for _, d := range s.dirs {
		for tp := range d.found {
			s.logger.Warn("a log directory holds partitions that the metadata does not know; they are left alone, to be removed by hand",
				"directory", d.path, "partitions", len(d.found), "such as", tp.String())
			break
		}
	}
}

// pruneManifest takes those partitions off the list of d that neither the metadata nor the disk has: a crash came between the two
// halves of their deletion, and they would be missed for ever.
func (s *storage) pruneManifest(d *logDir) {
	d.manifestMu.Lock()
	defer d.manifestMu.Unlock()
	listed := d.ManifestPartitions() // a namesake may have been enlisted meanwhile
	var deleted []moldau.TopicPartition
	for tp, id := range d.listed {
		if _, exists := d.found[tp]; !exists && listed[tp] == id && s.partitions.Get(id, tp.Partition) == nil {
			deleted = append(deleted, tp)
			delete(d.listed, tp)
		}
	}
	if err := d.RemoveFromManifest(deleted...); err != nil {
		s.logger.Error("deleted partitions could not be taken off the manifest", "directory", d.path, "partitions", len(deleted), "error", err)
	}
}

// shrinkStartupMaps gives back the memory of what the start found of partitions that are here by now.
func (s *storage) shrinkStartupMaps(d *logDir) {
	found, listed := d.found, d.listed
	d.found, d.listed = make(map[moldau.TopicPartition]commitlog.PartitionDir), make(map[moldau.TopicPartition]moldau.TopicID)
	maps.Copy(d.found, found) // the others were taken out one by one, and a map does not shrink
	for tp, id := range listed {
		if s.partitions.Get(id, tp.Partition) == nil {
			d.listed[tp] = id
		}
	}
}

// loadBatch is the partitions with files that one change brings to one directory. Those that it does not list yet are enlisted
// together before the first of them is opened.
type loadBatch struct {
	partitions      []*partition.Partition
	unlisted        map[moldau.TopicPartition]moldau.TopicID
	mu              sync.Mutex
	manifestWritten bool
	err             error // once it is enlisted
}

func (a *loadBatch) add(d *logDir, p *partition.Partition) {
	a.partitions = append(a.partitions, p)
	if d.listed[p.Name] != p.ID {
		a.unlisted[p.Name] = p.ID
	}
}

// ensureInManifest notes those that came with files and are not listed: one that loses its files must not look like one that never
// had any.
func (d *logDir) ensureInManifest(a *loadBatch) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.manifestWritten {
		return a.err
	}
	d.manifestMu.Lock()
	defer d.manifestMu.Unlock()
	for _, p := range a.partitions {
		if p.IsGone() { // deleted meanwhile; its removal may have come
			delete(a.unlisted, p.Name)
		}
	}
	err := d.AddToManifest(a.unlisted)
	if env.NoSpace(err) {
		return err // it is tried again
	}
	a.manifestWritten, a.err = true, err
	return a.err
}

// loadLogs opens logs in the background.
func (s *storage) loadLogs(d *logDir, a *loadBatch) {
	d.pendingLoads.Add(int64(len(a.partitions)))
	for _, p := range a.partitions {
		d.submit(p.Name, func() { s.loadLog(d, a, p, d.clean) })
	}
}

// loadLog opens the log of p, and tries again later where there is no space for what that needs.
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
		s.logger.Error("a partition's log cannot be opened; the partition is offline", "partition", p.Name.String(),
			"directory", d.path, "error", err)
		p.Fail(err)
	}
	s.finishLoad(d)
}

// finishLoad counts a log that was opened, and closes d.opened after the last one.
func (s *storage) finishLoad(d *logDir) {
	if d.pendingLoads.Add(-1) == 0 && !s.stopping.Load() && !d.loaded.Swap(true) {
		close(d.opened)
	}
}

// logOptions say which log is that of p, which is placed in d.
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

// openFutureLog opens a log of p in a directory of d that is not its own yet, or has just become so: a copy.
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

// logRecoveryResult tells what a recovery had to build anew or to cut.
func (s *storage) logRecoveryResult(partition, directory string, r commitlog.Recovery) {
	for _, note := range r.Notes {
		s.logger.Info("a file of a log was built anew", "partition", partition, "directory", directory, "note", note)
	}
	if r.Reason == "" {
		return
	}
	message := "a log was cut where a write was torn"
	if r.DiscardedValidBatches {
		message = "a log was cut where a power loss took a write that was not synced; those behind it, as little promised, went with it"
	}
	s.logger.Warn(message, "partition", partition, "directory", directory,
		"end", int64(r.TruncatedAt), "bytes", r.TruncatedBytes, "segments", r.SegmentsRemoved, "reason", r.Reason)
}

// logCorruption tells what a recovery must not cut.
func (s *storage) logCorruption(partition string, d *commitlog.Corruption) {
	s.logger.Error("a log is damaged: what is before the damage is served, and appends are refused", "partition", partition,
		"offset", int64(d.Offset), "file", d.File, "byte", d.Byte, "reason", d.Reason, "batches behind", d.HasLaterBatches,
		"next", "stop the broker and run: moldau log repair "+filepath.Dir(d.File))
}

func (s *storage) closeLog(tp moldau.TopicPartition, log *commitlog.Log) {
	if err := log.Close(); err != nil {
		s.logger.Error("a log could not be closed", "partition", tp.String(), "error", err)
	}
}

// deleteLog takes a partition's log away in the background: renamed at once, deleted after a delay, so that readers under
// way finish (L-52).
func (s *storage) deleteLog(p *partition.Partition) {
	log := p.MarkGone()
	d := s.dirOf(p.LogDir())
	if d == nil {
		return // it never had a place
	}
	d.partitionCount--
	if d.home.Failure() != nil {
		return // its files are not touched any more; they are unknown to the metadata at the next start
	}
	d.submit(p.Name, func() {
		if log != nil {
			log.Discard()
		}
		s.markStale(d, p.Name)
		s.removeFiles(d, p)
	})
}

// removeFiles renames the directory of a partition that is gone, and removes it after file.delete.delay.ms, or at once where its
// space is needed: readers under way hold its files open.
func (s *storage) removeFiles(d *logDir, p *partition.Partition) {
	d.manifestMu.Lock()
	renamed, err := d.DeletePartition(p.Name, moldau.NewUUID(s.env.Rand))
	d.manifestMu.Unlock()
	if renamed != "" {
		delay := saturate.Millis(p.Settings().Log.FileDeleteDelayMs)
		if d.home.Space().Level >= partition.SpaceThrottled {
			delay = 0
		}
		s.env.Clock.AfterFunc(delay, func() { // what a stop leaves behind goes at the next start
			d.submit(p.Name, func() { // on the worker: thousands at once would take a thread each
				if err := d.fs.RemoveAll(renamed); err != nil {
					s.logger.Error("a deleted partition's directory could not be removed", "directory", renamed, "error", err)
				}
			})
		})
	}
	switch {
	case env.NoSpace(err) && !s.stopping.Load():
		s.retryOnNoSpace(d, p.Name, err, func() { s.removeFiles(d, p) })
	case err != nil:
		s.logger.Error("a deleted partition's directory could not be renamed", "partition", p.Name.String(), "error", err)
	}
}

// dirOf finds the directory that partitions know as home, nil for one that is not here.
func (s *storage) dirOf(home *partition.Directory) *logDir {
	for _, d := range s.dirs {
		if d.home == home {
			return d
		}
	}
	return nil
}

// describeDirs is what DescribeLogDirs tells.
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
