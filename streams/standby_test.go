package streams

import (
	"context"
	"fmt"
	"maps"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/state"
)

// standbyView is the cluster of an instance that has only a standby of task 0_0.
type standbyView struct{ cluster.Cluster }

func (standbyView) Join(_ context.Context, r cluster.JoinRequest) (cluster.Joined, error) {
	r.ID = "standby"
	return cluster.Joined{Member: r.Member}, nil
}

func (standbyView) Sync(context.Context, cluster.Member, map[string]cluster.Assignment) (cluster.Assignment, error) {
	return cluster.Assignment{UserData: []byte(`{"standby":["0_0"]}`)}, nil
}

func (standbyView) Heartbeat(context.Context, cluster.Member) error     { return nil }
func (standbyView) Leave(context.Context, cluster.Member, string) error { return nil }

// startStandby runs a standby of the application of s on engine.
func startStandby(t *testing.T, s *testApp, engine state.Engine) (stop func()) {
	config := s.config
	config.Engine = engine
	config.InstanceID = "standby"
	config.Workers = 1
	config.SessionTimeout = 10 * time.Second
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error)
	go func() { done <- taskrunner.New(standbyView{s.cluster}, s.plan, config).Run(ctx) }()
	return func() {
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	}
}

// engineRows returns the rows of an engine whose keys begin with the given byte.
func engineRows(t *testing.T, e state.Engine, space byte) map[string]string {
	all := make(map[string]string)
	rows := e.Scan([]byte{space}, []byte{space + 1}, false)
	for rows.Next() {
		all[string(rows.Key())] = string(rows.Value())
	}
	if err := rows.Close(); err != nil {
		t.Fatal(err)
	}
	return all
}

// TestStandbyExpiresAndTakesOver follows stores whose entries expire without tombstones. The standby
// must have everything that the active task has, must not grow without bound, and must give the
// same results after a takeover (ST-113).
func TestStandbyExpiresAndTakesOver(t *testing.T) {
	t.Parallel()
	const rounds = 40
	run := func(takeOver bool) (results string) {
		synctest.Test(t, func(t *testing.T) {
			b := NewBuilder()
			grouped := stringSource(b, "in").GroupByKey()
			grouped.Count(Materialized("totals"))
			CountWindows(grouped, Tumbling(time.Second, Grace(time.Second)), EmitFinal()).ToStream().To("windows")
			CountSessions(grouped, Session(400*time.Millisecond, Grace(0)), EmitFinal()).ToStream().To("sessions")
			s := newTestApp(t, b, 1, "in", "windows", "sessions")
			send := func(round int) {
				for n := range 5 {
					s.send("in", 0, parseRecord(fmt.Sprintf("k%d=x@%d", n%3, 1000*round+100*n)))
				}
				s.now = s.now.Add(time.Minute) // the active task truncates its changelogs
				s.processAll()
			}
			standby := state.NewMemory()
			stop := startStandby(t, s, standby)
			for round := range rounds {
				send(round)
				<-time.After(31 * time.Second)
				active, copied := engineRows(t, s.config.Engine, 'r'), engineRows(t, standby, 'r')
				if index := engineRows(t, standby, 'd'); len(copied) > len(active)+30 || len(index) > 30 {
					t.Fatalf("round %d: the standby has %d entries and %d expiry keys; the active task has %d entries",
						round, len(copied), len(index), len(active))
				}
				maps.DeleteFunc(active, func(k, v string) bool { return copied[k] == v })
				if len(active) > 0 {
					t.Fatalf("round %d: the standby lacks %q", round, active)
				}
			}
			stop()
			if takeOver {
				s.kill()
				s.config.Engine = standby
				s.restart()
			}
			send(rounds + 5)
			for _, m := range s.app.Metrics() {
				if strings.HasSuffix(m.Name, "restored_records_total") && m.Value > 0 {
					t.Errorf("%v records were restored", m.Value)
				}
			}
			results = fmt.Sprintf("%q %q %q", latestValues(s.read("windows")),
				latestValues(s.read("sessions")), latestValues(s.read("app-totals-changelog")))
		})
		return results
	}
	if got, want := run(true), run(false); got != want {
		t.Errorf("results after a takeover:\n%s\nwant:\n%s", got, want)
	}
}

// TestStandbySkipsAbortedAndStaleState checks that a standby applies no aborted transaction, and
// that it clears a store of a deleted changelog.
func TestStandbySkipsAbortedAndStaleState(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		standby := state.NewMemory()
		for _, key := range []string{"old", "new"} { // each application has a new cluster
			b := NewBuilder()
			stringSource(b, "in").GroupByKey().Count(Materialized("totals"))
			s := newTestApp(t, b, 1, "in")
			if key == "new" { // gives the changelog another topic ID
				s.cluster.DeleteTopic("app-totals-changelog")
				s.restart()
			}
			s.send("in", 0, parseRecord(key+"=x@1"))
			s.processAll()
			committed := engineRows(t, s.config.Engine, 'r')
			s.send("in", 0, parseRecord("aborted=x@2"))
			s.crashBeforeCommit()
			stop := startStandby(t, s, standby)
			for range 2 { // while the transaction is open, and after it was aborted
				<-time.After(time.Second)
				if got := engineRows(t, standby, 'r'); !maps.Equal(got, committed) {
					t.Errorf("the standby has %q, want %q", got, committed)
				}
				if _, err := s.cluster.InitProducer(t.Context(), "app/p-0", time.Minute); err != nil {
					t.Fatal(err)
				}
			}
			stop()
		}
	})
}
