package streams_test

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau/streams"
)

// TestLateRecords compares the streams of late records with the rule of each operator. Every record
// has its own key, so no session or match makes it timely.
func TestLateRecords(t *testing.T) {
	t.Parallel()
	grace := streams.Grace(ms(5))
	for name, c := range map[string]struct {
		build  func(in, other stringStream) (late stringStream)
		isLate func(at, closeTime int) bool
	}{
		"tumbling": {
			lateForWindows(streams.Tumbling(ms(10), grace)),
			func(at, closeTime int) bool { return at/10*10+10 <= closeTime },
		},
		"hopping": {
			lateForWindows(streams.Hopping(ms(10), ms(5), grace), streams.EmitFinal()),
			func(at, closeTime int) bool { return at/5*5+5 <= closeTime },
		},
		"sliding": {
			lateForWindows(streams.Sliding(ms(10), grace)),
			func(at, closeTime int) bool { return at+10 < closeTime },
		},
		"sessions": {func(in, _ stringStream) stringStream {
			grouped := in.GroupByKey()
			return grouped.Late(streams.CountSessions(grouped, streams.Session(ms(10), grace)))
		}, func(at, closeTime int) bool { return at+10 < closeTime }},
		"left of a join": {func(in, other stringStream) stringStream {
			joined := streams.Join(in, other, streams.Between(ms(3), ms(10), grace), joinTexts)
			other.Late(joined).To("late-right")
			return in.Late(joined)
		}, func(at, closeTime int) bool { return at+10 < closeTime }},
		"right of a join": {func(in, other stringStream) stringStream {
			return in.Late(streams.LeftJoin(other, in, streams.Between(ms(3), ms(10), grace), leftJoinTexts))
		}, func(at, closeTime int) bool { return at+3 < closeTime }},
		"deduplication": {func(in, _ stringStream) stringStream {
			return in.Late(in.DeduplicateByKey(ms(10), streams.Grace(ms(5))))
		}, func(at, closeTime int) bool { return at+10 < closeTime }},
	} {
		r, b := rand.New(rand.NewPCG(1, 0)), streams.NewBuilder()
		c.build(textSource(b, "in"), textSource(b, "other")).To("late")
		d := startDriver(t, b)
		in, newest := textInput(d, "in"), 0
		var want []string
		for n := range 200 {
			at := 100 + n + r.IntN(35)
			one := textAt(fmt.Sprint("k", n), fmt.Sprint(n), at)
			newest = max(newest, at)
			if c.isLate(at, newest-5) {
				want = append(want, one.String())
			}
			in.SendRecord(one)
			if strings.HasSuffix(name, "join") { // the other input must be found idle
				d.Advance(0)
			}
			maybeDisrupt(d, r)
		}
		if len(want) < 10 || len(want) > 190 {
			t.Fatalf("%s: %d of 200 records are late", name, len(want))
		}
		checkRecords(t, name, textOutput(d, "late"), want)
	}
}

func lateForWindows(w streams.Windows, opts ...streams.WindowAggregateOption) func(in, other stringStream) stringStream {
	return func(in, _ stringStream) stringStream {
		grouped := in.GroupByKey()
		return grouped.Late(streams.CountWindows(grouped, w, opts...))
	}
}

// The operators read a repartition topic, and Late is called on the stream before it.
func TestLateBehindRepartitionTopic(t *testing.T) {
	t.Parallel()
	b := streams.NewBuilder()
	in := streams.MapKeys(textSource(b, "in"), strings.ToUpper)
	lateForWindows(streams.Tumbling(ms(10), streams.Grace(0)))(in, in).To("windows")
	in.Late(streams.Join(in, in, streams.Within(ms(10), streams.Grace(0)), joinTexts)).To("join")
	in.Late(in.DeduplicateByKey(ms(10), streams.Grace(0), streams.Named("keys"))).To("by-key")
	in.Late(streams.Deduplicate(in, func(_, id string) string { return id }, ms(10), streams.Grace(0))).To("by-id")
	d := startDriver(t, b)
	textInput(d, "in").SendRecord(textAt("a", "timely", 100))
	textInput(d, "in").SendRecord(textAt("b", "late", 1))
	for _, topic := range []string{"windows", "by-key", "by-id"} {
		checkRecords(t, topic, textOutput(d, topic), []string{"B=late@1"})
	}
	checkRecords(t, "both sides of the join", textOutput(d, "join"), []string{"B=late@1", "B=late@1"})
}

func TestLateBuildErrors(t *testing.T) {
	t.Parallel()
	checkBuildError(t, "counts, which is not a windowed aggregation of this stream", func(b *streams.Builder) {
		minutes := streams.Tumbling(time.Minute, streams.Grace(0))
		counts := streams.CountWindows(textSource(b, "in").GroupByKey(), minutes, streams.Named("counts"))
		textSource(b, "other").GroupByKey().Late(counts).To("late")
	})
	checkBuildError(t, "not a stream-stream join or a deduplication", func(b *streams.Builder) {
		in := textSource(b, "in")
		in.Late(in.Repartition()).To("late")
	})
	checkBuildError(t, "requires a table with the option Versioned", func(b *streams.Builder) {
		textSource(b, "in").ToTable().Late().To("late")
	})
}
