package store

import (
	"context"
	"encoding/binary"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/state"
)

func (f *fixture) deleteRecordsBefore(offset moldau.Offset) {
	f.check(f.cluster.DeleteRecords(f.t.Context(), []cluster.Position{cluster.At(changelog, offset)}))
}

// Each damage leaves a changelog from which a standby would get only some of the rows.
func TestStandbyWaitsForAnIncompleteChangelog(t *testing.T) {
	for name, damage := range map[string]func(*fixture){
		"start deleted": func(f *fixture) { f.deleteRecordsBefore(2) },
		"recreated and partly refilled": func(f *fixture) {
			f.recreateChangelog()
			f.appendRows("a", "b", "a", "b")
		},
	} {
		for _, before := range []string{"", "a"} { // the rows of the standby
			t.Run(name+", rows "+before, func(t *testing.T) {
				onBothEngines(t, func(f *fixture, newEngine func() state.Engine) {
					owner, standby := newEngine(), newEngine()
					f.commit(owner, "a")
					if before != "" {
						f.pollStandby(standby)
					}
					f.commit(owner, "b", "c")
					damage(f)
					f.pollStandby(standby)
					f.expect(standby, before, 0)
					if _, err := f.restore(standby); !IsLostState(err) {
						f.t.Fatalf("Restore on the standby returned %v", err)
					}
					f.refill(owner)
					f.pollStandby(standby)
					f.expect(standby, "abc", int64(len(before)))
				})
			})
		}
	}
}

func TestStandbyReadsAPurgedChangelog(t *testing.T) {
	f := newFixture(t)
	f.commit(state.NewMemory(), "a", "b", "c")
	f.committed[1].Value = 2 // the start, once two rows have expired
	f.deleteRecordsBefore(2)
	standby := state.NewMemory()
	f.pollStandby(standby)
	f.expect(standby, "c", 0)
}

// The rows lack the last commit, but the changelog still has all that follows them.
func TestRowsThatIncludeTheDeletedRecordsAreRestored(t *testing.T) {
	f := newFixture(t)
	behind := state.NewMemory()
	f.commit(behind, "a", "b")
	f.commit(state.NewMemory(), "c")
	f.deleteRecordsBefore(2)
	f.commit(behind)
	f.expect(behind, "abc", 0)
	if _, err := f.restore(state.NewMemory()); !IsLostState(err) {
		t.Errorf("Restore without local rows returned %v before the refill", err)
	}
}

// newStandby returns a standby on engine, and a function that checks and polls it.
func (f *fixture) newStandby(engine state.Engine) (standby *standbyStore, poll func()) {
	standby = &standbyStore{Store: f.newStore(engine), changelog: changelog}
	standbys := standby.manager.NewStandbys(0)
	standbys.Fail = f.check
	return standby, func() {
		standby.checkAt = time.Time{}
		standbys.pollAndRecover(f.t.Context(), []*standbyStore{standby})
	}
}

func (f *fixture) expectRowCount(s *Store, want int) {
	f.t.Helper()
	got := 0
	f.check(s.Each(nil, nil, func(_, _ []byte, _ moldau.Timestamp) (bool, error) {
		got++
		return true, nil
	}))
	if got != want {
		f.t.Errorf("the store has %d rows, want %d", got, want)
	}
}

func TestStandbyDeletesOnlyExpiredWindows(t *testing.T) {
	for name, layout := range map[string]Spec{
		"windows":               {TimeSuffixLen: 8},
		"joins":                 {TimeSuffixLen: 8, SegmentInterval: 100},
		"sessions and versions": {TimeSuffixLen: 16, SegmentInterval: 100},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			f.spec.TimeSuffixLen = layout.TimeSuffixLen
			f.spec.SegmentInterval = layout.SegmentInterval
			owner := state.NewMemory()
			standby, poll := f.newStandby(state.NewMemory())
			for _, at := range []uint64{1000, 2000} {
				key := make([]byte, 1+layout.TimeSuffixLen)
				binary.BigEndian.PutUint64(key[1:], at)
				f.commit(owner, string(key))
				poll()
			}
			f.deleteRecordsBefore(1)
			poll()
			f.expectRowCount(standby.Store, 2)
			f.committed[1].Value = 1 // the start, once the first row has expired
			poll()
			f.expectRowCount(standby.Store, 1)
		})
	}
}

func TestHungCoordinatorStopsOnlyNewStandbys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		owner, following := state.NewMemory(), state.NewMemory()
		f.commit(owner, "a")
		f.pollStandby(following)
		f.commit(owner, "b")
		for engine, want := range map[state.Engine]string{following: "ab", state.NewMemory(): ""} {
			standby, poll := f.newStandby(engine)
			standby.manager.config.FetchCommitted = func(ctx context.Context) (Committed, error) {
				select {
				case <-ctx.Done():
				case <-time.After(time.Minute):
				}
				return nil, context.DeadlineExceeded
			}
			poll()
			f.expect(engine, want, 0)
		}
	})
}

func TestWaitingStandbyBacksOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.commit(state.NewMemory(), "a", "b")
		f.deleteRecordsBefore(1)
		standby, poll := f.newStandby(state.NewMemory())
		poll()
		if wait := time.Until(standby.pollAt); wait <= standbyIdleInterval {
			t.Errorf("the next check is in %v", wait)
		}
	})
}

// Only Refill can remove records that follow the checkpoint.
func TestRestartedOwnerRefillsWhileItRuns(t *testing.T) {
	for _, hasLaterRecords := range []bool{false, true} {
		f := newFixture(t)
		owner := state.NewMemory()
		f.commit(owner, "a", "b", "c")
		f.deleteRecordsBefore(2)
		if hasLaterRecords {
			f.appendRows("a", "x")
		}
		s, err := f.restore(owner)
		f.check(err)
		if s.NeedsRefill() != hasLaterRecords || s.IsTrimmed() == hasLaterRecords {
			t.Errorf("later records: %t, NeedsRefill: %t, IsTrimmed: %t",
				hasLaterRecords, s.NeedsRefill(), s.IsTrimmed())
		}
		f.refill(owner)
		f.expectRestored(state.NewMemory(), "abc")
	}
}

// For a while, the changelog has only the copy of a row of the future.
func TestStandbyDeletesWindowsAfterAFutureRow(t *testing.T) {
	f := newFixture(t)
	f.spec.TimeSuffixLen = 8
	owner := state.NewMemory()
	standby, poll := f.newStandby(state.NewMemory())
	const future = 1 << 50
	for _, at := range []uint64{future, 1000, future, 2000} {
		f.commit(owner, string(binary.BigEndian.AppendUint64([]byte("k"), at)))
		poll()
		poll()
	}
	f.committed[1].Value = 2 // the start, once the row at 1000 has expired
	f.deleteRecordsBefore(2)
	poll()
	f.expectRowCount(standby.Store, 2)
}
