package streams

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/state"
)

type windowedCountFunc func(GroupedStream[string, string], ...WindowAggregateOption) Table[Windowed[string], int64]

// windowedCounts returns a count for each kind of window. Time windows stay open for 15 ms,
// sessions for 8 ms.
func windowedCounts() map[string]windowedCountFunc {
	const size, grace = 10 * time.Millisecond, 5 * time.Millisecond
	in := func(w Windows) windowedCountFunc {
		return func(g GroupedStream[string, string], opts ...WindowAggregateOption) Table[Windowed[string], int64] {
			return CountWindows(g, w, opts...)
		}
	}
	return map[string]windowedCountFunc{
		"tumbling": in(Tumbling(size, Grace(grace))),
		"hopping":  in(Hopping(size, 4*time.Millisecond, Grace(grace))),
		"sliding":  in(Sliding(size, Grace(grace))),
		"sessions": func(g GroupedStream[string, string], opts ...WindowAggregateOption) Table[Windowed[string], int64] {
			return CountSessions(g, Session(3*time.Millisecond, Grace(grace)), opts...)
		},
	}
}

// TestJoinedWindows checks a join of windowed tables, and an aggregate of it, against a model. Both
// sides may change and windows may close within one commit, and the instance restarts with and
// without local state (ST-48, ST-77).
func TestJoinedWindows(t *testing.T) {
	if testing.Short() {
		t.Skip("compares thousands of records with a model")
	}
	t.Parallel()
	for name, counts := range windowedCounts() {
		for _, joinType := range []string{"inner", "left", "outer"} {
			t.Run(name+"/"+joinType, func(t *testing.T) {
				t.Parallel()
				testJoinedWindows(t, counts, joinType)
			})
		}
	}
}

func testJoinedWindows(t *testing.T, counts windowedCountFunc, joinType string) {
	b := NewBuilder()
	l := counts(stringSource(b, "left").GroupByKey(), Materialized("l"))
	r := counts(stringSource(b, "right").GroupByKey(), Materialized("r"))
	l.ToStream().To("lefts")
	r.ToStream().To("rights")
	r = MapTable(r, func(n int64) int64 { return 2 * n })
	var joined Table[Windowed[string], int64]
	switch joinType {
	case "inner":
		joined = JoinTables(l, r, func(l, r int64) int64 { return joinedCount(Some(l), Some(r)) })
	case "left":
		joined = LeftJoinTables(l, r, func(l int64, r Opt[int64]) int64 { return joinedCount(Some(l), r) })
	default:
		joined = OuterJoinTables(l, r, joinedCount)
	}
	joined.ToStream().To("joined")
	add := func(sum, v int64) int64 { return sum + v }
	subtract := func(sum, v int64) int64 { return sum - v }
	GroupTable(joined, func(_ Windowed[string], v int64) (string, int64) { return "sum", v }).Reduce(add,
		subtract).ToStream().To("sum")
	s := newTestApp(t, b, 1, "left", "right", "lefts", "rights", "joined", "sum")

	random, now := rand.New(rand.NewPCG(3, 4)), 100
	send := func(topic string, at int) {
		s.send(topic, 0, record.Record{
			Key:       []byte(fmt.Sprint(random.IntN(3))),
			Value:     []byte("x"),
			Timestamp: moldau.Timestamp(at),
		})
	}
	for range 200 {
		for range random.IntN(8) {
			now += random.IntN(4)
			send([]string{"left", "right"}[random.IntN(2)], now-random.IntN(6))
		}
		if random.IntN(4) == 0 { // many windows expire at once on both sides
			now += 200
			send("left", now)
			send("right", now)
		}
		switch random.IntN(10) {
		case 0:
			s.restart()
		case 1:
			s.config.Engine = state.NewMemory()
			s.restart()
		}
		s.processAll()
		s.processAll() // the sum consumes the repartition topic written above
		want := expectedJoin(s.lastNumbers("lefts"), s.lastNumbers("rights"), joinType)
		if got := s.lastNumbers("joined"); !maps.Equal(got, want) {
			t.Fatalf("at %d the join is\n%v, want\n%v", now, got, want)
		}
		var sum int64
		for _, v := range want {
			sum += v
		}
		if got := s.lastNumbers("sum")["sum"]; got != sum {
			t.Fatalf("at %d the sum is %d, want %d", now, got, sum)
		}
	}
	s.checkStores()
}

// joinedCount is the joiner for two optional counts.
func joinedCount(l, r Opt[int64]) int64 {
	if !l.ok {
		l.value = 7
	}
	if !r.ok {
		r.value = 9
	}
	return 100*l.value + r.value
}

// expectedJoin returns the join of two tables after doubling the right counts.
func expectedJoin(lefts, rights map[string]int64, joinType string) map[string]int64 {
	want := make(map[string]int64)
	for key, l := range lefts {
		if r, ok := rights[key]; ok || joinType != "inner" {
			want[key] = joinedCount(Some(l), Opt[int64]{2 * r, ok})
		}
	}
	for key, r := range rights {
		if _, ok := lefts[key]; !ok && joinType == "outer" {
			want[key] = joinedCount(None[int64](), Some(2*r))
		}
	}
	return want
}

// lastNumbers returns the last int64 value of each key in a topic.
func (ta *testApp) lastNumbers(topic string) map[string]int64 {
	all := make(map[string]int64)
	for key, value := range latestValues(ta.read(topic)) {
		all[key], _ = serde.Int64.Decode([]byte(value))
	}
	return all
}

// TestJoinedSessionsEmitOnCommit checks that joined sessions are still emitted only at commits, and
// that the old joined row is deleted when both sides extend in one commit.
func TestJoinedSessionsEmitOnCommit(t *testing.T) {
	t.Parallel()
	b := NewBuilder()
	add := func(l, r string) string { return l + r }
	l := ReduceSessions(stringSource(b, "left").GroupByKey(), Session(10*time.Millisecond, Grace(0)), add)
	r := ReduceSessions(stringSource(b, "right").GroupByKey(), Session(10*time.Millisecond, Grace(0)), add)
	times := func(w Windowed[string]) string { return fmt.Sprint(w.Start.UnixMilli(), "-", w.End.UnixMilli()) }
	MapKeys(l.ToStream(), times).To("lefts")
	MapKeys(JoinTables(l, r, add).ToStream(), times).To("joined")
	s := newTestApp(t, b, 1, "left", "right", "lefts", "joined")
	for _, commit := range [][]int{{1, 2, 3}, {4, 5}} {
		for _, at := range commit {
			s.send("left", 0, parseRecord(fmt.Sprint("a=l@", at)))
			s.send("right", 0, parseRecord(fmt.Sprint("a=r@", at)))
		}
		s.processAll()
	}
	for topic, want := range map[string]string{
		"lefts":  "1-3=lll@3 1-3=-@3 1-5=lllll@5",
		"joined": "1-3=lllrrr@3 1-3=-@3 1-5=lllllrrrrr@5",
	} {
		var got []string
		for _, r := range s.read(topic) {
			got = append(got, formatRecord(r))
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%s has %s, want %s", topic, got, want)
		}
	}
}

// TestWindowedSelfJoin checks a join whose sides both derive from one windowed table and therefore
// change together.
func TestWindowedSelfJoin(t *testing.T) {
	t.Parallel()
	for name, counts := range windowedCounts() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := NewBuilder()
			table := counts(stringSource(b, "in").GroupByKey())
			table.ToStream().To("counts")
			JoinTables(table, MapTable(table, func(n int64) int64 { return 100 * n }),
				func(l, r int64) int64 { return l + r }).ToStream().To("joined")
			s := newTestApp(t, b, 1, "in", "counts", "joined")
			for at := range 12 {
				s.send("in", 0, parseRecord(fmt.Sprint("a=x@", at)))
				if at%3 == 0 {
					s.processAll()
				}
			}
			s.processAll()
			counted, joined := latestValues(s.read("counts")), latestValues(s.read("joined"))
			for key, value := range counted {
				n, _ := serde.Int64.Decode([]byte(value))
				want, _ := serde.Int64.Append(nil, 101*n)
				if joined[key] != string(want) {
					t.Errorf("%x is %x, want %x", key, joined[key], want)
				}
			}
			if len(counted) == 0 || len(joined) != len(counted) {
				t.Errorf("%d windows, but %d joined rows", len(counted), len(joined))
			}
		})
	}
}

// windowLookupProcessor forwards all rows of each table for every record, after checking that All,
// Get and FetchWindows agree.
type windowLookupProcessor struct {
	tables map[string]Table[Windowed[string], int64]
	views  map[string]*TableView[Windowed[string], int64]
}

func (p *windowLookupProcessor) Init(c *ProcessorContext[string, string]) error {
	p.views = make(map[string]*TableView[Windowed[string], int64])
	for name, t := range p.tables {
		p.views[name] = t.Open(c)
	}
	return nil
}

func (p *windowLookupProcessor) Process(c *ProcessorContext[string, string], r Record[string, string]) error {
	for name, view := range p.views {
		all, found := make(map[Windowed[string]]int64), make(map[Windowed[string]]int64)
		for row, err := range view.All() {
			value, ok, err2 := view.Get(row.Key)
			if err != nil || err2 != nil || !ok || value != row.Value {
				return fmt.Errorf("%v: All returned %d, Get returned %d, %t (errors: %v, %v)",
					row.Key, row.Value, value, ok, err, err2)
			}
			all[row.Key] = value
		}
		for key := range 3 {
			previousStart := moldau.Timestamp(-1)
			for row, err := range FetchWindows(view, fmt.Sprint(key), time.UnixMilli(0), time.UnixMilli(1e9)) {
				if err != nil || row.Key.start() < previousStart {
					return fmt.Errorf("%v is out of order after start %d: %v", row.Key, previousStart, err)
				}
				found[row.Key], previousStart = row.Value, row.Key.start()
			}
		}
		if !maps.Equal(all, found) {
			return fmt.Errorf("All returned %v, FetchWindows returned %v", all, found)
		}
		c.Forward(Record[string, string]{Key: name, Value: fmt.Sprint(all), Timestamp: r.Timestamp})
	}
	return nil
}

// TestReadWindows checks that a processor sees the windows of a table and of derived tables until
// they expire, whether they are dirty, cached or only in the store, and after a restart (ST-48,
// ST-91).
func TestReadWindows(t *testing.T) {
	t.Parallel()
	const retain = 60
	for name, counts := range windowedCounts() {
		for where, cache := range map[string]int64{"in memory": 1 << 30, "in the store": 1} {
			t.Run(name+"/"+where, func(t *testing.T) {
				t.Parallel()
				b := NewBuilder()
				table := func(topic string) Table[Windowed[string], int64] {
					counted := counts(stringSource(b, topic).GroupByKey(), EmitEach(),
						Materialized(topic+"-counts"), Retention(retain*time.Millisecond))
					counted.ToStream().To(topic + "-changes")
					return counted
				}
				l, r := table("left"), table("right")
				tables := map[string]Table[Windowed[string], int64]{
					"counts": l,
					"derived": MapTable(l.Filter(func(_ Windowed[string], n int64) bool { return n > 1 }),
						func(n int64) int64 { return -n }),
					"joined": OuterJoinTables(l, r, func(l, r Opt[int64]) int64 { return 100*l.value + r.value }),
				}
				lookups := Process(stringSource(b, "ask"), func() Processor[string, string, string, string] {
					return &windowLookupProcessor{tables: tables}
				},
					WithStores(tables["counts"], tables["derived"], tables["joined"]))
				lookups.To("out")
				s := newTestApp(t, b, 1, "ask", "left", "right", "left-changes", "right-changes", "out")
				s.config.CacheBytes = cache
				s.restart()
				testReadWindows(s, retain, name)
			})
		}
	}
}

func testReadWindows(s *testApp, retain moldau.Timestamp, kind string) {
	keys := TimeWindowedSerde(serde.String, Tumbling(10*time.Millisecond, Grace(0)))
	if kind == "sessions" {
		keys = SessionWindowedSerde(serde.String)
	}
	random, now := rand.New(rand.NewPCG(5, 6)), 100
	var watermark moldau.Timestamp // when the processor reads
	confirmed := make(map[string]moldau.Timestamp)
	last := make(map[string]moldau.Timestamp)
	rows := func(topic string) map[Windowed[string]]int64 {
		all := make(map[Windowed[string]]int64)
		for key, value := range latestValues(s.read(topic + "-changes")) {
			w, err := keys.Decode([]byte(key))
			if err != nil {
				s.t.Fatal(err)
			}
			from := w.start()
			if kind == "sessions" {
				from = w.end()
			}
			if from+retain > watermark {
				all[w], _ = serde.Int64.Decode([]byte(value))
			}
		}
		return all
	}
	for range 60 {
		for range random.IntN(12) {
			now += random.IntN(3)
			topic := []string{"left", "right"}[random.IntN(2)]
			at := moldau.Timestamp(now - random.IntN(5))
			s.send(topic, 0, record.Record{Key: []byte(fmt.Sprint(random.IntN(3))), Value: []byte("x"), Timestamp: at})
			confirmed[topic] = max(confirmed[topic], min(last[topic], at))
			last[topic] = at
		}
		watermark = max(watermark, confirmed["left"], confirmed["right"], last["left"], last["right"])
		switch random.IntN(10) {
		case 0:
			s.restart()
		case 1:
			s.config.Engine = state.NewMemory()
			s.restart()
		}
		s.processAll()
		s.send("ask", 0, record.Record{Value: []byte("x"), Timestamp: watermark})
		s.processAll()
		l, r := rows("left"), rows("right")
		derived, joined := make(map[Windowed[string]]int64), maps.Clone(r)
		for w, n := range l {
			joined[w] += 100 * n
			if n > 1 {
				derived[w] = -n
			}
		}
		got := latestValues(s.read("out"))
		for name, want := range map[string]map[Windowed[string]]int64{
			"counts":  l,
			"derived": derived,
			"joined":  joined,
		} {
			if got[name] != fmt.Sprint(want) {
				s.t.Fatalf("at %d %s has\n%s, want\n%v", now, name, got[name], want)
			}
		}
	}
}

// windowPunctuator periodically fetches the windows of the key a and reports each as "new" or
// "old".
type windowPunctuator struct {
	table Table[Windowed[string], int64]
}

func (p windowPunctuator) Init(c *ProcessorContext[string, string]) error {
	view := p.table.Open(c)
	c.ScheduleStreamTime(100*time.Millisecond, func(at time.Time) error {
		for row, err := range FetchWindows(view, "a", time.UnixMilli(0), at) {
			if err != nil {
				return err
			}
			found := "new"
			if end := row.Key.End; at.Sub(end) > 100*time.Millisecond {
				found = "old"
			}
			c.Forward(Record[string, string]{Key: fmt.Sprint(at.UnixMilli()), Value: found})
		}
		return nil
	})
	return nil
}

func (windowPunctuator) Process(*ProcessorContext[string, string], Record[string, string]) error {
	return nil
}

// TestTimersReadWindows checks that a punctuation does not see expired windows, although the store
// keeps them until the commit (ST-48).
func TestTimersReadWindows(t *testing.T) {
	t.Parallel()
	for name, counts := range windowedCounts() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := NewBuilder()
			in := stringSource(b, "in")
			table := counts(in.GroupByKey())
			Process(in, func() Processor[string, string, string, string] { return windowPunctuator{table} },
				WithStores(table)).To("out")
			s := newTestApp(t, b, 1, "in", "out")
			s.send("in", 0, parseRecord("a=x@5"))
			s.send("in", 0, parseRecord("a=x@1000"))
			s.processAll()
			found := make(map[string]bool)
			for _, r := range s.read("out") {
				found[fmt.Sprintf("%s at %s", r.Value, r.Key)] = true
			}
			if want := map[string]bool{"new at 5": true, "new at 1000": true}; !maps.Equal(found, want) {
				t.Errorf("found %v, want %v", found, want)
			}
		})
	}
}

// TestJoinWindowedWithKeyValueTable joins a windowed table with a key-value table of its changes,
// in which windows never expire.
func TestJoinWindowedWithKeyValueTable(t *testing.T) {
	t.Parallel()
	b := NewBuilder()
	counts := CountWindows(stringSource(b, "in").GroupByKey(), Tumbling(10*time.Millisecond, Grace(0)))
	highest := MapTable(counts, func(n int64) int64 { return n }).ToStream().ToTable(Materialized("all"))
	joined := LeftJoinTables(highest, counts, func(n int64, now Opt[int64]) string { return fmt.Sprint(n, " ", now) })
	joined.ToStream().To("out")
	LeftJoinTable(highest.ToStream(), joined,
		func(n int64, both Opt[string]) string { return fmt.Sprint(n, " ", both) }).To("again")
	s := newTestApp(t, b, 1, "in", "out", "again")
	for _, at := range []moldau.Timestamp{5, 6, 15, 100} {
		s.send("in", 0, record.Record{Key: []byte("a"), Value: []byte("x"), Timestamp: at})
		s.processAll()
	}
	var got []string
	for _, topic := range []string{"out", "again"} {
		for key, value := range latestValues(s.read(topic)) {
			got = append(got, fmt.Sprint(topic, " ", key[len(key)-1], " ", value))
		}
	}
	slices.Sort(got)
	want := []string{"again 0 2 2 2", "again 10 1 1 1", "again 100 1 1 1", "out 0 2 2", "out 10 1 1", "out 100 1 1"}
	if !slices.Equal(got, want) {
		t.Errorf("got\n%q, want\n%q", got, want)
	}
}

// TestFetchWindowsWithSuppressedDeletion checks that both FetchWindows and All return a window
// whose deletion is suppressed (ST-57).
func TestFetchWindowsWithSuppressedDeletion(t *testing.T) {
	t.Parallel()
	b := NewBuilder()
	g := stringSource(b, "in").GroupByKey()
	single := func(_ Windowed[string], n int64) bool { return n == 1 }
	tables := map[string]Table[Windowed[string], int64]{
		"windows":  CountWindows(g, Tumbling(millis(100), Grace(0))).Filter(single).Suppress(millis(10)),
		"sessions": CountSessions(g, Session(millis(100), Grace(0))).Filter(single).Suppress(millis(10)),
	}
	Process(stringSource(b, "ask"), func() Processor[string, string, string, string] {
		return &windowLookupProcessor{tables: tables}
	},
		WithStores(tables["windows"], tables["sessions"])).To("out")
	s := newTestApp(t, b, 1, "in", "ask", "out")
	for _, r := range []string{"0=x@1", "1=x@20", "0=x@21"} {
		s.send("in", 0, parseRecord(r))
		s.processAll()
	}
	s.send("ask", 0, parseRecord("k=x@22"))
	s.processAll()
	got := latestValues(s.read("out"))["windows"]
	want := fmt.Sprint(map[Windowed[string]]int64{newWindowed("0", 0, 100): 1})
	if got != want {
		t.Errorf("the windows are %s, want %s", got, want)
	}
}
