package batchtest

import (
	"bytes"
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
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/offsetmeta"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/testkit/poll"
	"github.com/moldau/moldau/moldautest"
	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/internal/logtest"
	"github.com/moldau/moldau/streams/internal/taskrunner"
)

const wereRestored = "older offsets were restored"

const offsetCopiesTopic = "app-moldau.offsets-changelog"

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

func TestAcceptedOffsetsAreRestored(t *testing.T) {
	forEachRepartitionedCount(t, func(t *testing.T, r textRun) {
		accept := func() {
			r.elapsed += time.Minute
			now := r.instances[0].now().UnixMilli()
			r.cluster.EditOffsets(application, func(o *cluster.Offset) {
				o.Metadata = offsetmeta.AcceptAt(o.Metadata, now)
			})
			r.elapsed += time.Minute
		}
		accept()
		restore := r.saveOffsets()
		r.putInEachPartition()
		r.expectRestart()
		restore(func(moldau.TopicPartition) bool { return true })
		r.expectRefusal(wereRestored)
		accept()
		r.expectRestart()
		r.expectRestart()
	})
}

// An application without a repartition topic has no copies of its offsets.
func TestAcceptedOffsetsBehindTheChangelogAreReported(t *testing.T) {
	t.Parallel()
	const warning = "the accepted offsets are older than the store"
	r := newTextRun(t, 1)
	log := r.startLogged()
	r.putMinutes(0)
	r.accept()
	restore := r.saveOffsets()
	r.expectRestart()
	r.putMinutes(1)
	restore(func(moldau.TopicPartition) bool { return true })
	r.expectRestart()
	if n := strings.Count(log.String(), warning); n != 1 {
		t.Errorf("got %d warnings, want 1:\n%s", n, log)
	}
}

func TestTrimmedCopiesAreReported(t *testing.T) {
	forEachRepartitionedCount(t, func(t *testing.T, r textRun) {
		copies := moldau.TopicPartition{Topic: offsetCopiesTopic}
		bounds, err := r.cluster.Bounds(t.Context(), []moldau.TopicPartition{copies})
		r.must(err)
		r.must(r.cluster.DeleteRecords(t.Context(), []cluster.Position{cluster.At(copies, bounds[0].HighWatermark)}))
		log := captureLog(&r.instances[0].config)
		r.expectRestart()
		r.expectRestart()
		if n := strings.Count(log.String(), "copies of the offsets were deleted"); n != 1 {
			t.Errorf("the loss was reported %d times", n)
		}
	})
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
		restore(anyPartition)
		r.expectRefusalUntilAccepted()
	})
}

func TestAllOffsetsAreRestoredAfterAPurge(t *testing.T) {
	forEachRepartitionedCount(t, func(t *testing.T, r textRun) {
		restore := r.saveOffsets()
		r.putInEachPartition()
		r.advance(time.Minute)
		restore(anyPartition)
		r.expectRefusal(wereRestored)
	})
}

func anyPartition(moldau.TopicPartition) bool { return true }

func isOfInput(p moldau.TopicPartition) bool { return p.Topic == "in" }

// restartWithGuarantee switches between exactly-once and at-least-once.
func (r textRun) restartWithGuarantee(exactlyOnce bool) {
	for _, i := range r.instances {
		i.config.ExactlyOnce = exactlyOnce
	}
	r.expectRestart()
}

// An earlier version has run without transactions until the backup.
func TestOffsetsWithoutATransactionAreRestored(t *testing.T) {
	forEachGrouping(t, func(t *testing.T, plan *taskrunner.Plan) {
		r := newTextRun(t, 2)
		r.createTopic(offsetCopiesTopic, 1) // as that version did for any store
		r.start(1, plan, textConfig())
		r.restartWithGuarantee(false)
		r.putInEachPartition()
		r.settle()
		restore := r.saveOffsets()
		r.putInEachPartition()
		r.restartWithGuarantee(true)
		restore(isOfInput)
		r.expectRefusalUntilAccepted()
	})
}

func TestOneRunWithAtLeastOnceIsUndone(t *testing.T) {
	forEachRepartitionedCount(t, func(t *testing.T, r textRun) {
		restore := r.saveOffsets()
		r.putInEachPartition()
		r.restartWithGuarantee(false)
		restore(isOfInput)
		r.instances[0].config.ExactlyOnce = true
		r.expectWarningAtRestart(mayBeRestored)
	})
}

// No time passes between the backup and the crash.
func TestLastCommitBeforeACrashIsUndone(t *testing.T) {
	forEachRepartitionedCount(t, func(t *testing.T, r textRun) {
		restore := r.saveOffsets()
		r.putInEachPartition()
		r.settle()
		offsets, err := r.cluster.AllOffsets(t.Context(), application)
		r.must(err)
		for _, o := range offsets {
			if strings.HasSuffix(o.Topic, "-repartition") {
				r.must(r.cluster.DeleteRecords(t.Context(), []cluster.Position{o.Position}))
			}
		}
		restore(isOfInput)
		r.expectRefusalUntilAccepted()
	})
}

// failOver gives the topic "in" another ID and translates the offsets, as a mirror does. The topic must
// have the records of that many calls of putInEachPartition.
func (r textRun) failOver(puts int) {
	original := r.cluster.TopicID("in")
	r.cluster.DeleteTopic("in")
	r.createTopic("in", 2)
	for range puts {
		r.putInEachPartition()
	}
	translation := offsetmeta.NewTranslation(map[ident.TopicID]ident.TopicID{original: r.cluster.TopicID("in")})
	r.cluster.EditOffsets(application, func(o *cluster.Offset) { o.Metadata = translation.Apply(o.Metadata) })
}

func TestInputFromBeforeAFailoverIsUndone(t *testing.T) {
	forEachRepartitionedCount(t, func(t *testing.T, r textRun) {
		restore := r.saveOffsets()
		r.putInEachPartition()
		r.advance(time.Minute)
		restore(isOfInput)
		r.failOver(2)
		r.expectRefusalUntilAccepted()
	})
}

// captureLog returns the messages that the instances log after their next restart.
func (r textRun) captureLog() *strings.Builder {
	log := new(strings.Builder)
	for _, i := range r.instances {
		i.config.Logger = logtest.To(func(msg string, _ error) { fmt.Fprintln(log, msg) })
	}
	return log
}

// expectWarningAtRestart also checks that the next restart does not repeat the warning.
func (r textRun) expectWarningAtRestart(want string) {
	r.t.Helper()
	log := r.captureLog()
	r.expectRestart()
	if !strings.Contains(log.String(), want) {
		r.t.Errorf("the log lacks %q:\n%s", want, log)
	}
	log.Reset()
	r.expectRestart()
	if strings.Contains(log.String(), want) {
		r.t.Errorf("the log repeats %q", want)
	}
}

const mayBeRestored = "older offsets may have been restored"

// Without transactions, the offsets in a mirror's snapshot may be older than its records.
func TestFailoverWithAtLeastOnceIsNoRestore(t *testing.T) {
	forEachRepartitionedCount(t, func(t *testing.T, r textRun) {
		r.restartWithGuarantee(false)
		restore := r.saveOffsets()
		r.putInEachPartition()
		r.settle()
		restore(isOfInput)
		r.failOver(2)
		r.expectWarningAtRestart(mayBeRestored)
	})
}

// An earlier version writes no copies, and drops the entry that refers to them.
func TestSeekUnderAnEarlierVersionIsNoRestore(t *testing.T) {
	forEachRepartitionedCount(t, func(t *testing.T, r textRun) {
		r.putInEachPartition()
		r.settle()
		r.seekUnderAnEarlierVersion()
		r.expectWarningAtRestart(mayBeRestored)
	})
}

func TestOffsetCopiesAreDeleted(t *testing.T) {
	forEachRepartitionedCount(t, func(t *testing.T, r textRun) {
		restore := r.saveOffsets()
		r.putInEachPartition()
		r.settle()
		r.cluster.DeleteTopic(offsetCopiesTopic)
		r.expectWarningAtRestart("copies of the offsets were deleted")
		restore(isOfInput) // the tasks have written new copies without new input
		r.expectRefusalUntilAccepted()
	})
}

func TestOffsetCopiesAreNotAuthorized(t *testing.T) {
	forEachRepartitionedCount(t, func(t *testing.T, r textRun) {
		r.instances[0].deniedTopic = offsetCopiesTopic
		log := r.captureLog()
		r.putInEachPartition()
		r.expectRestart()
		if !strings.Contains(log.String(), mayGoUnnoticed) {
			t.Errorf("the log has no warning:\n%s", log)
		}
		r.instances[0].deniedTopic = ""
		r.expectRestart()
	})
}

func TestStoreCannotUseTheTopicOfTheOffsetCopies(t *testing.T) {
	t.Parallel()
	b := streams.NewBuilder()
	byKey(textSource(b, "in")).Count(streams.Materialized("moldau.offsets"))
	if _, err := b.Build(); !strings.Contains(fmt.Sprint(err), "is reserved") {
		t.Errorf("the error is %v", err)
	}
}

// The backup is ahead of the offsets that it replaces, so records would be skipped.
func TestOffsetsFromBeforeASeekAreRestored(t *testing.T) {
	forEachRepartitionedCount(t, func(t *testing.T, r textRun) {
		restore := r.saveOffsets()
		r.seek("in", -1)
		r.accept()
		r.restartTwiceWithoutProcessing()
		restore(isOfInput)
		r.expectRefusalUntilAccepted()
	})
}

// The copies of earlier offsets are higher than the new ones.
func TestOffsetThatMovesBackByItselfIsNoRestore(t *testing.T) {
	t.Parallel()
	for _, exactlyOnce := range []bool{false, true} {
		r := startTwoTopicRun(t, byValue)
		r.restartWithGuarantee(exactlyOnce)
		r.seek("in", 100) // beyond the end, so the task resets its position
		r.accept()
		r.expectRestart()
		r.expectRestart()

		r.cluster.DeleteTopic("in-new")
		r.deleteOffsets("in-new")
		r.createTopic("in-new", 1)
		r.expectRestart()
		r.expectRestart()
	}
}

// Tools can set offsets while an instance runs, if the group has removed it.
func TestOffsetsAreRestoredWhileAnInstanceIsCutOff(t *testing.T) {
	forEachRepartitionedCount(t, func(t *testing.T, r textRun) {
		restore := r.saveOffsets()
		r.putInEachPartition()
		r.settle()
		restore(isOfInput)
		i := r.instances[0]
		i.config.InstanceID = "new member ID"
		err := i.runner.Rebalance(i.now())
		if err == nil {
			err = i.runner.RunUntilIdle(i.now())
		}
		if !strings.Contains(fmt.Sprint(err), wereRestored) {
			t.Errorf("the error is %v, want %q", err, wereRestored)
		}
	})
}

// The copies from before the seek are ahead of the offsets until the first commit is complete.
func TestCrashIsNoRestore(t *testing.T) {
	forEachGrouping(t, func(t *testing.T, plan *taskrunner.Plan) {
		for _, exactlyOnce := range []bool{false, true} {
			for steps := range int32(120) {
				config := textConfig()
				config.ExactlyOnce = exactlyOnce
				r := newTextRun(t, 2)
				r.start(1, plan, config)
				i := r.instances[0]
				if !exactlyOnce {
					r.settle() // earlier versions committed a checkpoint before they processed anything
				}
				r.putInEachPartition()
				i.crash(1 + steps)
				r.expectRestart()

				r.seek("in", -2)
				r.accept()
				i.kill()
				i.restart()
				i.crash(1 + steps)
				r.expectRestart()
			}
		}
	})
}

// restartTwiceWithoutProcessing checks the first checkpoints after a change of the offsets.
func (r textRun) restartTwiceWithoutProcessing() {
	paused := new(atomic.Bool)
	paused.Store(true)
	r.instances[0].config.Paused = paused
	r.expectRestart()
	r.expectRestart()
}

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

// A shutdown purges the repartition topic.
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

// A transaction that a failed instance has left open precedes the copies that reveal the restore.
func TestOffsetsAreRestoredBehindAnOpenTransaction(t *testing.T) {
	t.Parallel()
	r := newTextRun(t, 2)
	r.start(2, countPlans(t)["unordered"], textConfig())
	r.putInEachPartition()
	r.settle()
	restore := r.saveOffsets()
	r.putInEachPartition()
	r.instances[1].hang(false /* commits */, func() {
		healthy := r.instances[0]
		healthy.runUntilIdle()
		healthy.kill()
		restore(isOfInput)
		healthy.restart()
		err := healthy.runner.RunUntilIdle(healthy.now())
		if err == nil || !strings.Contains(err.Error(), wereRestored) {
			t.Errorf("got %v, want an error with %q", err, wereRestored)
		}
	})
}

// dropCopyGenerations makes the offsets look like those of an earlier version.
func (r textRun) dropCopyGenerations() {
	entry := []byte(offsetmeta.CheckpointPrefix + offsetmeta.HashStore("moldau.offsets"))
	unknown := []byte(offsetmeta.CheckpointPrefix + offsetmeta.HashStore("unknown"))
	r.cluster.EditOffsets(application, func(o *cluster.Offset) {
		o.Metadata = offsetmeta.Encode(bytes.ReplaceAll(offsetmeta.Decode(o.Metadata), entry, unknown))
	})
}

func TestOffsetsFromBeforeAnUpgradeAreRestored(t *testing.T) {
	forEachRepartitionedCount(t, func(t *testing.T, r textRun) {
		r.dropCopyGenerations()
		restore := r.saveOffsets()
		r.expectRestart()
		r.putInEachPartition()
		r.settle()
		restore(isOfInput)
		r.expectRefusalUntilAccepted()
	})
}

// seekUnderAnEarlierVersion moves the offsets of "in" back, and commits them without copies.
func (r textRun) seekUnderAnEarlierVersion() {
	r.seek("in", -1)
	r.accept()
	i := r.instances[0]
	i.deniedTopic = offsetCopiesTopic
	r.restartTwiceWithoutProcessing()
	i.deniedTopic = ""
}

// The partitions still end where they did at the first checkpoint, so accept changes nothing else in it.
func TestSeekInUnchangedInputIsNoRestore(t *testing.T) {
	t.Parallel()
	r := newTextRun(t, 2)
	r.putInEachPartition()
	r.start(1, countPlans(t)["unordered"], textConfig())
	r.settle()
	r.seekUnderAnEarlierVersion()
	r.expectWarningAtRestart(mayBeRestored)
}

// The lane of the hung instance waits for its transaction, so the offset of the middle task stands still.
func TestOnlyLanesAreRestored(t *testing.T) {
	t.Parallel()
	b := streams.NewBuilder()
	first := textSource(b, "in").Repartition(streams.Named("first"), streams.Partitions(1))
	first.Repartition(streams.Named("last")).GroupByKey().Count()
	config := textConfig()
	config.ArrivalOrder = true
	config.Clock = newSkippingClock()
	r := newTextRun(t, 2)
	r.start(2, build(t, b).Plan(), config)
	r.settle()
	r.put("in", 1, minute(0), "a")
	r.instances[1].hang(false /* commits */, func() {
		healthy := r.instances[0]
		r.put("in", 0, minute(0), "a")
		outwait(healthy)
		restore := r.saveOffsets()
		r.put("in", 0, minute(0), "a")
		outwait(healthy)
		restore(func(p moldau.TopicPartition) bool { return p.Topic == "app-first-repartition" })
		r.expectRefusal(wereRestored)
	})
}

// With ArrivalOrder, a partition has lanes that it otherwise lacks.
func TestChangeOfLanesIsNoRestore(t *testing.T) {
	forEachRepartitionedCount(t, func(t *testing.T, r textRun) {
		log := r.captureLog()
		for _, arrivalOrder := range []bool{true, false, true, false} {
			r.instances[0].config.ArrivalOrder = arrivalOrder
			r.expectRestart()
			r.putInEachPartition()
			r.settle()
		}
		if strings.Contains(log.String(), mayBeRestored) {
			t.Errorf("the log has a warning:\n%s", log)
		}
	})
}
