package batchtest

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/internal/logtest"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

// loadOption is LoadFirst, LoadByTime or nil.
type loadOption interface {
	streams.TableSourceOption
	streams.ToTableOption
}

// backfillJoins returns joins of the stream in with the table other.
func backfillJoins() map[string]func(*streams.Builder, loadOption) textStream {
	rows := streams.Materialized("rows")
	row := func(_, row string) string { return row }
	table := func(b *streams.Builder, load loadOption) streams.Table[string, string] {
		return streams.TableSource(b, "other", serde.String, serde.String, rows, load)
	}
	return map[string]func(*streams.Builder, loadOption) textStream{
		"direct": func(b *streams.Builder, load loadOption) textStream {
			return streams.JoinTable(textSource(b, "in"), table(b, load), row)
		},
		"repartitioned": func(b *streams.Builder, load loadOption) textStream {
			moved := textSource(b, "other").Repartition(streams.Named("moved")).ToTable(rows, load)
			return streams.JoinTable(textSource(b, "in"), moved, row)
		},
		"repartitioned inputs": func(b *streams.Builder, load loadOption) textStream {
			b.RepartitionInputs()
			return streams.JoinTable(textSource(b, "in"), table(b, load), row)
		},
		"twice": func(b *streams.Builder, load loadOption) textStream {
			shared := table(b, load)
			once := streams.JoinTable(textSource(b, "in"), shared, row)
			return streams.JoinTable(once.Repartition(streams.Named("moved")), shared, row)
		},
	}
}

// backfill loads six rows now, and five old records for each. It returns the log.
func backfill(t *testing.T, b *streams.Builder) (textRun, string) {
	var log strings.Builder
	config := textConfig()
	config.Logger = logtest.To(func(msg string, err error) { fmt.Fprintln(&log, msg, err) })
	r := newTextRun(t, 2)
	r.start(2, buildPlan(t, b), config)
	for key := range strings.SplitSeq("abcdef", "") {
		r.put("other", int(taskrunner.PartitionOf([]byte(key), 2)), r.now(), key)
	}
	for m := range 5 {
		for key := range strings.SplitSeq("abcdef", "") {
			r.putNumbered("in", key, m)
		}
	}
	r.settle()
	return r, log.String()
}

func TestLoadFirstJoinsOldRecordsWithNewRows(t *testing.T) {
	t.Parallel()
	for name, join := range backfillJoins() {
		t.Run(name, func(t *testing.T) {
			b := streams.NewBuilder()
			writeFinalCounts(byValue(join(b, streams.LoadFirst())))
			r, _ := backfill(t, b)
			r.expectCounted(6 * 4) // the table neither holds the watermark nor advances it
			changelog := moldau.TopicPartition{Topic: application + "-rows-changelog"}
			rows, _, err := r.cluster.Committed(changelog, 0)
			if err != nil || int64(rows[0].Timestamp) != r.now().UnixMilli() {
				t.Errorf("the changelog has other timestamps than the rows: %v, %v", rows, err)
			}
			r.expectAll(6 * 5)
		})
	}
}

func TestWarningOfABackfillNamesLoadFirst(t *testing.T) {
	t.Parallel()
	for name, join := range backfillJoins() {
		b := streams.NewBuilder()
		join(b, streams.LoadByTime()).To("out")
		if _, log := backfill(t, b); !strings.Contains(log, "LoadFirst") {
			t.Errorf("%s: the log does not name the option:\n%s", name, log)
		}
	}
}

func TestWarningOfAMissingKeyDoesNotNameLoadFirst(t *testing.T) {
	t.Parallel()
	b := streams.NewBuilder()
	oldRows := streams.TableSource(b, "in", serde.String, serde.String, streams.Materialized("rows"))
	withoutA := oldRows.Filter(func(key, _ string) bool { return key != "a" })
	streams.JoinTable(textSource(b, "other"), withoutA, func(v, _ string) string { return v }).To("out")
	if _, log := backfill(t, b); strings.Contains(log, "LoadFirst") || !strings.Contains(log, "left join") {
		t.Errorf("the log has the wrong remedy:\n%s", log)
	}
}

// The updates of a key are in different partitions before the repartition topic.
func TestLoadFirstKeepsTheOrderOfUpdates(t *testing.T) {
	t.Parallel()
	b := streams.NewBuilder()
	updates := streams.Map(textSource(b, "other"), func(_, v string) (string, string) { return "a", v })
	rows := updates.ToTable(streams.Named("rows"), streams.Materialized("rows"), streams.LoadFirst())
	streams.JoinTable(textSource(b, "in"), rows, func(_, row string) string { return row }).To("out")
	r := newTextRun(t, 2)
	r.start(2, buildPlan(t, b), textConfig())
	r.put("other", 1, minute(10), "old")
	r.put("other", 0, minute(11), "new")
	r.putNumbered("in", "a", 0)
	r.settle()
	r.expectValues("new")
}

func TestLoadFirstBuildErrors(t *testing.T) {
	t.Parallel()
	versioned := streams.NewBuilder()
	streams.TableSource(versioned, "in", serde.String, serde.String, streams.LoadFirst(), streams.Versioned(time.Hour))
	sorted := streams.NewBuilder().SortInputs(time.Second)
	streams.TableSource(sorted, "in", serde.String, serde.String, streams.LoadFirst())
	both := streams.NewBuilder()
	streams.TableSource(both, "in", serde.String, serde.String, streams.LoadFirst(), streams.LoadByTime())
	for _, b := range []*streams.Builder{versioned, sorted, both} {
		if _, err := b.Build(); err == nil || !strings.Contains(err.Error(), "LoadFirst and") {
			t.Errorf("Build returned %v", err)
		}
	}
}
