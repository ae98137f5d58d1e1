package streams

import (
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/serde"
)

// TestKAFKA9298JoinedTwice checks that all joins of a rekeyed stream share one repartition topic.
func TestKAFKA9298JoinedTwice(t *testing.T) {
	t.Parallel()
	b := NewBuilder()
	byValue := SelectKey(stringSource(b, "in"), func(_, v string) string { return v })
	names := TableSource(b, "names", serde.String, serde.String)
	sizes := TableSource(b, "sizes", serde.String, serde.String)
	joiner := func(v, row string) string { return v + "-" + row }
	JoinTable(byValue, names, joiner).To("named")
	JoinTable(byValue, sizes, joiner).To("sized")
	Join(byValue, byValue, Within(0, Grace(0)), joiner).To("pairs")
	s := newTestApp(t, b, 1, "in", "names", "sizes", "named", "sized", "pairs")
	s.send("names", 0, parseRecord("x=Xaver@1"))
	s.send("sizes", 0, parseRecord("x=XL@1"))
	s.processAll()
	s.send("in", 0, parseRecord("a=x@2"))
	s.processAll()
	s.processAll()
	for topic, want := range map[string]string{"named": "x=x-Xaver@2", "sized": "x=x-XL@2", "pairs": "x=x-x@2"} {
		if out := s.read(topic); len(out) != 1 || formatRecord(out[0]) != want {
			t.Errorf("%s has %v, want %s", topic, out, want)
		}
	}
}

// TestNamedJoinOfRekeyedStreams checks that each side gets its own repartition topic, named as in
// Kafka Streams.
func TestNamedJoinOfRekeyedStreams(t *testing.T) {
	t.Parallel()
	b := NewBuilder()
	byValue := func(topic string) Stream[string, string] {
		return SelectKey(stringSource(b, topic), func(_, v string) string { return v })
	}
	Join(byValue("left"), byValue("right"), Within(0, Grace(0)), func(l, r string) string { return l + r },
		Named("pair")).To("out")
	if _, err := b.Build(); err != nil {
		t.Fatal(err)
	}
	topics := slices.DeleteFunc(slices.Sorted(maps.Keys(b.b.Topics)), func(topic string) bool {
		return !strings.HasSuffix(topic, "-repartition")
	})
	if want := []string{"pair-left-repartition", "pair-right-repartition"}; !slices.Equal(topics, want) {
		t.Errorf("topics %q, want %q", topics, want)
	}
}

// TestPurgeIsRetried checks that a failed purge of a repartition topic is retried even if no new
// records arrive.
func TestPurgeIsRetried(t *testing.T) {
	t.Parallel()
	b := NewBuilder()
	stringSource(b, "in").Repartition(Named("by")).To("out")
	stringSource(b, "other").To("out")
	s := newTestApp(t, b, 1, "in", "other", "out")
	s.send("in", 0, parseRecord("a=x@1"))
	s.processAll()
	rejected := 0
	s.cluster.Fail = func(request string, _ bool) error {
		if request != "DeleteRecords" || rejected > 0 {
			return nil
		}
		rejected++
		return cluster.ErrorFor(errcode.NotLeaderOrFollower, "delete")
	}
	for range 2 {
		s.now = s.now.Add(time.Minute)
		s.send("other", 0, parseRecord("a=x@1"))
		s.processAll()
	}
	bounds, err := s.cluster.Bounds(t.Context(), []moldau.TopicPartition{{Topic: application + "-by-repartition"}})
	if err != nil || rejected == 0 || bounds[0].LogStart == 0 {
		t.Errorf("repartition topic has log start offset %d (%v) after %d rejected purges",
			bounds[0].LogStart, err, rejected)
	}
}
