package streams_test

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/streamtest"
)

func wholeValue(_, v string) string   { return v }
func unchangedKey(k, _ string) string { return k }

func keyAndStart(w streams.Windowed[string]) string {
	return fmt.Sprint(w.Key, "@", w.Start.UnixMilli())
}

// TestCountDistinctMatchesSets has keys and IDs whose concatenations are ambiguous, as 1 and 11.
func TestCountDistinctMatchesSets(t *testing.T) {
	t.Parallel()
	for name, group := range map[string]func(stringStream) streams.GroupedStream[string, string]{
		"by key":  func(s stringStream) streams.GroupedStream[string, string] { return s.GroupByKey() },
		"rekeyed": func(s stringStream) streams.GroupedStream[string, string] { return streams.GroupBy(s, unchangedKey) },
		"named": func(s stringStream) streams.GroupedStream[string, string] {
			return streams.GroupBy(s, unchangedKey, streams.Named("shared"))
		},
	} {
		b := streams.NewBuilder()
		g := group(textSource(b, "in"))
		streams.CountDistinct(g, wholeValue).ToStream().To("out")
		windows := streams.Hopping(ms(100), ms(50), streams.Grace(ms(30)))
		perWindow := streams.CountDistinctWindows(g, windows, wholeValue, streams.EmitFinal())
		streams.MapKeys(perWindow.ToStream(), keyAndStart).To("out")
		d := startDriver(t, b, streamtest.Partitions(2))
		in := textInput(d, "in")

		r := rand.New(rand.NewPCG(1, 2))
		isSeen := make(map[[2]string]bool)
		want := make(map[string]int64)
		for i := range 300 {
			key := []string{"", "1", "11"}[r.IntN(3)]
			id := fmt.Sprint(r.IntN(20))
			at := 100 + i + r.IntN(30)
			in.SendRecord(textAt(key, id, at))
			for _, row := range []string{key, fmt.Sprint(key, "@", at/50*50), fmt.Sprint(key, "@", at/50*50-50)} {
				if !isSeen[[2]string{row, id}] {
					isSeen[[2]string{row, id}] = true
					want[row]++
				}
			}
			maybeDisrupt(d, r)
		}
		in.SendRecord(textAt("1", "~", 430))
		d.RunToEnd()
		if got := streamtest.Latest(streamtest.Output(d, "out", serde.String, serde.Int64)); !maps.Equal(got, want) {
			t.Errorf("%s:\ngot  %v\nwant %v", name, got, want)
		}
	}
}

func TestKnownIDsCloseWindows(t *testing.T) {
	b := streams.NewBuilder()
	g := streams.GroupBy(textSource(b, "in"), unchangedKey)
	counts := streams.CountDistinctWindows(g, streams.Tumbling(ms(100), streams.Grace(ms(30))), wholeValue)
	streams.MapKeys(streams.SuppressUntilWindowCloses(counts).ToStream(), keyAndStart).To("out")
	g.Late(counts).To("late")
	d := startDriver(t, b)
	for _, at := range []int{10, 100, 140, 20} {
		textInput(d, "in").SendRecord(textAt("k", "ann", at))
		d.Advance(time.Second)
	}
	got := streamtest.Latest(streamtest.Output(d, "out", serde.String, serde.Int64))
	checkRecords(t, "counts", []string{fmt.Sprint(got)}, []string{"map[k@0:1]"})
	checkRecords(t, "late", textOutput(d, "late"), []string{"k=ann@20"})
}

func TestCountDistinctMistakes(t *testing.T) {
	checkBuildError(t, "use Hopping", func(b *streams.Builder) {
		streams.CountDistinctWindows(textSource(b, "in").GroupByKey(), streams.Sliding(day, streams.Grace(0)),
			wholeValue)
	})
	checkBuildError(t, "unexported field device", func(b *streams.Builder) {
		type id struct{ User, device string }
		streams.CountDistinct(textSource(b.UseJSON(), "in").GroupByKey(), func(k, v string) id { return id{k, v} })
	})
}

func ExampleCountDistinct() {
	b := streams.NewBuilder()
	views := streams.Source(b, "views", serde.String, serde.String)
	streams.CountDistinct(views.GroupByKey(), func(_, user string) string { return user }).ToStream().To("visitors")

	d := drive(b)
	in := streamtest.Input(d, "views", serde.String, serde.String)
	in.Send("/home", "ann")
	in.Send("/home", "bob")
	in.Send("/home", "ann")
	fmt.Println(streamtest.Latest(streamtest.Output(d, "visitors", serde.String, serde.Int64)))
	// Output: map[/home:2]
}
