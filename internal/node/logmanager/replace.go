package logmanager

import (
	"errors"
	"slices"
	"sync"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/node/partition"
	"github.com/moldau/moldau/internal/store/commitlog"
	"github.com/moldau/moldau/internal/store/logdir"
)

// missingLogError is the failure of a partition whose files no longer exist.
type missingLogError struct{ error }

// IsLogMissing reports whether the failure of a partition means that its files no longer exist, as
// opposed to being unreadable.
func IsLogMissing(failure error) bool { return errors.As(failure, new(missingLogError)) }

// ReplacePartition replaces a faulty partition with an empty one, which is loading until the old
// files are out of the way. They are kept until RemoveDamagedCopies is called. If the old log
// directory is offline, the new partition is in another one; the result is nil if there is none.
func (u *Update) ReplacePartition(old *partition.Partition) *partition.Partition {
	lm := u.lm
	from := lm.dirOf(old.LogDir())
	to := from
	if from == nil || from.shared.Failure() != nil {
		if to = lm.leastLoadedDir(); to == nil {
			return nil
		}
		to.partitionCount++
	}
	oldLog := old.MarkGone()
	p := partition.New(old.Name, old.ID, to.shared, to.flusher, old.Stats(), old.Settings())
	lm.partitions.Remove(old.ID, old.Name.Partition)
	lm.partitions.Add(p)
	to.submit(p.Name, func() {
		if oldLog != nil {
			oldLog.Discard()
		}
		lm.startEmptyLog(to, p)
	})
	return p
}

// leastLoadedDir returns the online directory with the fewest partitions, or nil.
func (lm *Manager) leastLoadedDir() (least *logDir) {
	for _, d := range lm.dirs {
		if d.shared.Failure() == nil && (least == nil || d.partitionCount < least.partitionCount) {
			least = d
		}
	}
	return least
}

// startEmptyLog sets aside any files that p has in d, and brings p online with an empty log.
func (lm *Manager) startEmptyLog(d *logDir, p *partition.Partition) {
	if p.IsGone() {
		return // its deletion removes the files
	}
	if err := d.CheckPresent(); err != nil {
		d.shared.Fail(err) // the next repair uses another directory
		lm.wakeMonitor()
		return
	}
	err := lm.setAside(d, p.Name, p.ID)
	switch {
	case env.NoSpace(err) && !lm.stopping.Load():
		lm.retryOnNoSpace(d, p.Name, err, func() { lm.startEmptyLog(d, p) })
	case err != nil:
		lm.logger.Error("failed to replace damaged log; the partition is offline", "partition", p.Name.String(), "directory", d.path, "error", err)
		p.Fail(err)
	default:
		_ = p.FinishLoading(commitlog.New(lm.logOptions(d, p)), 0) // fails only if p is gone or offline, and there are no files to close
	}
}

// setAside turns the files of a partition in d into a damaged copy. It runs on the partition's
// worker.
func (lm *Manager) setAside(d *logDir, tp moldau.TopicPartition, id moldau.TopicID) error {
	d.manifestMu.Lock()
	path, err := d.SetAside(tp, id)
	d.manifestMu.Unlock()
	lm.markStale(d, tp)
	if path != "" {
		lm.damaged.add(d, logdir.DamagedCopy{TopicID: id, Partition: tp.Partition, Dir: path})
	}
	return err
}

// setAsideSuperseded handles a partition that has logs in several directories, because it was
// fetched again while one of them was offline. It keeps the assigned one.
func (lm *Manager) setAsideSuperseded(tp moldau.TopicPartition, id moldau.TopicID, assigned moldau.DirectoryID) {
	var holders []*logDir
	for _, d := range lm.dirs {
		if d.listed[tp] == id {
			holders = append(holders, d)
		}
	}
	keep := max(slices.IndexFunc(holders, func(d *logDir) bool { return d.id == assigned }), 0)
	for i, d := range holders {
		if i == keep {
			continue
		}
		delete(d.found, tp)
		delete(d.listed, tp)
		d.submit(tp, func() {
			if err := lm.setAside(d, tp, id); err != nil {
				lm.logger.Error("failed to set aside superseded log; the next startup retries", "partition", tp.String(), "directory", d.path, "error", err)
			}
			if p := lm.partitions.Get(id, tp.Partition); p != nil && lm.faulted != nil {
				lm.faulted(p) // so that the copy is removed in time
			}
		})
	}
}

// damagedCopies holds the logs that were set aside. A copy may have the only readable instance of a
// record if the leader turns out to be corrupt too, so it is kept until its replacement is in sync.
type damagedCopies struct {
	mu struct {
		sync.Mutex
		byReplica map[replicaID][]damagedCopy
	}
}

type replicaID struct {
	topic moldau.TopicID
	index int32
}

type damagedCopy struct {
	dir  *logDir
	path string
}

func (c *damagedCopies) add(d *logDir, found logdir.DamagedCopy) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.byReplica == nil {
		c.mu.byReplica = make(map[replicaID][]damagedCopy)
	}
	id, added := replicaID{found.TopicID, found.Partition}, damagedCopy{d, found.Dir}
	if !slices.Contains(c.mu.byReplica[id], added) {
		c.mu.byReplica[id] = append(c.mu.byReplica[id], added)
	}
}

// HasDamagedCopy reports whether a log of p was set aside and still exists.
func (lm *Manager) HasDamagedCopy(p *partition.Partition) bool {
	lm.damaged.mu.Lock()
	defer lm.damaged.mu.Unlock()
	return lm.damaged.mu.byReplica[replicaID{p.ID, p.Name.Partition}] != nil
}

// RemoveDamagedCopies deletes the logs of p that were set aside, in the background.
func (lm *Manager) RemoveDamagedCopies(p *partition.Partition) {
	lm.damaged.mu.Lock()
	defer lm.damaged.mu.Unlock()
	lm.removeDamagedLocked(replicaID{p.ID, p.Name.Partition}, p.Name)
}

// removeUnhostedDamagedCopies deletes the copies of partitions that have left this broker.
func (lm *Manager) removeUnhostedDamagedCopies() {
	lm.damaged.mu.Lock()
	defer lm.damaged.mu.Unlock()
	for id := range lm.damaged.mu.byReplica {
		if lm.partitions.Get(id.topic, id.index) == nil {
			lm.removeDamagedLocked(id, moldau.TopicPartition{})
		}
	}
}

// removeDamagedLocked deletes the copies of a replica on the worker of tp.
func (lm *Manager) removeDamagedLocked(id replicaID, tp moldau.TopicPartition) {
	for _, c := range lm.damaged.mu.byReplica[id] {
		c.dir.submit(tp, func() {
			if err := c.dir.fs.RemoveAll(c.path); err != nil && c.dir.shared.Failure() == nil {
				lm.logger.Error("failed to remove damaged copy of a log", "directory", c.path, "error", err)
			}
		})
	}
	delete(lm.damaged.mu.byReplica, id)
}

// DirectoryID returns the ID of the log directory that holds p, or the zero ID if there is none.
func (lm *Manager) DirectoryID(p *partition.Partition) moldau.DirectoryID {
	if d := lm.dirOf(p.LogDir()); d != nil {
		return d.id
	}
	return moldau.DirectoryID{}
}
