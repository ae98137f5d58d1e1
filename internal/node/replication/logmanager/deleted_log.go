package logmanager

import (
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/replica"
	"github.com/moldau/moldau/internal/node/replication/partition"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/wire"
	"github.com/moldau/moldau/internal/store/commitlog"
	"github.com/moldau/moldau/internal/store/logdir"
)

// deletedLog is a replica of a deleted topic that can be restored.
type deletedLog struct {
	topic          *metadata.DeletedTopic
	partition      *partition.Partition
	log            *commitlog.Log // nil if this run has not opened it
	mayLackRecords bool           // even if it was in sync
}

// setAsideDeletedLog closes a log and sets it aside. The caller has counted it as pending, and
// removes what is left of it.
func (lm *Manager) setAsideDeletedLog(d *logDir, l deletedLog) {
	defer lm.undelete.pending.Add(-1)
	note, err := lm.closeDeletedLog(d, l)
	var setAside logdir.SetAsideLog
	if err == nil {
		path := d.PartitionDir(l.partition.Name)
		err = lm.renameWhenClosed(func() (err error) {
			setAside, err = logdir.SetAsideDeletedLog(d.fs, path, note, ident.NewUUID(lm.env.Rand))
			return err
		})
	}
	if err != nil {
		lm.reportNotSetAside(l.partition, err)
		return
	}
	lm.setAside.add(setAside)
	lm.wakeMonitor() // it checks the space more often from now on
}

// closeDeletedLog leaves the files of a log as a clean shutdown would, and returns their note.
func (lm *Manager) closeDeletedLog(d *logDir, l deletedLog) (note logdir.SetAsideNote, err error) {
	p, log := l.partition, l.log
	highWatermark := p.HighWatermark()
	if log == nil {
		if _, err := d.fs.Stat(d.PartitionDir(p.Name)); err != nil {
			return note, err
		}
		if log, err = lm.openFiles(d, p, false /* clean */); err != nil {
			return note, err
		}
		highWatermark = lm.savedOffset(highWatermarks, p)
		l.mayLackRecords = d.mayHaveLostRecords(p.ID)
	}
	defer log.Discard()
	start := log.Start()
	if remote := l.topic.RemoteLog(p.Name.Partition); remote.Len() > 0 || remote.Start() > start {
		start = remote.Start()
	}
	note = lm.noteFor(p.Name, p.ID, replica.Discard{Cause: replica.Deleted, From: max(log.Start(), start)})
	note.Time = time.UnixMilli(l.topic.DeletedMs)
	note.Undelete = &wire.UndeleteNote{
		Start:      int64(start),
		End:        int64(log.End()),
		Epoch:      int32(log.EpochAt(log.End() - 1)),
		IsFollower: l.topic.Partitions[p.Name.Partition].Leader != lm.config.NodeID,
	}
	if note.From < log.End() { // otherwise only its offsets are kept, which needs no space
		if d.handle.Space().Spare() < 0 {
			return note, errNoSpareSpace
		}
		newest, _, _ := log.FirstSegmentTimes() // only for a warning
		note.Undelete.OldestSegmentMs = int64(newest)
	}
	isIntact := log.Close() == nil && !l.mayLackRecords
	note.Undelete.Complete = isIntact && l.topic.WasComplete(p.Name.Partition, lm.config.NodeID)
	note.Checkpoints = map[logdir.Checkpoint]moldau.Offset{
		logdir.RecoveryPoints: log.RecoveryPoint(),
		logdir.HighWatermarks: highWatermark,
		logdir.LogStarts:      log.Start(),
		logdir.FirstDirty:     log.FirstDirty(),
	}
	return note, nil
}

// setAsideDeletedLeftover sets aside a log whose topic was deleted while the broker was down. It
// skips one that was out of sync, which may also have missed a trim.
func (lm *Manager) setAsideDeletedLeftover(d *logDir, found logdir.PartitionDir) {
	tp := found.Partition
	topic := lm.undelete.image.Load().DeletedTopic(found.TopicID)
	isRestorable := topic != nil && int(tp.Partition) < len(topic.Partitions)
	if !isRestorable || !topic.WasComplete(tp.Partition, lm.config.NodeID) {
		return
	}
	settings := &partition.Settings{Log: commitlog.DefaultConfig()}
	p := partition.New(tp, topic.ID, d.handle, d.flusher, nil /* stats */, settings)
	lm.checkpointMu.Lock()
	if saved, ok := d.unclaimed[tp]; ok {
		p.Checkpointed = saved
	}
	lm.checkpointMu.Unlock()
	lm.undelete.pending.Add(1)
	d.submit(tp, func() { lm.setAsideDeletedLog(d, deletedLog{topic: topic, partition: p}) })
}

// noteEmptyLogs lists replicas without files in one set-aside log, which tells them from logs that
// are lost.
func (lm *Manager) noteEmptyLogs(topic *metadata.DeletedTopic, partitions []*partition.Partition) {
	first := partitions[0]
	note := lm.noteFor(first.Name, topic.ID, replica.Discard{Cause: replica.Deleted})
	note.Time = time.UnixMilli(topic.DeletedMs)
	note.Undelete = &wire.UndeleteNote{Complete: true}
	for _, p := range partitions {
		note.Undelete.Empty = append(note.Undelete.Empty, p.Name.Partition)
	}
	d := lm.dirOf(first.LogDir())
	lm.undelete.pending.Add(1)
	d.submit(first.Name, func() {
		defer lm.undelete.pending.Add(-1)
		addNothing := func(string) error { return nil }
		setAside, err := logdir.CreateSetAside(d.fs, d.path, note, ident.NewUUID(lm.env.Rand), addNothing)
		if err != nil {
			lm.reportNotSetAside(first, err)
			return
		}
		lm.setAside.add(setAside)
	})
}
