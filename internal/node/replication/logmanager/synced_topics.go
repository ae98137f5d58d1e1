package logmanager

import (
	"log/slog"
	"maps"
	"slices"
	"sync"

	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/node/replication/partition"
	"github.com/moldau/moldau/internal/proto/ident"
)

// syncedTopics maintains the list of synced topics in each log directory (moldau.synced). A synced
// topic has flush.messages=1. Crash recovery uses the list to tell which logs cannot have lost
// records.
//
// The invariant is that every acknowledged record of a listed topic is on disk. A topic is
// therefore added only after flush.messages=1 has taken effect and its logs were flushed, and it is
// removed before any other value takes effect. The config alone is not enough evidence after a
// crash, because it may have changed just before the crash, or between the crash and the restart.
type syncedTopics struct {
	env        env.Env
	logger     *slog.Logger
	dirs       []*logDir
	partitions *partition.Table

	// mu is held for the whole of a metadata change, so that settings and lists change together.
	mu struct {
		sync.Mutex
		listed map[*logDir]map[ident.TopicID]bool // the content of the files; nil if absent
		stale  map[*logDir]bool                   // the last write failed
		wanted map[ident.TopicID]bool             // the topics with flush.messages=1
		// left has the topics that have no replica here any more. They stay listed while logs are being set aside for
		// an undelete, which would otherwise count as incomplete after a power loss.
		left map[ident.TopicID]bool
		// isSaved means that each file lists the wanted topics. Most metadata changes then cost nothing here.
		isSaved bool
		// postponed holds the settings of listed topics that are to stop syncing. They take effect
		// when the topic has been removed from the lists.
		postponed map[ident.TopicID]*partition.Settings
		// recovering is the metadata as of the start, until recovery has finished. Its topics are
		// not added before then: a second crash would hide that they lost records in the first.
		recovering *metadata.Image
	}
}

func newSyncedTopics(lm *Manager, atStart *metadata.Image) *syncedTopics {
	t := &syncedTopics{env: lm.env, logger: lm.logger, dirs: lm.dirs, partitions: lm.partitions}
	t.mu.listed = make(map[*logDir]map[ident.TopicID]bool)
	t.mu.stale = make(map[*logDir]bool)
	t.mu.wanted = make(map[ident.TopicID]bool)
	t.mu.left = make(map[ident.TopicID]bool)
	t.mu.postponed = make(map[ident.TopicID]*partition.Settings)
	t.mu.recovering = atStart
	for _, d := range lm.dirs {
		t.mu.listed[d] = d.previousRun.syncedTopics
	}
	return t
}

// configureLocked records the new settings of a topic and returns those that its partitions may use
// now.
func (t *syncedTopics) configureLocked(id ident.TopicID, s *partition.Settings) *partition.Settings {
	delete(t.mu.left, id)
	if s.FlushMessages == 1 {
		t.mu.isSaved = t.mu.isSaved && t.mu.wanted[id]
		t.mu.wanted[id] = true
		delete(t.mu.postponed, id)
		return s
	}
	t.forgetLocked(id)
	if !t.isListedLocked(id) {
		return s
	}
	t.mu.postponed[id] = s
	synced := *s
	synced.FlushMessages = 1
	return &synced
}

// forgetLocked drops what configureLocked recorded for a topic.
func (t *syncedTopics) forgetLocked(id ident.TopicID) {
	t.mu.isSaved = t.mu.isSaved && !t.mu.wanted[id]
	delete(t.mu.wanted, id)
	delete(t.mu.postponed, id)
}

func (t *syncedTopics) forgetLeftLocked() {
	for id := range t.mu.left {
		t.forgetLocked(id)
	}
	clear(t.mu.left)
}

// isListedLocked reports whether any online directory lists the topic. Failed directories are
// ignored, because their partitions acknowledge no more writes.
func (t *syncedTopics) isListedLocked(id ident.TopicID) bool {
	return slices.ContainsFunc(t.dirs, func(d *logDir) bool { return t.mu.listed[d][id] && d.handle.Failure() == nil })
}

// finishRecovery allows the topics that existed at the start to be listed.
func (t *syncedTopics) finishRecovery() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.mu.recovering = nil
	t.saveLocked()
}

// saveLocked updates the list in each directory and then applies the postponed settings. A failed
// write is retried by the next call.
func (t *syncedTopics) saveLocked() {
	if !t.mu.isSaved {
		t.mu.isSaved = true
		for _, d := range t.dirs {
			isComplete := d.handle.Failure() != nil || t.saveDirLocked(d)
			t.mu.isSaved = t.mu.isSaved && isComplete
		}
	}
	t.applyPostponedLocked()
}

// saveDirLocked reports whether the file of d now lists exactly the wanted topics.
func (t *syncedTopics) saveDirLocked(d *logDir) (isComplete bool) {
	old := t.mu.listed[d]
	// The absence of the file tells recovery that the directory was restored or
	// repaired. After a possible power loss, the file stays absent until recovery has finished.
	// A second crash would otherwise start a recovery that no longer knows this.
	if old == nil && d.lostPower() && t.mu.recovering != nil {
		return false
	}
	next := t.flushUnlistedLocked(old)
	if old == nil || t.mu.stale[d] || !maps.Equal(old, next) {
		err := d.WriteSyncedTopics(next)
		t.mu.stale[d] = err != nil
		if err != nil {
			t.logger.Warn("cannot update the list of synced topics; "+
				"listed topics stay synced until the next metadata change",
				"directory", d.path, "error", err)
			// The file may have either content. Keep syncing the topics of both.
			maps.Copy(next, old)
		}
		t.mu.listed[d] = next
	}
	return !t.mu.stale[d] && len(next) == len(t.mu.wanted)
}

// flushUnlistedLocked flushes the wanted topics that are missing from listed, and returns the
// wanted topics that satisfy the invariant.
func (t *syncedTopics) flushUnlistedLocked(listed map[ident.TopicID]bool) map[ident.TopicID]bool {
	next := maps.Clone(t.mu.wanted)
	missing := false
	for id := range next {
		missing = missing || !listed[id]
	}
	if !missing {
		return next
	}
	var unlisted []*partition.Partition
	for _, p := range t.partitions.All() {
		switch {
		case !next[p.ID] || listed[p.ID]:
		case t.mu.recovering != nil && t.mu.recovering.TopicByID(p.ID) != nil:
			delete(next, p.ID)
		default:
			unlisted = append(unlisted, p)
		}
	}
	const workers = 64 // after a restore, these are all partitions
	errs := make([]error, len(unlisted))
	_ = t.env.Parallel("flush synced topics", len(unlisted), workers, func(i int) error {
		errs[i] = unlisted[i].FlushIfDirty()
		return nil
	})
	for i, p := range unlisted {
		if errs[i] != nil {
			delete(next, p.ID)
		}
	}
	return next
}

func (t *syncedTopics) applyPostponedLocked() {
	if len(t.mu.postponed) == 0 {
		return
	}
	for _, p := range t.partitions.All() {
		if s := t.mu.postponed[p.ID]; s != nil && !t.isListedLocked(p.ID) {
			p.Reconfigure(s)
		}
	}
	maps.DeleteFunc(t.mu.postponed, func(id ident.TopicID, _ *partition.Settings) bool { return !t.isListedLocked(id) })
}
