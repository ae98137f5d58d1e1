package streams

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau/internal/proto/offsetmeta"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/state"
)

// expectInternalNames checks the names of all stores and internal topics.
func expectInternalNames(t *testing.T, b *Builder, want ...string) {
	t.Helper()
	if _, err := b.Build(); err != nil {
		t.Fatal(err)
	}
	got := slices.Collect(maps.Keys(b.b.Stores))
	for topic, source := range b.b.Topics {
		if source.HasInternalTopic {
			got = append(got, topic)
		}
	}
	slices.Sort(got)
	slices.Sort(want)
	if !slices.Equal(got, want) {
		t.Errorf("got the names\n%q, want\n%q", got, want)
	}
}

// Derived names are those of deployed topics, so they must never change (ST-94).
func TestDerivedNamesIgnoreStatelessOperatorsAndOrder(t *testing.T) {
	t.Parallel()
	for _, isChanged := range []bool{false, true} {
		b := NewBuilder()
		orders := stringSource(b, "orders")
		shops := TableSource(b, "shops", serde.String, serde.String)
		items := TableSource(b, "items", serde.String, serde.String)
		statements := []func(){
			func() { GroupBy(orders, valueAsKey).Count() },
			func() { CountWindows(orders.GroupByKey(), Tumbling(time.Minute, Grace(0))) },
			func() { orders.GroupByKey().Reduce(keepLatest, Named("best")).Suppress(time.Second) },
			func() { orders.DeduplicateByKey(time.Second, Grace(0)).GroupByKey().Count() },
			func() { orders.Repartition() },
			func() { Join(orders, stringSource(b, "payments"), Within(time.Second, Grace(0)), keepLatest) },
			func() { JoinTable(SelectKey(orders, valueAsKey), shops, keepLatest) },
			func() { JoinForeignKey(items, shops, valueAsForeignKey, keepLatest) },
			func() { GroupTable(shops, identityPair).Count() },
		}
		if isChanged {
			orders = orders.Filter(matchAll, Named("valid")).Merge(orders.Filter(matchAll))
			shops = shops.Filter(matchAll, Named("open")).Filter(matchAll).Filter(matchAll)
			slices.Reverse(statements)
		}
		for _, add := range statements {
			add()
		}
		expectInternalNames(t, b, "shops-table", "items-table",
			"orders-count", "orders-count-repartition", "orders-count-windows",
			"best", "best-suppress-store",
			"orders-deduplicate", "orders-deduplicate-count",
			"orders-shuffle-repartition",
			"orders-payments-join-this-join-store", "orders-payments-join-other-join-store",
			"orders-shops-lookup-repartition",
			"items-shops-fk-join-subscription-store",
			"items-shops-fk-join-subscription-registration-topic", "items-shops-fk-join-subscription-response-topic",
			"shops-count", "shops-count-repartition")
	}
}

func TestNameErrors(t *testing.T) {
	t.Parallel()
	const position = `names_test.go:\d+: `
	for name, c := range map[string]struct {
		add  func(*Builder, Stream[string, string])
		want string // a pattern for the only error; empty if there is none
	}{
		"merge": {want: "this count operator needs a name.*Named", add: func(b *Builder, in Stream[string, string]) {
			GroupBy(in.Merge(stringSource(b, "other")), valueAsKey).Count().Suppress(time.Second)
		}},
		"pattern": {want: "this count operator needs a name", add: func(b *Builder, _ Stream[string, string]) {
			SourcePattern(b, "day-.*", serde.String, serde.String).GroupByKey().Count()
		}},
		"too long": {want: "the derived name x+-count is too long", add: func(b *Builder, _ Stream[string, string]) {
			stringSource(b, strings.Repeat("x", 200)).GroupByKey().Count()
		}},
		"collision": {
			want: "the name in-count is also used at " + position + "give the new operator",
			add: func(_ *Builder, in Stream[string, string]) {
				in.GroupByKey().Count().Suppress(time.Second)
				GroupBy(in, valueAsKey).Count().Suppress(time.Second)
			},
		},
		"lookup without a topic": {add: func(b *Builder, in Stream[string, string]) {
			JoinTable(in.Merge(stringSource(b, "other")), stringSource(b, "rows").ToTable(), keepLatest)
		}},
		"one name for a grouping and its store": {add: func(_ *Builder, in Stream[string, string]) {
			GroupBy(in, valueAsKey, Named("words")).Count(Materialized("words"))
		}},
	} {
		b := NewBuilder()
		c.add(b, stringSource(b, "in"))
		_, err := b.Build()
		want := "^<nil>$"
		if c.want != "" {
			want = "^" + position + c.want + ".*$"
		}
		if !regexp.MustCompile(want).MatchString(fmt.Sprint(err)) {
			t.Errorf("%s: Build returned %v, want %s", name, err, want)
		}
	}
}

func TestPortedOperatorsKeepTheirJavaNames(t *testing.T) {
	t.Parallel()
	b := NewBuilder()
	left := stringSource(b, "left")
	right := stringSource(b, "right")
	Join(left, right, Within(time.Second, Grace(0)), keepLatest, Named("KSTREAM-JOINTHIS-0000000004-store"))
	OuterJoin(left, right, Within(time.Second, Grace(0)), func(_, _ Opt[string]) string { return "" },
		Named("KSTREAM-OUTERTHIS-0000000024-store"))
	rows := left.ToTable(Named("KSTREAM-TOTABLE-STATE-STORE-0000000002"))
	rows.Suppress(time.Second, Named("KTABLE-SUPPRESS-STATE-STORE-0000000030"))
	JoinForeignKey(rows, rows, valueAsForeignKey, keepLatest,
		Named("KTABLE-FK-JOIN-SUBSCRIPTION-STATE-STORE-0000000010"))
	expectInternalNames(t, b,
		"KSTREAM-JOINTHIS-0000000004-store", "KSTREAM-JOINOTHER-0000000005-store",
		"KSTREAM-OUTERTHIS-0000000024-store", "KSTREAM-OUTEROTHER-0000000025-store",
		"KSTREAM-OUTERSHARED-0000000024-store",
		"KSTREAM-TOTABLE-STATE-STORE-0000000002", "KTABLE-SUPPRESS-STATE-STORE-0000000030",
		"KTABLE-FK-JOIN-SUBSCRIPTION-REGISTRATION-0000000006-topic",
		"KTABLE-FK-JOIN-SUBSCRIPTION-STATE-STORE-0000000010",
		"KTABLE-FK-JOIN-SUBSCRIPTION-RESPONSE-0000000014-topic")
}

// TestRenamedStore starts a new version of a count. If a change upstream has renamed the store, the
// instance must fail and report the name to use.
func TestRenamedStore(t *testing.T) {
	t.Parallel()
	count := func(s Stream[string, string], opts ...AggregateOption) { GroupBy(s, valueAsKey).Count(opts...) }
	unique := func(b *Builder) Stream[string, string] {
		return stringSource(b, "in").DeduplicateByKey(time.Second, Grace(0))
	}
	for name, c := range map[string]struct {
		newVersion func(*Builder)
		isRefused  bool
	}{
		"filter inserted":          {newVersion: func(b *Builder) { count(stringSource(b, "in").Filter(matchAll)) }},
		"store inserted":           {isRefused: true, newVersion: func(b *Builder) { count(unique(b)) }},
		"input replaced":           {isRefused: true, newVersion: func(b *Builder) { count(stringSource(b, "other")) }},
		"old name given":           {newVersion: func(b *Builder) { count(unique(b), Named("in-count")) }},
		"new name given":           {newVersion: func(b *Builder) { count(unique(b), Named("new")) }},
		"replaced by another kind": {newVersion: func(b *Builder) { unique(b) }},
		"count added first": {newVersion: func(b *Builder) {
			count(stringSource(b, "other"))
			count(stringSource(b, "in"))
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := NewBuilder()
			count(stringSource(b, "in"))
			s := newTestApp(t, b, 1, "in", "other")
			s.send("in", 0, parseRecord("a=x@1"))
			s.processAll()
			b = NewBuilder()
			c.newVersion(b)
			topology, err := b.Build()
			if err != nil {
				t.Fatal(err)
			}
			config := s.config
			config.InstanceID, config.Engine = "new", state.NewMemory()
			err = taskrunner.New(s.cluster, taskrunner.PlanOf(topology), config).StartManual(t.Context())
			hasRemedy := strings.Contains(fmt.Sprint(err), `streams.Named("in-count")`)
			if (err != nil) != c.isRefused || hasRemedy != c.isRefused {
				t.Errorf("startup returned %v", err)
			}
		})
	}
}

// TestOffsetMetadataFitsLimit checks that offset metadata stays within the brokers' limit of 4096
// characters. The time of each store must be included.
func TestOffsetMetadataFitsLimit(t *testing.T) {
	t.Parallel()
	b := NewBuilder()
	groups := stringSource(b, "in").GroupByKey()
	for i := range 40 {
		CountWindows(groups, Tumbling(time.Minute, Grace(0)),
			Named(fmt.Sprintf("KSTREAM-AGGREGATE-STATE-STORE-%010d", i)))
	}
	s := newTestApp(t, b, 1, "in")
	s.send("in", 0, parseRecord("a=x@1"))
	s.processAll()
	offsets, err := s.cluster.AllOffsets(t.Context(), application)
	if err != nil || len(offsets) != 1 {
		t.Fatal(offsets, err)
	}
	metadata := offsets[0].Metadata
	// The watermarks for tools, whose names start with "!", are optional.
	entries := len(regexp.MustCompile(`[^!]KSTREAM-AGGREGATE`).FindAll(offsetmeta.Decode(metadata), -1))
	if len(metadata) > 4096 || entries != 40 {
		t.Errorf("offset metadata has %d characters, and %d entries with the name of a store", len(metadata), entries)
	}
}
