package logmanager

import (
	"cmp"
	"sync"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/node/replication/partition"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/store/journal"
)

// createLogs creates the files of partitions that are about to receive their first write. It first
// purges what d remembers of their earlier logs. The logs are created and synced concurrently.
func (lm *Manager) createLogs(d *logDir, partitions []*partition.Partition) {
	ids := make(map[moldau.TopicPartition]ident.TopicID, len(partitions))
	for _, p := range partitions {
		if !p.IsGone() { // not removed from this broker meanwhile
			ids[p.Name] = p.ID
		}
	}
	err := lm.purgeEarlierLogs(d, ids)
	if err == nil {
		// The mark is the position in the metadata log that this broker has applied. From it, a
		// later startup tells a log whose topic was deleted from one whose metadata the cluster has
		// lost. It is no error if the directory must keep an older mark for now.
		_, err = lm.saveMark(d)
	}
	var refused map[moldau.TopicPartition]error
	if err == nil {
		// The new directories are also added to the manifest, the file that lists d's partitions.
		d.manifestMu.Lock()
		refused, err = d.CreatePartitionDirs(ids)
		d.manifestMu.Unlock()
	}
	lm.forEachParallel(len(partitions), func(i int) {
		p := partitions[i]
		createErr := cmp.Or(refused[p.Name], err)
		if log := p.Log(); createErr == nil && log != nil {
			createErr = log.Create(p.ID)
		}
		if createErr != nil && !p.IsGone() {
			lm.logger.Error("failed to create partition files",
				"partition", p.Name.String(), "directory", d.path, "error", createErr)
		}
		p.FinishCreate(createErr) // lets the waiting appends proceed, or fail
	})
}

// forEachParallel calls fn(0) to fn(n-1) concurrently and waits for all calls. The file system can
// combine concurrent syncs into one journal commit.
func (lm *Manager) forEachParallel(n int, fn func(i int)) {
	slots := make(chan struct{}, maxParallelLogOps)
	var running sync.WaitGroup
	for i := range n {
		slots <- struct{}{}
		lm.env.Spawn(&running, "log files", func() {
			defer func() { <-slots }()
			fn(i)
		})
	}
	running.Wait()
}

// maxParallelLogOps is the number of logs that are created or closed concurrently.
const maxParallelLogOps = 64

// purgeEarlierLogs must precede the arrival of the partitions' files in d. It purges what the journal and the
// checkpoints have of their earlier logs, because recovery would apply that to the new ones.
func (lm *Manager) purgeEarlierLogs(d *logDir, partitions map[moldau.TopicPartition]ident.TopicID) error {
	ids := make([]journal.LogID, 0, len(partitions))
	for tp, id := range partitions {
		ids = append(ids, journal.LogID{Topic: id, Partition: tp.Partition})
	}
	if err := d.journalWriter.Journal.Forget(ids...); err != nil {
		return err
	}
	return lm.purgeStaleCheckpoints(d, partitions)
}

// purgeStaleCheckpoints durably rewrites each checkpoint of d that has a stale entry under the name
// of one of the partitions. A stale entry belongs to a partition that has left d.
func (lm *Manager) purgeStaleCheckpoints(d *logDir, partitions map[moldau.TopicPartition]ident.TopicID) error {
	lm.checkpointMu.Lock()
	defer lm.checkpointMu.Unlock()
	var stale uint8 // one bit for each checkpointKind
	for tp := range partitions {
		stale |= d.stale[tp]
	}
	if stale == 0 {
		return nil
	}
	all := lm.partitions.All()
	for c := range checkpointKind(len(checkpointFiles)) {
		if stale&(1<<c) == 0 {
			continue
		}
		// The other partitions keep the offsets that the file already has.
		if err := d.writeCheckpointLocked(c, all, checkpointKind.savedOffsetLocked); err != nil {
			return err
		}
	}
	return nil
}
