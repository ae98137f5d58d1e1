package streams_test

import (
	"fmt"
	"log"
	"strings"
	"time"
	_ "time/tzdata"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/streamtest"
)

// A user's count of failed logins is forgotten an hour after the last one.
func ExampleTimeToLive() {
	b := streams.NewBuilder()
	failures := streams.Source(b, "failed-logins", serde.String, serde.String)
	failures.GroupByKey().Count(streams.TimeToLive(time.Hour), streams.EmitEach()).ToStream().To("counts")

	d := drive(b)
	in := streamtest.Input(d, "failed-logins", serde.String, serde.String)
	for _, minute := range []time.Duration{0, 30, 100} {
		in.SendAt(noon.Add(minute*time.Minute), "ada", "wrong password")
	}
	printRecords(streamtest.Output(d, "counts", serde.String, serde.Int64))
	// Output:
	// ada 1
	// ada 2
	// ada deleted
	// ada 1
}

func ExampleMonths() {
	berlin, err := time.LoadLocation("Europe/Berlin")
	if err != nil {
		log.Fatal(err)
	}
	months := streams.Months(1, streams.Grace(0), streams.InZone(berlin))
	b := streams.NewBuilder()
	orders := streams.Source(b, "orders", serde.String, serde.String)
	streams.CountWindows(orders.GroupByKey(), months).ToStream().To("monthly")

	d := drive(b)
	in := streamtest.Input(d, "orders", serde.String, serde.String)
	in.SendAt(time.Date(2025, time.February, 28, 23, 59, 0, 0, berlin), "ada", "lamp")
	in.SendAt(time.Date(2025, time.March, 1, 0, 0, 0, 0, berlin), "ada", "desk")
	keys := streams.TimeWindowedSerde(serde.String, months)
	for _, r := range streamtest.Output(d, "monthly", keys, serde.Int64).All() {
		fmt.Println(r.Key.Start.In(berlin), r.Key.End.Sub(r.Key.Start), r.Value)
	}
	// Output:
	// 2025-02-01 00:00:00 +0100 CET 672h0m0s 1
	// 2025-03-01 00:00:00 +0100 CET 743h0m0s 1
}

// The count of each hour is emitted at most every ten minutes.
func ExampleEmitEarly() {
	b := streams.NewBuilder()
	views := streams.Source(b, "views", serde.String, serde.String)
	hourly := streams.CountWindows(views.GroupByKey(), streams.Tumbling(time.Hour, streams.Grace(0)))
	soFar := streams.SuppressUntilWindowCloses(hourly, streams.EmitEarly(10*time.Minute))
	streams.MapKeys(soFar.ToStream(), func(page streams.Windowed[string]) string { return page.Key }).To("so-far")

	d := drive(b)
	in := streamtest.Input(d, "views", serde.String, serde.String)
	for _, minute := range []time.Duration{1, 2, 3, 14, 15, 59} {
		in.SendAt(noon.Add(minute*time.Minute), "home", "view")
	}
	d.RunToEnd()
	printRecords(streamtest.Output(d, "so-far", serde.String, serde.Int64))
	// Output:
	// home 3
	// home 5
	// home 6
}

func ExampleTopN() {
	b := streams.NewBuilder().UseJSON()
	points := streams.TableSource(b, "points", serde.String, serde.Int64)
	streams.TopN(points, 2, func(_ string, n int64) (string, int64) { return "all", n }).ToStream().To("leaders")

	d := drive(b)
	in := streamtest.Input(d, "points", serde.String, serde.Int64)
	out := streamtest.Output(d, "leaders", serde.String, serde.JSON[[]streams.KeyValue[string, int64]]())
	in.Send("ada", 9)
	in.Send("cy", 5)
	in.Send("bob", 5)
	printRecords(out)
	in.Send("ada", 1)
	printRecords(out)
	// Output:
	// all [{ada 9} {bob 5}]
	// all [{bob 5} {cy 5}]
}

func ExampleTopNWindows() {
	b := streams.NewBuilder().UseJSON()
	views := streams.Source(b, "views", serde.String, serde.String)
	hourly := streams.CountWindows(views.GroupByKey(), streams.Tumbling(time.Hour, streams.Grace(0)))
	top := streams.TopNWindows(hourly, 2, func(_ string, n int64) (string, int64) { return "pages", n })
	hour := func(w streams.Windowed[string]) string { return w.Start.Format(time.Kitchen) }
	streams.MapKeys(streams.SuppressUntilWindowCloses(top).ToStream(), hour).To("top")

	d := drive(b)
	in := streamtest.Input(d, "views", serde.String, serde.String)
	for page := range strings.FieldsSeq("home cart home help help home") {
		in.Send(page, "view")
	}
	in.SendAt(noon.Add(time.Hour), "cart", "view")
	d.RunToEnd()
	printRecords(streamtest.Output(d, "top", serde.String, serde.JSON[[]streams.KeyValue[string, int64]]()))
	// Output:
	// 12:00PM [{home 3} {help 2}]
	// 1:00PM [{cart 1}]
}

// latestOrder forwards the highest order key of the customer that a record names.
type latestOrder struct{ orders streams.Table[string, string] }

func (o latestOrder) Process(c *streams.ProcessorContext[string, string], r textRecord) error {
	for order, err := range o.orders.Open(c).Prefix(r.Key+"/", streams.Reverse()) {
		if err == nil {
			c.Forward(textRecord{Key: order.Key, Value: order.Value})
		}
		return err
	}
	return nil
}

func ExampleReverse() {
	b := streams.NewBuilder()
	orders := streams.TableSource(b, "orders", serde.String, serde.String)
	supplier := func() streams.Processor[string, string, string, string] { return latestOrder{orders} }
	questions := streams.Source(b, "questions", serde.String, serde.String)
	streams.Process(questions, supplier, streams.WithStores(orders)).To("answers")

	d := drive(b)
	in := streamtest.Input(d, "orders", serde.String, serde.String)
	in.Send("ada/2025-01", "lamp")
	in.Send("ada/2025-02", "desk")
	in.Send("adam/2025-03", "rug")
	d.Advance(time.Minute)
	streamtest.Input(d, "questions", serde.String, serde.String).Send("ada", "latest order?")
	printRecords(streamtest.Output(d, "answers", serde.String, serde.String))
	// Output: ada/2025-02 desk
}
