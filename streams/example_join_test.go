package streams_test

import (
	"fmt"
	"time"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/streamtest"
)

func ExampleJoin() {
	b := streams.NewBuilder()
	ads := streams.Source(b, "ads", serde.String, serde.String)
	orders := streams.Source(b, "orders", serde.String, serde.String)
	// An order counts if it follows the ad within an hour.
	streams.Join(ads, orders, streams.Between(0, time.Hour, streams.Grace(0)),
		func(ad, item string) string { return ad + " sold a " + item }).To("conversions")

	d := drive(b)
	streamtest.Input(d, "ads", serde.String, serde.String).SendAt(noon, "ada", "banner")
	in := streamtest.Input(d, "orders", serde.String, serde.String)
	in.SendAt(noon.Add(5*time.Minute), "ada", "lamp")
	in.SendAt(noon.Add(3*time.Hour), "ada", "desk")
	printRecords(streamtest.Output(d, "conversions", serde.String, serde.String))
	// Output: ada banner sold a lamp
}

// A record without a match is emitted when its join window has closed.
func ExampleLeftJoin() {
	b := streams.NewBuilder()
	orders := streams.Source(b, "orders", serde.String, serde.String)
	payments := streams.Source(b, "payments", serde.String, serde.Int64)
	streams.LeftJoin(orders, payments, streams.Within(time.Hour, streams.Grace(0)),
		func(item string, payment streams.Opt[int64]) string {
			if cents, ok := payment.Get(); ok {
				return fmt.Sprint(item, " paid ", cents)
			}
			return item + " unpaid"
		}).To("outcomes")

	d := drive(b)
	in := streamtest.Input(d, "orders", serde.String, serde.String)
	in.SendAt(noon, "o1", "lamp")
	in.SendAt(noon.Add(3*time.Hour), "o2", "desk")
	streamtest.Input(d, "payments", serde.String, serde.Int64).SendAt(noon.Add(3*time.Hour+time.Minute), "o2", 250)
	printRecords(streamtest.Output(d, "outcomes", serde.String, serde.String))
	// Output:
	// o2 desk paid 250
	// o1 lamp unpaid
}

// Each record is joined with the row as it was at the record's time.
func ExampleJoinTable() {
	b := streams.NewBuilder()
	orders := streams.Source(b, "orders", serde.String, serde.Int64)
	prices := streams.TableSource(b, "prices", serde.String, serde.Int64)
	streams.JoinTable(orders, prices, func(quantity, price int64) int64 { return quantity * price }).To("totals")

	d := drive(b)
	price := streamtest.Input(d, "prices", serde.String, serde.Int64)
	order := streamtest.Input(d, "orders", serde.String, serde.Int64)
	price.SendAt(noon, "lamp", 10)
	price.SendAt(noon.Add(time.Hour), "lamp", 12)
	order.SendAt(noon.Add(time.Minute), "lamp", 2)
	order.SendAt(noon.Add(2*time.Hour), "lamp", 2)
	printRecords(streamtest.Output(d, "totals", serde.String, serde.Int64))
	// Output:
	// lamp 20
	// lamp 24
}

func ExampleJoinTables() {
	b := streams.NewBuilder()
	names := streams.TableSource(b, "names", serde.String, serde.String)
	cities := streams.TableSource(b, "cities", serde.String, serde.String)
	streams.JoinTables(names, cities,
		func(name, city string) string { return name + " of " + city }).ToStream().To("users")

	d := drive(b)
	city := streamtest.Input(d, "cities", serde.String, serde.String)
	users := streamtest.Output(d, "users", serde.String, serde.String)
	streamtest.Input(d, "names", serde.String, serde.String).Send("u1", "Ada")
	city.Send("u1", "London")
	fmt.Println(streamtest.Latest(users))
	city.SendRecord(streams.Record[string, string]{Key: "u1", NullValue: true})
	fmt.Println(streamtest.Latest(users))
	// Output:
	// map[u1:Ada of London]
	// map[]
}

func ExampleJoinGlobal() {
	b := streams.NewBuilder()
	visits := streams.Source(b, "visits", serde.String, serde.String)
	countries := streams.GlobalTableSource(b, "countries", serde.String, serde.String)
	streams.JoinGlobal(visits, countries,
		func(_, code string) string { return code },
		func(_, country string) string { return country }).To("visitors")

	d := drive(b)
	streamtest.Input(d, "countries", serde.String, serde.String).Send("cz", "Czechia")
	d.Advance(0) // a global table is not ordered with the stream by time
	streamtest.Input(d, "visits", serde.String, serde.String).Send("ada", "cz")
	printRecords(streamtest.Output(d, "visitors", serde.String, serde.String))
	// Output: ada Czechia
}
