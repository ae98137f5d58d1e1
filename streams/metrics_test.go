package streams

import (
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/internal/logtest"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/state"
)

// metrics returns the instance's metrics, keyed by the unprefixed name followed by the label
// values. It omits an empty store.
func (ta *testApp) metrics() map[string]float64 {
	all := make(map[string]float64)
	for _, m := range ta.app.Metrics() {
		name := strings.TrimPrefix(m.Name, "moldau_streams_")
		for _, l := range m.Labels {
			name += " " + l[1]
		}
		all[name] = m.Value
	}
	return all
}

func (ta *testApp) expectMetrics(want map[string]float64) {
	ta.t.Helper()
	metrics := ta.metrics()
	for name, value := range want {
		if got, ok := metrics[name]; got != value || !ok {
			ta.t.Errorf("%s is %v (%t), want %v", name, got, ok, value)
		}
	}
	if ta.t.Failed() {
		ta.t.Log(metrics)
	}
}

// TestMetrics checks the task metrics, the counts of dropped records by reason, and that a paused
// instance processes nothing (ST-106, ST-110, ST-116).
func TestMetrics(t *testing.T) {
	t.Parallel()
	b := NewBuilder()
	in := stringSource(b, "in").Peek(func(_, v string) {
		if v == "bad" {
			panic("bad")
		}
	}, Named("look"))
	CountWindows(in.GroupByKey(), Tumbling(10*time.Millisecond, Grace(0)), Materialized("w"), Named("count"))
	in.To("out")
	s := newTestApp(t, b, 2, "in", "out")
	s.config.OnFailure = func(taskrunner.Failure) taskrunner.FailureAction {
		return taskrunner.FailureAction{Skip: true}
	}
	var paused atomic.Bool
	s.config.Paused = &paused
	s.restart()
	send := func(key, value string, at moldau.Timestamp) {
		r := record.Record{Value: []byte(value), Timestamp: at}
		if key != "" {
			r.Key = []byte(key)
		}
		s.send("in", 1, r)
	}
	send("a", "x", 5)
	send("a", "x", 25)
	s.processAll()
	send("a", "late", 6)
	send("", "no key", 26)
	send("b", "bad", 27)
	s.processAll()
	s.expectMetrics(map[string]float64{
		"tasks": 2, "processed_records_total 0_1": 5, "lag_records in 1 0_1": 0,
		"lag_records in 0 0_0": 0, "partition_time_seconds in 1 0_1": 0.027,
		"produced_records_total out": 4, "produced_records_total app-w-changelog": 2, "commits_total": 4,
		"watermark_seconds 0_1 count":      0.027,
		"rollbacks_total":                  0,
		"dropped_records_total count late": 1, "dropped_records_total count null_key": 1,
		"dropped_records_total a function failed": 1,
	})

	paused.Store(true)
	send("a", "x", 30)
	s.processAll()
	s.expectMetrics(map[string]float64{"lag_records in 1 0_1": 1, "processed_records_total 0_1": 5})
	paused.Store(false)
	s.processAll()
	s.expectMetrics(map[string]float64{"lag_records in 1 0_1": 0, "processed_records_total 0_1": 6})

	s.config.Engine = state.NewMemory()
	s.restart()
	s.processAll()
	s.expectMetrics(map[string]float64{"restored_records_total": 3, "rebalances_total": 1})
	if s.metrics()["state_bytes"] == 0 {
		t.Error("state_bytes is 0")
	}
}

// TestJoinMetrics checks that an inner stream-table join counts the records that have no matching
// row.
func TestJoinMetrics(t *testing.T) {
	t.Parallel()
	b := NewBuilder()
	in, both := stringSource(b, "in"), func(v, row string) string { return v + row }
	JoinTable(in, stringSource(b, "rows").ToTable(), both, Named("inner")).To("out")
	LeftJoinTable(in, stringSource(b, "others").ToTable(LoadByTime()),
		func(v string, _ Opt[string]) string { return v }, Named("left")).To("out")
	JoinGlobal(in, GlobalTableSource(b, "everywhere", serde.String, serde.String), valueAsKey, both,
		Named("global")).To("out")
	s := newTestApp(t, b, 1, "in", "rows", "others", "everywhere", "out")
	s.send("rows", 0, record.Record{Key: []byte("a"), Value: []byte("x")})
	s.send("everywhere", 0, record.Record{Key: []byte("v"), Value: []byte("x")})
	for _, r := range []record.Record{
		{Key: []byte("a"), Value: []byte("v")},
		{Key: []byte("b"), Value: []byte("v")},
		{Key: []byte("c"), Value: []byte("w")},
		{Value: []byte("w")},
	} {
		r.Timestamp = 1
		s.send("in", 0, r)
	}
	s.processAll()
	s.expectMetrics(map[string]float64{
		"dropped_records_total inner no_match": 2, "dropped_records_total inner null_key": 1,
		"dropped_records_total left no_match":   0,
		"dropped_records_total global no_match": 2, "produced_records_total out": 1 + 4 + 2,
	})
}

// TestDroppedRecordsAreLoggedOnce checks that each operator logs only its first late or unmatched
// record, with a remedy.
func TestDroppedRecordsAreLoggedOnce(t *testing.T) {
	t.Parallel()
	b := NewBuilder()
	records := stringSource(b, "in")
	in := records.GroupByKey()
	CountWindows(in, Tumbling(10*time.Millisecond, Grace(0)), Named("windows"))
	CountWindows(in, Sliding(10*time.Millisecond, Grace(0)), Named("sliding"))
	CountSessions(in, Session(10*time.Millisecond, Grace(0)), Named("sessions"))
	rows := stringSource(b, "rows").ToTable(LoadByTime())
	JoinTable(records, rows, func(v, row string) string { return v + row }, Named("table"))
	s := newTestApp(t, b, 1, "in", "rows")
	var logs []string
	s.config.Logger = logtest.To(func(msg string, err error) {
		if err != nil {
			logs = append(logs, msg+": "+err.Error())
		}
	})
	s.restart()
	for _, at := range []moldau.Timestamp{5, 100, 6, 7} {
		s.send("in", 0, record.Record{Key: []byte("a"), Value: []byte("v"), Timestamp: at})
	}
	s.processAll()
	s.expectMetrics(map[string]float64{
		"dropped_records_total windows late":  2,
		"dropped_records_total sliding late":  2,
		"dropped_records_total sessions late": 2,
	})
	slices.Sort(logs)
	if len(logs) != 4 || !strings.Contains(logs[0], "operator=sessions ") ||
		!strings.Contains(logs[1], "operator=sliding ") ||
		!strings.Contains(logs[2],
			`operator=table reason=no matching row in the table: key "a" at 1970-01-01T00:00:00.005Z`) ||
		!strings.Contains(logs[3], "streams.Grace") {
		t.Errorf("unexpected logs:\n%s", strings.Join(logs, "\n"))
	}
}

func TestDuplicatesAreCounted(t *testing.T) {
	t.Parallel()
	b := NewBuilder()
	stringSource(b, "in").DeduplicateByKey(time.Second, Grace(0)).To("out")
	s := newTestApp(t, b, 1, "in", "out")
	s.sendAll("in", "a=1@1 a=2@2 b=3@3 a=4@4")
	s.processAll()
	if s.dropped("duplicate") != 2 {
		t.Errorf("%d duplicates were counted, want 2", s.dropped("duplicate"))
	}
}
