package streams

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/internal/cluster/memory"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/state"
)

// TestJoinsMatchKafkaStreams compares join output with that of Kafka Streams 4.3.1, once with a
// single instance and once with a new instance for each record. To regenerate the cases from
// testdata/Joins.java, run `go test ./interop/conformance -record` in the test directory (ST-70, ST-71,
// ST-72, ST-74).
func TestJoinsMatchKafkaStreams(t *testing.T) {
	t.Parallel()
	recorded, err := os.ReadFile("testdata/joins.txt")
	if err != nil {
		t.Fatal(err)
	}
	for i, c := range strings.Split(string(recorded), "== ")[1:] {
		head, steps, _ := strings.Cut(c, "\n")
		var kind, joinType string
		var before, after, grace int
		if _, err := fmt.Sscanf(head, "%s %s %d %d grace %d", &kind, &joinType, &before, &after, &grace); err != nil {
			t.Fatal(err)
		}
		t.Run(fmt.Sprintf("%d %s", i, head), func(t *testing.T) {
			t.Parallel()
			for _, restartEach := range []bool{false, true} {
				if kind == "table" {
					compareJoin(t, streamTableJoinTopology(joinType), strings.Split(steps, "\nin "), restartEach, false)
				} else {
					windows := Between(millis(before), millis(after), Grace(millis(grace)))
					compareJoin(t, streamJoinTopology(joinType, windows), strings.Split(steps, "\nin "),
						restartEach, joinType != "inner")
				}
			}
		})
	}
}

func streamTableJoinTopology(joinType string) *Builder {
	b := NewBuilder()
	left, right := stringSource(b, "left"), stringSource(b, "right").ToTable(LoadByTime())
	if joinType == "inner" {
		JoinTable(left, right, func(v, row string) string { return v + "+" + row }).To("out")
		return b
	}
	LeftJoinTable(left, right, func(v string, row Opt[string]) string {
		if value, ok := row.Get(); ok {
			return v + "+" + value
		}
		return v + "+null"
	}).To("out")
	return b
}

func streamJoinTopology(joinType string, windows JoinWindows) *Builder {
	b := NewBuilder()
	left, right := stringSource(b, "left"), stringSource(b, "right")
	text := func(v Opt[string]) string {
		if value, ok := v.Get(); ok {
			return value
		}
		return "null"
	}
	switch joinType {
	case "inner":
		Join(left, right, windows, func(l, r string) string { return l + "+" + r }).To("out")
	case "left":
		LeftJoin(left, right, windows, func(l string, r Opt[string]) string { return l + "+" + text(r) }).To("out")
	case "outer":
		OuterJoin(left, right, windows, func(l, r Opt[string]) string { return text(l) + "+" + text(r) }).To("out")
	}
	return b
}

// compareJoin sends one record at a time and compares the output. If atEnd is set, it compares only
// the sorted total output, because Kafka Streams may emit unmatched records later (ST-J5).
func compareJoin(t *testing.T, b *Builder, steps []string, restartEach, atEnd bool) {
	s := newTestApp(t, b, 1, "left", "right", "out")
	var all, wanted []string
	done := 0
	for _, step := range steps {
		lines := strings.Split(strings.TrimPrefix(strings.TrimSpace(step), "in "), "\n")
		var topic, key, value string
		var at moldau.Timestamp
		if _, err := fmt.Sscan(lines[0], &topic, &key, &value, &at); err != nil {
			t.Fatal(err)
		}
		if restartEach {
			s.kill()
			s.config.Engine = state.NewMemory()
			s.restart()
		}
		s.send(topic, 0, record.Record{Key: bytesOrNull(key), Value: bytesOrNull(value), Timestamp: at})
		s.processAll()
		out := s.read("out")
		have := formatLines("out", out[done:])
		done = len(out)
		all, wanted = append(all, have...), append(wanted, lines[1:]...)
		if !atEnd && !slices.Equal(have, lines[1:]) {
			t.Fatalf("after %s (restarts: %t):\n%s\nwant\n%s",
				lines[0], restartEach, strings.Join(have, "\n"), strings.Join(lines[1:], "\n"))
		}
	}
	slices.Sort(all)
	slices.Sort(wanted)
	if !slices.Equal(all, wanted) {
		t.Fatalf("%s\nproduced (restarts: %t)\n%s\nwant\n%s",
			strings.Join(steps, "\n"), restartEach, strings.Join(all, "\n"), strings.Join(wanted, "\n"))
	}
}

func bytesOrNull(s string) []byte {
	if s == "-" {
		return nil
	}
	return []byte(s)
}

// TestCopartitioning checks that a join's repartition topic gets the partition count of the other
// input, and that existing input topics must have equal counts (ST-92).
func TestCopartitioning(t *testing.T) {
	t.Parallel()
	begin := func(byUser bool) (*memory.Cluster, error) {
		b := NewBuilder()
		clicks, users := stringSource(b, "clicks"), stringSource(b, "users").ToTable()
		if byUser {
			clicks = SelectKey(clicks, func(_, v string) string { return v })
		}
		JoinTable(clicks, users, func(v, row string) string { return v + row }).To("out")
		topology, err := b.Build()
		if err != nil {
			t.Fatal(err)
		}
		c := memory.New()
		if err := c.CreateTopics(t.Context(), []cluster.Topic{
			{Name: "clicks", Partitions: 2},
			{Name: "users", Partitions: 3},
			{Name: "out", Partitions: 1},
		}); err != nil {
			t.Fatal(err)
		}
		return c, taskrunner.New(c, taskrunner.PlanOf(topology), taskrunner.Config{
			Application: application,
			InstanceID:  "p",
			ExactlyOnce: true,
			Engine:      state.NewMemory(),
		}).StartManual(t.Context())
	}
	c, err := begin(true)
	if err != nil {
		t.Fatal(err)
	}
	const repartitionTopic = "app-clicks-users-latest-lookup-repartition"
	if counts, err := c.Partitions(t.Context(), []string{repartitionTopic}); err != nil ||
		counts[repartitionTopic] != 3 {
		t.Errorf("%s has %d partitions, %v, want 3", repartitionTopic, counts[repartitionTopic], err)
	}
	if _, err := begin(false); err == nil ||
		!strings.Contains(err.Error(),
			"topics clicks and users are not co-partitioned: they have 2 and 3 partitions") {
		t.Errorf("unexpected result: %v", err)
	}
}

// TestStreamSelfJoin checks that a self-join emits each pair in both orders and each record with
// itself (ST-73).
func TestStreamSelfJoin(t *testing.T) {
	t.Parallel()
	b := NewBuilder()
	in := stringSource(b, "in")
	Join(in, in, Within(millis(5), Grace(0)), func(l, r string) string { return l + r }).To("out")
	s := newTestApp(t, b, 1, "in", "out")
	for _, input := range []string{"k=a@1", "k=b@3", "k=c@7"} {
		s.send("in", 0, parseRecord(input))
	}
	s.processAll()
	got := strings.Fields(s.outputs("out"))
	slices.Sort(got)
	if want := "k=aa@1 k=ab@3 k=ba@3 k=bb@3 k=bc@7 k=cb@7 k=cc@7"; strings.Join(got, " ") != want {
		t.Errorf("%s, want %s", got, want)
	}
}

// TestJoinOutOfOrder checks that, within the grace period, a join emits each pair and each
// unmatched record exactly once, regardless of arrival order and crashes (ST-J4, ST-J5, ST-J6).
func TestJoinOutOfOrder(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(rt *rapid.T) {
		type input struct {
			left  bool
			key   string
			at    int
			value string
		}
		before := rapid.IntRange(0, 6).Draw(rt, "before")
		after := rapid.IntRange(1, 6).Draw(rt, "after")
		var records []input
		for i := range rapid.IntRange(0, 15).Draw(rt, "records") {
			records = append(records,
				input{rapid.Bool().Draw(rt, "left"), rapid.SampledFrom([]string{"a", "b"}).Draw(rt, "key"),
					rapid.IntRange(0, 30).Draw(rt, "at"), string(rune('a' + i))})
		}
		var want []string
		matched := make(map[string]bool)
		for _, l := range records {
			for _, r := range records {
				if l.left && !r.left && l.key == r.key && r.at >= l.at-before && r.at <= l.at+after {
					want = append(want, l.value+"+"+r.value)
					matched[l.value], matched[r.value] = true, true
				}
			}
		}
		for _, r := range records {
			if !matched[r.value] {
				want = append(want, map[bool]string{true: r.value + "+null", false: "null+" + r.value}[r.left])
			}
		}
		s := newTestApp(t, streamJoinTopology("outer", Between(millis(before), millis(after), Grace(millis(40)))),
			1, "left", "right", "out")
		for _, r := range append(records, input{true, "z", 1000, "z"}) {
			s.send(map[bool]string{true: "left", false: "right"}[r.left], 0, record.Record{
				Key:       []byte(r.key),
				Value:     []byte(r.value),
				Timestamp: moldau.Timestamp(r.at),
			})
			if rapid.IntRange(0, 2).Draw(rt, "turn") == 0 {
				s.processAll()
			}
			if rapid.IntRange(0, 9).Draw(rt, "kill") == 0 {
				s.kill()
				s.config.Engine = state.NewMemory()
				s.restart()
			}
		}
		s.processAll()
		var have []string
		for _, r := range s.read("out") {
			have = append(have, string(r.Value))
		}
		slices.Sort(have)
		slices.Sort(want)
		if !slices.Equal(have, want) {
			rt.Fatalf("joined %q, want %q", have, want)
		}
	})
}

// TestJoinLate checks that both inputs share one stream time, and that a late record is neither
// buffered nor matched with expired records (ST-J6, ST-70). It also checks that the stores use
// Kafka Streams' format (section 1.9 of docs/internals/streams-contract.md).
func TestJoinLate(t *testing.T) {
	t.Parallel()
	s := newTestApp(t, streamJoinTopology("outer", Within(millis(5), Grace(millis(1)))), 1, "left", "right", "out")
	send := func(topic, key, value string, at moldau.Timestamp) {
		s.send(topic, 0, record.Record{Key: []byte(key), Value: []byte(value), Timestamp: at})
		s.processAll()
	}
	send("left", "a", "x", 1)
	send("left", "a", "y", 1)
	for store, want := range map[string]string{
		"left-right-join-outer-shared-join-store": "00000000000000010161 0100000002000000020178000000020179",
		"left-right-join-outer-this-join-store":   "61000000000000000100000002 79",
	} {
		log := s.read("app-" + store + "-changelog")
		if have := log[len(log)-1]; fmt.Sprintf("%x %x", have.Key, have.Value) != want {
			t.Errorf("%s has %x %x, want %s", store, have.Key, have.Value, want)
		}
	}
	send("right", "b", "far", 20)
	send("right", "a", "late", 2) // its potential matches have expired
	send("left", "a", "later", 3)
	var have []string
	for _, r := range s.read("out") {
		have = append(have, string(r.Value))
	}
	if want := []string{"x+null", "y+null", "null+late", "later+null"}; !slices.Equal(have, want) {
		t.Errorf("joined %q, want %q", have, want)
	}
}

// TestJoinCommitsEarly checks that a full join buffer triggers a commit before the commit interval
// ends (ST-P2).
func TestJoinCommitsEarly(t *testing.T) {
	t.Parallel()
	for cache, early := range map[int64]bool{1 << 30: false, 64 << 10: true} {
		s := newTestApp(t, streamJoinTopology("inner", Within(millis(5), Grace(0))), 1, "left", "right", "out")
		s.config.CacheBytes = cache
		s.restart()
		var before float64
		for _, records := range []int{1, 9000} { // more than a task processes in one step
			before = s.metrics()["commits_total"]
			for i := range records {
				s.send("left", 0, record.Record{Key: fmt.Append(nil, i), Value: []byte("x"), Timestamp: 1})
			}
			s.processAll()
		}
		if commits := s.metrics()["commits_total"] - before; (commits > 1) != early {
			t.Errorf("cache of %d bytes: %v commits for 9000 records", cache, commits)
		}
	}
}
