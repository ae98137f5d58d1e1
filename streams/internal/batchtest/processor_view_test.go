package batchtest

import (
	"slices"
	"testing"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

// loopsThroughProcessors has processors that read a table for records which derive from it.
func loopsThroughProcessors() map[string]func(loopInput) *generatedStream {
	return map[string]func(loopInput) *generatedStream{
		"processor reads the payee": func(in loopInput) *generatedStream {
			t := in.table(0)
			return getInProcessor(in.paymentsByPayee(t), t)
		},
		"processors read payer and payee": func(in loopInput) *generatedStream {
			t := in.table(0)
			payments := getInProcessor(in.stream(2, 4, 6), t)
			return getInProcessor(in.repartitionByNewKey(payments), in.table(1), t)
		},
		"processor scans expiring rows": func(in loopInput) *generatedStream {
			t := in.expiringTable(0, 0)
			return scanInProcessor(in.paymentsByPayee(t), t)
		},
		"processor scans a table joined with its groups": func(in loopInput) *generatedStream {
			return scanInProcessor(in.stream(2, 5), in.joinWithGroups(in.table(0)), streams.Reverse())
		},
	}
}

// paymentsByPayee returns records that have looked up t, and have then been repartitioned.
func (in loopInput) paymentsByPayee(t generatedTable) *generatedStream {
	return in.repartitionByNewKey(lookUp(in.stream(2, 4, 6), t))
}

// getInProcessor pairs each record with the row of its key in each of the tables.
func getInProcessor(s *generatedStream, tables ...generatedTable) *generatedStream {
	want := s.want
	var opts []streams.ProcessOption
	for _, t := range tables {
		want = batchLookup(want, t.updates, true /* keepUnmatched */)
		opts = append(opts, streams.WithStores(t.Table))
	}
	get := func(c *valueContext, r valueRecord) error {
		for _, t := range tables {
			row, _, err := t.Open(c).Get(r.Key)
			if err != nil {
				return err
			}
			r.Value = pair(r.Value, row)
		}
		c.Forward(r)
		return nil
	}
	return derive(processWith(s.Stream, get, opts...), want, "get", s)
}

// scanInProcessor pairs each record with the first two rows of its task in a range of keys.
func scanInProcessor(s *generatedStream, t generatedTable, opts ...streams.ScanOption) *generatedStream {
	const limit = 2
	scan := func(c *valueContext, r valueRecord) error {
		count := 0
		for row, err := range t.Open(c).Range("b", "k", opts...) {
			if err != nil {
				return err
			}
			if count == limit {
				break
			}
			r.Value = pair(r.Value, row.Value)
			count++
		}
		c.Forward(r)
		return nil
	}
	keys := []string{"b", "c", "d", "e", "f", "g", "h", "i", "j"}
	if slices.Contains(opts, streams.Reverse()) {
		slices.Reverse(keys)
	}
	partitionOf := func(key string) int32 { return taskrunner.PartitionOf([]byte(key), generatedPartitions) }
	var want []event
	for _, e := range s.want {
		count := 0
		for _, key := range keys {
			row := rowAt(t.updates, key, timeOf(e.value))
			if row != 0 && count < limit && partitionOf(key) == partitionOf(e.key) {
				e.value = pair(e.value, row)
				count++
			}
		}
		want = append(want, e)
	}
	return derive(processWith(s.Stream, scan, streams.WithStores(t.Table)), want, "scan", s)
}

func TestScanOfAViewIsLateOnlyIfOutOfOrder(t *testing.T) {
	t.Parallel()
	in := newLoopInput(1, 0)
	table := in.table(0)
	payments := &generatedStream{Stream: enrich(in.stream().Stream, table.Table).Repartition()}
	r, _ := in.start(t, scanInProcessor(payments, table))
	r.sendAt("in0", "b", 1000)
	r.sendAt("in1", "b", 2000)
	r.sendAt("in0", "b", 3000)
	r.settle()
	r.expectLate(0)
	r.sendAt("in1", "b", 2500)
	r.settle()
	r.expectLate(2) // in the join and in the processor
}

// The first processor runs ahead of the second one, and its timers must keep up with its records.
func TestProcessorAheadOfAViewHasItsOwnClock(t *testing.T) {
	t.Parallel()
	in := newLoopInput(1, 0)
	accounts := streams.WithStores(in.table(0).Table)
	payments := processWith(in.stream().Stream, forwardValue, accounts, streams.Named("payer"))
	processWith(byPayee(payments), forwardValue, accounts)
	sub := build(t, in.b).Plan().Subs[0]
	clock := sub.Operators[sub.ProcessorClocks["payer"]]
	if sources := len(clock.Watermark.Sources); sources != 1 {
		t.Errorf("the clock waits for %d sources, want only the payments", sources)
	}
}

// A table that ran ahead of these lookups could have more replaced rows than it keeps.
func TestProcessorWithTimersKeepsItsTableInOrder(t *testing.T) {
	t.Parallel()
	in := newLoopInput(1, 0)
	table := in.table(0)
	timers := streams.NewTimers("deadlines", serde.String)
	processWith(in.paymentsByPayee(table).Stream, forwardValue, streams.WithStores(table.Table, timers))
	if !takesTurns(build(t, in.b).Plan()) {
		t.Error("the table runs ahead of the timers")
	}
}

// A scan through a view consists of one scan of the table for each gap between the pending keys.
func TestScanOfAViewCountsAnUpdateInEachGap(t *testing.T) {
	t.Parallel()
	for _, key := range []string{"b1", "b3", "b5"} {
		r := newTextRun(t, 1)
		b := streams.NewBuilder()
		table := generatedTable{Table: streams.TableSource(b, "in", serde.String, serde.Int64)}
		payments := enrich(streams.Source(b, "other", serde.String, serde.Int64), table.Table)
		payments = payments.Filter(func(payer string, _ int64) bool { return payer == "a" })
		scanInProcessor(&generatedStream{Stream: payments.Repartition()}, table)
		r.start(1, build(t, b).Plan(), textConfig())
		r.sendBatches("other", 2, rowOf("a", 51), rowOf("z", 71)) // the second one lets the table run ahead
		r.sendBatches("in", 2, rowOf("b2", 60), rowOf("b4", 60))
		r.settle()
		r.expectLate(0)
		r.sendEach("in", rowOf(key, 40))
		r.expectLate(1)
	}
}

// A new view shows all updates that the table had before.
func TestLookupBehindANewViewIsLate(t *testing.T) {
	t.Parallel()
	for name, read := range map[string]func(*generatedStream, generatedTable){
		"join": func(s *generatedStream, rows generatedTable) { lookUp(s, rows) },
		"get":  func(s *generatedStream, rows generatedTable) { getInProcessor(s, rows) },
		"scan": func(s *generatedStream, rows generatedTable) { scanInProcessor(s, rows) },
	} {
		t.Run(name, func(t *testing.T) {
			paymentsToB := func(in loopInput) (*generatedStream, generatedTable) {
				table := in.table(0)
				s := enrich(in.stream().Stream, table.Table)
				s = streams.SelectKey(s, func(string, int64) string { return "b" })
				return &generatedStream{Stream: s.Repartition()}, table
			}
			in := newLoopInput(1, 0)
			payments, _ := paymentsToB(in)
			r, _ := in.start(t, payments)
			r.sendAt("in0", "b", 1000, 3000)
			r.settle()

			next := newLoopInput(1, 0)
			read(paymentsToB(next))
			r.deploy(next.b)
			r.sendAt("in1", "a", 2000)
			r.settle()
			r.expectLate(1)
		})
	}
}

func TestViewAvoidsTheNamesOfTheApplication(t *testing.T) {
	t.Parallel()
	in := newLoopInput(1, 0)
	table := in.table(0)
	own := streams.NewKeyValueStore("payments-pending", serde.String, serde.Int64)
	stores := streams.WithStores(table.Table, own)
	processWith(in.paymentsByPayee(table).Stream, forwardValue, stores, streams.Named("payments"))
	if takesTurns(build(t, in.b).Plan()) {
		t.Error("the plan takes turns")
	}
}
