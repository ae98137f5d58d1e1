package batchtest

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/internal/logtest"
	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// startWithWaitLog starts a topology with two partitions, and collects its warnings of waiting results.
func startWithWaitLog(t *testing.T, b *streams.Builder, config taskrunner.Config) (textRun, *[]string) {
	var lines []string
	config.IdleTimeout = 5 * time.Minute
	config.Logger = logtest.To(func(msg string, err error) {
		if strings.HasPrefix(msg, "results are waiting") {
			lines = append(lines, fmt.Sprint(msg, " ", err))
		}
	})
	r := newTextRun(t, 2)
	r.start(1, buildPlan(t, b), config)
	return r, &lines
}

func expectOneLine(t *testing.T, lines []string, want string) {
	t.Helper()
	if len(lines) != 1 || !strings.Contains(lines[0], want) {
		t.Errorf("the warnings are %q, want one with %q", lines, want)
	}
}

func TestQuietPartitionIsLoggedOnce(t *testing.T) {
	t.Parallel()
	builders := map[string]*streams.Builder{"sort": sortedCopy(time.Minute)}
	for name, add := range finalOperators() {
		b := streams.NewBuilder().UseJSON()
		add(textSource(b, "in"), textSource(b, "other"))
		builders[name] = b
	}
	for name, b := range builders {
		t.Run(name, func(t *testing.T) {
			r, lines := startWithWaitLog(t, b, textConfig())
			for hour := range 6 {
				r.putNumbered("in", "a", 60*hour)
				r.advance(4 * time.Second)
				if r.elapsed < 15*time.Second && len(*lines) > 0 {
					t.Fatalf("after %v: %q", r.elapsed, *lines)
				}
			}
			expectOneLine(t, *lines, "quiet partition topic=")
		})
	}
}

func TestQuietInputIsLoggedOnceAResultIsOverdue(t *testing.T) {
	t.Parallel()
	for advances, want := range map[bool]string{false: "set Config.AdvanceWhenIdle", true: "lower that timeout"} {
		b := streams.NewBuilder()
		writeFinalCounts(byValue(textSource(b, "in")))
		config := textConfig()
		config.AdvanceWhenIdle = advances
		r, lines := startWithWaitLog(t, b, config)
		r.put("in", 0, minute(0), "a")
		r.advance(50 * time.Second)
		if len(*lines) > 0 {
			t.Errorf("before the end of the window: %q", *lines)
		}
		for range 10 {
			r.advance(time.Minute)
		}
		expectOneLine(t, *lines, want)
	}
}

func TestQuietPartitionDelaysOnlyWhatNeedsTheWatermark(t *testing.T) {
	t.Parallel()
	store := streams.Materialized("store")
	rows := streams.Materialized("rows")
	first := func(v, _ string) string { return v }
	for name, add := range map[string]func(in, other textStream){
		"aggregation": func(in, _ textStream) { byValue(in).Reduce(first, store).ToStream().To("out") },
		"window updates": func(in, _ textStream) {
			writeWindows(streams.CountWindows(byValue(in), streams.Tumbling(time.Second, streams.Grace(0)), store))
		},
		"lookup": func(in, other textStream) {
			streams.JoinTable(in.Repartition(streams.Named("moved")), other.ToTable(rows), first).To("out")
		},
		"table join": func(in, other textStream) {
			streams.JoinTables(in.ToTable(store), other.ToTable(rows), first).ToStream().To("out")
		},
		"matched left join": func(in, other textStream) {
			left := func(v string, _ streams.Opt[string]) string { return v }
			streams.LeftJoin(other, in, streams.Within(time.Minute, streams.Grace(0)), left, store).To("out")
		},
	} {
		t.Run(name, func(t *testing.T) {
			b := streams.NewBuilder()
			add(textSource(b, "in"), textSource(b, "other"))
			r, lines := startWithWaitLog(t, b, textConfig())
			r.putNumbered("other", "a", 0)
			r.putNumbered("in", "a", 1)
			r.settle()
			if results := len(r.read("out")); results != 1 {
				t.Errorf("%d results, want 1", results)
			}
			r.advance(4 * time.Minute)
			if len(*lines) > 0 {
				t.Errorf("the warnings are %q", *lines)
			}
		})
	}
}
