package streams

import (
	"errors"
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/state"
	"github.com/moldau/moldau/streams/state/disk"
)

var rowsChangelog = moldau.TopicPartition{Topic: "app-rows-changelog"}

func tableTopology() *Builder {
	b := NewBuilder()
	stringSource(b, "in").ToTable(Materialized("rows"))
	return b
}

// onBothEngines runs test on applications of one partition, with the state in memory and on disk.
func onBothEngines(t *testing.T, build func() *Builder, test func(*testing.T, *testApp)) {
	t.Run("memory", func(t *testing.T) { test(t, newTestApp(t, build(), 1, "in", "out")) })
	t.Run("disk", func(t *testing.T) {
		if testing.Short() {
			t.Skip("syncs files")
		}
		s := newTestApp(t, build(), 1, "in", "out")
		engine, err := disk.Open(t.TempDir(), disk.Options{CacheBytes: 1 << 20})
		s.must(err)
		t.Cleanup(func() { s.must(engine.Close()) })
		s.config.Engine = engine
		s.restart()
		test(t, s)
	})
}

// rows returns the content of the running store.
func (ta *testApp) rows() map[string]string {
	opened, _ := ta.opened.Load(rowsChangelog)
	rows := make(map[string]string)
	ta.must(opened.(openedStore).Each(nil, nil, func(key, value []byte, at moldau.Timestamp) (bool, error) {
		rows[string(key)] = fmt.Sprintf("%q@%d", value, at)
		return true, nil
	}))
	return rows
}

// expectRestored checks the rows of an instance that has only the changelog.
func (ta *testApp) expectRestored(want map[string]string) {
	ta.t.Helper()
	ta.kill()
	ta.config.Engine = state.NewMemory()
	ta.restart()
	ta.processAll()
	if got := ta.rows(); len(want) == 0 || !maps.Equal(got, want) {
		ta.t.Errorf("restored %d rows that differ from the %d original ones", len(got), len(want))
	}
}

func TestLocalRowsRefillTheChangelog(t *testing.T) {
	t.Parallel()
	topologies := map[string]func() *Builder{
		"table":    tableTopology,
		"windows":  func() *Builder { return counting(Tumbling(time.Hour, Grace(0))) },
		"sessions": func() *Builder { return countingSessions(time.Hour) },
	}
	deleteTopic := func(s *testApp) { s.cluster.DeleteTopic(rowsChangelog.Topic) }
	damages := map[string]func(*testApp){
		"deleted": deleteTopic,
		"deleted and accepted twice": func(s *testApp) {
			deleteTopic(s)
			s.accept()
			s.accept()
		},
		"start deleted": func(s *testApp) {
			s.must(s.cluster.DeleteRecords(s.t.Context(), []cluster.Position{cluster.At(rowsChangelog, 1)}))
		},
		"deletion truncated": func(s *testApp) {
			s.must(s.cluster.Truncate(rowsChangelog, 1))
			s.accept()
		},
	}
	for topology, build := range topologies {
		for name, damage := range damages {
			for _, exactlyOnce := range []bool{true, false} {
				t.Run(fmt.Sprint(topology, ", ", name, ", ", exactlyOnce), func(t *testing.T) {
					onBothEngines(t, build, func(_ *testing.T, s *testApp) {
						s.config.ExactlyOnce = exactlyOnce
						s.restart()
						for _, input := range []string{"a=1@1", "b=2@2", "c=3@3", "b=4@4"} {
							s.send("in", 0, parseRecord(input))
							s.processAll()
						}
						s.send("in", 0, record.Record{Key: []byte("a"), Timestamp: 5})
						s.processAll()
						want := s.rows()
						s.kill()
						damage(s)
						for range 2 {
							s.restart()
							s.processAll()
						}
						s.expectRestored(want)
					})
				})
			}
		}
	}
}

// Rows that lack the last commit must not become the state of its offsets.
func TestOutdatedRowsDoNotRefill(t *testing.T) {
	t.Parallel()
	s := newTestApp(t, tableTopology(), 1, "in")
	outdated := s.config.Engine
	for _, input := range []string{"a=1@1", "a=2@2"} {
		s.send("in", 0, parseRecord(input))
		s.processAll()
		s.config.Engine = state.NewMemory()
		s.restart()
	}
	s.cluster.DeleteTopic(rowsChangelog.Topic)
	s.config.Engine = outdated
	s.restart()
	if err := s.app.RunUntilIdle(s.now); err == nil || !strings.Contains(err.Error(), "has lost state") {
		t.Errorf("got %v", err)
	}
}

// A refill of several transactions is killed after the first one that has rows.
func TestInterruptedRefill(t *testing.T) {
	t.Parallel()
	onBothEngines(t, tableTopology, testInterruptedRefill)
}

func testInterruptedRefill(t *testing.T, s *testApp) {
	for n := range 10 {
		s.send("in", 0, record.Record{Key: fmt.Append(nil, n), Value: make([]byte, 500_000)})
	}
	s.processAll()
	want := s.rows()
	intact := s.config.Engine
	s.cluster.DeleteTopic(rowsChangelog.Topic)
	s.restart()
	s.cluster.Fail = func(request string, done bool) error {
		if request == "EndTxn" && done {
			s.kill()
			return errors.New("killed")
		}
		return nil
	}
	_ = s.app.RunUntilIdle(s.now)
	s.cluster.Fail = nil
	if n := len(s.read(rowsChangelog.Topic)); n == 0 || n == len(want) {
		t.Fatalf("the refill was interrupted after %d rows", n)
	}
	s.config.Engine = state.NewMemory()
	s.restart()
	if err := s.app.RunUntilIdle(s.now); err == nil || !strings.Contains(err.Error(), "has lost state") {
		t.Errorf("the partial changelog gave the error %v", err)
	}
	s.config.Engine = intact
	s.restart()
	s.processAll()
	s.expectRestored(want)
}

// The recreated changelog has a lower max.message.bytes, and the failure handler skips everything.
func TestRejectedRowStopsTheRefill(t *testing.T) {
	t.Parallel()
	onBothEngines(t, tableTopology, func(t *testing.T, s *testApp) {
		s.send("in", 0, record.Record{Key: []byte("large"), Value: make([]byte, 20<<10)})
		s.send("in", 0, parseRecord("small=1@1"))
		s.processAll()
		want := s.rows()
		s.kill()
		s.cluster.DeleteTopic(rowsChangelog.Topic)
		s.config.OnFailure = func(taskrunner.Failure) taskrunner.FailureAction {
			return taskrunner.FailureAction{Skip: true}
		}
		s.client = rejectingCluster{s.cluster}
		s.restart()
		err := s.app.RunUntilIdle(s.now)
		if err == nil || !strings.Contains(err.Error(), "raise max.message.bytes of topic "+rowsChangelog.Topic) {
			t.Errorf("got %v", err)
		}
		s.kill()
		s.client = s.cluster
		s.restart()
		s.processAll()
		s.expectRestored(want)
	})
}

// The new changelog has the committed record at the committed offset, so only its ID shows the loss.
func TestRecreatedChangelogIsNoticedByItsID(t *testing.T) {
	t.Parallel()
	s := newTestApp(t, tableTopology(), 1, "in")
	s.config.ExactlyOnce = false
	s.restart()
	s.send("in", 0, parseRecord("a=1@1"))
	s.send("in", 0, parseRecord("b=2@2"))
	s.processAll()
	s.kill()
	s.recreate(rowsChangelog.Topic)
	for range 2 {
		s.send(rowsChangelog.Topic, 0, parseRecord("b=2@2"))
	}
	s.config.Engine = state.NewMemory()
	s.restart()
	if err := s.app.RunUntilIdle(s.now); err == nil || !strings.Contains(err.Error(), "its topic was recreated") {
		t.Errorf("got %v", err)
	}
}
