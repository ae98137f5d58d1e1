package logmanager

import (
	"fmt"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/kit/must"
	"github.com/moldau/moldau/internal/node/replication/partition"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/store/commitlog"
)

// Update applies one metadata change to the logs. Only one Update exists at a time, and the caller
// must end it with Commit.
type Update struct {
	lm     *Manager
	toLoad map[*logDir]*loadBatch
	// The added partitions that are offline, without and with other replicas.
	offlineSole, offlineReplicated []*partition.Partition
	// emptyLogs lists the complete replicas of deleted topics that never had a record.
	emptyLogs map[*metadata.DeletedTopic][]*partition.Partition
	toRestore []*restoredLog
}

// BeginUpdate starts an Update. The first one must add every partition that this broker hosts.
func (lm *Manager) BeginUpdate() *Update {
	lm.syncedTopics.mu.Lock() // unlocked by Commit
	return &Update{
		lm:        lm,
		toLoad:    make(map[*logDir]*loadBatch),
		emptyLogs: make(map[*metadata.DeletedTopic][]*partition.Partition),
	}
}

// ConfigureTopic records a topic's new settings and returns those that its partitions may use now.
// They differ if the topic is to stop flushing every write: the manager applies that change itself,
// once the directories no longer list the topic as synced. That list names the topics with
// flush.messages=1, whose logs cannot have lost acknowledged records in a crash.
func (u *Update) ConfigureTopic(id ident.TopicID, s *partition.Settings) *partition.Settings {
	return u.lm.syncedTopics.configureLocked(id, s)
}

// AddPartition registers a partition that is new to this process and schedules the loading of its
// log. A partition that was never written has no files and is online immediately. One whose log
// cannot be located is offline. assigned is the directory that the metadata names, if any. sole
// is true if the partition has no other replica from which it could be repaired.
func (u *Update) AddPartition(tp moldau.TopicPartition, id ident.TopicID, assigned ident.DirectoryID, sole bool,
	stats *partition.TopicStats, settings *partition.Settings,
) *partition.Partition {
	lm := u.lm
	location, mayBeSetAside := assigned, false
	if settings.Restoration != nil {
		location, mayBeSetAside = lm.locateSetAsideLog(tp, id, assigned)
	}
	dir, hasLog, err := lm.locatePartition(tp, id, location)
	// A partition without a directory gets placeholders.
	handle := partition.NewDirectory("")
	flusher := lm.dirs[0].flusher
	if dir != nil {
		handle, flusher = dir.handle, dir.flusher
	}
	p := partition.New(tp, id, handle, flusher, stats, settings)
	if dir != nil {
		lm.claimCheckpoints(dir, p, hasLog) // gives p its offsets from the checkpoint files
	}
	lm.partitions.Add(p)
	if err != nil {
		if sole {
			err = fmt.Errorf("%w; there is no other replica, so restore the files (their volume may not be "+
				"mounted) or delete the topic", err)
			if settings.Tier.Enabled {
				err = fmt.Errorf("%w; to continue with only the records in tiered storage, "+
					"set unclean.leader.election.enable=true on the topic", err)
			}
			u.offlineSole = append(u.offlineSole, p)
		} else {
			u.offlineReplicated = append(u.offlineReplicated, p)
		}
		p.Fail(err)
		return p
	}
	if !hasLog && !mayBeSetAside {
		if err := lm.attachEmptyLog(dir, p); err != nil {
			must.True(false, "cannot attach an empty log to new partition %v: %v", tp, err)
		}
		return p
	}
	if dir.history.lost { // the cluster has lost the metadata under which the log was written
		p.MarkUnverified() // its leader epochs no longer prove that it agrees with other replicas
	}
	lm.maybeAssignDirectory(p, dir, assigned) // corrects the metadata if it names another directory
	if !hasLog {
		u.toRestore = append(u.toRestore, &restoredLog{dir: dir, partition: p})
		return p
	}
	// Each directory has a manifest of its partitions. The unlisted ones are added to it in one
	// write.
	batch := u.toLoad[dir]
	if batch == nil {
		batch = &loadBatch{unlisted: make(map[moldau.TopicPartition]ident.TopicID)}
		u.toLoad[dir] = batch
	}
	batch.add(dir, p)
	return p
}

func (lm *Manager) attachEmptyLog(d *logDir, p *partition.Partition) error {
	return p.FinishLoading(commitlog.New(lm.logOptions(d, p)), 0 /* high watermark */)
}

// DeletePartition unregisters a partition, if it exists, and deletes its log in the background. If delta
// deletes the whole topic, the log is set aside for an undelete.
func (u *Update) DeletePartition(delta *metadata.Delta, id ident.TopicID, index int32) {
	if p := u.lm.partitions.Remove(id, index); p != nil {
		topic, log := delta.New.DeletedTopic(id), p.Log()
		u.lm.deleteLog(p, topic)
		isEmpty := log != nil && log.End() == 0 && log.Corruption() == nil
		if topic != nil && isEmpty && topic.WasComplete(index, u.lm.config.NodeID) {
			u.emptyLogs[topic] = append(u.emptyLogs[topic], p)
		}
		u.lm.removeDamagedCopies(p) // the faulty logs that were kept when p replaced them
	}
	if !u.hostsAny(delta.New.TopicByID(id)) {
		u.lm.syncedTopics.mu.left[id] = true
	}
}

// hostsAny reports whether a partition of topic is registered here. topic may be nil.
func (u *Update) hostsAny(topic *metadata.Topic) bool {
	for i := 0; topic != nil && i < len(topic.Partitions); i++ {
		if u.lm.partitions.Get(topic.ID, int32(i)) != nil {
			return true
		}
	}
	return false
}

// Commit saves the lists of synced topics and starts loading the logs of the added partitions. The
// first Commit also cleans up after the partitions that this broker no longer hosts.
func (u *Update) Commit() {
	lm := u.lm
	defer lm.syncedTopics.mu.Unlock()
	if lm.undelete.pending.Load() == 0 {
		lm.syncedTopics.forgetLeftLocked()
	}
	lm.syncedTopics.saveLocked()
	if all := u.offlineSole; len(all) > 0 {
		lm.logger.Error("partitions are offline",
			"partitions", len(all), "example", all[0].Name.String(), "error", all[0].Failure())
	}
	if all := u.offlineReplicated; len(all) > 0 {
		lm.logger.Warn("replicas are offline until they can be copied from other brokers", "partitions", len(all),
			"example", all[0].Name.String(), "cause", all[0].Failure())
	}
	for dir, batch := range u.toLoad {
		lm.loadLogs(dir, batch)
	}
	for topic, partitions := range u.emptyLogs {
		lm.noteEmptyLogs(topic, partitions)
	}
	lm.restoreLogs(u.toRestore)
	lm.firstUpdate.Do(func() { // it has added all partitions
		lm.removeUnhostedDamagedCopies()
		lm.removeLeftovers() // the logs that the metadata does not assign to this broker
		for _, d := range lm.dirs {
			lm.dropUnclaimedCheckpoints(d)
			lm.pruneManifest(d)     // drops the partitions that are neither in the metadata nor on disk
			lm.shrinkStartupMaps(d) // frees the lists of partitions that were read at startup
			lm.finishLoad(d)        // d counts as loaded once the loads that were started above have ended
			// The directory's mark names the newest metadata change on which its logs depend. The
			// cleanup above has used the previous run's mark to decide which logs may be deleted,
			// so its hold on that mark ends.
			d.history.oldMarkHolds.Add(-1)
		}
	})
	// The new marks are saved in the background, so that the next startup can tell whether the
	// cluster has lost this metadata change.
	lm.scheduleMarks()
}
