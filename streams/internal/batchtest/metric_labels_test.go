package batchtest

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

func TestMetricsNameStoresAndTopics(t *testing.T) {
	t.Parallel()
	b := streams.NewBuilder()
	streams.CountWindows(byKey(textSource(b, "in")), streams.Tumbling(time.Minute, streams.Grace(0)),
		streams.Materialized("clicks"))
	streams.Source(b, "other", serde.String, serde.Int64).To("out")
	streams.SourcePattern(b, "day-.*", serde.String, serde.Int64).To("out")
	config := textConfig()
	config.OnFailure = func(taskrunner.Failure) taskrunner.FailureAction { return taskrunner.FailureAction{Skip: true} }
	r := newTextRun(t, 1)
	r.createTopic("day-1", 1)
	r.start(1, buildPlan(t, b), config)
	r.put("in", 0, minute(1), "a")
	r.put("in", 0, minute(1), "b")
	r.put("other", 0, minute(1), "not a number")
	r.put("day-1", 0, minute(1), "not a number")
	r.settle()
	var samples []string
	for _, m := range r.instances[0].runner.Metrics() {
		samples = append(samples, fmt.Sprint(strings.TrimPrefix(m.Name, "moldau_streams_"), m.Labels))
	}
	for _, want := range []string{
		"watermark_seconds[[task 0_0] [operator clicks]]",
		"late_records_total[[operator clicks] [cause other]]",
		"dropped_records_total[[operator the source of other] [reason failed]]",
		"dropped_records_total[[operator the source of day-.*] [reason failed]]",
	} {
		if !slices.Contains(samples, want) {
			t.Errorf("%s is missing in:\n%s", want, strings.Join(samples, "\n"))
		}
	}
}
