package batchtest

import (
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/proto/offsetmeta"
	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/serde"
)

const twoDays = 48 * time.Hour // twice the retention of tombstones

// runClock gives the fetcher the time of a run.
type runClock struct {
	env.Clock
	run textRun
}

func (c runClock) Now() time.Time { return c.run.now() }

// startWithRows starts a job whose table has the rows a and b, which are in one partition.
func startWithRows(t *testing.T, join func(*streams.Builder) textStream) textRun {
	b := streams.NewBuilder()
	join(b).To("out")
	r := newTextRun(t, 2)
	config := textConfig()
	config.Clock = runClock{env.Real().Clock, r}
	r.start(1, buildPlan(t, b), config)
	r.putKeys("other", r.now(), "ab")
	r.settle()
	return r
}

// deleteAndCompact deletes the row b, and removes its tombstone. It then sends a record for each key.
func (r textRun) deleteAndCompact() {
	r.deleteKey("other", r.now(), "b")
	r.putKeys("other", r.now(), "a")
	r.must(r.cluster.Compact("other"))
	r.putKeys("in", r.now().Add(time.Second), "ab")
}

// updateAndCompact leaves a gap without a tombstone. It then sends a record for each key.
func (r textRun) updateAndCompact() {
	r.putKeys("other", r.now(), "aaa")
	r.must(r.cluster.Compact("other"))
	r.putKeys("in", r.now().Add(time.Second), "ab")
}

func forEachTable(t *testing.T, test func(textRun)) {
	t.Parallel()
	for name, join := range backfillJoins() {
		t.Run(name, func(t *testing.T) {
			test(startWithRows(t, func(b *streams.Builder) textStream { return join(b, nil) }))
		})
	}
}

func TestTableThatMayHaveMissedATombstoneStops(t *testing.T) {
	forEachTable(t, func(r textRun) {
		r.elapsed += twoDays
		r.deleteAndCompact()
		for range 2 {
			r.expectRefusal("may have missed deletions")
		}
		r.accept() // as for input that has expired during the same stop
		r.expectRefusal("accept " + application + " --deleted-rows other")
		r.expectValues()
		r.acceptDeletedRows()
		r.elapsed += twoDays
		r.expectRestart()
		r.expectValues("a", "b")

		r.elapsed += twoDays
		r.deleteAndCompact()
		r.expectRefusal("may have missed deletions")
	})
}

func (r textRun) acceptDeletedRows() {
	r.cluster.EditOffsets(application, func(o *cluster.Offset) {
		if o.Topic == "other" {
			o.Metadata = offsetmeta.AcceptDeletedRows(o.Metadata)
		}
	})
}

func TestRetentionThatIsRaisedAfterTheStopBringsNoTombstoneBack(t *testing.T) {
	forEachTable(t, func(r textRun) {
		r.elapsed += twoDays
		r.deleteAndCompact()
		r.cluster.SetTombstoneRetention("other", 2*twoDays, false /* isAssumed */)
		r.expectRefusal("may have missed deletions")
	})
}

func TestRetentionThatIsRaisedBeforeTheStopAllowsForIt(t *testing.T) {
	forEachTable(t, func(r textRun) {
		r.cluster.SetTombstoneRetention("other", 2*twoDays, false /* isAssumed */)
		r.advance(time.Minute)
		r.elapsed += twoDays
		r.updateAndCompact()
		r.expectRestart()
		r.expectValues("a", "b")
	})
}

func TestPermissionToReadTheRetentionEndsTheStop(t *testing.T) {
	forEachTable(t, func(r textRun) {
		r.cluster.SetTombstoneRetention("other", twoDays/2, true /* isAssumed */)
		r.advance(time.Minute)
		r.elapsed += twoDays
		r.updateAndCompact()
		r.expectRefusal("describe-configs")
		r.cluster.SetTombstoneRetention("other", 2*twoDays, false /* isAssumed */)
		r.expectRestart()
		r.expectValues("a", "b")
	})
}

// startLongLoad returns a job that has spent two days on loading its table, which has a gap at its end.
func startLongLoad(t *testing.T) textRun {
	t.Parallel()
	b := streams.NewBuilder()
	backfillJoins()["direct"](b, nil).To("out")
	r := newTextRun(t, 2)
	r.putKeys("other", r.now(), "baaa")
	r.must(r.cluster.Compact("other"))
	config := textConfig()
	config.Clock = runClock{env.Real().Clock, r}
	r.start(1, buildPlan(t, b), config)
	r.instances[0].stalledTopic = "other"
	for range 8 {
		r.advance(twoDays / 8)
	}
	return r
}

func TestOldGapsDoNotStopALongLoad(t *testing.T) {
	r := startLongLoad(t)
	r.instances[0].stalledTopic = ""
	r.putKeys("in", r.now(), "ab")
	r.advance(time.Minute)
	r.expectValues("a", "b")
}

func TestTombstoneThatExpiresDuringALongLoadIsNoticed(t *testing.T) {
	r := startLongLoad(t)
	r.deleteAndCompact()
	r.instances[0].stalledTopic = ""
	err := r.instances[0].runner.RunUntilIdle(r.now().Add(time.Minute))
	if err == nil || !strings.Contains(err.Error(), "may have missed deletions") {
		t.Errorf("the instance returned %v", err)
	}
}

func TestRemedyForAMissedTombstoneRemovesTheRow(t *testing.T) {
	t.Parallel()
	for _, repartitions := range []bool{false, true} {
		joinWith := func(store string, load loadOption) func(*streams.Builder) textStream {
			return func(b *streams.Builder) textStream {
				if repartitions {
					b.RepartitionInputs()
				}
				rows := streams.TableSource(b, "other", serde.String, serde.String, streams.Materialized(store), load)
				return streams.JoinTable(textSource(b, "in"), rows, func(_, row string) string { return row })
			}
		}
		r := startWithRows(t, joinWith("rows", nil))
		r.putKeys("in", r.now().Add(time.Hour), "a") // compaction leaves only a later version of this row
		r.elapsed += twoDays
		r.deleteAndCompact()
		r.expectRefusal("a new name in streams.Materialized and the option streams.LoadFirst()")

		b := streams.NewBuilder()
		joinWith("rows-2", streams.LoadFirst())(b).To("out")
		r.instances[0].plan = buildPlan(t, b)
		r.cluster.EditOffsets(application, func(o *cluster.Offset) {
			if o.Topic == "other" {
				o.Position = cluster.At(o.TopicPartition, 0)
				o.Metadata = offsetmeta.Move(o.Metadata)
			}
		})
		r.accept()
		r.expectRestart()
		r.expectValues("a", "a")
	}
}

func TestCompactionDuringAShortStopIsHarmless(t *testing.T) {
	forEachTable(t, func(r textRun) {
		r.advance(twoDays) // the job runs, and its table is quiet
		r.elapsed += time.Hour
		r.updateAndCompact()
		r.expectRestart()
		r.expectValues("a", "b")
	})
}

func TestLongStopWithoutCompactionIsHarmless(t *testing.T) {
	forEachTable(t, func(r textRun) {
		r.must(r.cluster.Compact("other")) // only what the job has read
		r.elapsed += twoDays
		r.deleteKey("other", r.now(), "b")
		r.putKeys("in", r.now().Add(time.Second), "ab")
		r.expectRestart()
		r.expectValues("a")
	})
}

func joinGlobalRows(b *streams.Builder) textStream {
	rows := streams.GlobalTableSource(b, "other", serde.String, serde.String)
	keyOf := func(key, _ string) string { return key }
	return streams.JoinGlobal(textSource(b, "in"), rows, keyOf, func(_, row string) string { return row })
}

func TestGlobalTableThatMayHaveMissedATombstoneIsLoadedAgain(t *testing.T) {
	t.Parallel()
	r := startWithRows(t, joinGlobalRows)
	r.elapsed += twoDays
	r.deleteAndCompact()
	r.cluster.SetTombstoneRetention("other", 2*twoDays, false /* isAssumed */) // too late
	r.expectRestart()
	r.expectValues("a")
}

func TestGlobalTableThatWasCutOffStops(t *testing.T) {
	t.Parallel()
	r := startWithRows(t, joinGlobalRows)
	r.elapsed += twoDays
	r.deleteAndCompact()
	err := r.instances[0].runner.RunUntilIdle(r.now())
	if err == nil || !strings.Contains(err.Error(), "may have missed deletions") {
		t.Errorf("the instance returned %v", err)
	}
	r.expectRestart()
	r.expectValues("a")
}

func TestQuietGlobalTableIsNotLoadedAgain(t *testing.T) {
	t.Parallel()
	r := startWithRows(t, joinGlobalRows)
	log := r.captureLog()
	r.elapsed += twoDays
	r.putKeys("other", r.now(), "aab")
	r.expectRestart()
	r.advance(twoDays)
	r.elapsed += time.Hour
	r.updateAndCompact()
	r.expectRestart()
	r.expectValues("a", "b")
	if strings.Contains(log.String(), "global table") {
		t.Errorf("the table was loaded again:\n%s", log)
	}
}
