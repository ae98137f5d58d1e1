package streams_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
)

// graceOption is Grace or nil.
type graceOption interface {
	streams.WindowOption
	streams.DeduplicateOption
	streams.DeduplicateByKeyOption
}

func TestBuildRequiresGrace(t *testing.T) {
	t.Parallel()
	type stream = streams.Stream[string, string]
	first := func(a, _ string) string { return a }
	count := func(in stream, windows streams.Windows) { streams.CountWindows(in.GroupByKey(), windows) }
	countSessions := func(in stream, s streams.SessionWindows) { streams.CountSessions(in.GroupByKey(), s) }
	join := func(in stream, windows streams.JoinWindows) {
		streams.Join(in, in, windows, first, streams.Named("join"))
	}
	const d = time.Second
	for name, add := range map[string]func(stream, graceOption){
		"Tumbling":         func(in stream, g graceOption) { count(in, streams.Tumbling(d, g)) },
		"Hopping":          func(in stream, g graceOption) { count(in, streams.Hopping(2*d, d, g)) },
		"Sliding":          func(in stream, g graceOption) { count(in, streams.Sliding(d, g)) },
		"Months":           func(in stream, g graceOption) { count(in, streams.Months(1, g)) },
		"Session":          func(in stream, g graceOption) { countSessions(in, streams.Session(d, g)) },
		"Within":           func(in stream, g graceOption) { join(in, streams.Within(d, g)) },
		"Between":          func(in stream, g graceOption) { join(in, streams.Between(0, d, g)) },
		"Deduplicate":      func(in stream, g graceOption) { streams.Deduplicate(in, first, d, g) },
		"DeduplicateByKey": func(in stream, g graceOption) { in.DeduplicateByKey(d, g) },
	} {
		build := func(grace graceOption) error {
			b := streams.NewBuilder()
			add(streams.Source(b, "in", serde.String, serde.String), grace)
			_, err := b.Build()
			return err
		}
		refusal := fmt.Sprint(build(nil))
		if !strings.HasPrefix(refusal, "grace_test.go:") || !strings.Contains(refusal, "streams.Grace(0)") {
			t.Errorf("%s without Grace: Build returned %s", name, refusal)
		}
		if err := build(streams.Grace(0)); err != nil {
			t.Errorf("%s with Grace(0): %v", name, err)
		}
	}
}
