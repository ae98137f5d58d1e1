package logmanager

import (
	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/node/replication/partition"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/store/logdir"
)

// restoredLog is a replica of a restored topic whose log may still be set aside.
type restoredLog struct {
	dir       *logDir
	partition *partition.Partition
	setAside  *logdir.SetAsideLog // set by the worker; nil if the broker has not set the log aside
}

// locateSetAsideLog returns the directory for a replica of a restored topic, and whether its log is set
// aside there or may be about to be.
func (lm *Manager) locateSetAsideLog(
	tp moldau.TopicPartition, id ident.TopicID, assigned ident.DirectoryID,
) (_ ident.DirectoryID, mayBeSetAside bool) {
	isPending := lm.undelete.pending.Load() > 0
	for _, d := range lm.dirs {
		if lm.newestSetAsideLog(d, tp, id) == nil {
			continue
		}
		if _, exists := d.found[tp]; !exists { // a crash during the deletion has left it in the manifest
			delete(d.listed, tp)
		}
		return d.id, true
	}
	return assigned, isPending
}

// newestSetAsideLog returns the newest log of a partition that is set aside in d, or nil.
func (lm *Manager) newestSetAsideLog(
	d *logDir, tp moldau.TopicPartition, id ident.TopicID,
) (newest *logdir.SetAsideLog) {
	for _, s := range lm.setAside.of(tp) {
		isLog := s.TopicID == id && s.Checkpoints != nil && d.holds(s)
		if isLog && (newest == nil || s.Time.After(newest.Time)) {
			newest = &s
		}
	}
	return newest
}

// restoreLogs moves logs back and opens them, in the background. A worker has by then finished with
// every earlier log of the same name. It claims all its logs first, so that they share one write of
// the checkpoint files.
func (lm *Manager) restoreLogs(logs []*restoredLog) {
	for _, l := range logs {
		l.dir.loading.pending.Add(1)
		l.dir.submit(l.partition.Name, func() { lm.claimSetAsideLog(l) })
	}
	for _, l := range logs {
		l.dir.submit(l.partition.Name, func() { lm.restoreLog(l) })
	}
}

// claimSetAsideLog gives the partition the offsets that its log had at the deletion.
func (lm *Manager) claimSetAsideLog(l *restoredLog) {
	p := l.partition
	l.setAside = lm.newestSetAsideLog(l.dir, p.Name, p.ID)
	if l.setAside == nil {
		return
	}
	lm.checkpointMu.Lock()
	defer lm.checkpointMu.Unlock()
	for kind, checkpoint := range checkpointFiles {
		p.Checkpointed[kind] = l.setAside.Checkpoints[checkpoint.file]
	}
	l.dir.markStaleLocked(p.Name)
}

// restoreLog writes the checkpoints before it renames the directory. After a crash, the next startup
// thus either repeats the restore, or finds an ordinary log with its log start offset.
func (lm *Manager) restoreLog(l *restoredLog) {
	d, p := l.dir, l.partition
	if l.setAside == nil || lm.forgetIfRemoved(*l.setAside) {
		_ = lm.attachEmptyLog(d, p) // fails only if p is gone or offline by now
		lm.finishLoad(d)
		return
	}
	ids := map[moldau.TopicPartition]ident.TopicID{p.Name: p.ID}
	err := lm.purgeEarlierLogs(d, ids)
	if err == nil {
		_, err = lm.saveMark(d)
	}
	if err == nil {
		err = lm.renameWhenClosed(func() error { return l.setAside.Restore(d.fs, d.PartitionDir(p.Name)) })
	}
	if err != nil {
		lm.logger.Error("failed to restore a log; the next startup retries", "directory", l.setAside.Dir, "error", err)
		p.Fail(err)
		lm.finishLoad(d)
		return
	}
	lm.setAside.remove(l.setAside.Dir)
	lm.loadLog(d, &loadBatch{unlisted: ids}, p, l.setAside.Undelete.Complete /* clean */)
}
