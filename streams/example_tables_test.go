package streams_test

import (
	"fmt"
	"log"
	"strings"
	"time"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/streamtest"
)

// buyerOf returns the customer of an order such as "tea for c1".
func buyerOf(_, order string) (string, bool) {
	_, customer, ok := strings.Cut(order, " for ")
	return customer, ok
}

func ExampleJoinForeignKey() {
	b := streams.NewBuilder()
	orders := streams.TableSource(b, "orders", serde.String, serde.String)
	cities := streams.TableSource(b, "cities", serde.String, serde.String)
	streams.JoinForeignKey(orders, cities, buyerOf,
		func(order, city string) string { return order + " to " + city }).ToStream().To("shipments")

	d := drive(b)
	customers := streamtest.Input(d, "cities", serde.String, serde.String)
	out := streamtest.Output(d, "shipments", serde.String, serde.String)
	customers.Send("c1", "Prague")
	streamtest.Input(d, "orders", serde.String, serde.String).Send("o1", "tea for c1")
	printRecords(out)
	customers.Send("c1", "Linz") // updates all orders of c1
	printRecords(out)
	// Output:
	// o1 tea for c1 to Prague
	// o1 tea for c1 to Linz
}

func ExampleLeftJoinForeignKey() {
	b := streams.NewBuilder()
	orders := streams.TableSource(b, "orders", serde.String, serde.String)
	cities := streams.TableSource(b, "cities", serde.String, serde.String)
	streams.LeftJoinForeignKey(orders, cities, buyerOf, func(order string, city streams.Opt[string]) string {
		if name, ok := city.Get(); ok {
			return order + " to " + name
		}
		return order + " without an address"
	}).ToStream().To("shipments")

	d := drive(b)
	out := streamtest.Output(d, "shipments", serde.String, serde.String)
	streamtest.Input(d, "orders", serde.String, serde.String).Send("o1", "tea for c1")
	printRecords(out)
	streamtest.Input(d, "cities", serde.String, serde.String).Send("c1", "Prague")
	printRecords(out)
	// Output:
	// o1 tea for c1 without an address
	// o1 tea for c1 to Prague
}

// A payment that arrives after a change of the rate is converted at the rate of its own time.
func ExampleVersioned() {
	b := streams.NewBuilder()
	rates := streams.TableSource(b, "rates", serde.String, serde.Int64, streams.Versioned(24*time.Hour))
	payments := streams.Source(b, "payments", serde.String, serde.Int64)
	streams.JoinTable(payments, rates, func(amount, rate int64) int64 { return amount * rate }).To("crowns")

	d := drive(b)
	rate := streamtest.Input(d, "rates", serde.String, serde.Int64)
	rate.SendAt(noon, "EUR", 24)
	rate.SendAt(noon.Add(time.Hour), "EUR", 25)
	streamtest.Input(d, "payments", serde.String, serde.Int64).SendAt(noon.Add(time.Minute), "EUR", 10)
	printRecords(streamtest.Output(d, "crowns", serde.String, serde.Int64))
	// Output: EUR 240
}

// The join waits for a rate that arrives after the payment.
func ExampleGrace_joinTable() {
	b := streams.NewBuilder()
	rates := streams.TableSource(b, "rates", serde.String, serde.Int64, streams.Versioned(24*time.Hour))
	payments := streams.Source(b, "payments", serde.String, serde.Int64)
	streams.JoinTable(payments, rates, func(amount, rate int64) int64 { return amount * rate },
		streams.Grace(time.Minute)).To("crowns")

	d := drive(b)
	pay := streamtest.Input(d, "payments", serde.String, serde.Int64)
	pay.SendAt(noon.Add(time.Second), "EUR", 10)
	streamtest.Input(d, "rates", serde.String, serde.Int64).SendAt(noon, "EUR", 24)
	pay.SendAt(noon.Add(2*time.Minute), "EUR", 1) // ends the grace period of the first payment
	printRecords(streamtest.Output(d, "crowns", serde.String, serde.Int64))
	// Output: EUR 240
}

var priceHistory = streams.NewVersionedStore("prices", serde.String, serde.Int64, 48*time.Hour)

// dailyChange forwards the difference between each price and the price 24 hours earlier.
type dailyChange struct {
	prices *streams.VersionedHandle[string, int64]
}

func (d *dailyChange) Init(c *streams.ProcessorContext[string, int64]) error {
	d.prices = priceHistory.Open(c)
	return nil
}

func (d *dailyChange) Process(c *streams.ProcessorContext[string, int64], r streams.Record[string, int64]) error {
	if _, err := d.prices.Put(r.Key, r.Time(), r.Value); err != nil {
		return err
	}
	yesterday, ok, err := d.prices.GetAsOf(r.Key, r.Time().Add(-24*time.Hour))
	if ok {
		r.Value -= yesterday.Value
		c.Forward(r)
	}
	return err
}

func ExampleNewVersionedStore() {
	b := streams.NewBuilder()
	supplier := func() streams.Processor[string, int64, string, int64] { return &dailyChange{} }
	streams.ProcessValues(streams.Source(b, "prices", serde.String, serde.Int64), supplier,
		streams.WithStores(priceHistory)).To("changes")

	d := drive(b)
	prices := streamtest.Input(d, "prices", serde.String, serde.Int64)
	prices.SendAt(noon, "tea", 100)
	prices.SendAt(noon.Add(12*time.Hour), "tea", 90)
	prices.SendAt(noon.Add(30*time.Hour), "tea", 105)
	printRecords(streamtest.Output(d, "changes", serde.String, serde.Int64))
	// Output: tea 5
}

// The table's producers partition it by tenant. The join repartitions the clicks in the same way.
func ExampleTable_WithPartitioner() {
	byTenant := func(user string, partitions int) int { return int(user[0]) % partitions }
	b := streams.NewBuilder()
	streams.Source(b, "signups", serde.String, serde.String).To("users").WithPartitioner(byTenant)
	users := streams.TableSource(b, "users", serde.String, serde.String).WithPartitioner(byTenant)
	clicks := streams.SelectKey(streams.Source(b, "clicks", serde.String, serde.String), func(_, user string) string {
		return user
	})
	streams.JoinTable(clicks, users, func(_, name string) string { return name + " clicked" }).To("activity")

	d := drive(b, streamtest.Partitions(4))
	streamtest.Input(d, "signups", serde.String, serde.String).Send("a/17", "Ada")
	out := streamtest.Output(d, "activity", serde.String, serde.String)
	d.Advance(time.Second)
	streamtest.Input(d, "clicks", serde.String, serde.String).Send("/home", "a/17")
	printRecords(out)
	// Output: a/17 Ada clicked
}

func ExampleSink_WithMulticast() {
	b := streams.NewBuilder()
	commands := streams.Source(b, "commands", serde.String, serde.String)
	commands.To("shards").WithMulticast(func(_ streams.Record[string, string], partitions int) []int {
		all := make([]int, partitions)
		for p := range all {
			all[p] = p
		}
		return all
	})

	d := drive(b, streamtest.Partitions(2))
	streamtest.Input(d, "commands", serde.String, serde.String).Send("cache", "clear")
	printRecords(streamtest.Output(d, "shards", serde.String, serde.String))
	// Output:
	// cache clear
	// cache clear
}

func ExampleGroupedStream_Late() {
	b := streams.NewBuilder()
	byPage := streams.Source(b, "views", serde.String, serde.String).GroupByKey()
	counts := streams.CountWindows(byPage, streams.Tumbling(time.Minute, streams.Grace(0)))
	byPage.Late(counts).To("late-views")

	d := drive(b)
	in := streamtest.Input(d, "views", serde.String, serde.String)
	in.SendAt(noon.Add(5*time.Minute), "/home", "Ada")
	d.Advance(0) // commits, which moves the watermark
	in.SendAt(noon, "/home", "Bob")
	printRecords(streamtest.Output(d, "late-views", serde.String, serde.String))
	// Output: /home Bob
}

// On this day, daylight saving time began in Prague.
func ExampleInZone() {
	prague, err := time.LoadLocation("Europe/Prague")
	if err != nil {
		log.Fatal(err)
	}
	days := streams.Tumbling(24*time.Hour, streams.Grace(0), streams.InZone(prague))
	b := streams.NewBuilder()
	streams.CountWindows(streams.Source(b, "views", serde.String, serde.String).GroupByKey(),
		days).ToStream().To("daily")

	d := drive(b)
	streamtest.Input(d, "views", serde.String, serde.String).SendAt(time.Date(2025, 3, 30, 9, 0, 0, 0, prague),
		"/home", "Ada")
	for _, r := range streamtest.Output(d, "daily", streams.TimeWindowedSerde(serde.String, days), serde.Int64).All() {
		start, end := r.Key.Start, r.Key.End
		fmt.Println(start.In(prague), end.Sub(start))
	}
	// Output: 2025-03-30 00:00:00 +0100 CET 23h0m0s
}

func ExampleOffset() {
	weeks := streams.Tumbling(7*24*time.Hour, streams.Grace(0),
		streams.Offset(4*24*time.Hour)) // 1970 began on a Thursday
	b := streams.NewBuilder()
	streams.CountWindows(streams.Source(b, "views", serde.String, serde.String).GroupByKey(),
		weeks).ToStream().To("weekly")

	d := drive(b)
	streamtest.Input(d, "views", serde.String, serde.String).SendAt(noon, "/home", "Ada")
	for _, r := range streamtest.Output(d, "weekly", streams.TimeWindowedSerde(serde.String, weeks),
		serde.Int64).All() {
		start := r.Key.Start
		fmt.Println(start.UTC().Format("Monday, 2 January"))
	}
	// Output: Monday, 30 December
}

func ExampleStream_DeduplicateByKey() {
	b := streams.NewBuilder()
	streams.Source(b, "alerts", serde.String, serde.String).DeduplicateByKey(time.Hour, streams.Grace(0)).To("pages")

	d := drive(b)
	alerts := streamtest.Input(d, "alerts", serde.String, serde.String)
	alerts.SendAt(noon, "disk", "90% full")
	alerts.SendAt(noon.Add(40*time.Minute), "disk", "92% full")
	alerts.SendAt(noon.Add(80*time.Minute), "disk", "95% full")
	printRecords(streamtest.Output(d, "pages", serde.String, serde.String))
	// Output:
	// disk 90% full
	// disk 95% full
}

func ExampleBuilder_SortInputs() {
	b := streams.NewBuilder().SortInputs(time.Hour)
	tariffs := streams.TableSource(b, "tariffs", serde.String, serde.String)
	calls := streams.Source(b, "calls", serde.String, serde.String)
	bill := func(call, tariff string) string { return call + " at the " + tariff + " rate" }
	streams.JoinTable(calls, tariffs, bill).To("bills")

	d := drive(b)
	tariffsIn := streamtest.Input(d, "tariffs", serde.String, serde.String)
	callsIn := streamtest.Input(d, "calls", serde.String, serde.String)
	callsIn.SendAt(noon.Add(time.Minute), "ada", "local")
	tariffsIn.SendAt(noon, "ada", "day") // it arrives after the call
	tariffsIn.SendAt(noon.Add(8*time.Hour), "ada", "night")
	printRecords(streamtest.Output(d, "bills", serde.String, serde.String))
	// Output:
	// ada local at the day rate
}

func ExampleDeduplicate() {
	b := streams.NewBuilder()
	payments := streams.Source(b, "payments", serde.String, serde.String)
	streams.Deduplicate(payments, func(_, invoice string) string { return invoice }, time.Hour,
		streams.Grace(0)).To("once")

	d := drive(b)
	in := streamtest.Input(d, "payments", serde.String, serde.String)
	in.Send("web", "invoice-1")
	in.Send("app", "invoice-1")
	in.Send("app", "invoice-2")
	printRecords(streamtest.Output(d, "once", serde.String, serde.String))
	// Output:
	// web invoice-1
	// app invoice-2
}

func ExampleTable_WithValueSerde() {
	b := streams.NewBuilder()
	cents := streams.TableSource(b, "cents", serde.String, serde.Int64)
	euros := streams.MapTable(cents,
		func(n int64) float64 { return float64(n) / 100 }).WithValueSerde(serde.JSON[float64]())
	euros.ToStream().To("euros")

	d := drive(b)
	streamtest.Input(d, "cents", serde.String, serde.Int64).Send("lamp", 1950)
	printRecords(streamtest.Output(d, "euros", serde.String, serde.String))
	// Output: lamp 19.5
}

// Without the option, the predicate would drop the tombstone, and the lamp would stay in the table.
func ExamplePassNullValues() {
	b := streams.NewBuilder()
	prices := streams.Source(b, "prices", serde.String, serde.Int64)
	prices.Filter(func(_ string, cents int64) bool { return cents > 0 }, streams.PassNullValues()).To("valid-prices")

	d := drive(b)
	in := streamtest.Input(d, "prices", serde.String, serde.Int64)
	in.Send("lamp", 1950)
	in.Send("desk", -1)
	in.SendRecord(streams.Record[string, int64]{Key: "lamp", NullValue: true})
	printRecords(streamtest.Output(d, "valid-prices", serde.String, serde.Int64))
	// Output:
	// lamp 1950
	// lamp deleted
}
