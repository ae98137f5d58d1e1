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
		build  func(in, other stringStream, late *stringStream)
		isLate func(at, closeTime int) bool
	}{
		"tumbling": {func(in, _ stringStream, late *stringStream) {
			streams.CountWindows(in.GroupByKey(), streams.Tumbling(ms(10), grace), streams.Late(late))
		}, func(at, closeTime int) bool { return at/10*10+10 <= closeTime }},
		"hopping": {func(in, _ stringStream, late *stringStream) {
			streams.CountWindows(in.GroupByKey(), streams.Hopping(ms(10), ms(5), grace),
				streams.Late(late), streams.EmitFinal())
		}, func(at, closeTime int) bool { return at/5*5+5 <= closeTime }},
		"sliding": {func(in, _ stringStream, late *stringStream) {
			streams.CountWindows(in.GroupByKey(), streams.Sliding(ms(10), grace), streams.Late(late))
		}, func(at, closeTime int) bool { return at+10 < closeTime }},
		"sessions": {func(in, _ stringStream, late *stringStream) {
			streams.CountSessions(in.GroupByKey(), streams.Session(ms(10), grace), streams.Late(late))
		}, func(at, closeTime int) bool { return at+10 < closeTime }},
		"left of a join": {func(in, other stringStream, late *stringStream) {
			var lateRight stringStream
			streams.Join(in, other, streams.Between(ms(3), ms(10), grace), joinTexts, streams.Late(late),
				streams.LateRight(&lateRight))
			lateRight.To("late-right")
		}, func(at, closeTime int) bool { return at+10 < closeTime }},
		"right of a join": {func(in, other stringStream, late *stringStream) {
			streams.LeftJoin(other, in, streams.Between(ms(3), ms(10), grace), leftJoinTexts, streams.LateRight(late))
		}, func(at, closeTime int) bool { return at+3 < closeTime }},
		"deduplication": {func(in, _ stringStream, late *stringStream) {
			in.DeduplicateByKey(ms(10), streams.Grace(ms(5)), streams.Late(late))
		}, func(at, closeTime int) bool { return at+10 < closeTime }},
	} {
		r, b := rand.New(rand.NewPCG(1, 0)), streams.NewBuilder()
		var late stringStream
		c.build(textSource(b, "in"), textSource(b, "other"), &late)
		late.To("late")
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

func TestLateBuildErrors(t *testing.T) {
	t.Parallel()
	minutes := streams.Tumbling(time.Minute)
	checkBuildError(t, "but the operator needs a *streams.Stream[string,string]", func(b *streams.Builder) {
		var late streams.Stream[string, int64]
		streams.CountWindows(textSource(b, "in").GroupByKey(), minutes, streams.Late(&late))
		late.To("late")
	})
	checkBuildError(t, "nothing reads the late records", func(b *streams.Builder) {
		var late stringStream
		streams.Join(textSource(b, "in"), textSource(b, "other"), streams.Within(time.Minute), joinTexts,
			streams.Late(&late), streams.LateRight(&late))
		late.To("late")
	})
	checkBuildError(t, "nothing reads the late records of counts", func(b *streams.Builder) {
		var late stringStream
		option := streams.Late(&late)
		late.To("late")
		streams.CountWindows(textSource(b, "in").GroupByKey(), minutes, option, streams.Named("counts"))
	})
}
