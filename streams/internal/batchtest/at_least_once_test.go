package batchtest

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau/streams"
)

// Without a transaction, a commit can fail after it has written some topics. An operator's state must
// not say that it has emitted a record which has not arrived (KAFKA-12508 is such a case).
func TestPartialCommitLosesNothingAtLeastOnce(t *testing.T) {
	t.Parallel()
	keepLeft := func(word string, _ streams.Opt[string]) string { return word }
	for name, operator := range map[string]func(in, other textStream) textStream{
		"deduplication": func(in, _ textStream) textStream { return in.DeduplicateByKey(time.Hour) },
		"sort":          func(in, _ textStream) textStream { return in.SortByTime(streams.Grace(time.Minute)) },
		"left join": func(in, other textStream) textStream {
			return streams.LeftJoin(in, other, streams.Within(time.Minute), keepLeft)
		},
	} {
		for _, failing := range []string{"out", "app-next-changelog"} {
			t.Run(name+"/"+failing, func(t *testing.T) {
				b := streams.NewBuilder()
				results := operator(textSource(b, "in"), textSource(b, "other"))
				if failing != "out" { // only this store has the results until the end
					results = results.SortByTime(streams.Grace(time.Hour), streams.Materialized("next"))
				}
				results.To("out")
				expectNoLossAfterPartialCommit(t, b, failing)
			})
		}
	}
}

func expectNoLossAfterPartialCommit(t *testing.T, b *streams.Builder, failingTopic string) {
	r := newTextRun(t, 1)
	config := textConfig()
	config.ExactlyOnce = false
	config.IdleTimeout = 0
	r.start(1, build(t, b).Plan(), config)
	r.put("in", 0, minute(0), "a")
	r.settle()
	i := r.instances[0]
	i.rejects = func(topic string) bool { return topic == failingTopic }
	r.put("in", 0, minute(5), "b")
	if err := i.runner.RunUntilIdle(i.now()); !strings.Contains(fmt.Sprint(err), failingTopic) {
		t.Fatalf("the error is %v, want one for topic %s", err, failingTopic)
	}
	i.rejects = nil
	r.runBounded(false /* keepOpen */)
	r.expectValues("a", "b")
}
