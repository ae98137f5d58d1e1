package batchtest

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

// crashCase is a topology whose output, read as a table, must not depend on a crash.
//
// Its input is a list of updates such as "key=value@minute". An empty value is a tombstone. Keys that start
// with a capital letter go to the topic "other", in lower case.
type crashCase struct {
	name        string
	topology    func(in, other textStream) textStream
	committed   string
	interrupted string // the instance crashes while it commits these
	later       string // these arrive before the restart
	want        string // the rows of the output, without repeated letters
}

// With AtLeastOnce, a crash may repeat records, but must lose no record, update or tombstone.
func TestCrashLosesNothingAtLeastOnce(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("it crashes at each write")
	}
	for _, c := range slices.Concat(divergingReplays(), divergingJoins(), replaysOnNewerState(), delayedResults()) {
		t.Run(c.name, func(t *testing.T) {
			plan := c.plan(t)
			if err := c.crashAtEachWrite(t, plan, plan.NeedsTransactions()); err != nil {
				t.Error(err)
			}
		})
	}
}

// This shows that the check can fail, and why a store needs transactions. Which cases lose data depends on
// the order in which the partitions are written.
func TestCrashLosesDataWithoutTransactions(t *testing.T) {
	t.Parallel()
	losesData := func(c crashCase) bool { return c.crashAtEachWrite(t, c.plan(t), false /* usesTransactions */) != nil }
	if !slices.ContainsFunc(divergingReplays(), losesData) {
		t.Error("no replay that combines updates changes the output")
	}
	if !slices.ContainsFunc(replaysOnNewerState(), losesData) {
		t.Error("no replay on newer state changes the output")
	}
}

func (c crashCase) plan(t *testing.T) *taskrunner.Plan {
	b := streams.NewBuilder()
	b.UseJSON()
	c.topology(textSource(b, "in"), textSource(b, "other")).To("out")
	return buildPlan(t, b)
}

// crashAtEachWrite returns an error for the first run whose output is wrong.
func (c crashCase) crashAtEachWrite(t *testing.T, plan *taskrunner.Plan, usesTransactions bool) error {
	config := textConfig()
	config.ExactlyOnce = usesTransactions
	config.IdleTimeout = 0
	for writes := int32(0); ; writes++ {
		r := newTextRun(t, 1)
		r.start(1, plan, config)
		r.putUpdates(c.committed)
		r.settle()
		r.putUpdates(c.interrupted)
		hasCrashed := r.instances[0].crashAfterWrites(writes)
		if !usesTransactions { // a changelog may be ahead of the offsets
			r.accept()
		}
		r.putUpdates(c.later)
		r.runBounded(false /* keepOpen */)
		if got := r.outputRows(); got != c.want {
			return fmt.Errorf("after a crash that follows %d writes, the output is %q, want %q", writes, got, c.want)
		}
		if !hasCrashed {
			return nil
		}
	}
}

// divergingReplays returns cases in which the replay combines updates that the first attempt has
// emitted with later ones.
func divergingReplays() []crashCase {
	return []crashCase{
		{
			name: "table filter",
			topology: func(in, _ textStream) textStream {
				return storedRows(in).Filter(func(_, value string) bool { return value == "x" }).ToStream()
			},
			interrupted: "a=x@1 b=x@1",
			later:       "a=y@2",
			want:        "b=x",
		},
		{
			name: "expired row behind a filter",
			topology: func(in, _ textStream) textStream {
				rows := in.ToTable(streams.TimeToLive(10 * time.Minute))
				return rows.Filter(func(_, value string) bool { return value == "x" }).ToStream()
			},
			interrupted: "a=x@1",
			later:       "b=y@41 b=y@42 b=y@43",
		},
		{
			name: "table group-by",
			topology: func(in, _ textStream) textStream {
				swap := func(key, value string) (string, string) { return value, key }
				remove := func(keys, key string) string { return strings.ReplaceAll(keys, key, "") }
				return streams.GroupTable(in.ToTable(), swap).Reduce(appendText, remove).ToStream()
			},
			committed:   "a=x@0 b=x@0 c=y@0",
			interrupted: "a=y@1",
			later:       "a=z@2",
			want:        "x=b y=c z=a",
		},
		{
			name:        "top",
			topology:    longestValue,
			committed:   "a=x@0 b=xy@0",
			interrupted: "a=xyz@1",
			later:       "a=@2",
			want:        "top=b",
		},
		{
			name: "sessions",
			topology: func(in, _ textStream) textStream {
				return byWindowEnd(streams.ReduceSessions(byKey(in), streams.Session(time.Hour, streams.Grace(0)),
					appendText))
			},
			committed:   "a=x@0",
			interrupted: "a=y@1",
			later:       "a=z@2",
			want:        "a2=xyz",
		},
	}
}

// divergingJoins is like divergingReplays for joins of tables.
func divergingJoins() []crashCase {
	return []crashCase{
		{
			name: "table join",
			topology: func(in, other textStream) textStream {
				return streams.JoinTables(in.ToTable(), other.ToTable(), appendText).ToStream()
			},
			committed:   "a=x@0 A=y@0",
			interrupted: "a=@1 A=@1 b=x@1 B=y@1 c=x@2 C=y@2",
			later:       "b=@3 B=@3 d=x@4 D=y@4",
			want:        "c=xy d=xy",
		},
		{
			name:        "foreign-key join",
			topology:    joinRowsByValue,
			committed:   "X=p@0 Y=q@0 a=x@0",
			interrupted: "a=y@1 b=x@1",
			later:       "a=x@2 b=@2 X=r@3",
			want:        "a=rx",
		},
		{
			name:        "foreign key that returns",
			topology:    joinRowsByValue,
			committed:   "X=p@0 Y=q@0 a=x@0",
			interrupted: "a=y@1 X=@1 c=y@2 Z=p@2",
			later:       "a=x@3 c=@3 d=y@4 Z=q@4",
			want:        "d=qy",
		},
	}
}

// replaysOnNewerState returns cases in which the replay must not find what the first attempt has stored.
func replaysOnNewerState() []crashCase {
	return []crashCase{
		{
			name:        "stores of a processor",
			topology:    collectNewValues,
			interrupted: "a=x@1",
			later:       "a=y@2",
			want:        "a=xy",
		},
		{
			name:        "top whose ranking is behind",
			topology:    longestValue,
			committed:   "a=xyz@0 b=xy@0 c=x@0",
			interrupted: "a=@1 b=@1 d=wxyz@1",
			later:       "d=@2",
			want:        "top=c",
		},
		{
			name:        "deduplication", // KAFKA-12508
			topology:    func(in, _ textStream) textStream { return in.DeduplicateByKey(time.Hour, streams.Grace(0)) },
			interrupted: "a=x@1",
			want:        "a=x",
		},
		{
			name: "no store",
			topology: func(in, _ textStream) textStream {
				return in.ToTable().Filter(func(_, value string) bool { return value == "x" }).ToStream()
			},
			interrupted: "a=x@1 b=x@1",
			later:       "a=y@2",
			want:        "b=x",
		},
		{
			name: "time to live",
			topology: func(in, other textStream) textStream {
				return streams.JoinTable(other, in.ToTable(streams.TimeToLive(10*time.Minute)), appendText)
			},
			committed:   "a=x@0",
			interrupted: "A=y@1 b=z@41 B=y@42 b=z@43 B=y@44",
			want:        "a=xy b=yz",
		},
		{
			name: "lookup of a deleted row",
			topology: func(in, other textStream) textStream {
				appendRow := func(value string, row streams.Opt[string]) string {
					found, _ := row.Get()
					return value + found
				}
				return streams.LeftJoinTable(other, in.ToTable(), appendRow)
			},
			committed:   "a=x@0",
			interrupted: "A=y@1 a=@2 B=y@3 c=x@4",
			want:        "a=xy b=y",
		},
	}
}

// delayedResults returns cases in which a store keeps a result until it is due.
func delayedResults() []crashCase {
	windows := streams.Tumbling(10*time.Minute, streams.Grace(0))
	return []crashCase{
		{
			name: "final windows",
			topology: func(in, _ textStream) textStream {
				return byWindowEnd(streams.ReduceWindows(byKey(in), windows, appendText, streams.EmitFinal()))
			},
			committed:   "a=x@0",
			interrupted: "a=y@1 b=z@41 b=z@42",
			want:        "a10=xy b50=z",
		},
		{
			name: "suppressed windows",
			topology: func(in, _ textStream) textStream {
				rows := streams.ReduceWindows(byKey(in), windows, appendText)
				return byWindowEnd(streams.SuppressUntilWindowCloses(rows))
			},
			committed:   "a=x@0",
			interrupted: "a=y@1 b=z@41 b=z@42",
			want:        "a10=xy b50=z",
		},
		{
			name:        "suppressed rows",
			topology:    func(in, _ textStream) textStream { return storedRows(in).Suppress(time.Minute).ToStream() },
			committed:   "a=x@0",
			interrupted: "c=x@1 a=@5 b=z@41 b=z@42",
			later:       "c=@43",
			want:        "b=z",
		},
		{
			name:        "join with grace",
			topology:    func(in, _ textStream) textStream { return holdFor(in, time.Minute) },
			committed:   "a=a@0",
			interrupted: "b=b@5",
			want:        "a=a b=b",
		},
		{
			name:        "timers",
			topology:    func(in, _ textStream) textStream { return batchByTimer(in) },
			committed:   "a=a@0",
			interrupted: "b=b@5",
			want:        "a=a b=b",
		},
		{
			name: "left join",
			topology: func(in, other textStream) textStream {
				keepLeft := func(word string, _ streams.Opt[string]) string { return word }
				return streams.LeftJoin(in, other, streams.Within(time.Minute, streams.Grace(0)), keepLeft)
			},
			committed:   "a=a@0",
			interrupted: "b=b@5",
			want:        "a=a b=b",
		},
	}
}

func appendText(a, b string) string { return a + b }

func storedRows(s textStream) streams.Table[string, string] {
	return s.ToTable(streams.Materialized("rows"))
}

func byWindowEnd(t streams.Table[streams.Windowed[string], string]) textStream {
	return streams.MapKeys(t.ToStream(), func(w streams.Windowed[string]) string {
		return fmt.Sprint(w.Key, w.End.Sub(minute(0)).Minutes())
	})
}

func joinRowsByValue(in, other textStream) textStream {
	foreignKey := func(_, value string) (string, bool) { return value, true }
	return streams.JoinForeignKey(in.ToTable(), other.ToTable(), foreignKey, appendText).ToStream()
}

func longestValue(in, _ textStream) textStream {
	top := streams.TopN(in.ToTable(), 1, func(_, value string) (string, int) { return "top", len(value) })
	return streams.MapTable(top, func(rows []streams.KeyValue[string, string]) string { return rows[0].Key }).ToStream()
}

// collectNewValues appends each value that is not in one store to its key's entry in another.
func collectNewValues(in, _ textStream) textStream {
	seen := streams.NewKeyValueStore("seen", serde.String, serde.String)
	totals := streams.NewKeyValueStore("totals", serde.String, serde.String)
	process := func(c *textContext, r textRecord) error {
		_, isRepeated, err := seen.Open(c).Get(r.Value)
		if isRepeated || err != nil {
			return err
		}
		total, _, err := totals.Open(c).Get(r.Key)
		if err != nil {
			return err
		}
		total += r.Value
		c.Forward(textRecord{Key: r.Key, Value: total})
		return errors.Join(seen.Open(c).Put(r.Value, r.Value), totals.Open(c).Put(r.Key, total))
	}
	return textProcessor{process: process}.addTo(in, streams.WithStores(seen, totals))
}

// batchByTimer emits a key a minute after the record that has found no entry for it.
func batchByTimer(s textStream) textStream {
	batches := streams.NewKeyValueStore("batches", serde.String, serde.String)
	timers := streams.NewTimers("timers", serde.String)
	var deadlines *streams.TimersHandle[string] // of the only task
	open := func(c *textContext) error {
		deadlines = timers.Open(c, func(key string, _ time.Time) error {
			c.Forward(textRecord{Key: key, Value: key})
			return batches.Open(c).Delete(key)
		})
		return nil
	}
	process := func(c *textContext, r textRecord) error {
		_, exists, err := batches.Open(c).Get(r.Key)
		if exists || err != nil {
			return err
		}
		if err := batches.Open(c).Put(r.Key, r.Value); err != nil {
			return err
		}
		return deadlines.Set(r.Key, time.UnixMilli(int64(r.Timestamp)).Add(time.Minute))
	}
	return textProcessor{init: open, process: process}.addTo(s, streams.WithStores(batches, timers))
}

// putUpdates writes the input of a crashCase.
func (r textRun) putUpdates(updates string) {
	for update := range strings.FieldsSeq(updates) {
		row, at, _ := strings.Cut(update, "@")
		key, value, _ := strings.Cut(row, "=")
		minutes, err := strconv.Atoi(at)
		r.must(err)
		one := record.Record{
			Key:       []byte(strings.ToLower(key)),
			Timestamp: moldau.Timestamp(minute(minutes).UnixMilli()),
		}
		if value != "" {
			one.Value = []byte(value)
		}
		topic := "in"
		if key != string(one.Key) {
			topic = "other"
		}
		r.sendTo(topic, 0, one)
	}
}

// outputRows reads the output as a table. It holds the letters of each value, and omits repeated ones.
func (r textRun) outputRows() string {
	rows := make(map[string]string)
	for _, one := range r.read("out") {
		letters := slices.Compact(slices.Sorted(slices.Values(one.Value)))
		rows[string(one.Key)] = fmt.Sprintf("%s=%s", one.Key, letters)
		if one.Value == nil {
			delete(rows, string(one.Key))
		}
	}
	return strings.Join(slices.Sorted(maps.Values(rows)), " ")
}

// crashAfterWrites runs the instance and kills it when it has made that many writes, each of a single
// record or of offsets. It reports whether the instance had more to write.
func (i *instance) crashAfterWrites(writes int32) bool {
	var begun atomic.Int32
	i.splitsBatches = true
	i.Fail = func(request string, done bool) error {
		isWrite := request == "Produce" || request == "EndTxn" || strings.HasSuffix(request, "OffsetCommit")
		if done || !isWrite || begun.Add(1) <= writes {
			return nil
		}
		i.kill()
		return context.Canceled
	}
	if err := i.runner.RunUntilIdle(i.now()); !errors.Is(err, context.Canceled) {
		i.check(err)
	}
	i.kill()
	i.Fail = nil
	i.splitsBatches = false
	return begun.Load() > writes
}
