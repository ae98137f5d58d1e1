package logmanager

import (
	"errors"
	"path/filepath"
	"sync"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/node/replication/partition"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/store/commitlog"
)

// loadBatch holds the partitions with existing files that one metadata delta adds to one directory.
// Those that the directory's manifest of partitions does not list yet are added to it in one write,
// before the first log is opened.
type loadBatch struct {
	partitions      []*partition.Partition
	unlisted        map[moldau.TopicPartition]ident.TopicID
	mu              sync.Mutex
	manifestWritten bool  // the write has been attempted
	err             error // result of the manifest write
}

func (b *loadBatch) add(d *logDir, p *partition.Partition) {
	b.partitions = append(b.partitions, p)
	if d.listed[p.Name] != p.ID { // d.listed is the manifest as of startup
		b.unlisted[p.Name] = p.ID
	}
}

// ensureInManifest adds the batch's unlisted partitions to the manifest, once. Otherwise a
// partition that later loses its files would look like one that never had any.
func (d *logDir) ensureInManifest(batch *loadBatch) error {
	batch.mu.Lock()
	defer batch.mu.Unlock()
	if batch.manifestWritten {
		return batch.err
	}
	d.manifestMu.Lock()
	defer d.manifestMu.Unlock()
	for _, p := range batch.partitions {
		if p.IsGone() { // deleted meanwhile; its files may already be removed
			delete(batch.unlisted, p.Name)
		}
	}
	err := d.AddToManifest(batch.unlisted)
	if env.NoSpace(err) {
		return err // the caller retries
	}
	batch.manifestWritten, batch.err = true, err
	return batch.err
}

// loadLogs opens the batch's logs in the background.
func (lm *Manager) loadLogs(d *logDir, batch *loadBatch) {
	d.loading.pending.Add(int64(len(batch.partitions)))
	for _, p := range batch.partitions {
		d.submit(p.Name, func() { lm.loadLog(d, batch, p, d.previousRun.clean) })
	}
}

// loadLog opens p's log. clean means that its files are as a clean shutdown left them. If the disk
// is full, it schedules a retry. Any other error takes p offline.
func (lm *Manager) loadLog(d *logDir, batch *loadBatch, p *partition.Partition, clean bool) {
	if p.IsGone() || lm.workers.stopping.Load() {
		lm.finishLoad(d)
		return
	}
	err := d.ensureInManifest(batch)
	if err == nil {
		err = lm.openLog(d, p, clean)
	}
	if env.NoSpace(err) && d.handle.Failure() == nil {
		// The failed attempt may have changed files, so the retry does not count them as clean.
		lm.retryOnNoSpace(d, p.Name, err, func() { lm.loadLog(d, batch, p, false /* clean */) })
		return
	}
	if err != nil && !errors.Is(err, partition.ErrGone) {
		lm.logger.Error("failed to open log; the partition is offline", "partition", p.Name.String(),
			"directory", d.path, "error", err)
		p.Fail(err)
	}
	lm.finishLoad(d)
}

// finishLoad decrements d.loading.pending and closes d.loading.done when it reaches zero.
func (lm *Manager) finishLoad(d *logDir) {
	pending := d.loading.pending.Add(-1)
	if pending != 0 || lm.workers.stopping.Load() {
		return
	}
	wasFinished := d.loading.finished.Swap(true)
	if !wasFinished {
		close(d.loading.done)
	}
}

// logOptions returns the options for p's log in d.
func (lm *Manager) logOptions(d *logDir, p *partition.Partition) commitlog.Options {
	return commitlog.Options{
		FS:        d.fs,
		Files:     lm.files,
		Pools:     &lm.pools,
		Now:       lm.env.ClusterClock().Now,
		Dir:       d.PartitionDir(p.Name),
		Partition: p.Name,
		TopicID:   p.ID,
		Config:    p.Settings().Log,
	}
}

// openFiles opens the log of p, and recovers it if necessary.
func (lm *Manager) openFiles(d *logDir, p *partition.Partition, clean bool) (*commitlog.Log, error) {
	lm.checkpointMu.Lock()
	saved := p.Checkpointed
	lm.checkpointMu.Unlock()
	progress, finish := lm.recovery.begin(d.path, p.Name)
	defer finish()
	o := lm.logOptions(d, p)
	o.Clean = clean
	o.RecoveryPoint = max(saved[recoveryPoints], 0)
	o.RequireComplete = true // batches missing below the recovery point are corruption
	o.ShutdownKind = d.previousRun.shutdown
	o.LogStart = max(saved[logStarts], 0)
	o.LogStartKnown = saved[logStarts] >= 0
	o.FirstDirty = max(saved[firstDirty], 0)
	o.Progress = progress
	// An earlier truncation may have saved possibly committed records for the operator, by
	// hard-linking these segment files into a set-aside directory. A truncation must replace them
	// instead of shrinking them.
	linked, err := lm.linkedSegments(d, p)
	if err != nil {
		return nil, err
	}
	o.Linked = linked
	return commitlog.Open(o)
}

// openLog opens one log and hands it to its partition.
func (lm *Manager) openLog(d *logDir, p *partition.Partition, clean bool) error {
	log, err := lm.openFiles(d, p, clean)
	if err != nil {
		return err
	}
	corruption := log.Corruption()
	if corruption != nil {
		lm.logCorruption(p.Name.String(), corruption)
	} else {
		lm.LogRecoveryResult(p.Name.String(), d.path, log.Recovery())
	}
	if log.Repaired() {
		// A replica with a fault is replaced with a copy of another one.
		p.ReportFault(errors.New("moldau log repair has discarded records of this replica"))
	}
	if err := p.FinishLoading(log, max(lm.savedOffset(highWatermarks, p), 0)); err != nil {
		lm.closeLog(p.Name, log)
		return err
	}
	return nil
}

// openFutureLog opens a future log of p at dir, within d. That is the copy which a move between log
// directories makes. clean is false for a new future log, and true to reopen one that has just
// replaced the current log.
func (lm *Manager) openFutureLog(d *logDir, p *partition.Partition, dir string, clean bool) (*commitlog.Log, error) {
	o := lm.logOptions(d, p)
	o.Dir, o.Clean = dir, clean
	if clean {
		lm.checkpointMu.Lock()
		// unclaimed holds the checkpoint entries of partitions that are not in d yet. The move has
		// just stored both of these offsets there.
		saved := d.unclaimed[p.Name]
		o.LogStart = saved[logStarts]
		o.LogStartKnown = true
		o.RecoveryPoint = saved[recoveryPoints]
		lm.checkpointMu.Unlock()
	}
	return commitlog.Open(o)
}

// LogRecoveryResult logs the files that recovery rebuilt and any truncation.
func (lm *Manager) LogRecoveryResult(partition, directory string, r commitlog.Recovery) {
	for _, note := range r.Notes {
		lm.logger.Info("rebuilt log file during recovery", "partition", partition, "directory", directory, "note", note)
	}
	if r.Reason == "" {
		return
	}
	message := "truncated log at a torn write"
	if r.DiscardedValidBatches {
		message = "truncated log after power loss; later unflushed batches were also discarded"
	}
	lm.logger.Warn(message, "partition", partition, "directory", directory,
		"end", int64(r.TruncatedAt), "bytes", r.TruncatedBytes, "segments", r.SegmentsRemoved, "reason", r.Reason)
}

// noRemedyIfReplicated precedes the manual remedy for a corrupt log.
const noRemedyIfReplicated = "none if another replica is in sync, which is then copied; otherwise "

// logCorruption logs corruption that recovery must not repair by truncating.
func (lm *Manager) logCorruption(partition string, c *commitlog.Corruption) {
	lm.logger.Error("log is corrupt; records before the corruption are served and appends are rejected",
		"partition", partition,
		"offset", int64(c.Offset), "file", c.File, "byte", c.Byte, "reason", c.Reason,
		"batches_after", c.HasLaterBatches,
		"remedy", noRemedyIfReplicated+"stop the broker and run: moldau log repair "+
			humanize.ShellWord(filepath.Dir(c.File)))
}

func (lm *Manager) closeLog(tp moldau.TopicPartition, log *commitlog.Log) {
	if err := log.Close(); err != nil {
		lm.logger.Error("failed to close log", "partition", tp.String(), "error", err)
	}
}
