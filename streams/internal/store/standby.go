package store

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/state"
)

const (
	// standbyPollInterval is the time between fetches of a standby that has reached the end. It
	// does not long-poll, which would delay the inputs' fetches on the same connection.
	standbyPollInterval = 100 * time.Millisecond
	// standbyIdleInterval replaces standbyPollInterval while no changelog has had a record for
	// standbyIdleAfter.
	standbyIdleInterval = time.Second
	standbyIdleAfter    = 3 * time.Second
	// standbyCheckInterval is the time between checks for a stale store and for expired entries.
	standbyCheckInterval = 30 * time.Second
	// standbyWaitInterval is the time between checks of a store that may not read its changelog yet.
	standbyWaitInterval = 5 * time.Second
	// standbyCheckpointTimeout is how long a hung group coordinator delays a check.
	standbyCheckpointTimeout = 2 * time.Second
	// caughtUpValidity is how long a standby counts as caught up after it was last seen to be.
	caughtUpValidity = 5 * time.Second
)

// Standbys keeps the stores of the instance's standby tasks up to date.
//
// A standby task is a restore that does not end: it applies committed changelog records and their
// position to the engine, the local key-value database. Promotion therefore needs no code of its
// own. The standby stops, and the ordinary restore continues from the stored position.
//
// One goroutine calls Start and StopUnless. The other methods are safe for concurrent use.
type Standbys struct {
	// Fail is called with an error that is not retriable. It must be set before Start.
	Fail func(error)

	manager       *Manager
	acceptableLag moldau.Offset
	activeAt      atomic.Int64 // Unix milliseconds of the last record or Start
	cancel        context.CancelFunc
	running       sync.WaitGroup

	mu struct {
		sync.Mutex
		stores map[ID]*standbyStore // only Start modifies it
	}
}

// standbyStore is a store of a standby task.
type standbyStore struct {
	*Store
	changelog moldau.TopicPartition
	expiry    standbyExpiry // deletes expired entries, for which the changelog has no tombstones
	checkAt   time.Time     // when to reload and validate the position; zero after an error
	pollAt    time.Time     // when to fetch from the changelog next; zero means at once
	isStale   bool          // it may have missed a tombstone, so the next check must clear it
	isWaiting bool          // for a refill of the changelog
	polling   bool          // a goroutine is using the store
	// firstEnd is where the changelog ended at the store's first fetch. It is 0 before that.
	firstEnd moldau.Offset

	lag      atomic.Int64              // offsets behind the last stable offset
	withinAt atomic.Pointer[time.Time] // when it was last caught up; nil if it never was
}

// NewStandbys returns an empty set. A store is caught up once it has reached the end that its changelog
// had at its start, as long as it is at most acceptableLag behind.
func (m *Manager) NewStandbys(acceptableLag moldau.Offset) *Standbys {
	return &Standbys{manager: m, acceptableLag: acceptableLag}
}

// StopUnless stops the standbys unless their stores are exactly the given ones.
func (s *Standbys) StopUnless(stores []*Store) {
	isNew := func(store *Store) bool { return s.mu.stores[store.ID()] == nil }
	isSame := len(stores) == len(s.mu.stores) && !slices.ContainsFunc(stores, isNew)
	if s.cancel != nil && !isSame {
		s.cancel()
		s.running.Wait()
		s.cancel = nil
	}
}

// Start follows the changelogs of stores, once isFree reports that nothing else writes to them.
// StopUnless must have been called with the same stores.
func (s *Standbys) Start(ctx context.Context, stores []*Store, isFree func() bool) {
	if s.cancel != nil {
		return
	}
	byID := make(map[ID]*standbyStore)
	var all []*standbyStore
	for _, store := range stores {
		standby := s.mu.stores[store.ID()]
		if standby == nil {
			standby = &standbyStore{Store: store, changelog: store.Changelog()}
		}
		byID[store.ID()] = standby
		all = append(all, standby)
	}
	s.mu.Lock()
	s.mu.stores = byID
	s.mu.Unlock()
	if len(all) > 0 {
		s.activeAt.Store(s.manager.now().UnixMilli())
		ctx, s.cancel = context.WithCancel(ctx)
		s.running.Go(func() { s.follow(ctx, all, isFree) })
	}
}

// IsCaughtUp reports whether id is a standby that was recently caught up.
func (s *Standbys) IsCaughtUp(id ID) bool {
	s.mu.Lock()
	store := s.mu.stores[id]
	s.mu.Unlock()
	if store == nil {
		return false
	}
	at := store.withinAt.Load()
	return at != nil && s.manager.now().Sub(*at) <= caughtUpValidity
}

// follow polls the changelogs until ctx is done. Each leader has one poll in flight, so a hung
// broker does not delay the others.
func (s *Standbys) follow(ctx context.Context, stores []*standbyStore, isFree func() bool) {
	for !isFree() {
		if s.manager.retrier.Backoff(ctx) != nil {
			return
		}
	}
	inFlight := make(map[ident.BrokerID][]*standbyStore)
	done := make(chan ident.BrokerID)
	finish := func(leader ident.BrokerID) {
		for _, store := range inFlight[leader] {
			store.polling = false
		}
		delete(inFlight, leader)
	}
	tick := s.manager.config.Clock.NewTimer(standbyPollInterval)
	defer tick.Stop()
	for ctx.Err() == nil {
		now := s.manager.now()
		wait := s.pollInterval(now)
		due := make(map[ident.BrokerID][]*standbyStore)
		for _, store := range stores {
			leader := s.manager.config.Cluster.Leader(store.changelog)
			switch {
			case store.polling || inFlight[leader] != nil:
			case now.Before(store.pollAt):
				wait = min(wait, store.pollAt.Sub(now))
			default:
				store.polling = true
				due[leader] = append(due[leader], store)
			}
		}
		tick.Reset(wait)
		for leader, group := range due {
			inFlight[leader] = group
			go func() { // follow waits for done
				s.pollAndRecover(ctx, group)
				done <- leader
			}()
		}
		select {
		case <-ctx.Done():
		case <-tick.C():
		case leader := <-done:
			finish(leader)
		}
	}
	for len(inFlight) > 0 {
		finish(<-done)
	}
}

func (s *Standbys) pollInterval(now time.Time) time.Duration {
	if now.Sub(time.UnixMilli(s.activeAt.Load())) >= standbyIdleAfter {
		return standbyIdleInterval
	}
	return standbyPollInterval
}

// pollAndRecover polls stores. After an error, their positions are reloaded from the engine.
func (s *Standbys) pollAndRecover(ctx context.Context, stores []*standbyStore) {
	batch := &state.Batch{}
	now := s.manager.now()
	pollAt := now.Add(s.pollInterval(now))
	for _, store := range stores {
		store.batch = batch
		store.pollAt = pollAt
	}
	err := s.poll(ctx, stores)
	for _, store := range stores {
		store.batch = nil
		if err != nil {
			store.checkAt = time.Time{}
			store.pollAt = s.manager.now().Add(standbyPollInterval)
		}
	}
	if err != nil && ctx.Err() == nil && !errors.Is(err, errStandbyRetry) {
		s.Fail(fmt.Errorf("update standby tasks: %w", err))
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
func (s *Standbys) poll(ctx context.Context, stores []*standbyStore) error {
	now := moldau.Timestamp(s.manager.now().UnixMilli())
	stores, err := s.check(ctx, stores, now)
	if err != nil || len(stores) == 0 {
		return err
	}
	from := make([]cluster.Position, len(stores))
	// A response may not fit all partitions, so the stores that are nearly caught up come first.
	slices.SortFunc(stores, func(a, b *standbyStore) int { return int(a.lag.Load() - b.lag.Load()) })
	for n, store := range stores {
		from[n] = cluster.At(store.changelog, store.position)
	}
	fetched, err := s.manager.config.Cluster.Fetch(ctx, from, 0 /* wait */)
	if err != nil {
		return markRetriable(err)
	}
	var reader batchReader
	var updated []*standbyStore
	for n := range fetched {
		f := &fetched[n]
		at := slices.IndexFunc(stores, func(store *standbyStore) bool { return store.changelog == f.TopicPartition })
		if at < 0 {
			continue
		}
		err := cluster.ErrorFor(f.Code, "read %v", f.TopicPartition)
		if f.Code == errcode.OffsetOutOfRange || cluster.IsRetriable(err) {
			stores[at].checkAt = time.Time{}
			continue
		}
		if err != nil {
			return err
		}
		if err := stores[at].apply(&reader, f, now); err != nil {
			return fmt.Errorf("changelog %v: %w", f.TopicPartition, err)
		}
		if len(f.Records) > 0 {
			s.activeAt.Store(int64(now))
		}
		updated = append(updated, stores[at])
	}
	if stores[0].batch.Len() > 0 {
		if err := stores[0].flush(ctx); err != nil {
			return err
		}
	}
	for _, store := range updated {
		store.updateCaughtUp(s.acceptableLag)
	}
	return nil
}

// check prepares the stores that are due for it: it loads their positions, clears those that are
// stale, and deletes expired entries. It returns the stores that may fetch.
func (s *Standbys) check(
	ctx context.Context, stores []*standbyStore, now moldau.Timestamp,
) (ready []*standbyStore, err error) {
	var due []*standbyStore
	var changelogs []moldau.TopicPartition
	for _, store := range stores {
		if !s.manager.now().Before(store.checkAt) {
			due = append(due, store)
			changelogs = append(changelogs, store.changelog)
		} else {
			ready = append(ready, store)
		}
	}
	if len(due) == 0 {
		return ready, nil
	}
	// The checkpoints are fetched first, so that the bounds include their last records.
	committed, err := s.tryFetchCommitted(ctx)
	if err != nil {
		return nil, err
	}
	bounds, err := s.manager.config.Cluster.Bounds(ctx, changelogs)
	if err != nil {
		return nil, markRetriable(err)
	}
	for n, store := range due {
		// prepare retries its own requests. Only outdated bounds need another poll.
		err := store.prepare(ctx, committed, bounds[n], now)
		switch {
		case cluster.CodeOf(err) == errcode.OffsetOutOfRange:
			return nil, errStandbyRetry
		case IsLostState(err):
			// The store stays due for a check until the task's owner has refilled the changelog, or
			// has committed without the lost records.
			store.awaitRefill(bounds[n])
			store.pollAt = s.manager.now().Add(standbyWaitInterval)
		case errors.Is(err, errUnknownCheckpoint):
			store.pollAt = s.manager.now().Add(standbyWaitInterval)
		case err != nil:
			return nil, err
		default:
			store.isWaiting = false
			store.checkAt = s.manager.now().Add(standbyCheckInterval)
			ready = append(ready, store)
		}
	}
	return ready, nil
}

// tryFetchCommitted returns nil if the group coordinator does not respond in time.
func (s *Standbys) tryFetchCommitted(ctx context.Context) (Committed, error) {
	ctx, cancel := context.WithTimeout(ctx, standbyCheckpointTimeout)
	defer cancel()
	committed, err := s.manager.config.FetchCommitted(ctx)
	if cluster.IsRetriable(err) {
		return nil, nil
	}
	return committed, err
}

var errUnknownCheckpoint = errors.New("the store cannot start over without its checkpoint")

// prepare loads the store's position, and clears the store if it cannot resume from there. If it
// would have to start over with a changelog that lacks records which its checkpoint assumes, prepare
// returns that error instead. The new rows would be incomplete, and the present ones may be the last
// copy. If committed is nil, the store can only resume, and no more of its windows expire.
func (s *standbyStore) prepare(
	ctx context.Context, committed Committed, bounds cluster.Bounds, now moldau.Timestamp,
) error {
	var c checkpoint
	if committed != nil {
		c = s.findCheckpoint(committed(s.ID()))
	}
	if err := s.loadPosition(); err != nil {
		return err
	}
	// Forget which record was last confirmed to be in the changelog, which may have been truncated
	// since.
	s.verified = anchor{}
	canResume, err := s.canResume(ctx, bounds, now)
	if err != nil {
		return err
	}
	if !canResume || s.isStale {
		if committed == nil {
			return errUnknownCheckpoint
		}
		topic, err := s.manager.Describe(ctx, bounds.Topic)
		if err != nil {
			return err
		}
		if err := s.checkChangelog(ctx, c, bounds, topic.ID); err != nil {
			return err
		}
	}
	if s.isStale {
		if err := s.rebuild(ctx, errCompacted.Error()); err != nil {
			return err
		}
		s.isStale = false
	}
	if err := s.prepareReplay(ctx, bounds, now); err != nil {
		return err
	}
	// A store that is empty, or was just cleared, is no longer caught up.
	if s.position == 0 {
		s.withinAt.Store(nil)
		s.firstEnd = 0
	}
	s.position = max(s.position, bounds.LogStart)
	// Only the checkpoint tells that the deleted records had expired.
	return s.expiry.deleteExpired(ctx, s.Store, min(bounds.LogStart, c.start))
}

// awaitRefill reports that the store cannot follow its changelog. That is no warning, because a
// healthy changelog looks the same for a moment if it is purged after the checkpoint was fetched.
func (s *standbyStore) awaitRefill(bounds cluster.Bounds) {
	if !s.isWaiting {
		s.manager.config.Logger.Info("standby waits until its changelog has all committed rows",
			"store", s.spec.Name, "changelog", s.changelog)
	}
	s.isWaiting = true
	s.lag.Store(int64(bounds.LastStable))
}

// apply adds fetched records and the new position to the store's batch.
func (s *standbyStore) apply(reader *batchReader, f *cluster.Fetched, now moldau.Timestamp) error {
	batches, next, err := f.CommittedBatches(cluster.At(s.changelog, s.position))
	if err != nil {
		return err
	}
	// A record that compaction has removed may have been the tombstone of a local row.
	if s.missedCompacted(f, s.position, next.Offset) {
		s.isStale = true
		s.checkAt = time.Time{}
		s.lag.Store(int64(f.LastStable)) // it must read the whole changelog again
		return nil
	}
	for _, b := range batches {
		err := reader.read(b, s.position, func(r *record.Record) error {
			if err := s.restoreRecord(r); err != nil {
				return err
			}
			s.expiry.observe(s.Store, r)
			return nil
		})
		if err != nil {
			return err
		}
		s.manager.StandbyRecords.Add(int64(b.Count()))
	}
	if s.firstEnd == 0 || s.firstEnd > f.LastStable { // the changelog may have been truncated
		s.firstEnd = f.LastStable
	}
	lag := max(0, f.LastStable-next.Offset)
	s.lag.Store(int64(lag))
	advanced := next.Offset > s.position
	if lag > 0 && len(f.Records) > 0 {
		s.pollAt = time.Time{} // fetch the rest at once
	}
	// caughtUpAt is stored with the position. If it is nearly as old as delete.retention.ms, a
	// restore rebuilds the store. An idle store therefore writes its position again from time to
	// time.
	isRefreshDue := now-s.caughtUpAt > moldau.Timestamp(standbyCheckInterval.Milliseconds())
	if lag == 0 && (advanced || isRefreshDue) {
		s.caughtUpAt = now
		advanced = true
	}
	if advanced {
		s.setPosition(next.Offset)
	}
	return nil
}

// updateCaughtUp records that the store is caught up, if it is. The records that it
// has fetched must be in the engine.
func (s *standbyStore) updateCaughtUp(acceptableLag moldau.Offset) {
	if !s.isStale && s.position >= s.firstEnd && s.lag.Load() <= int64(acceptableLag) {
		now := s.manager.now()
		s.withinAt.Store(&now)
		// Interactive queries that allow stale results may read the store from now on. The others
		// may not, because the store's task is not running here.
		s.manager.config.Observer.SetReadable(s.ID(), false /* isTaskRunning */)
	}
}

// Lags returns the lag of each store at its last successful fetch, in changelog offsets. It is 0
// before the first.
func (s *Standbys) Lags() map[ID]int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	lags := make(map[ID]int64)
	for id, store := range s.mu.stores {
		lags[id] = store.lag.Load()
	}
	return lags
}
