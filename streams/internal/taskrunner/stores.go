package taskrunner

import (
	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/store"
)

// defaultCacheBytes is the default for Config.CacheBytes.
const defaultCacheBytes = 128 << 20

// StoreCache holds a store's decoded and uncommitted values while its task runs.
type StoreCache interface {
	// Emit forwards the updates that were buffered until the commit. Caches are called in
	// topological order, because Emit may modify downstream caches.
	Emit()
	// Save writes the dirty entries to the Store, in key order.
	Save() error
	// Committed is called once the saved entries are committed.
	Committed()
}

func (i *Instance) newStoreManager() *store.Manager {
	return store.NewManager(store.Config{
		Cluster:        i.cluster,
		Engine:         i.config.Engine,
		Observer:       &i.queries,
		IsCommitted:    i.isCommitted,
		Clock:          i.config.Clock,
		Logger:         i.config.Logger,
		Application:    i.config.Application,
		ChangelogTopic: i.changelog,
		ExactlyOnce:    i.config.ExactlyOnce,
		CacheBytes:     i.config.CacheBytes,
		VerifySerdes:   i.config.VerifySerdes,
	})
}

// perSplitPartition returns the limit for the records that wait, separated by writer, in one
// repartition partition. All such partitions together may use half as much again as the caches.
func (i *Instance) perSplitPartition() int {
	return int(i.config.CacheBytes / 2 / max(i.splitPartitions.Load(), 1))
}

// checkFirstRow applies StoreFormat.CheckRow to the first row of the store, if it has one.
func checkFirstRow(s *Store) error {
	check := s.Spec().Format.CheckRow
	if check == nil {
		return nil
	}
	return s.Each(nil /* low */, nil /* high */, func(key, value []byte, _ moldau.Timestamp) (bool, error) {
		err := Try(func() error { return check(s, key, value) })
		if err != nil && !isTemporary(err) {
			err = s.IncompatibleError(err)
		}
		return false, err
	})
}
