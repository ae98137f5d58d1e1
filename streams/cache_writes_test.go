package streams

import (
	"fmt"
	"strings"
	"testing"

	"github.com/moldau/moldau/streams/serde"
)

func TestCountDistinctWithMoreIDsThanTheCacheHolds(t *testing.T) {
	t.Parallel()
	b := NewBuilder()
	counts := CountDistinct(stringSource(b, "in").GroupByKey(), func(_, v string) string { return v })
	counts.ToStream().WithValueSerde(serde.JSON[int64]()).To("out")
	s := newTestApp(t, b, 1, "in", "out")
	s.config.CacheBytes = 2000
	s.restart()
	for n := range 600 {
		s.sendAll("in", "k="+strings.Repeat("x", 1+n%200)+"@1")
	}
	s.processAll()
	checkText(t, "the count", latestValues(s.read("out"))["k"], "200")
	s.checkStores()
}

// A row that is stored must get its last value, in case the retention is raised later.
func TestExpiredRowsAreSavedOnlyIfTheyAreStored(t *testing.T) {
	t.Parallel()
	b := NewBuilder()
	grouped := stringSource(b, "in").GroupByKey()
	ReduceWindows(grouped, Tumbling(millis(10), Grace(0)), joinWithBar,
		Materialized("windows")).ToStream().To("windows")
	ReduceSessions(grouped, Session(millis(10), Grace(0)), joinWithBar,
		Materialized("sessions")).ToStream().To("sessions")
	s := newTestApp(t, b, 1, "in", "windows", "sessions")
	s.sendAll("in", "stored=a@1")
	s.processAll()
	s.sendAll("in", "stored=b@1 brief=c@2 open=d@1000 open=e@1000")
	s.processAll()
	for _, name := range []string{"windows", "sessions"} {
		checkText(t, name, fmt.Sprint(s.values(name)), "[a a|b c d|e]")
		checkText(t, "the changelog", fmt.Sprint(s.values(application+"-"+name+"-changelog")), "[a a|b d|e]")
	}
}
