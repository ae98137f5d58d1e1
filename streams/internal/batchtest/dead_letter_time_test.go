package batchtest

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// startWithDeadLetters starts an application that writes its dead letters to the topic in.
func (r textRun) startWithDeadLetters(name string, instances int, b *streams.Builder) textRun {
	config := textConfig()
	config.Application = name
	config.OnFailure = func(taskrunner.Failure) taskrunner.FailureAction {
		return taskrunner.FailureAction{Skip: true, DeadLetter: "in"}
	}
	started := r.another()
	started.start(instances, buildPlan(r.t, b), config)
	return started
}

// failOnBad makes each record with the value "bad" fail.
func failOnBad(s textStream) {
	s.TryForEach(func(_ context.Context, _, v string) error {
		if v == "bad" {
			return errors.New("the value is bad")
		}
		return nil
	})
}

// Late records are behind the watermark of the application that writes them.
func TestReaderOfLateRecordsLosesNothing(t *testing.T) {
	t.Parallel()
	r := newTextRun(t, 1)
	b := streams.NewBuilder()
	grouped := textSource(b, "other").GroupByKey()
	grouped.Late(streams.CountWindows(grouped, streams.Tumbling(time.Minute, streams.Grace(0)))).To("in")
	first := r.startApplication("first", 1, buildPlan(t, b))
	second := r.startApplication(application, 1, finalCountsPlan(t, byKey))
	for _, m := range []int{30, 30, 1, 2, 3, 4} {
		r.put("other", 0, minute(m), "a")
		first.settle()
		second.settle()
	}
	second.expectAll(4)
}

func TestDeadLetterAmongOutputDoesNotHoldTheWatermark(t *testing.T) {
	t.Parallel()
	r := newTextRun(t, 1)
	b := streams.NewBuilder()
	input := textSource(b, "other")
	failOnBad(input)
	input.To("in")
	first := r.startWithDeadLetters("first", 1, b)
	second := r.startApplication(application, 1, finalCountsPlan(t, byKey))
	r.put("other", 0, minute(0), "bad")
	for m := 1; m <= 10; m++ {
		r.put("other", 0, minute(m), "good")
		first.settle()
		second.advance(idleTimeout / 2)
	}
	second.expectCounted(2 + 8)
}
