package batchtest

import (
	"testing"
	"time"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
)

// startAsyncLoop looks the topic in up in a table that its records reach through calls, and through
// state between two repartition topics.
func startAsyncLoop(t *testing.T, calls func(valueStream) valueStream) textRun {
	b := streams.NewBuilder()
	s := streams.Source(b, "in", serde.String, serde.Int64)
	sums := calls(byPayee(s).Repartition()).GroupByKey().Reduce(sum)
	enrich(s, groupSizes(sums)).To("out")
	plan := build(t, b).Plan()
	if len(causesStores(plan)) == 0 {
		t.Fatal("the plan has no store of causes")
	}
	r := newTextRun(t, 1)
	r.start(1, plan, textConfig())
	return r
}

// Only the first record starts a call, so nothing else forwards its result.
func TestDeferredCausesAreLimited(t *testing.T) {
	t.Parallel()
	const limit = 4096
	var seen, seenAtResult int
	isFirst := func(string, int64) bool {
		seen++
		return seen == 1
	}
	r := startAsyncLoop(t, func(s valueStream) valueStream {
		return throughAsyncCalls(s.Filter(isFirst)).Peek(func(string, int64) { seenAtResult = seen })
	})
	r.sendBatches("in", 2*limit, orderedEvents(r.Rand, limit+100, 1000)...)
	r.settle()
	if seenAtResult != 1+limit {
		t.Errorf("the result follows %d records, want %d", seenAtResult, 1+limit)
	}
}

// wallClockProcessor forwards its records. After each, a wall-clock timer is due that calls fire.
type wallClockProcessor struct {
	timers    streams.Timers[string]
	deadlines *streams.TimersHandle[string]
	fire      func()
}

func (p *wallClockProcessor) Init(c *valueContext) error {
	p.deadlines = p.timers.Open(c, func(string, time.Time) error {
		p.fire()
		return nil
	})
	return nil
}

func (p *wallClockProcessor) Process(c *valueContext, r valueRecord) error {
	c.Forward(r)
	return p.deadlines.Set(r.Key, c.Now())
}

func TestCallsCompleteBeforeAWallClockTimer(t *testing.T) {
	t.Parallel()
	var inFlight, fired, overtaken int
	timers := streams.NewTimers("timers", serde.String).WallClock()
	fire := func() {
		fired++
		overtaken += inFlight
	}
	supplier := func() streams.Processor[string, int64, string, int64] {
		return &wallClockProcessor{timers: timers, fire: fire}
	}
	r := startAsyncLoop(t, func(s valueStream) valueStream {
		s = streams.ProcessValues(s, supplier, streams.WithStores(timers))
		s = s.Peek(func(string, int64) { inFlight++ })
		return throughAsyncCalls(s).Peek(func(string, int64) { inFlight-- })
	})
	r.sendBatches("in", 10, orderedEvents(r.Rand, 10, 1000)...)
	r.advance(time.Second)
	if fired == 0 || overtaken > 0 {
		t.Errorf("%d timers have fired, and have overtaken %d calls", fired, overtaken)
	}
}
