package streams

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/testkit/golden"
	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/internal/cluster/memory"
	"github.com/moldau/moldau/streams/serde"
)

// TestEncodings pins all that an application with each kind of state leaves behind: the records of its internal
// topics, the rows of its engine, and the metadata of its offsets.
func TestEncodings(t *testing.T) {
	t.Parallel()
	s := runEveryKindOfState(t)
	all := golden.Encodings{"offset of a table before its load": offsetBeforeLoad(t)}
	topics, err := s.cluster.Topics(t.Context())
	s.must(err)
	for _, topic := range topics {
		records, _, err := s.cluster.Committed(moldau.TopicPartition{Topic: topic}, 0)
		s.must(err)
		for _, r := range records {
			all["topic "+topic] = fmt.Appendf(all["topic "+topic], "%x=%x@%d%x;", r.Key, r.Value, r.Timestamp, r.Headers)
		}
	}
	offsets, err := s.cluster.AllOffsets(t.Context(), application)
	s.must(err)
	for _, o := range offsets {
		all["offset of "+o.Topic] = []byte(o.Metadata)
	}
	rows := s.config.Engine.Scan(nil, []byte{0xff}, false /* backward */)
	for rows.Next() {
		all[fmt.Sprintf("row %x", rows.Key())] = slices.Clone(rows.Value())
	}
	s.must(rows.Close())
	golden.Check(t, all)
}

// The offsets of 29f1f0bc lack the entries of the checks of tables.
func TestOffsetsOfAnEarlierReleaseContinue(t *testing.T) {
	t.Parallel()
	text, err := os.ReadFile("testdata/offsets-29f1f0bc.txt")
	if err != nil {
		t.Fatal(err)
	}
	upgraded, current := runEveryKindOfState(t), runEveryKindOfState(t)
	upgraded.cluster.EditOffsets(application, func(o *cluster.Offset) {
		_, rest, ok := strings.Cut(string(text), "offset of "+o.Topic+": ")
		if !ok {
			t.Errorf("the file has no offset of %s", o.Topic)
		}
		o.Metadata = strings.Fields(rest)[0]
	})
	for _, s := range []*testApp{upgraded, current} {
		s.kill()
		s.restart()
		s.sendAll("right", "b=s@5")
		s.sendAll("right", "b=t@6")
		s.must(s.cluster.Compact("right"))
		s.processAll()
	}
	const changelog = application + "-joined-changelog"
	if got, want := upgraded.outputs(changelog), current.outputs(changelog); got != want || got == "" {
		t.Errorf("got %q, want %q", got, want)
	}
}

func runEveryKindOfState(t *testing.T) *testApp {
	s := newTestApp(t, buildEveryKindOfState(), 1, "in", "left", "right")
	for _, input := range [][2]string{{"right", "a=r@1"}, {"left", "k=a@2"}, {"in", "k=a@3"}, {"left", "k=b@4"}} {
		s.sendAll(input[0], input[1])
		s.processAll()
	}
	return s
}

// offsetBeforeLoad returns the metadata of a table whose only record has not been fetched.
func offsetBeforeLoad(t *testing.T) []byte {
	b := NewBuilder()
	JoinTable(stringSource(b, "in"), TableSource(b, "rows", serde.String, serde.String), joinWithBar)
	s := newTestApp(t, b, 1, "in", "rows")
	s.sendAll("rows", "a=r@1")
	s.client = withoutFetches{s.cluster}
	s.kill()
	s.restart()
	s.processAll()
	offsets, err := s.cluster.AllOffsets(t.Context(), application)
	s.must(err)
	at := slices.IndexFunc(offsets, func(o cluster.Offset) bool { return o.Topic == "rows" })
	return []byte(offsets[at].Metadata)
}

type withoutFetches struct{ *memory.Cluster }

func (withoutFetches) Fetch(context.Context, []cluster.Position, time.Duration) ([]cluster.Fetched, error) {
	return nil, nil
}

// buildEveryKindOfState must stay as it is. Give a new kind of state a topology of its own.
func buildEveryKindOfState() *Builder {
	b := NewBuilder().UseJSON()
	value := func(_, v string) string { return v }
	in := stringSource(b, "in")
	grouped := GroupBy(in, value)
	grouped.Count(Materialized("counts")).Suppress(time.Hour)
	CountWindows(grouped, Tumbling(time.Hour, Grace(0)), Materialized("windows"))
	CountWindows(grouped, Sliding(time.Hour, Grace(0)), Materialized("sliding"))
	CountSessions(grouped, Session(time.Hour, Grace(0)), Materialized("sessions"))
	CountDistinct(grouped, value, Materialized("distinct"))
	CountDistinctWindows(grouped, Tumbling(time.Hour, Grace(0)), value, Materialized("distinct-windows"))
	Deduplicate(in, value, time.Hour, Grace(0))

	left := TableSource(b, "left", serde.String, serde.String)
	right := TableSource(b, "right", serde.String, serde.String)
	JoinForeignKey(left, right, func(_, v string) (string, bool) { return v, true }, value, Materialized("joined"))
	TopN(left, 2, func(_, v string) (string, int) { return "all", int(v[0]) }, Materialized("top"))
	LeftJoin(in, right.ToStream(), Within(time.Hour, Grace(0)), func(v string, _ Opt[string]) string { return v })
	return b
}
