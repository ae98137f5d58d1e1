package batchtest

import (
	"fmt"
	"iter"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

// TestDelaysInMemory is like TestInMemory for lookups that wait for the watermark, or whose table does.
func TestDelaysInMemory(t *testing.T) {
	t.Parallel()
	for seed := range *generatedSeeds / 2 {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			if err := runGenerated(t, seed, scenario{delays: true}, func(*taskrunner.Plan) {}); err != nil {
				t.Error(err)
			}
		})
	}
}

// TestSortedDelaysInMemory is like TestDelaysInMemory for input that is out of order, and SortInputs.
func TestSortedDelaysInMemory(t *testing.T) {
	t.Parallel()
	for seed := range *generatedSeeds / 4 {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			s := scenario{delays: true, sorted: true, jitter: true}
			if err := runGenerated(t, seed, s, func(*taskrunner.Plan) {}); err != nil {
				t.Error(err)
			}
		})
	}
}

// delayedLookup returns a lookup with odd timestamps in a table with even ones.
func (g *generator) delayedLookup(depth int) *generatedStream {
	if !g.isOrdered() && !g.lookups {
		return g.windows(depth)
	}
	t := g.evenTable(depth)
	kind := g.IntN(6)
	hasTimers := kind == 1 || kind == 2
	if hasTimers && !g.isOrdered() { // a straggler moves its key's timer back, and nothing checks a processor's order
		kind = 3
	}
	switch kind {
	case 0:
		return g.lookUpSuppressed(depth)
	case 1:
		return g.throughTimers(withParity(g.stream(depth, false), 1), &t)
	case 2:
		return lookUpAsOf(g.throughTimers(withParity(g.stream(depth, false), 1), nil), t)
	case 3:
		return lookUpAsOf(withParity(g.windows(depth), 1), t)
	}
	s := lookUpAsOf(withParity(g.join(depth, true /* mayDelay */), 1), t)
	if g.IntN(3) == 0 { // the repartition topic leads back to the table's task
		return lookUpAsOf(g.rekey(s), t)
	}
	return s
}

func lookUpAsOf(s *generatedStream, t generatedTable) *generatedStream {
	joined := streams.LeftJoinTable(s.Stream, t.Table, pairWithOptional)
	return derive(joined, batchLookup(s.want, t.updates, true), "leftJoinTable{"+t.text+"}", s)
}

func (g *generator) evenTable(depth int) generatedTable {
	even := func(s *generatedStream) *generatedStream { return withParity(s, 0) }
	if g.IntN(4) != 0 {
		return g.table(depth, even)
	}
	s := even(g.stream(depth, false))
	ttl := 1 + g.Int64N(40)
	expiring := generatedTable{
		Table:   s.GroupByKey().Reduce(sum, streams.TimeToLive(g.duration(ttl))),
		updates: batchExpiringFold(s.want, sum, ttl),
		text:    fmt.Sprintf("expiringSum[%d](%s)", ttl, s.text),
	}
	if g.IntN(2) == 0 {
		return g.regroup(expiring)
	}
	return expiring
}

func (g *generator) lookUpSuppressed(depth int) *generatedStream {
	updates := withParity(g.stream(depth, false), 0)
	limit := 2 + 2*g.Int64N(15)
	t := updates.GroupByKey().Reduce(sum).Suppress(g.duration(limit))
	var s *generatedStream
	if g.IntN(2) == 0 {
		s = withParity(g.windows(depth), 1)
	} else {
		s = withParity(g.stream(depth, false), 1)
	}
	sums := batchFold(updates.want, sum)
	var want []event
	for _, e := range s.want {
		want = append(want, event{e.key, pair(e.value, suppressedRowAt(sums, e, limit))})
	}
	joined := streams.LeftJoinTable(s.Stream, t, pairWithOptional)
	return derive(joined, want, fmt.Sprintf("lookUpSuppressed[%d]", limit), s, updates)
}

// suppressedRowAt returns the last update of the lookup's key whose time limit has ended, or 0.
func suppressedRowAt(updates []event, lookup event, limit int64) (row int64) {
	var due int64
	for _, update := range updates {
		if update.key != lookup.key {
			continue
		}
		if timeOf(update.value) >= due {
			due = timeOf(update.value) + limit
		}
		if due <= timeOf(lookup.value) {
			row = update.value
		}
	}
	return row
}

// throughTimers emits each key when it has had no record for some time, with its row in t unless that is nil.
func (g *generator) throughTimers(s *generatedStream, t *generatedTable) *generatedStream {
	timeout := 2 + 2*g.Int64N(15)
	p := timeoutProcessor{
		timers:  streams.NewTimers(fmt.Sprint("timers", g.Uint32()), serde.String),
		timeout: timeout,
		read:    g.IntN(3),
	}
	want := batchTimeouts(s.want, timeout)
	stores := streams.WithStores(p.timers)
	name := fmt.Sprintf("timers[%d]", timeout)
	if t != nil {
		p.table = &t.Table
		want = batchLookup(want, t.updates, true)
		stores = streams.WithStores(p.timers, t.Table)
		name += fmt.Sprintf("{read %d, %s}", p.read, t.text)
	}
	in := s.Stream
	if strings.Contains(s.text, "rekey") {
		in = in.Repartition()
	}
	supplier := func() streams.Processor[string, int64, string, int64] { return new(p) }
	to := derive(streams.Process(in, supplier, stores), want, name, s)
	to.delayed = true
	to.unique = false
	return to
}

func batchTimeouts(events []event, timeout int64) (fired []event) {
	deadlines := make(map[string]int64)
	for _, e := range sortByTime(events) {
		deadline, isSet := deadlines[e.key]
		if isSet && deadline <= timeOf(e.value) {
			fired = append(fired, event{e.key, newValue(deadline, 1)})
		}
		deadlines[e.key] = timeOf(e.value) + timeout
	}
	for key, deadline := range deadlines {
		fired = append(fired, event{key, newValue(deadline, 1)})
	}
	return fired
}

type timeoutProcessor struct {
	timers  streams.Timers[string]
	timeout int64
	table   *valueTable // may be nil
	read    int         // 0 for Get, and otherwise a kind of scan
	handle  *streams.TimersHandle[string]
}

func (p *timeoutProcessor) Init(c *valueContext) error {
	p.handle = p.timers.Open(c, func(key string, at time.Time) error {
		value := newValue(at.UnixMilli(), 1)
		if p.table != nil {
			row, err := p.readRow(p.table.Open(c), key)
			if err != nil {
				return err
			}
			value = pair(value, row)
		}
		c.Forward(valueRecord{Key: key, Value: value})
		return nil
	})
	return nil
}

func (p *timeoutProcessor) Process(_ *valueContext, r valueRecord) error {
	return p.handle.Set(r.Key, time.UnixMilli(timeOf(r.Value)+p.timeout))
}

func (p *timeoutProcessor) readRow(rows *streams.TableView[string, int64], key string) (int64, error) {
	switch p.read {
	case 1:
		return sumRowsOfKey(rows.Prefix(key), key)
	case 2:
		return sumRowsOfKey(rows.All(streams.Reverse()), key)
	}
	row, _, err := rows.Get(key)
	return row, err
}

func sumRowsOfKey(rows iter.Seq2[streams.KeyValue[string, int64], error], key string) (total int64, _ error) {
	for row, err := range rows {
		if err != nil {
			return 0, err
		}
		if row.Key == key {
			total += row.Value
		}
	}
	return total, nil
}
