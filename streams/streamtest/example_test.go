package streamtest_test

import (
	"fmt"
	"log"
	"time"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/streamtest"
)

// clickCounter returns a topology that counts the clicks of each user.
func clickCounter() *streams.Topology {
	b := streams.NewBuilder()
	streams.Source(b, "clicks", serde.String,
		serde.String).GroupByKey().Count(streams.Materialized("totals")).ToStream().To("counts")
	topology, err := b.Build()
	if err != nil {
		log.Fatal(err)
	}
	return topology
}

func Example() {
	d := streamtest.New(nil, clickCounter(), streamtest.Partitions(3)) // in a test, pass t
	clicks := streamtest.Input(d, "clicks", serde.String, serde.String)
	clicks.Send("ada", "home")
	clicks.Send("bob", "home")
	clicks.Send("ada", "cart")
	fmt.Println(streamtest.Latest(streamtest.Output(d, "counts", serde.String, serde.Int64)))
	// Output: map[ada:2 bob:1]
}

func ExampleDriver_Crash() {
	d := streamtest.New(nil, clickCounter())
	streamtest.Input(d, "clicks", serde.String, serde.String).Send("ada", "home")
	d.Crash() // the record is processed again, and counts once
	fmt.Println(streamtest.Latest(streamtest.Output(d, "counts", serde.String, serde.Int64)))
	// Output: map[ada:1]
}

func ExampleDriver_Restart() {
	d := streamtest.New(nil, clickCounter())
	clicks := streamtest.Input(d, "clicks", serde.String, serde.String)
	clicks.Send("ada", "home")
	d.Restart() // the store is restored from its changelog
	clicks.Send("ada", "cart")
	fmt.Println(streamtest.Store(d, "totals", serde.String, serde.Int64))
	// Output: map[ada:2]
}

func ExampleDriver_Advance() {
	d := streamtest.New(nil, clickCounter())
	clicks := streamtest.Input(d, "clicks", serde.String, serde.String)
	clicks.Send("ada", "home")
	d.Advance(time.Hour)
	clicks.Send("ada", "cart")
	for _, r := range streamtest.Output(d, "counts", serde.String, serde.Int64).All() {
		fmt.Println(r.Time().UTC().Format(time.TimeOnly), r.Key, r.Value)
	}
	// Output:
	// 00:00:00 ada 1
	// 01:00:00 ada 2
}
