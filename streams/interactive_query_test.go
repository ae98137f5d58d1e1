package streams

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

// queriedApp is a testApp with an App for queries.
type queriedApp struct {
	*testApp
	queried *App
}

func newQueriedApp(t *testing.T, b *Builder, topics ...string) queriedApp {
	s := queriedApp{testApp: newTestApp(t, b, 3, topics...)}
	topology, err := b.Build()
	if err != nil {
		t.Fatal(err)
	}
	s.queried = &App{topology: topology, config: Config{ApplicationID: application}}
	s.kill()
	s.config.SessionTimeout = time.Hour
	s.restart()
	s.queried.instance.Store(s.app)
	return s
}

// sendKeyed sends records in the form key=value@timestamp to the partitions of their keys.
func (s queriedApp) sendKeyed(topic string, records ...string) {
	for _, text := range records {
		r := parseRecord(text)
		s.send(topic, taskrunner.PartitionOf(r.Key, 3), r)
	}
}

// crashBeforeCommit processes the input and kills the instance with an open transaction.
func (s *testApp) crashBeforeCommit() {
	s.cluster.Fail = func(request string, _ bool) error {
		if request == "EndTxn" {
			s.kill()
			return context.Canceled
		}
		return nil
	}
	if err := s.app.RunUntilIdle(s.now); err == nil {
		s.t.Fatal("the instance did not try to commit")
	}
	s.cluster.Fail = nil
}

func mustQuery[Q any](q Q, err error) Q {
	if err != nil {
		panic(err)
	}
	return q
}

// queryText returns the rows as "key=value" separated by spaces, followed by any error.
func queryText[K, V any](rows iter.Seq2[KeyValue[K, V], error]) string {
	var all []string
	for row, err := range rows {
		if err != nil {
			return strings.Join(append(all, err.Error()), " ")
		}
		all = append(all, fmt.Sprintf("%v=%v", row.Key, row.Value))
	}
	return strings.Join(all, " ")
}

func checkText(t *testing.T, what string, got any, want string) {
	t.Helper()
	if fmt.Sprint(got) != want {
		t.Errorf("%s is %v, want %s", what, got, want)
	}
}

func TestQueryKeyValue(t *testing.T) {
	t.Parallel()
	b := NewBuilder()
	in := stringSource(b, "in")
	in.GroupByKey().Count(Materialized("by-key"))
	GroupBy(in, func(_, v string) int64 { return int64(len(v)) }).Count(Materialized("by-length"))
	last := Partitioner(func(_ string, n int) int { return n - 1 })
	in.Repartition(last).GroupByKey().Count(Materialized("custom"))
	GlobalTableSource(b, "global", serde.String, serde.String, Materialized("everywhere"))
	left, right := TableSource(b, "left", serde.String, serde.String), TableSource(b, "right", serde.String, serde.String)
	JoinForeignKey(left, right, func(_, v string) (string, bool) { return v, true }, func(l, r string) string { return l + r }, Materialized("joined"))
	s := newQueriedApp(t, b, "in", "global", "left", "right")
	byKey := mustQuery(QueryKeyValue[string, int64](s.queried, "by-key"))
	if _, _, err := byKey.Get("a"); !errors.Is(err, ErrStoreUnavailable) {
		t.Errorf("before the restore, Get returned %v", err)
	}
	s.sendKeyed("in", "a=x@1", "b=x@2", "c=xx@3", "d=xxx@4", "e=x@5", "f=x@6", "a=xx@7")
	s.sendKeyed("global", "a=1@1", "b=2@1", "e=3@1")
	s.sendKeyed("left", "a=r@1", "e=r@1")
	s.sendKeyed("right", "r=!@1")
	s.processAll()

	checkText(t, "All", queryText(byKey.All()), "a=2 b=1 c=1 d=1 e=1 f=1")
	checkText(t, "Range", queryText(byKey.Range("b", "e")), "b=1 c=1 d=1")
	checkText(t, "an inverted Range", queryText(byKey.Range("e", "")), "")
	custom, joined := mustQuery(QueryKeyValue[string, int64](s.queried, "custom")), mustQuery(QueryKeyValue[string, string](s.queried, "joined"))
	global, byLength := mustQuery(QueryKeyValue[string, string](s.queried, "everywhere")), mustQuery(QueryKeyValue[int64, int64](s.queried, "by-length"))
	for key, want := range map[string]string{"a": "2 2 r! 1", "e": "1 1 r! 3", "": "0 0  "} {
		n, _, err1 := byKey.Get(key)
		m, _, err2 := custom.Get(key)
		j, _, err3 := joined.Get(key)
		g, _, err4 := global.Get(key)
		checkText(t, "key "+key, fmt.Sprintf("%d %d %s %s, %v", n, m, j, g, errors.Join(err1, err2, err3, err4)), want+", <nil>")
	}
	checkText(t, "a repartitioned key", fmt.Sprint(byLength.Get(1)), "4 true <nil>")
	checkText(t, "an absent key", fmt.Sprint(byLength.Get(9)), "0 false <nil>")
	checkText(t, "one partition", queryText(mustQuery(QueryKeyValue[string, int64](s.queried, "custom", InPartition(1))).All()), "")

	_, wrongType := QueryWindows[string, int64](s.queried, "by-key")
	_, unknown := QueryKeyValue[string, int64](s.queried, "typo")
	_, _, unversioned := byKey.GetAsOf("a", time.Now())
	for want, got := range map[string]any{"use QueryKeyValue[string, int64]": wrongType, `"by-key" "by-length"`: unknown, "versioned store": unversioned,
		"serde.SortedInt64": queryText(byLength.Range(0, 5))} {
		if !strings.Contains(fmt.Sprint(got), want) {
			t.Errorf("got %v, want an error with %s", got, want)
		}
	}
}

// TestQueriesSeeOnlyCommittedState queries while a transaction is open, and after it has failed
// (S-114).
func TestQueriesSeeOnlyCommittedState(t *testing.T) {
	t.Parallel()
	b := NewBuilder()
	var during func()
	stringSource(b, "in").GroupByKey().Count(Materialized("counts"), EmitEach()).ToStream().ForEach(func(string, int64) { during() })
	s := newQueriedApp(t, b, "in")
	counts, stale := mustQuery(QueryKeyValue[string, int64](s.queried, "counts")), mustQuery(QueryKeyValue[string, int64](s.queried, "counts", AllowStale()))
	during = func() { checkText(t, "the uncommitted count", fmt.Sprint(counts.Get("a")), "0 false <nil>") }
	s.sendKeyed("in", "a=x@1")
	s.processAll()

	next, stop := iter.Pull2(counts.All())
	defer stop()
	_, _, _ = next() // takes the snapshots
	during = func() {}
	s.sendKeyed("in", "e=x@2")
	s.processAll()
	if row, _, more := next(); more {
		t.Errorf("an iteration saw the later commit of %v", row)
	}

	s.sendKeyed("in", "a=x@3")
	s.crashBeforeCommit()
	if _, _, err := counts.Get("a"); !errors.Is(err, ErrStoreUnavailable) {
		t.Errorf("after a rollback, Get returned %v", err)
	}
	checkText(t, "the count after a rollback", fmt.Sprint(stale.Get("a")), "1 true <nil>")
}

// TestQueryAfterSessionTimeout checks that an instance that may have lost its tasks says so.
func TestQueryAfterSessionTimeout(t *testing.T) {
	t.Parallel()
	b := NewBuilder()
	stringSource(b, "in").GroupByKey().Count(Materialized("counts"))
	s := newQueriedApp(t, b, "in")
	s.config.SessionTimeout = -time.Second
	s.restart()
	s.queried.instance.Store(s.app)
	s.processAll()
	if _, _, err := mustQuery(QueryKeyValue[string, int64](s.queried, "counts")).Get("a"); !errors.Is(err, ErrStoreUnavailable) {
		t.Errorf("Get returned %v", err)
	}
}

// TestQueryWindows compares random queries with the updates that the tables have emitted. Some keys
// are prefixes of others.
func TestQueryWindows(t *testing.T) {
	t.Parallel()
	b := NewBuilder()
	grouped, grace, keep := stringSource(b, "in").GroupByKey(), Grace(5*time.Millisecond), Retention(time.Hour)
	emitted := make(map[string]map[Windowed[string]]int64)
	for name, table := range map[string]Table[Windowed[string], int64]{
		"hopping":  CountWindows(grouped, Hopping(30*time.Millisecond, 10*time.Millisecond, grace), Materialized("hopping"), keep),
		"sliding":  CountWindows(grouped, Sliding(20*time.Millisecond, grace), Materialized("sliding"), keep),
		"sessions": CountSessions(grouped, Session(15*time.Millisecond, grace), Materialized("sessions"), keep),
	} {
		emitted[name] = make(map[Windowed[string]]int64)
		table.ToStream().ForEach(func(w Windowed[string], n int64) {
			maps.DeleteFunc(emitted[name], func(old Windowed[string], _ int64) bool { // a session replaces those in it
				return old.Key == w.Key && w.Start <= old.Start && old.End <= w.End
			})
			emitted[name][w] = n
		})
	}
	s := newQueriedApp(t, b, "in")
	r, keys := rand.New(rand.NewPCG(1, 2)), []string{"a", "ab", "a\x00", "a\x00\x00\x00\x00\x00\x00\x00", "b", "c", "d", "e"}
	for at := range 300 {
		if s.sendKeyed("in", fmt.Sprintf("%s=x@%d", keys[r.IntN(len(keys))], 3*at+1)); at%50 == 49 {
			s.processAll()
		}
	}
	for name, windows := range emitted {
		q := mustQuery(QueryWindows[string, int64](s.queried, name))
		for range 100 {
			key, from := keys[r.IntN(len(keys))], moldau.Timestamp(r.IntN(1000)-50)
			to := from + moldau.Timestamp(r.IntN(200))
			var want []Windowed[string]
			for w := range windows {
				if w.Start <= to && (w.Start >= from || name == "sessions" && w.End >= from) {
					want = append(want, w)
				}
			}
			if got := strings.Count(queryText(q.FetchAll(timeOf(from), timeOf(to))), "="); got != len(want) {
				t.Fatalf("%s from %d to %d: FetchAll has %d rows, want %d", name, from, to, got, len(want))
			}
			slices.SortFunc(want, func(a, b Windowed[string]) int { return int(a.End - b.End) })
			var text []string
			for _, w := range want {
				if w.Key == key {
					text = append(text, fmt.Sprintf("%v=%d", w, windows[w]))
				}
			}
			checkText(t, fmt.Sprintf("%s of %q from %d to %d", name, key, from, to), queryText(q.Fetch(key, timeOf(from), timeOf(to))), strings.Join(text, " "))
		}
	}
}

// storeWriter writes each record to stores of all kinds, under the length of its value.
type storeWriter struct {
	windows  WindowStore[int64, string]
	sessions SessionStore[string, string]
	put      func(Record[string, string]) error
}

func (p *storeWriter) Init(c *ProcessorContext[string, string]) error {
	windows, sessions := p.windows.Open(c), p.sessions.Open(c)
	p.put = func(r Record[string, string]) error {
		return errors.Join(windows.Put(int64(len(r.Value)), r.Time(), r.Value), sessions.Put(Windowed[string]{r.Key, r.Timestamp - 5, r.Timestamp}, r.Value))
	}
	return nil
}

func (p *storeWriter) Process(_ *ProcessorContext[string, string], r Record[string, string]) error {
	return p.put(r)
}

// TestQueryVersionsWithBoundKeys uses keys whose encoding depends on the topic, like those of a
// registry that assigns schema IDs per subject. The history has a changelog of its own.
func TestQueryVersionsWithBoundKeys(t *testing.T) {
	t.Parallel()
	prefix := func(c serde.Context) string {
		if c.Usage == serde.Store {
			return c.Topic
		}
		return ""
	}
	keys := serde.OfContext(
		func(c serde.Context, dst []byte, key string) ([]byte, error) {
			return append(dst, prefix(c)+key...), nil
		},
		func(c serde.Context, b []byte) (string, error) { return strings.TrimPrefix(string(b), prefix(c)), nil })
	b := NewBuilder()
	TableSource(b, "prices", keys, serde.String, Materialized("prices"), Versioned(time.Hour))
	s := newQueriedApp(t, b, "prices")
	s.sendKeyed("prices", "a=1@10", "a=2@20")
	s.processAll()
	version, ok, err := mustQuery(QueryKeyValue[string, string](s.queried, "prices")).GetAsOf("a", timeOf(15))
	checkText(t, "GetAsOf", []any{version.Value, ok, err}, "[1 true <nil>]")
}

func TestQueryHandler(t *testing.T) {
	t.Parallel()
	b := NewBuilder()
	TableSource(b, "prices", serde.String, serde.String, Materialized("prices"), Versioned(time.Hour))
	w := storeWriter{windows: NewWindowStore("windows", serde.Int64, serde.String, time.Second, time.Hour), sessions: NewSessionStore("sessions", serde.String, serde.String, time.Hour)}
	Process(stringSource(b, "in"), func() Processor[string, string, string, string] { w := w; return &w }, WithStores(w.windows, w.sessions))
	s := newQueriedApp(t, b, "in", "prices")
	s.sendKeyed("prices", "a=1@10", "a=3@30", "a=2@20", "b=1@10", "c=1@10", "d=1@10", "e=1@10", "f=1@10", "b=-@20")
	s.sendKeyed("in", "a=x@10", "a=y@20", "e=z@10")
	s.processAll()
	get := func(target string) (int, string) {
		response := httptest.NewRecorder()
		s.queried.QueryHandler(nil).ServeHTTP(response, httptest.NewRequestWithContext(t.Context(), http.MethodGet, target, nil))
		return response.Code, response.Body.String()
	}
	a := taskrunner.PartitionOf([]byte("a"), 3)
	for _, c := range []struct {
		target string
		status int
		want   string
	}{
		{"/stores", 200, `{"name":"prices","kind":"versioned","keyType":"string","valueType":"string"}`},
		{"/stores/prices?key=a", 200, fmt.Sprintf(`{"rows":[{"key":"a","value":"3","timestamp":30,"partition":%d}],"stale":false}`, a)},
		{"/stores/prices?key=a&at=19", 200, `"value":"1","timestamp":10,"validTo":20,`},
		{"/stores/prices?key=a&at=1970-01-01T00:00:00.020Z", 200, `"value":"2","timestamp":20,"validTo":30,`},
		{"/stores/prices?key=a&at=1970-01-01T01:00:00.020+01:00", 200, `"value":"2","timestamp":20,"validTo":30,`},
		{"/stores/prices?key=a&at=30", 200, `"value":"3","timestamp":30,"partition"`},
		{"/stores/prices?key=a&at=9", 200, `"rows":[]`},
		{"/stores/prices?key=b&at=19", 200, `"value":"1"`},
		{"/stores/prices?key=b&at=20", 200, `"rows":[]`},
		{"/stores/prices?key=b&at=9223372036854775807", 200, `"rows":[]`},
		{"/stores/sessions?key=a&from=11&to=15", 200, `"rows":[{"key":"a","value":"y","start":15,"end":20,`},
		{fmt.Sprintf("/stores/windows?key=1&from=11&partition=%d", a), 200, `"rows":[{"key":1,"value":"y","start":20,"end":1020,`},
		{"/stores/windows?key=1", 400, "must name the partition"},
		{"/stores/windows?key=one", 400, "is not a int64"},
		{"/stores/windows?low=1", 400, "needs a key-value store"},
		{"/stores/prices?kye=a", 400, "want one of key"},
		{"/stores/prices?partition=3", 400, "has 3 partitions"},
		{"/stores/prices?limit=0", 400, "from 1 to 10000"},
		{"/stores/prices-history", 404, "unknown store"},
	} {
		if status, body := get(c.target); status != c.status || !strings.Contains(body, c.want) {
			t.Errorf("%s: got %d %s, want %d with %s", c.target, status, body, c.status, c.want)
		}
	}
	// The window store has one key and time in two partitions.
	for target, want := range map[string]string{"/stores/prices?low=b&high=f": `["1" "1" "1"]`, "/stores/windows?to=15": `["x" "z"]`, "/stores/sessions?from=0": `["x" "y" "z"]`} {
		var values []string
		for after := ""; ; {
			var page queryResult
			if _, body := get(target + "&limit=1" + after); json.Unmarshal([]byte(body), &page) != nil || len(page.Rows) != 1 {
				t.Fatalf("%s: got the page %s", target, body)
			}
			if values, after = append(values, string(page.Rows[0].Value)), "&after="+page.Next; page.Next == "" {
				break
			}
		}
		slices.Sort(values)
		checkText(t, target, values, want)
	}
	version, ok, err := mustQuery(QueryKeyValue[string, string](s.queried, "prices")).GetAsOf("a", timeOf(25))
	checkText(t, "GetAsOf", []any{version.Value, version.ValidFrom.UnixMilli(), version.ValidTo.UnixMilli(), ok, err}, "[2 20 30 true <nil>]")
}
