package streams

import (
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau/streams/internal/run"
	"github.com/moldau/moldau/streams/state"
)

// TestShiftedGeneratedNames: while a version of a topology runs, another one is started beside it. Where a number has gone over to another store or topic, the
// new process ends before it has done anything, and says what the names are to be. The old one goes on.
func TestShiftedGeneratedNames(t *testing.T) {
	t.Parallel()
	count := func(b *Builder, from, to string, opts ...Option) {
		GroupBy(stringSource(b, from), func(_, v string) string { return v }).Count(opts...).ToStream().To(to)
	}
	const first = "KSTREAM-AGGREGATE-STATE-STORE-0000000002"
	for name, c := range map[string]struct {
		oldVersion func(*Builder) // where it is not a count from in to out
		newVersion func(*Builder)
		want       string // of the error
	}{
		"the same": {newVersion: func(b *Builder) { count(b, "in", "out") }},
		"an operator in front": {want: first + ` is KSTREAM-AGGREGATE-STATE-STORE-0000000003 now (keep it by streams.Store("` + first + `"))`,
			newVersion: func(b *Builder) {
				GroupBy(stringSource(b, "in").Filter(matchAll), func(_, v string) string { return v }).Count().ToStream().To("out")
			}},
		"an operator in front, and another output": {want: first + " is KSTREAM-AGGREGATE-STATE-STORE-0000000003 now", newVersion: func(b *Builder) {
			GroupBy(stringSource(b, "in").Filter(matchAll), func(_, v string) string { return v }).Count().ToStream().To("others")
		}},
		"an operator in front, and the name that was": {newVersion: func(b *Builder) {
			GroupBy(stringSource(b, "in").Filter(matchAll), func(_, v string) string { return v }).Count(Materialized(first)).ToStream().To("out")
		}},
		"a name of its own": {newVersion: func(b *Builder) { count(b, "in", "out", Materialized("counts")) }},
		"another topic counted in front": {want: first + " is KSTREAM-AGGREGATE-STATE-STORE-0000000011 now", newVersion: func(b *Builder) {
			count(b, "other", "others")
			count(b, "in", "out")
		}},
		"another count of the topic in front": {want: first + " is KSTREAM-AGGREGATE-STATE-STORE-00000000", newVersion: func(b *Builder) {
			in := stringSource(b, "in")
			GroupBy(in, func(_, v string) string { return v[:1] }).Count().ToStream().To("others")
			GroupBy(in, func(_, v string) string { return v }).Count().ToStream().To("out")
		}},
		"another topic beside it": {want: first + " is KSTREAM-AGGREGATE-STATE-STORE-0000000004 now", newVersion: func(b *Builder) {
			GroupBy(stringSource(b, "in").Merge(stringSource(b, "other")), func(_, v string) string { return v }).Count().ToStream().To("out")
		}},
		"another topic beside it, and no output": {want: first + " is KSTREAM-AGGREGATE-STATE-STORE-0000000004 now",
			oldVersion: func(b *Builder) { GroupBy(stringSource(b, "in"), func(_, v string) string { return v }).Count() },
			newVersion: func(b *Builder) {
				GroupBy(stringSource(b, "in").Merge(stringSource(b, "other")), func(_, v string) string { return v }).Count()
			}},
		"another topic instead": {want: first + " is made of other topics now", newVersion: func(b *Builder) { count(b, "other", "out") }},
		"more behind it": {newVersion: func(b *Builder) {
			in := stringSource(b, "in")
			changes := GroupBy(in, func(_, v string) string { return v }).Count().ToStream()
			changes.To("out")
			changes.To("others")
			GroupBy(in, func(_, v string) string { return v[:1] }).Count().ToStream().To("out")
			count(b, "other", "others")
		}},
		"another operator in its place": {newVersion: func(b *Builder) {
			SelectKey(stringSource(b, "in"), func(_, v string) string { return v }).GroupByKey().Count().ToStream().To("others")
		}},
		"nothing left of it": {newVersion: func(b *Builder) { stringSource(b, "in").To("out") }},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := NewBuilder()
			if c.oldVersion != nil {
				c.oldVersion(b)
			} else {
				count(b, "in", "out")
			}
			s := newTestApp(t, b, 1, "in", "out", "other", "others")
			s.processAll()
			b = NewBuilder()
			c.newVersion(b)
			topology, err := b.Build()
			if err != nil {
				t.Fatal(err)
			}
			config := s.config
			config.InstanceID, config.Engine = "new", state.NewMemory()
			err = run.New(s.cluster, topology.Plan(), config).StartManual(t.Context())
			if c.want == "" && err != nil || c.want != "" && (err == nil || !strings.Contains(err.Error(), c.want)) {
				t.Errorf("it begins with %v, want %q", err, c.want)
			}
			if c.want == "" || c.oldVersion != nil {
				return
			}
			s.send("in", 0, parseRecord("a=x@1"))
			s.processAll()
			if out := s.read("out"); len(out) != 1 {
				t.Errorf("the version that ran before has counted %d records, want one", len(out))
			}
		})
	}
}

// TestOffsetMetadataFitsLimit: brokers take notes of 4096 characters. Clocks have to be in them, and names get what is left.
func TestOffsetMetadataFitsLimit(t *testing.T) {
	t.Parallel()
	b := NewBuilder()
	groups := stringSource(b, "in").GroupByKey()
	for range 40 {
		CountWindows(groups, Tumbling(time.Minute))
	}
	s := newTestApp(t, b, 1, "in")
	s.send("in", 0, parseRecord("a=x@1"))
	s.processAll()
	offsets, err := s.cluster.AllOffsets(t.Context(), application)
	if err != nil || len(offsets) != 1 {
		t.Fatal(offsets, err)
	}
	if n := len(offsets[0].Metadata); n > 4096 || n < 3900 {
		t.Errorf("the note has %d characters", n)
	}
}
