package streams

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/state"
)

// upgrade replaces the instance with one that runs the topology of b, and processes all input.
func (ta *testApp) upgrade(b *Builder) error {
	ta.t.Helper()
	topology, err := b.Build()
	if err != nil {
		ta.t.Fatal(err)
	}
	ta.kill()
	ta.plan = taskrunner.PlanOf(topology)
	ta.app = taskrunner.New(ta.client, ta.plan, ta.config)
	if err := ta.app.StartManual(ta.t.Context()); err != nil {
		return err
	}
	return ta.app.RunUntilIdle(ta.now)
}

// storing returns a topology that stores value under the key that key returns.
func storing[K, V any](keys serde.Serde[K], key K, values serde.Serde[V], value V) *Builder {
	b := NewBuilder()
	grouped := GroupBy(stringSource(b, "in"),
		func(_, _ string) K { return key }).WithKeySerde(keys).WithValueSerde(serde.String)
	Aggregate(grouped, func() V { return value }, func(_ K, _ string, v V) V { return v },
		Materialized("rows")).WithValueSerde(values)
	return b
}

func storingJSON[V any](value V) *Builder { return storing(serde.String, "k", serde.JSON[V](), value) }

func counting(w Windows) *Builder {
	b := NewBuilder()
	counts := CountWindows(stringSource(b, "in").GroupByKey(), w, Materialized("rows"))
	Map(counts.ToStream(), func(k Windowed[string], n int64) (string, string) { return k.Key, fmt.Sprint(n) }).To("out")
	return b
}

func countingSessions(grace time.Duration) *Builder {
	b := NewBuilder()
	counts := CountSessions(stringSource(b, "in").GroupByKey(), Session(time.Second, Grace(grace)),
		Materialized("rows"))
	Map(counts.ToStream(), func(k Windowed[string], n int64) (string, string) { return k.Key, fmt.Sprint(n) }).To("out")
	return b
}

func TestMissingChangelog(t *testing.T) {
	t.Parallel()
	for _, when := range []string{"stopped", "running"} {
		s := newTestApp(t, counting(Tumbling(time.Hour, Grace(0))), 1, "in", "out")
		s.numbered("in", 0, 10, 10)
		s.processAll()
		const changelog = "app-rows-changelog"
		s.cluster.DeleteTopic(changelog)
		s.numbered("in", 0, 3, 1)
		if when == "running" {
			err := s.cluster.CreateTopics(t.Context(), []cluster.Topic{{Name: changelog, Partitions: 1}})
			if err != nil {
				t.Fatal(err)
			}
			if err := s.app.RunUntilIdle(s.now); err == nil || !strings.Contains(err.Error(), "has lost state") {
				t.Errorf("the running instance returned %v", err)
			}
		}
		s.config.Engine = state.NewMemory() // local rows would refill the changelog
		for range 2 {                       // the first start creates the topic again
			err := s.upgrade(counting(Tumbling(time.Hour, Grace(0))))
			if err == nil ||
				!strings.Contains(err.Error(),
					"app-rows-changelog-0: it was committed up to offset 10") {
				t.Errorf("deleted while %s: %v", when, err)
			}
		}
		if n := len(s.read("out")); n != 10 {
			t.Errorf("deleted while %s: %d results", when, n)
		}
	}
}

func TestTopologyChanges(t *testing.T) {
	t.Parallel()
	type (
		total    struct{ N, Sum int }
		extended struct{ N, Sum, Max int }
		renamed  struct{ Count, Sum int }
		other    struct{ Name string }
	)
	unnamed := map[string]int{"N": 1, "Sum": 2}
	custom := serde.Of(serde.Int64.Append, serde.Int64.Decode)
	for name, c := range map[string]struct {
		before, after *Builder
		err, warning  string
	}{
		"window size": {counting(Tumbling(time.Minute, Grace(0))), counting(Tumbling(time.Hour, Grace(0))),
			"it now holds windows of 3600000 ms", ""},
		"advance": {counting(Tumbling(time.Minute, Grace(0))), counting(Hopping(time.Minute, time.Second, Grace(0))),
			"every 1000 ms", ""},
		"offset": {counting(Tumbling(time.Minute, Grace(0))),
			counting(Tumbling(time.Minute, Grace(0), Offset(time.Second))), "offset of 1000 ms", ""},
		"kind":  {counting(Tumbling(time.Minute, Grace(0))), countingSessions(0), "it now holds sessions", ""},
		"grace": {counting(Tumbling(time.Minute, Grace(0))), counting(Tumbling(time.Minute, Grace(time.Hour))), "", ""},
		"value serde": {storing(serde.String, "k", serde.Int64, 1),
			storing(serde.String, "k", serde.Float64, 1), "values are now encoded as float64", ""},
		"custom serde": {storing(serde.String, "k", serde.Int64, 1), storing(serde.String, "k", custom, 1), "", ""},
		"key serde": {storing(serde.Int64, 1, serde.Int64, 1),
			storing(serde.SortedInt64, 1, serde.Int64, 1), "to (key as sorted int64)", ""},
		"key to JSON": {storingJSON(1), storing(serde.JSON[string](), "k", serde.JSON[int](), 1),
			`stored key "k"`, ""},
		"key field": {storing(serde.JSON[total](), total{}, serde.Int64, 1),
			storing(serde.JSON[extended](), extended{}, serde.Int64, 1), "key.Sum, key.Max)", ""},
		"added field": {storingJSON(total{1, 2}), storingJSON(extended{}), "", ""},
		// Without committed field names, only the first row is compared.
		"unknown field": {storingJSON(unnamed), storingJSON(renamed{}), "", "lacks the stored fields n"},
		"other type":    {storingJSON(unnamed), storingJSON(other{}), "lacks the stored fields n, sum", ""},
	} {
		s := newTestApp(t, c.before, 1, "in", "out")
		log := s.captureLog()
		s.sendAll("in", "k=v@1")
		s.processAll()
		s.config.Engine = state.NewMemory()
		err := s.upgrade(c.after)
		if (err == nil) != (c.err == "") || (err != nil && !strings.Contains(err.Error(), c.err)) {
			t.Errorf("%s: got error %v, want %q", name, err, c.err)
		}
		warned := strings.Contains(log.String(), "discarded")
		if warned != (c.warning != "") || !strings.Contains(log.String(), c.warning) {
			t.Errorf("%s: log:\n%s", name, log)
		}
	}
}

// TestChangedGraceKeepsLocalSessions changes the segments under which the engine keeps sessions.
func TestChangedGraceKeepsLocalSessions(t *testing.T) {
	t.Parallel()
	s := newTestApp(t, countingSessions(0), 1, "in", "out")
	s.sendAll("in", "k=v@500000 k=v@500001")
	s.processAll()
	s.sendAll("in", "k=v@500002")
	if err := s.upgrade(countingSessions(time.Minute)); err != nil || latestValues(s.read("out"))["k"] != "3" {
		t.Errorf("got %v and %s", err, s.formatted("out"))
	}
}

func TestBuildRejectsLossyJSON(t *testing.T) {
	t.Parallel()
	type (
		hidden  struct{ n int }
		partial struct{ A, b string }
		tagged  struct {
			At    time.Time
			Maybe Opt[int]
			n     int `json:"-"`
		}
	)
	processor := NewBuilder()
	ProcessValues(stringSource(processor, "in"), func() Processor[string, string, string, string] {
		return failingProcessor{}
	},
		WithStores(NewKeyValueStore("s", serde.String, serde.JSON[hidden]())))
	for name, c := range map[string]struct {
		b    *Builder
		want string
	}{
		"value":     {storingJSON(hidden{n: 1}), "unexported field n"},
		"nested":    {storingJSON(map[string][]*hidden{}), "unexported field n"},
		"key":       {storing(serde.JSON[partial](), partial{b: "b"}, serde.Int64, 1), "unexported field b"},
		"processor": {processor, "unexported field n"},
		"tagged":    {storing(serde.JSON[tagged](), tagged{n: 1}, serde.JSON[tagged](), tagged{}), ""},
	} {
		_, err := c.b.Build()
		if (err == nil) != (c.want == "") || (err != nil && !strings.Contains(err.Error(), c.want)) {
			t.Errorf("%s: Build returned %v", name, err)
		}
	}
}

func TestLossySerdeIsReported(t *testing.T) {
	t.Parallel()
	type (
		mean  struct{ Sum, n int }
		whole struct {
			At    time.Time
			Empty []int
			Maybe Opt[string]
			cache int `json:"-"`
		}
	)
	firstOnly := serde.Of(func(dst []byte, v []string) ([]byte, error) { return append(dst, v[0]...), nil },
		func(b []byte) ([]string, error) { return []string{string(b)}, nil })
	for want, b := range map[string]*Builder{
		"value.n is lost":                   storingJSON(mean{1, 1}),
		"changes from type int to float64":  storingJSON(map[string]any{"n": 1}),
		"value has 1 instead of 2 elements": storing(serde.String, "k", firstOnly, []string{"a", "b"}),
		"":                                  storingJSON(whole{time.Now(), []int{}, Some("x"), 1}),
	} {
		s := newTestApp(t, b, 1, "in")
		log := s.captureLog()
		s.sendAll("in", "k=v@1")
		s.processAll()
		if strings.Contains(log.String(), "loses data") != (want != "") || !strings.Contains(log.String(), want) {
			t.Errorf("want %q in the log:\n%s", want, log)
		}
		s = newTestApp(t, b, 1, "in")
		s.config.VerifyUserCode = true
		s.sendAll("in", "k=v@1")
		if err := s.upgrade(b); (err == nil) != (want == "") || (err != nil && !strings.Contains(err.Error(), want)) {
			t.Errorf("got error %v, want %q", err, want)
		}
	}
}

func TestInternalTopicsHaveSmallSegments(t *testing.T) {
	t.Parallel()
	s := newTestApp(t, storingJSON(1), 1, "in")
	for _, topic := range []string{"app-rows-changelog", "app-rows-repartition"} {
		configs, err := s.cluster.Configs(t.Context(), []string{topic})
		if err != nil || configs[topic]["segment.bytes"] != fmt.Sprint(50<<20) {
			t.Errorf("got %v, %v", configs, err)
		}
	}
}

func TestRemedyFitsTheStore(t *testing.T) {
	t.Parallel()
	const (
		reload = `use a new application ID.*topology"\)$`
		rename = "give the store a new name.*delete app-rows-changelog`"
	)
	table := func(values serde.Serde[int64]) *Builder {
		b := NewBuilder().RepartitionInputs()
		TableSource(b, "in", serde.String, values, Materialized("rows"))
		return b
	}
	tableCount := func(values serde.Serde[int64]) *Builder {
		b := NewBuilder()
		grouped := GroupTable(stringSource(b, "in").ToTable(), func(k, v string) (string, string) { return v, k })
		grouped.Count(Materialized("rows")).WithValueSerde(values)
		return b
	}
	direct := NewBuilder()
	stringSource(direct, "in").GroupByKey().Count(Materialized("rows"))
	for name, c := range map[string]struct {
		before, after *Builder
		want          string
	}{
		"table":       {table(serde.Int64), table(serde.SortedInt64), reload},
		"table count": {tableCount(serde.Int64), tableCount(serde.SortedInt64), reload},
		"windows": {counting(Tumbling(time.Minute, Grace(0))), counting(Tumbling(time.Hour, Grace(0))),
			rename + "$"},
		"totals":      {storingJSON(1), storingJSON("one"), rename + ".*Carry state"},
		"repartition": {direct, storingJSON(1), "murmur2.*streams accept app.*" + rename},
	} {
		s := newTestApp(t, c.before, 1, "in", "out")
		s.sendAll("in", "k=12345678@1")
		s.processAll()
		if err := s.upgrade(c.after); !regexp.MustCompile(c.want).MatchString(fmt.Sprint(err)) {
			t.Errorf("%s: got error %v, want %s", name, err, c.want)
		}
	}
}
