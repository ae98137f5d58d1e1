package tier

import (
	"time"

	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/store/remote"
)

// lateWritesMax limits the number of watched writes. Watching is a best effort: it ends after some
// hours, and skips the writes beyond this limit.
const lateWritesMax = 4096

// lateWrite is a write that may take effect after its request has ended. While the topic exists,
// the leader's periodic listings find such an object. Once the metadata has forgotten a deleted
// topic, only the writer knows where to look, and the object would stay forever. If it is a
// manifest, the list of a partition's segments, a restore from the store would even bring the topic
// back.
type lateWrite struct {
	key   remote.Key
	owner ident.UUID    // the ID under which the cluster claimed its objects at the time of the request
	gap   time.Duration // between the last run and the next; only deleteLateWrite changes it
}

func (m *Manager) watchLateWrite(key remote.Key, owner ident.UUID) {
	watched := m.lateWriteCount.Add(1)
	if watched > lateWritesMax {
		m.lateWriteCount.Add(-1)
		return
	}
	m.lateWrites.schedule(&lateWrite{key: key, owner: owner, gap: m.interval}, m.interval)
}

// deleteLateWrite deletes the object if its topic is gone. It runs at doubling gaps, until they
// exceed the longest gap between a leader's listings, which is sweepGapMax times m.interval. A
// write is not expected to arrive even later.
func (m *Manager) deleteLateWrite(w *lateWrite) (again time.Duration, err error) {
	im, topic := m.image.Load(), w.key.Partition.Topic
	// A deleted topic has a tombstone in the metadata until its objects have been removed. Only
	// after that is it forgotten.
	isGone := im.TopicByID(topic) == nil && im.RemoteTombstone(topic) == nil
	if isGone && m.guard.isAbandoned(topic, w.owner) {
		// The guard wraps the store, and lets through only changes to topics that the cluster owns.
		// A forgotten topic cannot pass it, so this uses the store directly. After an error, the
		// next run, if there is one, tries again.
		_ = m.guard.Store.Delete(m.ctx, w.key.String())
	}
	w.gap *= 2
	if w.gap > m.interval*sweepGapMax {
		m.lateWriteCount.Add(-1)
		return notAgain, nil
	}
	return w.gap, nil
}

// isAbandoned reports whether the cluster still has the given owner ID, and no other cluster uses a
// topic that it has deleted.
func (g *guard) isAbandoned(topic ident.TopicID, owner ident.UUID) bool {
	// This is a fresh listing of the marker objects that say which cluster owns which topic.
	owners, err := g.list(g.m.ctx, 0 /* maxAge */)
	if err != nil {
		return false
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.mu.keeper.IsAbandoned(g.m.image.Load(), owners.Owners, topic, owner)
}
