package streams

import (
	"fmt"
	"math/rand/v2"
	"strconv"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/internal/window"
	"github.com/moldau/moldau/streams/serde"
)

// TestKAFKA4609JoinedRowsCountOnce checks that an aggregate of a joined table stays correct when
// both sides of a row change within one commit.
func TestKAFKA4609JoinedRowsCountOnce(t *testing.T) {
	t.Parallel()
	valueOr := func(v Opt[int64], fallback int64) int64 {
		if v, ok := v.Get(); ok {
			return v
		}
		return fallback
	}
	both := func(l, r Opt[int64]) int64 { return 100*valueOr(l, 7) + valueOr(r, 9) }
	for joinType, join := range map[string]func(l, r Table[string, int64]) Table[string, int64]{
		"inner": func(l, r Table[string, int64]) Table[string, int64] {
			return JoinTables(l, r, func(l, r int64) int64 { return 100*l + r })
		},
		"left": func(l, r Table[string, int64]) Table[string, int64] {
			return LeftJoinTables(l, r, func(l int64, r Opt[int64]) int64 { return both(Some(l), r) })
		},
		"outer": func(l, r Table[string, int64]) Table[string, int64] { return OuterJoinTables(l, r, both) },
	} {
		t.Run(joinType, func(t *testing.T) {
			t.Parallel()
			b := NewBuilder()
			joined := join(TableSource(b, "left", serde.String, serde.Int64),
				TableSource(b, "right", serde.String, serde.Int64))
			add := func(sum, v int64) int64 { return sum + v }
			subtract := func(sum, v int64) int64 { return sum - v }
			GroupTable(joined, func(_ string, v int64) (string, int64) { return "sum", v }).Reduce(add,
				subtract).ToStream().To("out")
			s := newTestApp(t, b, 1, "left", "right", "out")
			random := rand.New(rand.NewPCG(1, 2))
			rows := map[string]map[string]int64{"left": {}, "right": {}}
			for n := range 2000 {
				topic := []string{"left", "right"}[random.IntN(2)]
				key := strconv.Itoa(random.IntN(5))
				r := record.Record{Key: []byte(key), Timestamp: moldau.Timestamp(n)}
				delete(rows[topic], key)
				if random.IntN(3) > 0 {
					v := random.Int64N(50)
					r.Value, _ = serde.Int64.Append(nil, v)
					rows[topic][key] = v
				}
				s.send(topic, 0, r)
				if random.IntN(6) > 0 {
					continue
				}
				s.processAll()
				s.processAll() // the sum consumes the repartition topic written above
				var want int64
				for key := range 5 {
					l, hasLeft := rows["left"][fmt.Sprint(key)]
					r, hasRight := rows["right"][fmt.Sprint(key)]
					if (hasLeft && hasRight) || (hasLeft && joinType != "inner") || (hasRight && joinType == "outer") {
						want += both(Opt[int64]{l, hasLeft}, Opt[int64]{r, hasRight})
					}
				}
				var got int64
				if out := latestValues(s.read("out"))["sum"]; out != "" {
					got, _ = serde.Int64.Decode([]byte(out))
				}
				if got != want {
					t.Fatalf("after %d changes the sum is %d, want %d", n+1, got, want)
				}
			}
		})
	}
}

// TestOldValuesSurviveInPlaceUpdates checks that a derived table keeps correct old values when an
// aggregator modifies its aggregate in place.
func TestOldValuesSurviveInPlaceUpdates(t *testing.T) {
	t.Parallel()
	b := NewBuilder()
	visits := Aggregate(stringSource(b, "in").GroupByKey(), func() map[string]int64 { return make(map[string]int64) },
		func(_, page string, pages map[string]int64) map[string]int64 {
			pages[page]++
			return pages
		}).WithValueSerde(serde.JSON[map[string]int64]())
	some := visits.Filter(func(string, map[string]int64) bool { return true }, Materialized("some"))
	add := func(sum, n int64) int64 { return sum + n }
	subtract := func(sum, n int64) int64 { return sum - n }
	GroupTable(some,
		func(_ string, pages map[string]int64) (string, int64) { return "pages", int64(len(pages)) }).Reduce(add,
		subtract).ToStream().To("out")
	s := newTestApp(t, b, 1, "in", "out")
	for _, input := range []string{"a=x@1", "a=y@2", "b=x@3", "a=z@4", "a=z@5", "b=y@6"} {
		s.send("in", 0, parseRecord(input))
		s.processAll()
		s.processAll()
	}
	if got, err := serde.Int64.Decode([]byte(latestValues(s.read("out"))["pages"])); got != 5 || err != nil {
		t.Errorf("there are %d pages, want 5 (%v)", got, err)
	}
}

// TestBothSidesDeleted checks that a joined row is deleted when both sides are deleted in one
// commit.
func TestBothSidesDeleted(t *testing.T) {
	t.Parallel()
	b := NewBuilder()
	left := TableSource(b, "left", serde.String, serde.String)
	right := TableSource(b, "right", serde.String, serde.String)
	JoinTables(left, right, func(l, r string) string { return l + r }).ToStream().To("out")
	s := newTestApp(t, b, 1, "left", "right", "out")
	for _, value := range []string{"x", "-"} {
		s.send("left", 0, parseRecord("k="+value+"@1"))
		s.send("right", 0, parseRecord("k="+value+"@1"))
		s.processAll()
	}
	if rows := latestValues(s.read("out")); len(rows) > 0 {
		t.Errorf("rows %q remain, want none", rows)
	}
}

// TestDerivedTableLookupIsCurrent checks that a lookup in a derived table sees its parents'
// uncommitted updates.
func TestDerivedTableLookupIsCurrent(t *testing.T) {
	t.Parallel()
	b := NewBuilder()
	users := TableSource(b, "users", serde.String, serde.String, Materialized("users"))
	active := users.Filter(func(_, v string) bool { return v != "gone" })
	both := JoinTables(active, MapTable(users, func(v string) string { return "/" + v }), func(l, r string) string {
		return l + r
	})
	clicks := stringSource(b, "clicks")
	joiner := func(click, user string) string { return click + user }
	JoinTable(clicks, active, joiner).To("filtered")
	JoinTable(clicks, both, joiner).To("joined")
	s := newTestApp(t, b, 1, "users", "clicks", "filtered", "joined")
	s.send("users", 0, parseRecord("1=Ann@1"))
	s.send("clicks", 0, parseRecord("1=click@2"))
	s.processAll()
	for topic, want := range map[string]string{"filtered": "1=clickAnn@2", "joined": "1=clickAnn/Ann@2"} {
		if out := s.read(topic); len(out) != 1 || formatRecord(out[0]) != want {
			t.Errorf("%s has %v, want %s", topic, out, want)
		}
	}
}

// TestDerivedTableOfEarlierRows checks that a derived table added in a new application version sees
// the rows that its parent already had.
func TestDerivedTableOfEarlierRows(t *testing.T) {
	t.Parallel()
	topology := func(joined bool) *Builder {
		b := NewBuilder()
		users := TableSource(b, "users", serde.String, serde.String, Materialized("users"))
		clicks := stringSource(b, "clicks")
		if joined {
			JoinTable(clicks, users.Filter(func(_, v string) bool { return v != "gone" }),
				func(click, user string) string { return click + user }).To("out")
		}
		return b
	}
	s := newTestApp(t, topology(false), 1, "users", "clicks", "out")
	s.send("users", 0, parseRecord("1=Ann@1"))
	s.processAll()
	next, err := topology(true).Build()
	if err != nil {
		t.Fatal(err)
	}
	s.plan = taskrunner.PlanOf(next)
	s.restart()
	s.send("clicks", 0, parseRecord("1=click@2"))
	s.processAll()
	if got, want := s.outputs("out"), "1=clickAnn@2"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

// TestFirstValueIsNotShared checks that a reducer that modifies its aggregate in place does not
// affect other windows that received the same record.
func TestFirstValueIsNotShared(t *testing.T) {
	t.Parallel()
	b := NewBuilder()
	values := serde.JSON[map[string]int]()
	in := Source(b, "in", serde.String, values)
	sum := func(sum, next map[string]int) map[string]int {
		sum["x"] += next["x"]
		return sum
	}
	ReduceWindows(in.GroupByKey(), Hopping(20*time.Millisecond, 10*time.Millisecond, Grace(0)),
		sum).ToStream().To("out")
	s := newTestApp(t, b, 1, "in", "out")
	for _, at := range []string{"15", "16"} {
		s.send("in", 0, parseRecord(`k={"x":1}@`+at))
	}
	s.processAll()
	for _, r := range s.read("out") {
		if string(r.Value) != `{"x":2}` {
			t.Errorf("a window has %s", r.Value)
		}
	}
}

// TestTableSelfJoin checks that an aggregate of a join is correct when one table feeds both sides,
// so that each update reaches the join twice.
func TestTableSelfJoin(t *testing.T) {
	t.Parallel()
	product := func(l, r int64) int64 { return l * r }
	for name, c := range map[string]struct {
		want int64
		join func(views, orders Table[string, int64]) Table[string, int64]
	}{
		"with a derived table": {36, func(views, _ Table[string, int64]) Table[string, int64] {
			return JoinTables(views, MapTable(views, func(n int64) int64 { return n }), product)
		}},
		"with a join": {216, func(views, orders Table[string, int64]) Table[string, int64] {
			return JoinTables(JoinTables(views, orders, product), views, product)
		}},
		"with a materialized table": {36, func(views, _ Table[string, int64]) Table[string, int64] {
			return JoinTables(views, MapTable(views, func(n int64) int64 { return n }, Materialized("same")), product)
		}},
		"with its own change stream": {36, func(views, _ Table[string, int64]) Table[string, int64] {
			return JoinTables(views, views.ToStream().ToTable(EmitEach()), product)
		}},
		"with a materialized join": {216, func(views, orders Table[string, int64]) Table[string, int64] {
			return JoinTables(JoinTables(views, orders, product, Materialized("both")), views, product)
		}},
		"followed by a map": {72, func(views, _ Table[string, int64]) Table[string, int64] {
			return MapTable(JoinTables(views, views, product), func(n int64) int64 { return 2 * n })
		}},
	} {
		t.Run(name, func(t *testing.T) {
			b := NewBuilder()
			all := c.join(stringSource(b, "views").GroupByKey().Count(), stringSource(b, "orders").GroupByKey().Count())
			sumTable(all).ToStream().To("sum")
			s := newTestApp(t, b, 1, "views", "orders", "sum")
			for at := range 6 {
				s.send("views", 0, parseRecord(fmt.Sprint("a=l@", at)))
				s.send("orders", 0, parseRecord(fmt.Sprint("a=l@", at)))
				if at%2 == 1 {
					s.processAll()
				}
			}
			s.processAll()
			if got, _ := serde.Int64.Decode([]byte(latestValues(s.read("sum"))["sum"])); got != c.want {
				t.Errorf("the sum is %d, want %d", got, c.want)
			}
		})
	}
}

// sumTable returns the sum of a table's values under the key "sum".
func sumTable[K any](t Table[K, int64]) Table[string, int64] {
	return GroupTable(t, func(_ K, n int64) (string, int64) { return "sum", n }).Reduce(
		func(sum, n int64) int64 { return sum + n }, func(sum, n int64) int64 { return sum - n })
}

// TestSelfJoinDeletesRow checks that a tombstone that reaches both sides of a join deletes the row
// from the result and from downstream tables (ST-77).
func TestSelfJoinDeletesRow(t *testing.T) {
	t.Parallel()
	type table = Table[string, string]
	both := func(l, r string) string { return l + r }
	either := func(l, r Opt[string]) string { return l.value + r.value }
	for name, join := range map[string]func(in, other table) table{
		"inner": func(in, _ table) table { return JoinTables(in, in, both) },
		"followed by a filter": func(in, _ table) table {
			return OuterJoinTables(in, in, either).Filter(func(_, v string) bool { return v == "xx" })
		},
		"followed by a join": func(in, other table) table {
			return OuterJoinTables(JoinTables(in, in, both), other, either)
		},
	} {
		t.Run(name, func(t *testing.T) {
			b := NewBuilder()
			join(stringSource(b, "in").ToTable(), stringSource(b, "other").ToTable()).ToStream().To("out")
			s := newTestApp(t, b, 1, "in", "other", "out")
			for _, r := range []string{"a=x@1", "b=x@2", "a=-@3"} {
				s.send("in", 0, parseRecord(r))
				s.processAll()
			}
			if got := latestValues(s.read("out")); len(got) != 1 || got["b"] != "xx" {
				t.Errorf("the rows are %v, want that of b", got)
			}
		})
	}
}

// TestSelfJoinRetractsExtendedSession checks that an extended session does not remain in the join
// under its old bounds (ST-44, ST-77).
func TestSelfJoinRetractsExtendedSession(t *testing.T) {
	t.Parallel()
	b := NewBuilder()
	counts := CountSessions(stringSource(b, "in").GroupByKey(), Session(time.Second, Grace(0)))
	LeftJoinTables(counts, counts,
		func(l int64, r Opt[int64]) string { return fmt.Sprint(l, r.value) }).ToStream().To("out")
	s := newTestApp(t, b, 1, "in", "out")
	s.send("in", 0, parseRecord("a=x@1"))
	s.send("in", 0, parseRecord("a=x@2"))
	s.processAll()
	got := latestValues(s.read("out"))
	if len(got) != 1 || got[string(window.SessionLayout.Append([]byte("a"), 1, 2, 0))] != "2 2" {
		t.Errorf("the rows are %q, want the session from 1 to 2", got)
	}
}
