package batchtest

import (
	"fmt"
	"iter"
	"slices"
	"testing"
	"time"

	"github.com/moldau/moldau/streams"
)

// loopApplication combines a loop with other operators, as applications do.
type loopApplication struct {
	build      func(loopInput) *generatedStream
	takesTurns bool // it needs AllowLoops
	isTable    bool // only its final rows are defined
}

func loopApplications() map[string]loopApplication {
	return map[string]loopApplication{
		"shares of the department's total": {build: sharesOfDepartments, isTable: true},
		"transfers with both accounts":     {build: transfersWithAccounts, isTable: true},
		"sent and received totals":         {build: sentAndReceivedTotals, isTable: true},
		"flights per window":               {build: flightsPerWindow},
		"expenses with the share":          {build: expensesWithShares, takesTurns: true},
		"expenses with the department":     {build: expensesWithDepartments},
		"sales with the running total":     {build: salesWithRunningTotals},
		"transfers with the balance":       {build: transfersWithBalances, takesTurns: true},
		"checked payments":                 {build: checkedPayments},
		"unique payments with grace":       {build: uniquePaymentsWithGrace},
		"parallel lookups":                 {build: parallelLookups},
	}
}

func TestLoopApplications(t *testing.T) {
	t.Parallel()
	for name, app := range loopApplications() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			in := newLoopInput(1, 400)
			results := app.build(in)
			if len(results.want) == 0 {
				t.Fatal("the batch answer is empty")
			}
			r, plan := in.start(t, results)
			r.outputs[0].table = app.isTable
			if takesTurns(plan) != app.takesTurns {
				t.Errorf("the plan takes turns: %t, want %t", takesTurns(plan), app.takesTurns)
			}
			if app.takesTurns {
				r.sendAll(false /* isLive */)
			} else {
				r.expectFewCommits(80)
			}
			r.expectLate(0)
			r.runToEndOfInput()
			if err := r.compare(true, r.read); err != nil {
				t.Error(err)
			}
		})
	}
}

func finalRowsOf(t generatedTable) *generatedStream {
	return derive(t.ToStream(), lastByKey(t.updates), "rows")
}

func runningTotals(s *generatedStream, opts ...streams.AggregateOption) generatedTable {
	return generatedTable{Table: s.GroupByKey().Reduce(sum, opts...), updates: batchFold(s.want, sum)}
}

func sharesOfDepartments(in loopInput) *generatedStream {
	salaries := in.table(0)
	return finalRowsOf(in.joinForeignKey(salaries, in.regroup(salaries)))
}

func transfersWithAccounts(in loopInput) *generatedStream {
	accounts := in.table(0)
	withPayer := in.joinForeignKey(in.table(3), accounts)
	return finalRowsOf(in.joinForeignKey(withPayer, accounts))
}

func sentAndReceivedTotals(in loopInput) *generatedStream {
	payments := in.stream(2, 5)
	sent := runningTotals(payments)
	received := runningTotals(in.rekey(payments), in.name())
	return finalRowsOf(generatedTable{
		Table:   streams.JoinTables(sent.Table, received.Table, pair),
		updates: batchJoinTables(sent.updates, received.updates),
	})
}

// flightsPerWindow looks up the origin, the destination and the alternate of each flight.
func flightsPerWindow(in loopInput) *generatedStream {
	const size = 100
	airports := in.table(0)
	flights := in.rekey(lookUp(in.rekey(in.lookUpTwice(airports)), airports, in.name()))
	windows := streams.Tumbling(size*time.Millisecond, streams.Grace(0))
	totals := streams.ReduceWindows(flights.GroupByKey(), windows, sum, streams.EmitFinal())
	var want []event
	for window, total := range batchHopping(flights.want, size, size) {
		want = append(want, event{window.key, total})
	}
	return derive(withoutWindows(totals), want, "windows")
}

func expensesWithShares(in loopInput) *generatedStream {
	salaries := in.table(0)
	return lookUp(in.stream(2, 5), in.foreignKeyHistory(salaries, in.regroup(salaries)))
}

func expensesWithDepartments(in loopInput) *generatedStream {
	salaries := in.table(0)
	expenses := lookUp(in.stream(2, 5), salaries)
	return lookUp(in.rekey(expenses), in.regroup(salaries))
}

// salesWithRunningTotals repartitions both branches, and each total includes the sale itself.
func salesWithRunningTotals(in loopInput) *generatedStream {
	byRegion := in.rekey(in.stream(2, 5))
	return lookUp(byRegion, runningTotals(byRegion))
}

// transfersWithBalances repartitions only the bookings, so a transfer finds the balance before it.
func transfersWithBalances(in loopInput) *generatedStream {
	transfers := in.stream(2, 5)
	bookings := streams.FlatMap(transfers.Stream, func(payer string, v int64) iter.Seq2[string, int64] {
		return func(yield func(string, int64) bool) {
			if yield(payer, v) {
				yield(payeeOf(payer, v), v)
			}
		}
	})
	credits := batchRekey(transfers.want, payeeOf)
	balances := runningTotals(derive(bookings, slices.Concat(transfers.want, credits), "bookings"))
	var want []event
	for _, e := range transfers.want {
		balance := rowAt(balances.updates, e.key, timeOf(e.value)-1)
		want = append(want, event{e.key, pair(e.value, balance)})
	}
	return derive(enrich(transfers.Stream, balances.Table), want, "balances")
}

func checkedPayments(in loopInput) *generatedStream {
	accounts := in.table(0)
	checked := getInProcessor(in.stream(2, 5), accounts)
	return lookUp(in.rekey(checked), accounts)
}

func uniquePaymentsWithGrace(in loopInput) *generatedStream {
	accounts := in.table(0, streams.Versioned(time.Hour))
	lookUpWithGrace := func(s *generatedStream) *generatedStream {
		joined := streams.JoinTable(s.Stream, accounts.Table, pair, streams.Grace(20*time.Millisecond), in.name())
		return derive(joined, batchLookup(s.want, accounts.updates, false /* keepUnmatched */), "joinTable")
	}
	payments := in.stream(2, 5)
	in.input = append(in.input, in.input[len(in.input)-1]) // a duplicate
	idOf := func(_ string, v int64) int64 { return v }
	payments.Stream = streams.Deduplicate(payments.Stream, idOf, time.Hour, streams.Grace(0))
	return lookUpWithGrace(in.rekey(lookUpWithGrace(payments)))
}

// parallelLookups looks up payer and payee in two branches, and joins those by the payment's ID.
func parallelLookups(in loopInput) *generatedStream {
	idOf := func(_ string, v int64) string { return fmt.Sprint(timeOf(v)) }
	byID := func(s *generatedStream) *generatedStream {
		return derive(streams.SelectKey(s.Stream, idOf), batchRekey(s.want, idOf), "byID")
	}
	accounts := in.table(0)
	payments := in.stream(2, 5)
	withPayer := lookUp(payments, accounts)
	withPayee := lookUp(in.rekey(payments), accounts)
	return joinWithin(byID(withPayer), byID(withPayee), 20)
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
