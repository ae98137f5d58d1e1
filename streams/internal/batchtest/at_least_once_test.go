package batchtest

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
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
	r := startAtLeastOnce(t, b)
	r.put("in", 0, minute(0), "a")
	r.settle()
	r.put("in", 0, minute(5), "b")
	r.failCommitAt(failingTopic)
	r.runBounded(false /* keepOpen */)
	r.expectValues("a", "b")
}

func startAtLeastOnce(t *testing.T, b *streams.Builder) textRun {
	r := newTextRun(t, 1)
	config := textConfig()
	config.ExactlyOnce = false
	config.IdleTimeout = 0
	r.start(1, build(t, b).Plan(), config)
	return r
}

// failCommitAt runs the first instance until it fails to write the topic.
func (r textRun) failCommitAt(failingTopic string) {
	r.t.Helper()
	i := r.instances[0]
	i.rejects = func(topic string) bool { return topic == failingTopic }
	if err := i.runner.RunUntilIdle(i.now()); !strings.Contains(fmt.Sprint(err), failingTopic) {
		r.t.Fatalf("the error is %v, want one for topic %s", err, failingTopic)
	}
	i.rejects = nil
}

// batchByTimer emits a key a minute after the record that has found no entry for it.
func batchByTimer(s textStream) textStream {
	batches := streams.NewKeyValueStore("batches", serde.String, serde.String)
	timers := streams.NewTimers("timers", serde.String)
	var deadlines *streams.TimersHandle[string] // of the only task
	open := func(c *textContext) error {
		deadlines = timers.Open(c, func(key string, _ time.Time) error {
			c.Forward(textRecord{Key: key, Value: key})
			return batches.Open(c).Delete(key)
		})
		return nil
	}
	process := func(c *textContext, r textRecord) error {
		_, exists, err := batches.Open(c).Get(r.Key)
		if exists || err != nil {
			return err
		}
		if err := batches.Open(c).Put(r.Key, r.Value); err != nil {
			return err
		}
		return deadlines.Set(r.Key, time.UnixMilli(int64(r.Timestamp)).Add(time.Minute))
	}
	return textProcessor{init: open, process: process}.addTo(s, streams.WithStores(batches, timers))
}

// The failing commit removes one timer and sets another. An entry without its timer would hold its key forever.
func TestPartialCommitLosesNoTimer(t *testing.T) {
	t.Parallel()
	for _, failing := range []string{"app-timers-changelog", "app-batches-changelog"} {
		t.Run(failing, func(t *testing.T) {
			b := streams.NewBuilder()
			batchByTimer(textSource(b, "in")).To("out")
			r := startAtLeastOnce(t, b)
			r.put("in", 0, minute(0), "a")
			r.settle()
			r.put("in", 0, minute(5), "b")
			r.failCommitAt(failing)
			r.put("in", 0, minute(10), "a")
			r.runBounded(false /* keepOpen */)
			r.expectValues("a", "a", "a", "b") // the first timer fires twice
		})
	}
}

func TestPartialCommitLosesNoVersion(t *testing.T) {
	t.Parallel()
	for _, failing := range []string{"app-rows-changelog", "app-rows-history-changelog"} {
		t.Run(failing, func(t *testing.T) {
			b := streams.NewBuilder()
			updates := streams.Source(b, "in", serde.String, serde.Int64)
			rows := updates.ToTable(streams.Versioned(time.Hour), streams.Materialized("rows"))
			timeOfRow := func(_, row int64) string { return fmt.Sprint(timeOf(row)) }
			streams.JoinTable(streams.Source(b, "other", serde.String, serde.Int64), rows, timeOfRow).To("out")
			r := startAtLeastOnce(t, b)
			r.sendEach("in", rowOfA(10))
			r.sendBatches("in", 2, rowOfA(20), rowOfA(30))
			r.failCommitAt(failing)
			for range 2 { // the second restart reads the history from the store
				r.instances[0].restart()
				r.settle()
			}
			r.sendEach("other", rowOfA(15), rowOfA(25), rowOfA(35))
			r.expectValues("10", "20", "30")
		})
	}
}

// The changelog takes only the first of the two records with which a session grows.
func TestPartialCommitKeepsASession(t *testing.T) {
	t.Parallel()
	b := streams.NewBuilder()
	concatenate := func(a, b string) string { return a + b }
	sessions := streams.ReduceSessions(byKey(textSource(b, "in")), streams.Session(time.Hour), concatenate,
		streams.Materialized("s"), streams.EmitFinal())
	streams.MapKeys(sessions.ToStream(), func(w streams.Windowed[string]) string { return w.Key }).To("out")
	r := startAtLeastOnce(t, b)
	r.sendTo("in", 0, record.Record{Key: []byte("key"), Value: []byte("first"), Timestamp: 1})
	r.settle()
	r.sendTo("in", 0, record.Record{Key: []byte("key"), Value: []byte("second"), Timestamp: 2})
	changelog := moldau.TopicPartition{Topic: "app-s-changelog"}
	i := r.instances[0]
	i.splitsBatches = true
	i.rejects = func(topic string) bool {
		written, _, err := r.cluster.Committed(changelog, 0)
		return err == nil && topic == changelog.Topic && len(written) >= 2
	}
	if err := i.runner.RunUntilIdle(i.now()); err == nil {
		t.Fatal("the commit has succeeded")
	}
	i.rejects = nil
	r.expectRestart()
	r.runBounded(false /* keepOpen */)
	r.expectValues("firstfirstsecondsecond")
}
