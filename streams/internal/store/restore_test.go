package store

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/internal/cluster/memory"
	"github.com/moldau/moldau/streams/internal/producer"
	"github.com/moldau/moldau/streams/state"
)

// fixture is a changelog of one partition, and the checkpoint of its last commit.
type fixture struct {
	t         *testing.T
	cluster   *memory.Cluster
	spec      Spec
	committed []CommittedEntry
	outdated  []CommittedEntry // of an input that was removed and added back
	rebuilds  atomic.Int64
	warnings  strings.Builder
}

var changelog = moldau.TopicPartition{Topic: "rows"}

func newFixture(t *testing.T) *fixture {
	f := &fixture{t: t, cluster: memory.New(), spec: Spec{Name: changelog.Topic, Changelog: true}}
	f.check(f.cluster.CreateTopics(t.Context(), []cluster.Topic{{Name: changelog.Topic, Partitions: 1}}))
	return f
}

func (f *fixture) SetReadable(ID, bool) {}
func (f *fixture) SetUnreadable(ID)     { f.rebuilds.Add(1) }

func (f *fixture) check(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

func (f *fixture) newStore(engine state.Engine) *Store {
	m := NewManager(Config{
		Cluster:        f.cluster,
		Engine:         engine,
		Observer:       f,
		Clock:          env.Real().Clock,
		Logger:         slog.New(slog.NewTextHandler(&f.warnings, &slog.HandlerOptions{Level: slog.LevelWarn})),
		ChangelogTopic: func(name string) string { return name },
		FetchCommitted: func(context.Context) (Committed, error) {
			return func(ID) [][]CommittedEntry { return [][]CommittedEntry{f.outdated, f.committed} }, nil
		},
	})
	return m.Store(f.spec, 0)
}

func (f *fixture) restore(engine state.Engine) (*Store, error) {
	s := f.newStore(engine)
	bounds, err := s.manager.fetchBounds(f.t.Context(), changelog)
	f.check(err)
	return s, s.Restore(f.t.Context(), [][]CommittedEntry{f.outdated, f.committed}, bounds[0], now())
}

func now() moldau.Timestamp { return moldau.Timestamp(time.Now().UnixMilli()) }

// commit restores the store on engine, and sets each key, or deletes it if it starts with "-".
func (f *fixture) commit(engine state.Engine, keys ...string) {
	f.t.Helper()
	s, err := f.restore(engine)
	f.check(err)
	p, pending := f.open(s)
	for _, key := range keys {
		if deleted, ok := strings.CutPrefix(key, "-"); ok {
			s.Delete([]byte(deleted), 0)
		} else {
			s.Set([]byte(key), nil, 0)
		}
		_, err = p.Flush()
		f.check(err)
	}
	f.commitCheckpoint(s, pending)
}

func (f *fixture) open(s *Store) (*producer.Producer, *Pending) {
	p := producer.New(f.t.Context(), producer.Config{
		Cluster: f.cluster,
		Clock:   env.Real().Clock,
		Written: func(string) *atomic.Int64 { return new(atomic.Int64) },
	})
	f.check(p.Init(time.Minute))
	pending := new(Pending)
	s.Open(pending, p)
	return p, pending
}

func (f *fixture) commitCheckpoint(s *Store, pending *Pending) {
	f.t.Helper()
	entries, err := s.Checkpoint()
	f.check(err)
	f.committed = entries[:]
	s.AdvancePosition(now(), 0)
	f.check(s.manager.Apply(f.t.Context(), pending))
}

func (f *fixture) expect(engine state.Engine, want string, rebuilds int64) {
	f.t.Helper()
	got := ""
	snapshot := f.newStore(engine).manager.Snapshot(0, func(name string) Spec { return Spec{Name: name} }, func() {})
	for e, err := range snapshot.Scan(changelog.Topic, Selection{}) {
		f.check(err)
		got += string(e.Key)
	}
	f.check(snapshot.Close())
	if got != want || f.rebuilds.Load() != rebuilds {
		f.t.Errorf("the store has %q after %d rebuilds, want %q after %d", got, f.rebuilds.Load(), want, rebuilds)
	}
}

func TestRestoreResumes(t *testing.T) {
	f := newFixture(t)
	first, second := state.NewMemory(), state.NewMemory()
	f.commit(first, "a", "a", "b")
	f.check(f.cluster.Compact(changelog.Topic)) // only what both stores have read, or need not read
	f.commit(second, "-a", "c")
	f.commit(first)
	f.expect(first, "bc", 0)
}

func TestLostStateLeavesTheLocalRows(t *testing.T) {
	f := newFixture(t)
	engine := state.NewMemory()
	f.commit(engine, "a", "b")
	saved := f.committed
	f.check(f.cluster.Truncate(changelog, 1))
	f.committed = nil
	f.commit(state.NewMemory(), "c", "d")
	f.committed = saved
	if _, err := f.restore(state.NewMemory()); !errors.As(err, new(*MismatchError)) {
		t.Errorf("Restore without local rows returned %v", err)
	}
	if s, err := f.restore(engine); err != nil || !s.NeedsRefill() {
		t.Errorf("Restore returned %v, and no refill is due", err)
	}
	f.expect(engine, "ab", 0)
}

func TestStandbyKeepsTheLastCopy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		engine := state.NewMemory()
		follow := func() {
			s := f.newStore(engine)
			standbys := s.manager.NewStandbys(0)
			standbys.Fail = func(err error) { t.Error(err) }
			standbys.Start(t.Context(), []*Store{s}, func() bool { return true })
			time.Sleep(time.Second)
			standbys.StopUnless(nil)
		}
		f.commit(state.NewMemory(), "a", "b")
		follow()
		f.cluster.DeleteTopic(changelog.Topic)
		f.check(f.cluster.CreateTopics(t.Context(), []cluster.Topic{{Name: changelog.Topic, Partitions: 1}}))
		follow()
		f.expect(engine, "ab", 0)
		if position, err := f.newStore(engine).LocalPosition(t.Context()); position != 2 {
			t.Errorf("the assignor would see the position %d, %v", position, err)
		}
		f.committed = nil // a reset
		follow()
		f.expect(engine, "", 1)
	})
}

func TestStandbyThatMissedATombstoneIsRebuilt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		active, standby := state.NewMemory(), state.NewMemory()
		follow := func() {
			s := f.newStore(standby)
			standbys := s.manager.NewStandbys(0)
			standbys.Fail = func(err error) { t.Error(err) }
			standbys.Start(t.Context(), []*Store{s}, func() bool { return true })
			time.Sleep(time.Second)
			if !standbys.IsCaughtUp(s.ID()) {
				t.Error("the standby has not caught up")
			}
			standbys.StopUnless(nil)
		}
		f.commit(active, "a", "b")
		follow()
		f.expect(standby, "ab", 0)
		f.commit(active, "-a", "c")
		f.check(f.cluster.Compact(changelog.Topic))
		follow()
		f.expect(standby, "bc", 1)
	})
}

// A task moves to an instance that finds no record in the changelog, and then moves back.
func TestPurgedChangelogIsNoMismatch(t *testing.T) {
	for _, keepsCheckpoint := range []bool{true, false} {
		f := newFixture(t)
		first := state.NewMemory()
		f.commit(first, "a", "b")
		f.committed[1].Value = 2 // the start, once both rows have expired
		f.check(f.cluster.DeleteRecords(t.Context(), []cluster.Position{cluster.At(changelog, 2)}))
		if !keepsCheckpoint {
			f.committed = nil
		}
		f.commit(state.NewMemory())
		if end := f.committed[0].Value; keepsCheckpoint && end != 2 {
			t.Errorf("the committed end has moved from 2 to %d", end)
		}
		f.commit(first)
	}
}

func TestDiscardingTheLastCopyWarns(t *testing.T) {
	f := newFixture(t)
	engine := state.NewMemory()
	f.commit(engine, "a", "b")
	f.commit(engine)
	if f.warnings.Len() > 0 {
		t.Errorf("an intact store has logged %s", &f.warnings)
	}
	f.check(f.cluster.Truncate(changelog, 1))
	f.committed = nil
	f.commit(engine)
	f.expect(engine, "a", 1)
	if !strings.Contains(f.warnings.String(), "discarding local rows") {
		t.Errorf("the warnings are %q", &f.warnings)
	}
}
