package streams_test

import (
	"fmt"
	"strings"
	"time"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/streamtest"
)

func ExampleGroupedStream_Reduce() {
	b := streams.NewBuilder()
	bids := streams.Source(b, "bids", serde.String, serde.Int64)
	bids.GroupByKey().Reduce(func(best, bid int64) int64 { return max(best, bid) }).ToStream().To("best-bids")

	d := drive(b)
	in := streamtest.Input(d, "bids", serde.String, serde.Int64)
	for _, bid := range []int64{10, 30, 20} {
		in.Send("vase", bid)
	}
	printRecords(streamtest.Output(d, "best-bids", serde.String, serde.Int64))
	// Output: vase 30
}

func ExampleAggregate() {
	type mean struct{ Sum, Count float64 }
	b := streams.NewBuilder()
	readings := streams.Source(b, "readings", serde.String, serde.Float64).GroupByKey()
	means := streams.Aggregate(readings, func() mean { return mean{} },
		func(_ string, v float64, m mean) mean {
			return mean{m.Sum + v,
				m.Count + 1}
		}).WithValueSerde(serde.JSON[mean]())
	streams.MapTable(means, func(m mean) float64 { return m.Sum / m.Count }).ToStream().To("means")

	d := drive(b)
	in := streamtest.Input(d, "readings", serde.String, serde.Float64)
	in.Send("kitchen", 20)
	in.Send("kitchen", 23)
	printRecords(streamtest.Output(d, "means", serde.String, serde.Float64))
	// Output: kitchen 21.5
}

// By default, a table emits only the latest value of each key at a commit.
func ExampleEmitEach() {
	b := streams.NewBuilder()
	streams.Source(b, "clicks", serde.String,
		serde.String).GroupByKey().Count(streams.EmitEach()).ToStream().To("counts")

	d := drive(b)
	clicks := streamtest.Input(d, "clicks", serde.String, serde.String)
	clicks.Send("ada", "home")
	clicks.Send("ada", "help")
	printRecords(streamtest.Output(d, "counts", serde.String, serde.Int64))
	// Output:
	// ada 1
	// ada 2
}

func ExampleCogroup() {
	b := streams.NewBuilder()
	deposits := streams.Source(b, "deposits", serde.String, serde.Int64).GroupByKey()
	payments := streams.Source(b, "payments", serde.String, serde.Int64).GroupByKey()
	streams.Cogroup(deposits, func(_ string, n, balance int64) int64 { return balance + n }).
		And(streams.Cogroup(payments, func(_ string, n, balance int64) int64 { return balance - n })).
		Aggregate(func() int64 { return 0 }, streams.Named("accounts")).ToStream().To("balances")

	d := drive(b)
	streamtest.Input(d, "deposits", serde.String, serde.Int64).Send("ada", 100)
	streamtest.Input(d, "payments", serde.String, serde.Int64).Send("ada", 30)
	fmt.Println(streamtest.Latest(streamtest.Output(d, "balances", serde.String, serde.Int64)))
	// Output: map[ada:70]
}

// When a row changes, it leaves its old group and joins the new one.
func ExampleGroupTable() {
	b := streams.NewBuilder()
	homes := streams.TableSource(b, "homes", serde.String, serde.String)
	streams.GroupTable(homes,
		func(user, city string) (string, string) { return city, user }).Count().ToStream().To("residents")

	d := drive(b)
	in := streamtest.Input(d, "homes", serde.String, serde.String)
	residents := streamtest.Output(d, "residents", serde.String, serde.Int64)
	in.Send("ada", "London")
	in.Send("bob", "London")
	fmt.Println(streamtest.Latest(residents))
	in.Send("ada", "Prague")
	fmt.Println(streamtest.Latest(residents))
	// Output:
	// map[London:2]
	// map[London:1 Prague:1]
}

// A row that no longer passes the filter is deleted from the result.
func ExampleTable_Filter() {
	b := streams.NewBuilder()
	stock := streams.TableSource(b, "stock", serde.String, serde.Int64)
	stock.Filter(func(_ string, n int64) bool { return n > 0 }).ToStream().To("available")

	d := drive(b)
	in := streamtest.Input(d, "stock", serde.String, serde.Int64)
	in.Send("lamp", 1)
	in.Send("lamp", 0)
	printRecords(streamtest.Output(d, "available", serde.String, serde.Int64))
	// Output:
	// lamp 1
	// lamp deleted
}

func ExampleTable_Suppress() {
	b := streams.NewBuilder()
	streams.TableSource(b, "prices", serde.String, serde.Int64).Suppress(time.Minute).ToStream().To("slow-prices")

	d := drive(b)
	prices := streamtest.Input(d, "prices", serde.String, serde.Int64)
	prices.SendAt(noon, "gold", 10)
	prices.SendAt(noon.Add(30*time.Second), "gold", 11)
	prices.SendAt(noon.Add(2*time.Minute), "tin", 2) // ends the wait for gold
	printRecords(streamtest.Output(d, "slow-prices", serde.String, serde.Int64))
	// Output: gold 11
}

func ExampleCountWindows() {
	b := streams.NewBuilder()
	views := streams.Source(b, "views", serde.String, serde.String).GroupByKey()
	windows := streams.Tumbling(10*time.Minute, streams.Grace(5*time.Minute))
	byWindow(streams.CountWindows(views, windows, streams.EmitFinal())).To("counts")

	d := drive(b)
	in := streamtest.Input(d, "views", serde.String, serde.String)
	// The view at 12:09 is within the grace period. The one at 12:15 closes the first window.
	for _, minute := range []time.Duration{1, 12, 9, 15} {
		in.SendAt(noon.Add(minute*time.Minute), "/home", "ada")
	}
	printRecords(streamtest.Output(d, "counts", serde.String, serde.Int64))
	// Output: /home 12:00-12:10 2
}

func ExampleHopping() {
	b := streams.NewBuilder()
	sales := streams.Source(b, "sales", serde.String, serde.Int64).GroupByKey()
	sum := func(a, b int64) int64 { return a + b }
	byWindow(streams.ReduceWindows(sales, streams.Hopping(time.Hour, 30*time.Minute, streams.Grace(0)),
		sum)).To("totals")

	d := drive(b, streamtest.Partitions(1))
	in := streamtest.Input(d, "sales", serde.String, serde.Int64)
	in.SendAt(noon.Add(10*time.Minute), "lamp", 1)
	in.SendAt(noon.Add(40*time.Minute), "lamp", 2)
	printRecords(streamtest.Output(d, "totals", serde.String, serde.Int64))
	// Output:
	// lamp 11:30-12:30 1
	// lamp 12:00-13:00 3
	// lamp 12:30-13:30 2
}

// Sliding windows find every period of ten minutes with three failed logins.
func ExampleSliding() {
	b := streams.NewBuilder()
	failures := streams.Source(b, "failed-logins", serde.String, serde.String).GroupByKey()
	counts := byWindow(streams.CountWindows(failures, streams.Sliding(10*time.Minute, streams.Grace(0))))
	counts.Filter(func(_ string, n int64) bool { return n >= 3 }).To("alerts")

	d := drive(b)
	in := streamtest.Input(d, "failed-logins", serde.String, serde.String)
	for _, minute := range []time.Duration{8, 11, 14} {
		in.SendAt(noon.Add(minute*time.Minute), "ada", "wrong password")
	}
	printRecords(streamtest.Output(d, "alerts", serde.String, serde.Int64))
	// Output: ada 12:04-12:14 3
}

func ExampleSession() {
	b := streams.NewBuilder()
	clicks := streams.Source(b, "clicks", serde.String, serde.String).GroupByKey()
	join := func(a, b string) string { return strings.Join([]string{a, b}, " > ") }
	visits := streams.ReduceSessions(clicks, streams.Session(30*time.Minute, streams.Grace(0)), join)
	byWindow(streams.SuppressUntilWindowCloses(visits)).To("visits")

	d := drive(b)
	in := streamtest.Input(d, "clicks", serde.String, serde.String)
	in.SendAt(noon, "ada", "home")
	in.SendAt(noon.Add(20*time.Minute), "ada", "cart")
	in.SendAt(noon.Add(2*time.Hour), "ada", "home") // starts the next visit
	printRecords(streamtest.Output(d, "visits", serde.String, serde.String))
	// Output: ada 12:00-12:20 home > cart
}

// With Config.AdvanceWhenIdle, the last window closes although the input has stopped.
func ExampleConfig_advanceWhenIdle() {
	b := streams.NewBuilder()
	views := streams.Source(b, "views", serde.String, serde.String).GroupByKey()
	byWindow(streams.CountWindows(views, streams.Tumbling(10*time.Minute, streams.Grace(0)),
		streams.EmitFinal())).To("counts")

	d := drive(b, streamtest.AdvanceWhenIdle())
	streamtest.Input(d, "views", serde.String, serde.String).Send("/home", "ada")
	for range 15 {
		d.Advance(time.Minute)
	}
	printRecords(streamtest.Output(d, "counts", serde.String, serde.Int64))
	// Output: /home 12:00-12:10 1
}
