package batchtest

import (
	"slices"
	"strings"
	"testing"

	"github.com/moldau/moldau/internal/proto/offsetmeta"
	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/serde"
)

// expectForwarded checks the values in the topic "out", in any order.
func (r textRun) expectForwarded(want string) {
	r.t.Helper()
	var values []string
	for _, one := range r.read("out") {
		values = append(values, string(one.Value))
	}
	slices.Sort(values)
	if got := strings.Join(values, " "); got != want {
		r.t.Errorf("forwarded %q, want %q", got, want)
	}
}

func TestFromLatestReadsPartitionsAddedWhileStopped(t *testing.T) {
	t.Parallel()
	for name, edit := range map[string]func(metadata string) string{
		"unchanged": func(metadata string) string { return metadata },
		"accepted":  offsetmeta.Accept,
		"earlier version": func(metadata string) string {
			renamed := strings.Replace(string(offsetmeta.Decode(metadata)), "\x02~b", "\x02~_", 1)
			return offsetmeta.Encode([]byte(renamed))
		},
	} {
		t.Run(name, func(t *testing.T) {
			b := streams.NewBuilder()
			streams.Source(b, "in", serde.String, serde.String, streams.FromLatest()).To("out")
			r := newTextRun(t, 1)
			r.put("in", 0, minute(0), "old")
			r.start(1, build(t, b).Plan(), textConfig())
			r.settle()
			r.cluster.EditOffsets(application, func(o *cluster.Offset) { o.Metadata = edit(o.Metadata) })

			// The second instance finds the offset that the first has committed for a new partition.
			r.cluster.Grow("in", 2)
			r.put("in", 1, minute(1), "a")
			r.put("in", 2, minute(1), "b")
			r.instances[0].kill()
			r.instances = nil
			r.start(3, build(t, b).Plan(), textConfig())
			r.settle()
			r.expectForwarded("a b")
		})
	}
}

// The second instance finds the offsets of the first, which do not make its own partition new.
func TestFromLatestSkipsAllInitialPartitions(t *testing.T) {
	t.Parallel()
	b := streams.NewBuilder()
	streams.SourcePattern(b, "in|other", serde.String, serde.String, streams.FromLatest()).To("out")
	r := newTextRun(t, 2)
	for p := range 2 {
		r.put("in", p, minute(0), "old")
		r.put("other", p, minute(0), "old")
	}
	r.start(2, build(t, b).Plan(), textConfig())
	r.settle()
	r.expectForwarded("")
}

func TestFromLatestReadsTopicsCreatedWhileStopped(t *testing.T) {
	t.Parallel()
	forward := func(pattern string) *streams.Builder {
		b := streams.NewBuilder()
		streams.SourcePattern(b, pattern, serde.String, serde.String, streams.FromLatest()).To("out")
		return b
	}
	r := newTextRun(t, 1)
	r.put("other", 0, minute(0), "old")
	r.start(1, build(t, forward("in.*")).Plan(), textConfig())
	r.settle()
	r.createTopic("in-new", 2)
	r.put("in-new", 0, minute(1), "a")
	r.put("in-new", 1, minute(1), "b")
	r.deploy(forward("in.*"))
	r.settle()
	r.expectForwarded("a b")

	r.deploy(forward("in.*|other")) // this topic is not new
	r.settle()
	r.expectForwarded("a b")
}
