package taskrunner

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/state"
)

const (
	// standbyPollInterval is the time between fetches of a standby that has reached the end. It
	// does not long-poll, which would delay the inputs' fetches on the same connection.
	standbyPollInterval = 100 * time.Millisecond
	// standbyCheckInterval is the time between checks for a stale store and for expired entries.
	standbyCheckInterval = 30 * time.Second
	// caughtUpValidity is how long a standby counts as caught up after it was last seen to be.
	caughtUpValidity = 5 * time.Second
)

// standbySet keeps the stores of the instance's standby tasks up to date.
//
// A standby task is a restore that does not end: it applies committed changelog records and their
// position to the engine. Promotion therefore needs no code of its own. The standby stops, and the
// ordinary restore continues from the stored position.
//
// A store has one writer at a time. The group goroutine stops the standbys before it hands tasks to
// the workers, and the standbys start only after the workers have closed their revoked tasks.
type standbySet struct {
	instance *Instance
	fail     func(error) // stops the instance
	cancel   context.CancelFunc
	running  sync.WaitGroup

	mu struct {
		sync.Mutex
		stores map[TaskID][]*standbyStore // only the group goroutine modifies it
	}
}

// standbyStore is a store of a standby task.
type standbyStore struct {
	*Store
	changelog moldau.TopicPartition
	expiry    standbyExpiry
	checkAt   time.Time // when to reload and validate the position; zero after an error
	pollAt    time.Time
	polling   bool // a goroutine is using the store

	lag      atomic.Int64              // offsets behind the last stable offset
	withinAt atomic.Pointer[time.Time] // when lag was last acceptable; nil if it never was
}

// stopUnless stops the standbys unless their tasks are exactly the given ones.
func (s *standbySet) stopUnless(tasks []TaskID) {
	if s.cancel != nil && !slices.Equal(tasks, slices.SortedFunc(maps.Keys(s.mu.stores), compareTasks)) {
		s.cancel()
		s.running.Wait()
		s.cancel = nil
	}
}

// start follows the changelogs of tasks. stopUnless must have been called with the same tasks.
func (s *standbySet) start(ctx context.Context, tasks []TaskID) {
	if s.cancel != nil {
		return
	}
	i := s.instance
	byTask := make(map[TaskID][]*standbyStore)
	var all []*standbyStore
	for _, id := range tasks {
		if byTask[id] = s.mu.stores[id]; byTask[id] == nil {
			for _, spec := range i.loggedStores(id) {
				changelog := moldau.TopicPartition{Topic: i.changelog(spec.Name), Partition: id.Partition}
				byTask[id] = append(byTask[id], &standbyStore{Store: newStore(i, spec, id.Partition), changelog: changelog})
			}
		}
		all = append(all, byTask[id]...)
	}
	s.mu.Lock()
	s.mu.stores = byTask
	s.mu.Unlock()
	if len(all) > 0 {
		ctx, s.cancel = context.WithCancel(ctx)
		s.running.Go(func() { s.follow(ctx, all) })
	}
}

// isCaughtUp reports whether id is a standby task that was recently within the acceptable lag.
func (s *standbySet) isCaughtUp(id TaskID) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.mu.stores[id]) > 0 && !slices.ContainsFunc(s.mu.stores[id], func(store *standbyStore) bool {
		at := store.withinAt.Load()
		return at == nil || time.Since(*at) > caughtUpValidity
	})
}

// follow polls the changelogs until ctx is done. Each leader has one poll in flight, so a hung
// broker does not delay the others.
func (s *standbySet) follow(ctx context.Context, stores []*standbyStore) {
	for !s.instance.assignmentApplied() {
		if backoff(ctx) != nil {
			return
		}
	}
	inFlight := make(map[moldau.BrokerID][]*standbyStore)
	done := make(chan moldau.BrokerID)
	finish := func(leader moldau.BrokerID) {
		for _, store := range inFlight[leader] {
			store.polling = false
		}
		delete(inFlight, leader)
	}
	tick := time.NewTicker(retryDelay)
	defer tick.Stop()
	for ctx.Err() == nil {
		due := make(map[moldau.BrokerID][]*standbyStore)
		for _, store := range stores {
			if leader := s.instance.cluster.Leader(store.changelog); !store.polling && inFlight[leader] == nil && !time.Now().Before(store.pollAt) {
				store.polling, due[leader] = true, append(due[leader], store)
			}
		}
		for leader, group := range due {
			inFlight[leader] = group
			go func() { // follow waits for done
				s.pollAndRecover(ctx, group)
				done <- leader
			}()
		}
		select {
		case <-ctx.Done():
		case <-tick.C:
		case leader := <-done:
			finish(leader)
		}
	}
	for len(inFlight) > 0 {
		finish(<-done)
	}
}

// pollAndRecover polls stores. After an error, their positions are reloaded from the engine.
func (s *standbySet) pollAndRecover(ctx context.Context, stores []*standbyStore) {
	batch := &state.Batch{}
	for _, store := range stores {
		store.batch, store.pollAt = batch, time.Now().Add(standbyPollInterval)
	}
	err := s.poll(ctx, stores)
	for _, store := range stores {
		if store.batch = nil; err != nil {
			store.checkAt, store.pollAt = time.Time{}, time.Now().Add(standbyPollInterval)
		}
	}
	if err != nil && ctx.Err() == nil && !errors.Is(err, errStandbyRetry) {
		s.fail(fmt.Errorf("update standby tasks: %w", err))
	}
}

// errStandbyRetry marks a failed request that the next poll repeats.
var errStandbyRetry = errors.New("retriable request")

func markRetriable(err error) error {
	if cluster.IsRetriable(err) {
		return errStandbyRetry
	}
	return err
}

// poll fetches once for stores, which share a batch, and applies the records.
func (s *standbySet) poll(ctx context.Context, stores []*standbyStore) error {
	now := moldau.Timestamp(time.Now().UnixMilli())
	if err := s.check(ctx, stores, now); err != nil {
		return err
	}
	from := make([]cluster.Position, len(stores))
	// A response may not fit all partitions, so the stores that are nearly caught up come first.
	slices.SortFunc(stores, func(a, b *standbyStore) int { return int(a.lag.Load() - b.lag.Load()) })
	for n, store := range stores {
		from[n] = cluster.At(store.changelog, store.position)
	}
	fetched, err := s.instance.cluster.Fetch(ctx, from, 0)
	if err != nil {
		return markRetriable(err)
	}
	var cursor record.Cursor
	var codecs record.Codecs
	var updated []*standbyStore
	for n := range fetched {
		f := &fetched[n]
		at := slices.IndexFunc(stores, func(store *standbyStore) bool { return store.changelog == f.TopicPartition })
		if at < 0 {
			continue
		}
		if err := cluster.ErrorFor(f.Code, "read %v", f.TopicPartition); f.Code == moldau.OffsetOutOfRange || cluster.IsRetriable(err) {
			stores[at].checkAt = time.Time{}
			continue
		} else if err != nil {
			return err
		}
		if err := stores[at].apply(&cursor, &codecs, f, now); err != nil {
			return fmt.Errorf("changelog %v: %w", f.TopicPartition, err)
		}
		updated = append(updated, stores[at])
	}
	if stores[0].batch.Len() > 0 {
		if err := stores[0].flush(ctx); err != nil {
			return err
		}
	}
	for _, store := range updated {
		store.updateCaughtUp()
	}
	return nil
}

// check prepares the stores that are due for it: it loads their positions, clears those that are
// stale, and deletes expired entries.
func (s *standbySet) check(ctx context.Context, stores []*standbyStore, now moldau.Timestamp) error {
	var due []*standbyStore
	var changelogs []moldau.TopicPartition
	for _, store := range stores {
		if !time.Now().Before(store.checkAt) {
			due, changelogs = append(due, store), append(changelogs, store.changelog)
		}
	}
	if len(due) == 0 {
		return nil
	}
	bounds, err := s.instance.cluster.Bounds(ctx, changelogs)
	if err != nil {
		return markRetriable(err)
	}
	for n, store := range due {
		if err := store.loadPosition(); err != nil {
			return err
		}
		if err := store.prepareReplay(ctx, bounds[n], now); err != nil {
			return err
		}
		if store.position == 0 {
			store.withinAt.Store(nil)
		}
		store.position = max(store.position, bounds[n].LogStart)
		if err := store.expiry.deleteExpired(ctx, store.Store, bounds[n].LogStart); err != nil {
			return err
		}
		store.checkAt = time.Now().Add(standbyCheckInterval)
	}
	return nil
}

// apply adds fetched records and the new position to the store's batch.
func (s *standbyStore) apply(cursor *record.Cursor, codecs *record.Codecs, f *cluster.Fetched, now moldau.Timestamp) error {
	batches, next, err := committedBatches(cluster.At(s.changelog, s.position), f)
	if err != nil {
		return err
	}
	for _, b := range batches {
		err := readBatch(cursor, codecs, b, s.position, func(r *record.Record) error {
			if err := s.restoreRecord(r); err != nil {
				return err
			}
			s.expiry.observe(s.Store, r)
			return nil
		})
		if err != nil {
			return err
		}
		s.instance.stats.standbyRecords.Add(int64(b.Count()))
	}
	lag := max(0, f.LastStable-next.Offset)
	s.lag.Store(int64(lag))
	advanced := next.Offset > s.position
	if lag > 0 && len(f.Records) > 0 {
		s.pollAt = time.Time{}
	}
	if lag == 0 && (advanced || now-s.caughtUpAt > moldau.Timestamp(standbyCheckInterval.Milliseconds())) {
		s.caughtUpAt, advanced = now, true
	}
	if advanced {
		s.setPosition(next.Offset)
	}
	return nil
}

// updateCaughtUp records that the store is within the acceptable lag, if it is. The records that it
// has fetched must be in the engine.
func (s *standbyStore) updateCaughtUp() {
	if s.lag.Load() <= int64(s.instance.config.AcceptableRecoveryLag) {
		now := time.Now()
		s.withinAt.Store(&now)
		s.instance.queries.setReadable(s.id(), false)
	}
}

// lags returns the lag of each standby task, in changelog offsets.
func (s *standbySet) lags() map[TaskID]int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	lags := make(map[TaskID]int64)
	for id, stores := range s.mu.stores {
		for _, store := range stores {
			lags[id] += store.lag.Load()
		}
	}
	return lags
}
