package streams

import (
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau/internal/proto/offsetmeta"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/state"
)

// TestShiftedGeneratedNames starts a new version of a topology while the old one runs. If a
// generated name now belongs to a different store or topic, the new instance must fail before doing
// any work and report the names to use. The old instance must keep running.
func TestShiftedGeneratedNames(t *testing.T) {
	t.Parallel()
	count := func(b *Builder, from, to string, opts ...AggregateOption) {
		GroupBy(stringSource(b, from), func(_, v string) string { return v }).Count(opts...).ToStream().To(to)
	}
	const first = "KSTREAM-AGGREGATE-STATE-STORE-0000000002"
	for name, c := range map[string]struct {
		oldVersion func(*Builder) // defaults to a count from in to out
		newVersion func(*Builder)
		want       string // substring of the error
	}{
		"the same": {newVersion: func(b *Builder) { count(b, "in", "out") }},
		"operator inserted upstream": {want: first +
			` is now KSTREAM-AGGREGATE-STATE-STORE-0000000003 (keep it with streams.Materialized("` + first + `"))`,
			newVersion: func(b *Builder) {
				GroupBy(stringSource(b, "in").Filter(matchAll),
					func(_, v string) string { return v }).Count().ToStream().To("out")
			}},
		"operator inserted upstream, different output": {
			want: first + " is now KSTREAM-AGGREGATE-STATE-STORE-0000000003",
			newVersion: func(b *Builder) {
				GroupBy(stringSource(b, "in").Filter(matchAll),
					func(_, v string) string { return v }).Count().ToStream().To("others")
			},
		},
		"operator inserted upstream, old name pinned": {newVersion: func(b *Builder) {
			GroupBy(stringSource(b, "in").Filter(matchAll),
				func(_, v string) string { return v }).Count(Materialized(first)).ToStream().To("out")
		}},
		"store given a name": {newVersion: func(b *Builder) { count(b, "in", "out", Materialized("counts")) }},
		"count of another topic added first": {
			want: first + " is now KSTREAM-AGGREGATE-STATE-STORE-0000000011",
			newVersion: func(b *Builder) {
				count(b, "other", "others")
				count(b, "in", "out")
			},
		},
		"second count of the topic added first": {
			want: first + " is now KSTREAM-AGGREGATE-STATE-STORE-00000000",
			newVersion: func(b *Builder) {
				in := stringSource(b, "in")
				GroupBy(in, func(_, v string) string { return v[:1] }).Count().ToStream().To("others")
				GroupBy(in, func(_, v string) string { return v }).Count().ToStream().To("out")
			},
		},
		"second input merged": {
			want: first + " is now KSTREAM-AGGREGATE-STATE-STORE-0000000004",
			newVersion: func(b *Builder) {
				GroupBy(stringSource(b, "in").Merge(stringSource(b, "other")),
					func(_, v string) string { return v }).Count().ToStream().To("out")
			},
		},
		"second input merged, no output": {want: first + " is now KSTREAM-AGGREGATE-STATE-STORE-0000000004",
			oldVersion: func(b *Builder) {
				GroupBy(stringSource(b, "in"), func(_, v string) string { return v }).Count()
			},
			newVersion: func(b *Builder) {
				GroupBy(stringSource(b, "in").Merge(stringSource(b, "other")), func(_, v string) string {
					return v
				}).Count()
			}},
		"input replaced": {want: first + " now has different source topics", newVersion: func(
			b *Builder,
		) {
			count(b, "other", "out")
		}},
		"operators appended": {newVersion: func(b *Builder) {
			in := stringSource(b, "in")
			changes := GroupBy(in, func(_, v string) string { return v }).Count().ToStream()
			changes.To("out")
			changes.To("others")
			GroupBy(in, func(_, v string) string { return v[:1] }).Count().ToStream().To("out")
			count(b, "other", "others")
		}},
		"equivalent operator substituted": {newVersion: func(b *Builder) {
			SelectKey(stringSource(b, "in"),
				func(_, v string) string { return v }).GroupByKey().Count().ToStream().To("others")
		}},
		"aggregation removed": {newVersion: func(b *Builder) { stringSource(b, "in").To("out") }},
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
			err = taskrunner.New(s.cluster, topology.Plan(), config).StartManual(t.Context())
			if (c.want == "" && err != nil) ||
				(c.want != "" && (err == nil || !strings.Contains(err.Error(), c.want))) {
				t.Errorf("startup returned %v, want %q", err, c.want)
			}
			if c.want == "" || c.oldVersion != nil {
				return
			}
			s.send("in", 0, parseRecord("a=x@1"))
			s.processAll()
			if out := s.read("out"); len(out) != 1 {
				t.Errorf("the old version emitted %d records, want 1", len(out))
			}
		})
	}
}

// TestOffsetMetadataFitsLimit checks that offset metadata stays within the brokers' limit of 4096
// characters. The time and the name of each store must be included.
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
	metadata := offsets[0].Metadata
	entries := strings.Count(string(offsetmeta.Decode(metadata)), "KSTREAM-AGGREGATE-STATE-STORE-")
	if len(metadata) > 4096 || entries != 2*40 {
		t.Errorf("offset metadata has %d characters, and %d entries with the name of a store", len(metadata), entries)
	}
}
