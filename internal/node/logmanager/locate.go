package logmanager

import (
	"errors"
	"fmt"
	"maps"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/store/logdir"
)

// locatePartition returns the directory of a partition, and whether the partition has a log there.
// It prefers the directory that holds the log, then the one that the metadata assigns, and then the
// one with the fewest partitions.
//
// It returns an error if the manifest lists a log that is missing, if the log's identity is
// corrupt, or if the log may be in an offline directory. Such a partition must go offline rather
// than restart empty. If the directory is known, it is returned with the error, so that its
// checkpoints keep the partition's entries.
func (lm *Manager) locatePartition(tp moldau.TopicPartition, id moldau.TopicID, assigned moldau.DirectoryID) (d *logDir, hasLog bool, err error) {
	lm.setAsideSuperseded(tp, id, assigned)
	for _, d := range lm.dirs {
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
		if !ok && d.ManifestLost() && lm.hasCheckpointedRecords(d, tp) {
			d.partitionCount++
			return d, true, d.recordLostPartition(tp, id)
		}
		if ok && !d.removeUnused(found) && !lm.maybeRemoveLeftover(d, found) {
			if err := lm.renameStray(d, found); err != nil {
				return nil, false, err
			}
		}
	}
	if leastLoaded := lm.leastLoadedDir(); assigned.IsZero() && len(lm.unopened) == 0 && leastLoaded != nil {
		leastLoaded.partitionCount++
		return leastLoaded, false, nil
	}
	return lm.locateAssigned(assigned)
}

// locateAssigned returns the assigned directory of a partition that has no files in any online
// directory.
func (lm *Manager) locateAssigned(assigned moldau.DirectoryID) (d *logDir, hasLog bool, err error) {
	for _, d := range lm.dirs {
		if d.id == assigned {
			d.partitionCount++
			return d, false, d.shared.Failure()
		}
	}
	switch {
	case len(lm.unopened) > 0:
		return nil, false, fmt.Errorf("the partition's files may be in log directory %s, which is offline: %w",
			lm.unopened[0].Path, lm.unopened[0].Failure)
	case assigned.IsZero():
		return nil, false, errors.New("no log directory is online")
	}
	return nil, false, missingLogError{fmt.Errorf("the partition's files are in the log directory with directory.id=%v, and log.dirs has "+
		"none with that id", assigned)}
}

// hasCheckpointedRecords reports whether a checkpoint of d has a positive offset for tp. The entry
// may belong to a deleted topic of the same name, since those are purged only before the name is
// written again. It therefore counts as evidence only if the manifest is lost.
func (lm *Manager) hasCheckpointedRecords(d *logDir, tp moldau.TopicPartition) bool {
	lm.checkpointMu.Lock()
	defer lm.checkpointMu.Unlock()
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
		"and the manifest are missing", d.path)
	return errors.Join(missingLogError{err}, d.AddToManifest(map[moldau.TopicPartition]moldau.TopicID{tp: id}))
}

// checkFound verifies that a partition's directory exists and has the topic ID that the metadata
// expects. It accepts a directory without partition.metadata, because the manifest lists it: the
// file was lost, or a crash preceded its creation.
func (d *logDir) checkFound(found logdir.PartitionDir, ok bool, id moldau.TopicID) error {
	switch {
	case !ok:
		return missingLogError{fmt.Errorf("the partition's files are missing from log directory %s", d.path)}
	case found.Err != nil:
		return found.Err
	case found.TopicID != id && !found.TopicID.IsZero():
		return fmt.Errorf("partition.metadata in %s names topic id %v, but the manifest of %s lists the files with "+
			"topic id %v", found.Dir, found.TopicID, d.path, id)
	}
	return nil
}

// removeUnused removes an empty partition directory that a crash left before it was added to the
// manifest, and reports whether it did.
func (d *logDir) removeUnused(found logdir.PartitionDir) bool {
	return found.Err == nil && found.TopicID.IsZero() && d.fs.Remove(found.Dir) == nil // Remove fails unless it is empty
}

// removeLeftovers deletes the logs of replicas that left this broker while it was down.
func (lm *Manager) removeLeftovers() {
	for _, d := range lm.dirs {
		before := len(d.found)
		maps.DeleteFunc(d.found, func(_ moldau.TopicPartition, found logdir.PartitionDir) bool { return lm.maybeRemoveLeftover(d, found) })
		if n := before - len(d.found); n > 0 {
			lm.logger.Info("removing replicas that were deleted or reassigned while the broker was down", "directory", d.path, "partitions", n)
		}
	}
}

// maybeRemoveLeftover deletes a log that the metadata does not assign to this broker, and reports
// whether it did. It keeps a log that this broker did not create. It also keeps every log of a single
// node: nothing can change while that is down, so it is more likely that metadata was lost.
func (lm *Manager) maybeRemoveLeftover(d *logDir, found logdir.PartitionDir) bool {
	tp := found.Partition
	if id, listed := d.listed[tp]; !listed || id != found.TopicID || lm.config.IsController() && lm.startupImage.BrokerCount() <= 1 {
		return false
	}
	delete(d.listed, tp)
	d.submit(tp, func() { lm.removeFiles(d, tp, 0) })
	return true
}

// renameStray renames the log of a topic that has the same name as a current topic but is unknown
// to the metadata. The broker never deletes a renamed log.
func (lm *Manager) renameStray(d *logDir, found logdir.PartitionDir) error {
	strayDir := fmt.Sprintf("%s.%s-stray", found.Dir, moldau.NewUUID(lm.env.Rand))
	lm.logger.Warn("renaming stray log of another topic with the same name",
		"directory", found.Dir, "topic_id", found.TopicID.String(), "renamed_to", strayDir)
	if err := d.fs.Rename(found.Dir, strayDir); err != nil {
		return err
	}
	return d.fs.SyncDir(d.path)
}

// warnUnknownPartitions logs the partition directories found at startup that the metadata does not
// know and that removeLeftovers has kept. They may be left over from an interrupted topic deletion, but if
// metadata was lost they are the only copy of the data.
func (lm *Manager) warnUnknownPartitions() {
	for _, d := range lm.dirs {
		for tp := range d.found {
			lm.logger.Warn("found partitions that are not in the metadata; they are ignored and must be removed manually",
				"directory", d.path, "partitions", len(d.found), "example", tp.String())
			break
		}
	}
}

// pruneManifest removes the manifest entries of partitions that are neither in the metadata nor on
// disk. A crash between the two steps of a deletion leaves such entries, and they would otherwise
// be reported as missing forever.
func (lm *Manager) pruneManifest(d *logDir) {
	d.manifestMu.Lock()
	defer d.manifestMu.Unlock()
	listed := d.ManifestPartitions() // a new topic of the same name may have been added since startup
	var deleted []moldau.TopicPartition
	for tp, id := range d.listed {
		if _, exists := d.found[tp]; !exists && listed[tp] == id && lm.partitions.Get(id, tp.Partition) == nil {
			deleted = append(deleted, tp)
			delete(d.listed, tp)
		}
	}
	if err := d.RemoveFromManifest(deleted...); err != nil {
		lm.logger.Error("failed to remove deleted partitions from the manifest", "directory", d.path, "partitions", len(deleted), "error", err)
	}
}

// shrinkStartupMaps frees the memory that d.found and d.listed use for partitions that are now
// registered.
func (lm *Manager) shrinkStartupMaps(d *logDir) {
	found, listed := d.found, d.listed
	d.found, d.listed = make(map[moldau.TopicPartition]logdir.PartitionDir), make(map[moldau.TopicPartition]moldau.TopicID)
	maps.Copy(d.found, found) // copy, because deleting keys does not shrink a map
	for tp, id := range listed {
		if lm.partitions.Get(id, tp.Partition) == nil {
			d.listed[tp] = id
		}
	}
}
