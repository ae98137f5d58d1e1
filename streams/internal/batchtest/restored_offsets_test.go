package batchtest

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/offsetmeta"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/testkit/poll"
	"github.com/moldau/moldau/moldautest"
	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/internal/taskrunner"
)

const wereRestored = "were restored, so records would pass a repartition topic twice"

// lastRepartitionTopic precedes the counts in each of the repartitionedCounts.
const lastRepartitionTopic = "app-last-repartition"

// forEachRepartitionedCount runs a test with topologies in which no changelog says how far "in" was read.
func forEachRepartitionedCount(t *testing.T, test func(t *testing.T, r textRun)) {
	t.Parallel()
	last := func(in textStream) streams.GroupedStream[string, string] {
		return in.Repartition(streams.Named("last")).GroupByKey()
	}
	for name, count := range map[string]func(in, other textStream){
		"unordered": func(in, _ textStream) { last(in).Count() },
		"windowed":  func(in, _ textStream) { writeFinalCounts(last(in)) },
		"two topics": func(in, _ textStream) {
			writeFinalCounts(last(in.Repartition(streams.Named("first"))))
		},
		"unchanged table": func(in, other textStream) {
			keep := func(word string, _ streams.Opt[string]) string { return word }
			last(streams.LeftJoinTable(in, other.ToTable(), keep)).Count()
		},
	} {
		t.Run(name, func(t *testing.T) {
			b := streams.NewBuilder()
			count(textSource(b, "in"), textSource(b, "other"))
			r := newTextRun(t, 2)
			r.start(1, build(t, b).Plan(), textConfig())
			r.putInEachPartition()
			r.settle()
			test(t, r)
		})
	}
}

func (r textRun) putInEachPartition() {
	for n := range 8 {
		word := fmt.Sprint("word", n)
		r.put("in", int(taskrunner.PartitionOf([]byte(word), 2)), minute(0), word)
	}
}

// saveOffsets returns a function that restores some of the group's present offsets, with their metadata.
func (r textRun) saveOffsets() (restore func(selected func(moldau.TopicPartition) bool)) {
	saved := make(map[moldau.TopicPartition]cluster.Offset)
	r.cluster.EditOffsets(application, func(o *cluster.Offset) { saved[o.TopicPartition] = *o })
	return func(selected func(moldau.TopicPartition) bool) {
		r.cluster.EditOffsets(application, func(o *cluster.Offset) {
			if selected(o.TopicPartition) {
				*o = saved[o.TopicPartition]
			}
		})
	}
}

// expectRefusalUntilAccepted also checks that the old records in the repartition topics cause no
// error after that.
func (r textRun) expectRefusalUntilAccepted() {
	r.t.Helper()
	r.expectRefusal(wereRestored)
	r.expectRefusal(wereRestored)
	r.accept()
	r.expectRestart()
	r.expectRestart()
}

func TestOffsetsOfOneTaskAreRestored(t *testing.T) {
	forEachRepartitionedCount(t, func(t *testing.T, r textRun) {
		for partition := range int32(2) {
			restore := r.saveOffsets()
			r.putInEachPartition()
			r.advance(time.Minute) // purges the repartition topics
			restore(func(p moldau.TopicPartition) bool {
				isInput := p.Topic == "in" || p.Topic == "other"
				return isInput && p.Partition == partition
			})
			r.expectRefusalUntilAccepted()
		}
	})
}

// The tasks downstream have read nothing since the backup, so all offsets and changelogs agree.
func TestAllOffsetsAreRestoredWhileReadersAreStuck(t *testing.T) {
	forEachRepartitionedCount(t, func(t *testing.T, r textRun) {
		restore := r.saveOffsets()
		r.putWhileReadersAreStuck()
		for n := range int32(400) { // the check must look past these
			r.putAborted(lastRepartitionTopic, n%2, minute(0))
		}
		restore(func(moldau.TopicPartition) bool { return true })
		r.expectRefusalUntilAccepted()
	})
}

// The writers must not send their records again before the readers notice.
func TestAllOffsetsAreRestoredAfterAPurge(t *testing.T) {
	forEachRepartitionedCount(t, func(t *testing.T, r textRun) {
		restore := r.saveOffsets()
		r.putInEachPartition()
		r.advance(time.Minute)
		restore(func(moldau.TopicPartition) bool { return true })
		i := r.instances[0]
		err := taskrunner.New(i, i.plan, i.config).StartManual(t.Context())
		if !strings.Contains(fmt.Sprint(err), "older offsets were restored") {
			t.Errorf("the error at the start is %v", err)
		}
	})
}

// The offset of an input that was removed from the topology keeps its sums.
func TestSumsOfARemovedInputAreIgnored(t *testing.T) {
	t.Parallel()
	count := func(readsOther bool) *streams.Builder {
		b := streams.NewBuilder()
		words := textSource(b, "in").Repartition(streams.Named("last"))
		if readsOther {
			words = words.Merge(textSource(b, "other"))
		}
		words.GroupByKey().Count(streams.Materialized(fmt.Sprint("counts-", readsOther)))
		return b
	}
	r := newTextRun(t, 2)
	r.start(1, build(t, count(true)).Plan(), textConfig())
	r.putInEachPartition()
	r.advance(time.Minute)
	r.deploy(count(false))
	r.settle()
	r.cluster.EditOffsets(application, func(o *cluster.Offset) {
		if o.Topic == "in" {
			o.Offset = 0
		}
		if o.Topic != "other" {
			o.Metadata = offsetmeta.Accept(o.Metadata)
		}
	})
	r.restartTwiceWithoutProcessing()
}

// restartTwiceWithoutProcessing checks the first checkpoints after a change of the offsets.
func (r textRun) restartTwiceWithoutProcessing() {
	paused := new(atomic.Bool)
	paused.Store(true)
	r.instances[0].config.Paused = paused
	r.expectRestart()
	r.expectRestart()
}

// The unread records in the repartition topic name offsets that are higher than the accepted ones.
func TestAcceptedSeekIsNoRestore(t *testing.T) {
	forEachRepartitionedCount(t, func(t *testing.T, r textRun) {
		r.putWhileReadersAreStuck()
		r.seek("in", -1)
		r.accept()
		r.restartTwiceWithoutProcessing()
	})
}

// putWhileReadersAreStuck leaves the instance stopped.
func (r textRun) putWhileReadersAreStuck() {
	i := r.instances[0]
	i.stalledTopic = lastRepartitionTopic
	r.putInEachPartition()
	r.settle()
	i.kill()
	i.stalledTopic = ""
}

// A shutdown purges the repartition topic, usually before a poll has seen the last upstream commit.
func TestOffsetsAreRestoredAfterAShutdown(t *testing.T) {
	t.Parallel()
	b := streams.NewBuilder()
	byValue(textSource(b, "in")).Count().ToStream().To("out")
	topology := build(t, b)
	c := moldautest.Start(t, moldautest.Topics(generatedPartitions, "in", "out"))
	admin := kadm.NewClient(c.Client(t))
	countOneRecord := func(want string) kadm.Offsets {
		ctx, stop := context.WithCancel(t.Context())
		_, wait := startApps(ctx, t, topology, c, 1, (*streams.App).Run)
		c.Produce(t, &kgo.Record{Topic: "in", Key: []byte("a"), Value: []byte(want)})
		poll.Until(t, "the count is written", func() bool {
			isWanted := func(one record.Record) bool { return string(one.Key) == want }
			return slices.ContainsFunc(readToEnd(t, c, "out"), isWanted)
		})
		stop()
		wait()
		offsets, err := admin.FetchOffsets(kadm.RequireStable(t.Context()), application)
		if err != nil {
			t.Fatal(err)
		}
		return offsets.Offsets()
	}
	saved := countOneRecord("first")
	countOneRecord("second")
	if err := admin.CommitAllOffsets(t.Context(), application, kadm.Offsets{"in": saved["in"]}); err != nil {
		t.Fatal(err)
	}
	_, wait := startApps(t.Context(), t, topology, c, 1, func(app *streams.App, ctx context.Context) error {
		err := app.CatchUp(ctx)
		if !strings.Contains(fmt.Sprint(err), wereRestored) {
			return fmt.Errorf("the error is %v, want %q", err, wereRestored)
		}
		return nil
	})
	wait()
}
