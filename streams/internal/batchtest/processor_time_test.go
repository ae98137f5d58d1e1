package batchtest

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
)

type (
	textContext = streams.ProcessorContext[string, string]
	textRecord  = streams.Record[string, string]
)

// textProcessor is a processor that consists of two functions. init may be nil.
type textProcessor struct {
	init    func(*textContext) error
	process func(*textContext, textRecord) error
}

func (p textProcessor) Init(c *textContext) error {
	if p.init == nil {
		return nil
	}
	return p.init(c)
}

func (p textProcessor) Process(c *textContext, r textRecord) error { return p.process(c, r) }

func (p textProcessor) addTo(s textStream, opts ...streams.ProcessOption) textStream {
	return streams.Process(s, func() streams.Processor[string, string, string, string] { return p }, opts...)
}

// remind emits each key of s an hour after its last record, and then every hour.
func remind(s textStream, name string, opts ...streams.ProcessOption) textStream {
	timers := streams.NewTimers(name, serde.String)
	supplier := func() streams.Processor[string, string, string, string] { return &reminder{timers: timers} }
	out := streams.Process(s, supplier, append(opts, streams.WithStores(timers))...)
	return out.WithKeySerde(serde.String).WithValueSerde(serde.String)
}

// dailyKeys emits each key of s once at the end of each day.
func dailyKeys(s textStream) textStream {
	counts := streams.CountWindows(byKey(s), streams.Tumbling(24*time.Hour, streams.Grace(0)), streams.EmitFinal())
	return streams.Map(counts.ToStream(), func(w streams.Windowed[string], _ int64) (string, string) {
		return w.Key, w.Key
	})
}

// The daily processor has a pending timer at minute 70. Neither the timers of the other processor nor
// the windows behind it may wait for that.
func TestProcessorDoesNotWaitForTheRecordsOfAnother(t *testing.T) {
	t.Parallel()
	b := streams.NewBuilder()
	in := textSource(b, "in")
	writeFinalCounts(byKey(remind(in, "direct")))
	remind(dailyKeys(in), "daily", streams.SkipKeyCheck()).ForEach(func(key, _ string) {
		t.Errorf("the timer of %s has not waited for the daily window", key)
	})
	r := newTextRun(t, 1)
	r.start(1, buildPlan(t, b), textConfig())
	r.put("in", 0, minute(10), "a")
	r.put("in", 0, minute(1400), "a")
	r.put("in", 0, minute(1500), "b")
	r.advance(idleTimeout)
	r.expectCounted(24) // the hourly reminders from 70 to 1390, and the one at 1460
}

// A replay would not fire the timer at minute 70, because the straggler at minute 69 moves it.
func TestRecordsBeforeAFiredTimerAreLate(t *testing.T) {
	t.Parallel()
	b := streams.NewBuilder()
	remind(textSource(b, "in"), "reminders").To("out")
	r := newTextRun(t, 1)
	r.start(1, buildPlan(t, b), textConfig())
	for _, step := range []struct{ minute, late int }{
		{minute: 10, late: 0},
		{minute: 60, late: 0},
		{minute: 50, late: 0}, // behind the watermark, but no timer has fired
		{minute: 80, late: 0},
		{minute: 70, late: 0},
		{minute: 69, late: 1},
	} {
		key := "b"
		if step.minute == 10 || step.minute == 69 {
			key = "a"
		}
		r.put("in", 0, minute(step.minute), key)
		r.advance(idleTimeout)
		r.expectLate(step.late)
		r.instances[0].restart()
	}
}

// The record at minute 80 fires the timer of its key before the watermark does.
func TestRecordsBeforeATimerThatTheirKeyHasFiredAreLate(t *testing.T) {
	t.Parallel()
	b := streams.NewBuilder()
	remind(textSource(b, "in"), "reminders").To("out")
	r := newTextRun(t, 1)
	r.start(1, buildPlan(t, b), textConfig())
	r.put("in", 0, minute(10), "a")
	r.put("in", 0, minute(80), "a")
	r.put("in", 0, minute(90), "a")
	r.advance(idleTimeout)
	r.expectLate(0)
	r.put("in", 0, minute(69), "a")
	r.advance(idleTimeout)
	r.expectLate(1)
}

// A processor that gets a clock of its own continues from the time that it had.
func TestProcessorKeepsItsTimeOnAnotherClock(t *testing.T) {
	t.Parallel()
	reportsWatermark := textProcessor{
		init: func(c *textContext) error {
			c.ScheduleWallClock(time.Hour, func(time.Time) error {
				c.Forward(textRecord{Value: fmt.Sprint(c.Watermark().Sub(minute(0)))})
				return nil
			})
			return nil
		},
		process: func(*textContext, textRecord) error { return nil },
	}
	before := streams.NewBuilder()
	reportsWatermark.addTo(textSource(before, "in"))
	r := newTextRun(t, 1)
	r.start(1, buildPlan(t, before), textConfig())
	r.putMinutes(1500)
	r.advance(idleTimeout)

	after := streams.NewBuilder()
	out := reportsWatermark.addTo(dailyKeys(textSource(after, "in")))
	out.WithKeySerde(serde.String).WithValueSerde(serde.String).To("out")
	r.deploy(after)
	r.advance(time.Hour)
	r.expectValues("25h0m0s")
}

// The record at 100 does not see the window from 85, so it must not overwrite its count either.
// The empty partition holds the watermark.
func TestPutIgnoresAWindowThatHasExpiredForItsRecord(t *testing.T) {
	t.Parallel()
	windows := streams.NewWindowStore("windows", serde.String, serde.Int64, 0, 10*time.Minute)
	sessions := streams.NewSessionStore("sessions", serde.String, serde.Int64, 10*time.Minute)
	counter := textProcessor{process: func(c *textContext, r textRecord) error {
		w := streams.Windowed[string]{Key: r.Key, Start: minute(85), End: minute(85)}
		inWindow, _, err1 := windows.Open(c).Get(w.Key, w.Start)
		inSession, _, err2 := sessions.Open(c).Get(w)
		c.Forward(textRecord{Value: fmt.Sprint(inWindow, inSession)})
		err3 := windows.Open(c).Put(w.Key, w.Start, inWindow+1)
		err4 := sessions.Open(c).Put(w, inSession+1)
		return errors.Join(err1, err2, err3, err4)
	}}
	b := streams.NewBuilder()
	out := counter.addTo(textSource(b, "in"), streams.WithStores(windows, sessions))
	out.WithKeySerde(serde.String).WithValueSerde(serde.String).To("out")
	r := newTextRun(t, 2)
	r.start(1, buildPlan(t, b), textConfig())
	r.putMinutes(85, 86, 100, 92)
	r.expectValues("0 0", "0 0", "1 1", "2 2")
}

// Init and wall-clock timers have no event time of their own. An unconfirmed outlier must not hide
// state from them, or from the records that such a timer forwards.
func TestOutlierHidesNothingFromWallClockTimers(t *testing.T) {
	t.Parallel()
	const life = 10 * time.Minute
	windows := streams.NewWindowStore("windows", serde.String, serde.Int64, 0, life)
	rows := streams.NewKeyValueStore("rows", serde.String, serde.Int64, streams.TimeToLive(life))
	var found []string
	read := func(c *textContext, reader string) error {
		_, hasWindow, err1 := windows.Open(c).Get("a", minute(1))
		_, hasRow, err2 := rows.Open(c).Get("a")
		found = append(found, fmt.Sprint(reader, " ", hasWindow, hasRow))
		return errors.Join(err1, err2)
	}
	writer := textProcessor{
		init: func(c *textContext) error {
			c.ScheduleWallClock(idleTimeout/2, func(time.Time) error {
				c.Forward(textRecord{})
				return read(c, "timer")
			})
			return read(c, "init")
		},
		process: func(c *textContext, r textRecord) error {
			return errors.Join(windows.Open(c).Put(r.Key, r.Time(), 1), rows.Open(c).Put(r.Key, 1))
		},
	}
	downstream := textProcessor{process: func(c *textContext, _ textRecord) error { return read(c, "downstream") }}
	b := streams.NewBuilder()
	stores := streams.WithStores(windows, rows)
	downstream.addTo(writer.addTo(textSource(b, "in"), stores), stores, streams.SkipKeyCheck())
	r := newTextRun(t, 1)
	r.start(1, buildPlan(t, b), textConfig())
	r.putMinutes(1, 1)
	r.put("in", 0, minute(500), "outlier")
	r.settle()
	found = nil
	r.instances[0].restart()
	r.advance(idleTimeout / 2)
	if got, want := strings.Join(found, ", "), "init true true, downstream true true, timer true true"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestSharedTimersAreRejected(t *testing.T) {
	t.Parallel()
	b := streams.NewBuilder()
	timers := streams.NewTimers("reminders", serde.String)
	supplier := func() streams.Processor[string, string, string, string] { return &reminder{timers: timers} }
	streams.Process(textSource(b, "in"), supplier, streams.WithStores(timers))
	streams.Process(dailyKeys(textSource(b, "other")), supplier, streams.WithStores(timers))
	if _, err := b.Build(); err == nil || !strings.Contains(err.Error(), "share the timers reminders") {
		t.Errorf("Build returned %v", err)
	}
}

func TestTimersHaveOneFunctionFromTheStart(t *testing.T) {
	t.Parallel()
	timers := streams.NewTimers("reminders", serde.String)
	open := func(c *textContext) error {
		timers.Open(c, func(string, time.Time) error { return nil })
		return nil
	}
	ignore := func(*textContext, textRecord) error { return nil }
	for name, c := range map[string]struct {
		connected, other textProcessor
		want             string
	}{
		"twice": {
			connected: textProcessor{
				init:    func(c *textContext) error { return errors.Join(open(c), open(c)) },
				process: ignore,
			},
			other: textProcessor{process: ignore},
			want:  "must be opened once",
		},
		"for a record": {
			connected: textProcessor{process: func(c *textContext, _ textRecord) error { return open(c) }},
			other:     textProcessor{process: ignore},
			want:      "must be opened once",
		},
		"in another processor": {
			connected: textProcessor{process: ignore},
			other:     textProcessor{init: open, process: ignore},
			want:      "is not connected",
		},
	} {
		b := streams.NewBuilder()
		in := textSource(b, "in")
		c.connected.addTo(in, streams.WithStores(timers))
		c.other.addTo(in)
		r := newTextRun(t, 1)
		r.start(1, buildPlan(t, b), textConfig())
		r.put("in", 0, minute(0), "a")
		i := r.instances[0]
		if err := i.runner.RunUntilIdle(i.now()); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("opening timers %s: got %v, want %q", name, err, c.want)
		}
	}
}
