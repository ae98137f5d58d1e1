package store

import (
	"errors"
	"testing"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/state"
	"github.com/moldau/moldau/streams/state/disk"
)

// onBothEngines runs test with engines in memory and on disk.
func onBothEngines(t *testing.T, test func(f *fixture, newEngine func() state.Engine)) {
	t.Run("memory", func(t *testing.T) {
		test(newFixture(t), func() state.Engine { return state.NewMemory() })
	})
	t.Run("disk", func(t *testing.T) {
		if testing.Short() {
			t.Skip("syncs files")
		}
		f := newFixture(t)
		test(f, func() state.Engine {
			engine, err := disk.Open(t.TempDir(), disk.Options{CacheBytes: 1 << 20})
			f.check(err)
			t.Cleanup(func() { f.check(engine.Close()) })
			return engine
		})
	})
}

func (f *fixture) recreateChangelog() {
	f.cluster.DeleteTopic(changelog.Topic)
	f.check(f.cluster.CreateTopics(f.t.Context(), []cluster.Topic{{Name: changelog.Topic, Partitions: 1}}))
}

// appendRows writes rows to the changelog without a checkpoint, as an interrupted refill does.
func (f *fixture) appendRows(keys ...string) {
	s := f.newStore(state.NewMemory())
	p, _ := f.open(s)
	for _, key := range keys {
		s.Set([]byte(key), nil, 0)
		_, err := p.Flush()
		f.check(err)
	}
}

// refill restores the store on engine, refills the changelog and commits.
func (f *fixture) refill(engine state.Engine) {
	f.t.Helper()
	s, err := f.restore(engine)
	if err != nil || (!s.NeedsRefill() && !s.IsTrimmed()) {
		f.t.Fatalf("Restore returned %v, and no refill is due", err)
	}
	p, pending := f.open(s)
	if s.IsTrimmed() {
		for s.IsTrimmed() {
			f.check(s.ContinueRefill(moldau.NoTimestamp, now()))
			_, err := p.Flush()
			f.check(err)
			f.commitCheckpoint(s, pending)
		}
		return
	}
	f.check(s.Refill(moldau.NoTimestamp, func() error {
		rejected, err := p.Flush()
		if len(rejected) > 0 {
			return errors.New("a record was rejected")
		}
		return err
	}))
	f.commitCheckpoint(s, pending)
}

// expectRestored checks the rows that an empty engine gets from the changelog.
func (f *fixture) expectRestored(empty state.Engine, want string) {
	f.t.Helper()
	_, err := f.restore(empty)
	f.check(err)
	f.expect(empty, want, f.rebuilds.Load())
}

// pollStandby runs one poll of a new standby on engine.
func (f *fixture) pollStandby(engine state.Engine) {
	s := f.newStore(engine)
	standbys := s.manager.NewStandbys(0)
	standbys.Fail = f.check
	standbys.pollAndRecover(f.t.Context(), []*standbyStore{{Store: s, changelog: changelog}})
}

// Interrupted refills take a recreated changelog past the committed end, and compaction then removes
// the record at that offset.
func TestPartialRefillPastTheCommittedEnd(t *testing.T) {
	for name, entries := range map[string]int{"current checkpoint": 3, "checkpoint without a topic ID": 2} {
		t.Run(name, func(t *testing.T) {
			onBothEngines(t, func(f *fixture, newEngine func() state.Engine) {
				owner := newEngine()
				f.commit(owner, "a", "b", "c")
				f.committed = f.committed[:min(entries, len(f.committed))]
				f.recreateChangelog()
				f.appendRows("a", "b", "a", "b", "a", "b")
				f.check(f.cluster.Compact(changelog.Topic))
				if entries == 3 {
					if _, err := f.restore(newEngine()); !IsLostState(err) {
						f.t.Errorf("Restore without local rows returned %v", err)
					}
				}
				f.refill(owner)
				f.expect(owner, "abc", 0)
				f.expectRestored(newEngine(), "abc")
			})
		})
	}
}

// After a reset, the new changelog happens to end with the same record at the same offset.
func TestRowsOfAnEarlierChangelogDoNotRefill(t *testing.T) {
	onBothEngines(t, func(f *fixture, newEngine func() state.Engine) {
		earlier := newEngine()
		f.commit(earlier, "a", "z")
		f.recreateChangelog()
		f.committed = nil
		f.commit(newEngine(), "b", "z")
		f.pollStandby(earlier)
		f.expect(earlier, "bz", 1)
	})
}

func TestStandbyKeepsItsRowsUntilTheRefillIsCommitted(t *testing.T) {
	onBothEngines(t, func(f *fixture, newEngine func() state.Engine) {
		owner, standby := newEngine(), newEngine()
		f.commit(owner, "a", "b", "c")
		f.pollStandby(standby)
		f.check(f.cluster.Truncate(changelog, 2))
		f.appendRows("a", "b")
		f.pollStandby(standby)
		f.expect(standby, "abc", 0)
		f.refill(owner)
		f.pollStandby(standby)
		f.expect(standby, "abc", 1)
	})
}

func TestStandbyThatAwaitsARefillDoesNotStopOthers(t *testing.T) {
	f := newFixture(t)
	engine := state.NewMemory()
	f.commit(state.NewMemory(), "a", "b", "c")
	f.pollStandby(engine)
	f.check(f.cluster.Truncate(changelog, 2))

	spec := Spec{Name: "other", Changelog: true}
	f.check(f.cluster.CreateTopics(t.Context(), []cluster.Topic{{Name: spec.Name, Partitions: 1}}))
	active := f.newStore(state.NewMemory()).manager.Store(spec, 0)
	p, _ := f.open(active)
	active.Set([]byte("x"), nil, 0)
	_, err := p.Flush()
	f.check(err)

	waiting := f.newStore(engine)
	other := waiting.manager.Store(spec, 0)
	standbys := waiting.manager.NewStandbys(0)
	standbys.Fail = f.check
	standbys.pollAndRecover(t.Context(), []*standbyStore{
		{Store: waiting, changelog: changelog},
		{Store: other, changelog: other.Changelog()},
	})
	f.expect(engine, "abc", 0)
	if _, _, found, err := other.Get([]byte("x"), nil); !found {
		t.Errorf("the other standby has not applied its changelog; error %v", err)
	}
}

// The offset of an input that was removed keeps a checkpoint from before the refills, with a higher end.
func TestCheckpointFromBeforeARefillIsOutdated(t *testing.T) {
	for name, entries := range map[string]int{"current checkpoint": 3, "checkpoint without a generation": 2} {
		t.Run(name, func(t *testing.T) {
			onBothEngines(t, func(f *fixture, newEngine func() state.Engine) {
				owner := newEngine()
				f.commit(owner, "a", "a", "a", "b")
				f.outdated = f.committed[:min(entries, len(f.committed))]
				for range 2 {
					f.recreateChangelog()
					f.refill(owner)
					f.expectRestored(newEngine(), "ab")
				}
			})
		})
	}
}
