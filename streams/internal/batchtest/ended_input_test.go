package batchtest

import (
	"testing"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams"
)

// forEachJob starts an application that copies the topic other to the topic in, and one that counts.
func forEachJob(t *testing.T, test func(t *testing.T, job, reader textRun)) {
	t.Parallel()
	for name, describe := range map[string]func(textStream) textStream{
		"direct":        func(s textStream) textStream { return s },
		"repartitioned": func(s textStream) textStream { return s.Repartition().Repartition() },
	} {
		t.Run(name, func(t *testing.T) {
			r := newTextRun(t, 2)
			b := streams.NewBuilder()
			describe(textSource(b, "other")).To("in")
			job := r.startApplication("job", 2, build(t, b).Plan())
			test(t, job, r.startApplication(application, 1, finalCounts(t, byValue).Plan()))
		})
	}
}

// putLagging writes five minutes of records. Partition 0 is far behind partition 1.
func (r textRun) putLagging(round int) {
	for m := 5 * round; m < 5*(round+1); m++ {
		r.put("other", 0, minute(m), "a")
		r.put("other", 1, minute(100+m), "d")
	}
}

func TestRepeatedUpstreamRunToEndLosesNothing(t *testing.T) {
	forEachJob(t, func(t *testing.T, job, reader textRun) {
		for round := range 3 {
			job.putLagging(round)
			job.runBounded(false /* keepOpen */)
			reader.advance(idleTimeout / 2)
			job.elapsed += idleTimeout / 2
		}
		reader.expectCounted(13) // the last record is not confirmed
		reader.expectAll(30)
	})
}

// The reader would have found new records in each partition of the job's input in each of its runs.
func TestCatchUpAfterUpstreamRunToEndLosesNothing(t *testing.T) {
	forEachJob(t, func(t *testing.T, job, reader textRun) {
		for round := range 3 {
			job.putLagging(round)
			job.runBounded(false /* keepOpen */)
			job.elapsed += 10 * idleTimeout
			reader.elapsed += 10 * idleTimeout
			reader.runBounded(true /* keepOpen */)
		}
		reader.expectCounted(13)
		for range 3 {
			reader.elapsed += idleTimeout
			reader.runBounded(true /* keepOpen */)
		}
		reader.expectCounted(29)
		reader.expectAll(30)
	})
}

// The job continues with Run. One instance reads its input long before the other empties the repartition topics.
func TestUpstreamRunAfterRunToEndLosesNothing(t *testing.T) {
	forEachJob(t, func(t *testing.T, job, reader textRun) {
		job.putLagging(0)
		job.runBounded(false /* keepOpen */)
		for _, i := range job.instances {
			i.config.Bounded = false
		}
		job.restartAll()
		for round := 1; round < 30; round++ {
			job.putLagging(round)
			job.instances[round%2].runUntilIdle()
			reader.settle()
			if round%7 == 0 {
				job.restartAll()
			}
		}
		job.settle()
		reader.advance(idleTimeout)
		reader.expectCounted(148 + 48)
		reader.expectAll(300)
	})
}

// A partition of the job's input is empty, and the job never runs again.
func TestSingleUpstreamRunToEndClosesWindowsAfterTheIdleTimeout(t *testing.T) {
	forEachJob(t, func(t *testing.T, job, reader textRun) {
		job.putRange("other", 0, 9, "a")
		job.runBounded(false /* keepOpen */)
		reader.advance(idleTimeout / 2)
		reader.expectCounted(0)
		reader.advance(idleTimeout / 2)
		reader.expectCounted(9)
	})
}

func TestChainOfRunsToEnd(t *testing.T) {
	t.Parallel()
	for _, rounds := range []int{1, 3} {
		r := newTextRun(t, 2)
		r.createTopic("middle", 2)
		first := r.startApplication("first", 1, copyPlan(t, "other", "middle"))
		second := r.startApplication("second", 1, copyPlan(t, "middle", "in"))
		r.start(1, finalCounts(t, byValue).Plan(), textConfig())
		for round := range rounds {
			r.putLagging(round)
			first.runBounded(false /* keepOpen */)
			second.runBounded(false /* keepOpen */)
			r.settle()
		}
		r.advance(idleTimeout)
		r.advance(idleTimeout)
		r.expectCounted(10*rounds - 1)
	}
}

func TestDeadLettersOfRepeatedRunsToEnd(t *testing.T) {
	t.Parallel()
	r := newTextRun(t, 2)
	b := streams.NewBuilder()
	failOnBad(textSource(b, "other"))
	job := r.startWithDeadLetters("job", 2, b)
	r.start(1, finalCounts(t, byKey).Plan(), textConfig())
	for m := range 10 {
		r.put("other", 0, minute(m), "bad")
		r.put("other", 1, minute(100+m), "bad")
		job.runBounded(false /* keepOpen */)
		r.settle()
	}
	r.expectAll(20)
}

// The reader has seen the job's group, and restarts after its deletion.
func TestLimitOfRunToEndIsLiftedAfterTheGroupIsDeleted(t *testing.T) {
	forEachJob(t, func(t *testing.T, job, reader textRun) {
		job.putRange("other", 0, 9, "a")
		job.runBounded(false /* keepOpen */)
		reader.settle()
		reader.cluster.ExpireOffsets("job")
		reader.restartAll()
		reader.advance(idleTimeout / 2)
		reader.expectCounted(0)
		reader.advance(idleTimeout)
		reader.expectCounted(9)
	})
}

func TestLimitOfRunToEndIsLiftedWithoutPermissionForTheInput(t *testing.T) {
	forEachJob(t, func(t *testing.T, job, reader textRun) {
		reader.instances[0].deniedTopic = "other"
		job.putRange("other", 0, 9, "a")
		job.runBounded(false /* keepOpen */)
		reader.advance(idleTimeout)
		reader.expectCounted(9)
	})
}

// The reader has only the headers. That of the second run has the end of the first.
func TestLimitOfRunToEndIsLiftedWithoutTheGroup(t *testing.T) {
	t.Parallel()
	for _, mode := range []string{"denied", "mirrored", "CatchUp"} {
		t.Run(mode, func(t *testing.T) {
			origin := newTextRun(t, 2)
			job := origin.startApplication("job", 1, routePlan(t, "other"))
			for _, last := range []int{8, 9} {
				origin.putRange("other", last-1, last, "a")
				job.runBounded(false /* keepOpen */)
			}
			r := origin.another()
			if mode == "mirrored" {
				r = newTextRun(t, 2)
				records, _, err := origin.cluster.Committed(moldau.TopicPartition{Topic: "in"}, 0)
				r.must(err)
				for _, one := range records {
					r.sendTo("in", 0, one)
				}
			}
			r.start(1, finalCounts(t, byKey).Plan(), textConfig())
			r.instances[0].seesOnlyOwnGroup = mode != "mirrored"
			for range 3 {
				if mode == "CatchUp" {
					r.elapsed += idleTimeout
					r.runBounded(true /* keepOpen */)
				} else {
					r.advance(idleTimeout)
				}
			}
			r.expectCounted(1)
		})
	}
}

// Ordinary producers are behind the job, and pause until its limit has been lifted.
func TestLiftedLimitForgetsNoProducer(t *testing.T) {
	t.Parallel()
	r := newTextRun(t, 2)
	job := r.startApplication("job", 1, routePlan(t, "other"))
	r.putRange("other", 30, 31, "a")
	job.runBounded(false /* keepOpen */)
	r.putRange("in", 0, 1, "a")
	r.put("other", 0, minute(32), "a")
	job.runBounded(false /* keepOpen */)
	r.start(1, finalCounts(t, byKey).Plan(), textConfig())
	r.advance(2 * idleTimeout)
	r.advance(2 * idleTimeout)
	r.put("in", 0, minute(2), "a")
	r.expectAll(6)
}

// The end of the first job does not end the input of a slower producer in the same partition.
func TestChainOfRunsToEndWaitsForASlowerProducer(t *testing.T) {
	t.Parallel()
	r := newTextRun(t, 2)
	r.createTopic("middle", 2)
	first := r.startApplication("first", 1, copyPlan(t, "other", "middle"))
	second := r.startApplication("second", 1, copyPlan(t, "middle", "in"))
	r.start(1, finalCounts(t, byValue).Plan(), textConfig())
	for m := range 4 {
		r.put("other", 0, minute(100+m), "a")
		r.put("other", 0, minute(100+m), "d")
	}
	first.runBounded(false /* keepOpen */)
	for round := range 2 {
		for m := 3 * round; m < 3*(round+1); m++ {
			r.put("middle", 0, minute(m), "a")
			r.put("middle", 1, minute(m), "d")
		}
		second.runBounded(false /* keepOpen */)
		r.advance(idleTimeout)
		r.advance(idleTimeout)
	}
	r.expectAll(20)
}
