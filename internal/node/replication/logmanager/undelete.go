package logmanager

import (
	"cmp"
	"errors"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/replica"
	"github.com/moldau/moldau/internal/kit/saturate"
	"github.com/moldau/moldau/internal/node/replication/partition"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/wire"
	"github.com/moldau/moldau/internal/store/logdir"
)

// The logs of deleted topics, and the segments that a shortened retention or a new compaction takes, are
// set aside for `moldau topic undelete` (docs/internals/set-aside.md). Unlike the other set-aside logs, they are a
// convenience: they raise no alarm, and whatever prevents keeping them lets the deletion go on.

// undeleteLogsMax limits the directories that a broker keeps for an undelete.
const undeleteLogsMax = 10_000

// undeleteState is what the manager knows besides the set-aside logs themselves.
type undeleteState struct {
	image   atomic.Pointer[metadata.Image] // stored before it is applied to the logs
	pending atomic.Int64                   // logs of deleted topics that the workers have yet to set aside
	mu      struct {
		sync.Mutex
		completeSince time.Time
	}
}

// noteMissing records that the broker lacks records that were deleted at or before t.
func (u *undeleteState) noteMissing(t time.Time) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if t.After(u.mu.completeSince) {
		u.mu.completeSince = t
	}
}

// deletionSkew is the most by which the brokers' times of one deletion are assumed to differ.
const deletionSkew = 10 * time.Second

// DescribeUndelete returns the fields of a wire.DeletedRecords that describe the broker, and what it
// keeps of the selected topics.
func (lm *Manager) DescribeUndelete(selects func(topic string) bool) (wire.DeletedRecords, []logdir.SetAsideLog) {
	r := wire.DeletedRecords{
		Retention:  lm.broker.liveConfig().UndeleteRetention,
		Pending:    int(lm.undelete.pending.Load()),
		LacksSpace: slices.ContainsFunc(lm.dirs, func(d *logDir) bool { return d.handle.Space().Spare() < 0 }),
	}
	for _, d := range lm.dirs {
		r.SpareBytes = saturate.Add(r.SpareBytes, max(d.handle.Space().Spare(), 0))
	}
	// The list follows the count, so that it has every log that is no longer pending.
	logs := slices.DeleteFunc(lm.setAside.matching(isForUndelete), func(s logdir.SetAsideLog) bool {
		return !selects(s.Topic) || lm.forgetIfRemoved(s)
	})
	slices.SortFunc(logs, compareDirs)
	lm.undelete.mu.Lock()
	defer lm.undelete.mu.Unlock()
	r.CompleteSince = lm.undelete.mu.completeSince
	return r, logs
}

func isForUndelete(s logdir.SetAsideLog) bool { return s.Undelete != nil }

var errNoSpareSpace = errors.New("the disk has too little free space")

// setAsideDeletedSegments sets aside the segments of a restorable deletion. Later calls
// add to the same directory, so that a retention that stays wrong for days needs only one.
func (lm *Manager) setAsideDeletedSegments(p *partition.Partition, r *partition.RestorableDeletion) error {
	d, log := lm.dirOf(p.LogDir()), p.Log()
	switch {
	case log == nil:
		return partition.ErrOffline
	case d.handle.Space().Spare() < 0:
		return errNoSpareSpace
	}
	link := func(dir string) error { return log.LinkDeleted(r.From, dir) }
	message := "retention has deleted more records than usual; they can be restored for a limited time"
	if r.Cause == replica.Compaction {
		link = func(dir string) error { return log.LinkSealed(r.From, r.End, dir) }
		message = "compaction was turned on; the uncompacted records can be restored for a limited time"
	}
	for _, s := range lm.setAside.of(p.Name) {
		isPart := s.TopicID == p.ID && s.Cause == string(r.Cause) && s.Undelete.End == int64(r.From)
		isRecent := r.ShortenedMs != 0 && s.Time.UnixMilli() >= r.ShortenedMs // or it would expire too soon
		if isPart && isRecent && d.holds(s) {
			extended, err := s.Extend(d.fs, r.End, link)
			if err == nil {
				lm.setAside.add(extended)
			}
			return err
		}
	}
	note := lm.noteFor(p.Name, p.ID, replica.Discard{Cause: r.Cause, From: r.From})
	note.Undelete = &wire.UndeleteNote{Start: int64(r.First), End: int64(r.End), Complete: true}
	setAside, err := logdir.CreateSetAside(d.fs, d.path, note, ident.NewUUID(lm.env.Rand), link)
	if err != nil {
		return err
	}
	lm.setAside.add(setAside)
	lm.wakeMonitor()
	lm.logger.Warn(message, "partition", p.Name.String(), "from_offset", int64(r.From), "end_offset", int64(r.End),
		"remedy", "if that was a mistake, correct the config, and see: moldau topic list --deleted")
	return nil
}

// setAsideUncompacted sets aside the segments below limit if compaction was turned on recently. It
// returns the offset up to which the pass may go.
func (lm *Manager) setAsideUncompacted(
	p *partition.Partition, now time.Time, limit moldau.Offset,
) (moldau.Offset, error) {
	cleanable, ok, err := p.CleanableRange(now, limit)
	if !ok { // the pass fails for the same reason
		return limit, err
	}
	if restorable := p.PrepareCompaction(cleanable.To, now); restorable != nil {
		if err := lm.setAsideDeletedSegments(p, restorable); err != nil {
			lm.reportNotSetAside(p, err)
		}
	}
	return cleanable.To, nil
}

func (lm *Manager) reportNotSetAside(p *partition.Partition, cause error) {
	lm.undelete.noteMissing(lm.env.ClusterClock().Now().Add(deletionSkew))
	lm.logger.Info("deleted records are erased and cannot be restored", "partition", p.Name.String(), "cause", cause)
}

// holds reports whether s is in the log directory.
func (d *logDir) holds(s logdir.SetAsideLog) bool {
	return filepath.Dir(s.Dir) == filepath.Clean(d.path)
}

// disposableSetAsideLogs returns the set-aside logs for an undelete that match, except for the logs
// that a restored topic has yet to get back.
func (lm *Manager) disposableSetAsideLogs(matches func(logdir.SetAsideLog) bool) []logdir.SetAsideLog {
	all := lm.setAside.matching(func(s logdir.SetAsideLog) bool { return isForUndelete(s) && matches(s) })
	im := lm.undelete.image.Load()
	return slices.DeleteFunc(all, func(s logdir.SetAsideLog) bool {
		t := im.TopicByID(s.TopicID)
		if t == nil || t.Restoration == nil || s.Checkpoints == nil {
			return false
		}
		p := lm.partitions.Get(s.TopicID, s.Partition)
		state := im.Partition(moldau.TopicPartition{Topic: t.Name, Partition: s.Partition})
		return state != nil && state.HasReplica(lm.config.NodeID) && (p == nil || !p.Online())
	})
}

// expireSetAsideForUndelete deletes the set-aside logs for an undelete that are too old or too
// many. Of too many, those of the smallest topics go, so that the topics of tests do not displace a
// real one.
func (lm *Manager) expireSetAsideForUndelete() {
	all := lm.disposableSetAsideLogs(isForUndelete)
	if len(all) == 0 {
		return
	}
	if len(all) > undeleteLogsMax {
		sizes := map[ident.TopicID]int64{}
		for _, s := range all {
			sizes[s.TopicID] += s.Bytes
		}
		slices.SortFunc(all, func(a, b logdir.SetAsideLog) int {
			return cmp.Or(cmp.Compare(sizes[a.TopicID], sizes[b.TopicID]), a.Time.Compare(b.Time), compareDirs(a, b))
		})
	}
	im := lm.undelete.image.Load() // after the set-aside logs, so that it has their deletions
	retention := lm.broker.liveConfig().UndeleteRetention
	for i, s := range all {
		isOfDeletion := s.Cause == string(replica.Deleted)
		switch {
		case len(all)-i > undeleteLogsMax:
			lm.dropSetAside(s, "the broker has too many deleted logs")
		case isOfDeletion && im.DeletedTopic(s.TopicID) != nil: // the controller decides when it expires
		case isOfDeletion && im.TopicByID(s.TopicID) == nil:
			lm.dropSetAside(s, "the deletion of their topic is final")
		case s.Undelete.Empty != nil:
			lm.dropSetAside(s, "their topic has been restored")
		case retention == 0 || lm.hasExpired(s, retention):
			lm.dropSetAside(s, "they have expired")
		}
	}
}

// makeRoom deletes set-aside logs for an undelete from d until they cover the missing bytes, and reports
// whether it has deleted any. The oldest go first, but those of followers before all others. All
// brokers would otherwise give up the same records, and keep the rest three times.
func (lm *Manager) makeRoom(d *logDir, missingBytes int64) (deleted bool) {
	all := lm.disposableSetAsideLogs(func(s logdir.SetAsideLog) bool { return s.Bytes > 0 && d.holds(s) })
	slices.SortFunc(all, func(a, b logdir.SetAsideLog) int {
		return cmp.Or(a.Undelete.CompareRole(b.Undelete), a.Time.Compare(b.Time), compareDirs(a, b))
	})
	for _, s := range all {
		if missingBytes > 0 && lm.dropSetAside(s, errNoSpareSpace.Error()) {
			missingBytes -= s.Bytes
			deleted = true
		}
	}
	return deleted
}

// mayNeedRoomSoon reports whether producers could fill d within a second, while
// the broker keeps records for an undelete.
func (lm *Manager) mayNeedRoomSoon(d *logDir) bool {
	const bytesPerSecondMax = 2 << 30
	if d.handle.Space().Free > bytesPerSecondMax {
		return false
	}
	return lm.setAside.contains(func(s logdir.SetAsideLog) bool { return isForUndelete(s) && s.Bytes > 0 })
}
