package batchtest

import (
	"fmt"
	"strings"
	"testing"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/internal/logtest"
)

// Two branches that differ only in their functions could exchange their stores unnoticed.
func TestAmbiguousGeneratedNamesAreReported(t *testing.T) {
	t.Parallel()
	const first = "KSTREAM-AGGREGATE-STATE-STORE-0000000001"
	for name, c := range map[string]struct {
		secondSinks  []string
		secondStore  string
		wantWarnings int
	}{
		"same sink":    {secondSinks: []string{"out"}, wantWarnings: 2},
		"further sink": {secondSinks: []string{"out", "other"}, wantWarnings: 2},
		"no sink":      {wantWarnings: 2},
		"another sink": {secondSinks: []string{"other"}},
		"named":        {secondSinks: []string{"out"}, secondStore: "second"},
	} {
		t.Run(name, func(t *testing.T) {
			b := streams.NewBuilder()
			in := textSource(b, "in")
			in.GroupByKey().Count().ToStream().To("out")
			var opts []streams.AggregateOption
			if c.secondStore != "" {
				opts = append(opts, streams.Materialized(c.secondStore))
			}
			second := in.GroupByKey().Count(opts...).ToStream()
			for _, topic := range c.secondSinks {
				second.To(topic)
			}
			var log strings.Builder
			config := textConfig()
			config.Logger = logtest.To(func(msg string, err error) { fmt.Fprintln(&log, msg, err) })
			newTextRun(t, 1).start(1, build(t, b).Plan(), config)
			warnings := strings.Count(log.String(), "generated name is ambiguous")
			hasRemedy := strings.Contains(log.String(), `streams.Materialized("`+first+`")`)
			if warnings != c.wantWarnings || hasRemedy != (c.wantWarnings > 0) {
				t.Errorf("want %d warnings, got:\n%s", c.wantWarnings, &log)
			}
		})
	}
}
