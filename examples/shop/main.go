// Command shop does what a web shop wants of its streams. Each topology is a file of its own: views, products, visits, top, fraud and orders.
//
//	shop -brokers localhost:9092 -state /var/lib/shop-views views
//
// Each is an application, started as often as it takes, with a directory for each process.
package main

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"log"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/moldau/moldau/examples/pageviews"
	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/state/disk"
)

var topologies = map[string]func(*streams.Builder){"views": views, "products": products, "visits": visits, "top": top, "fraud": fraud, "orders": orders}

// accessLog are the lines that the web servers write. Their time is the one that they tell, not that of their arrival.
func accessLog(b *streams.Builder) streams.Stream[string, pageviews.Line] {
	return streams.Source(b, "access-log", serde.String, serde.Text[pageviews.Line](),
		streams.TimestampExtractor(func(_ string, l pageviews.Line) time.Time { return l.Time }))
}

func main() {
	brokers := flag.String("brokers", "localhost:9092", "some of the cluster's, with commas between")
	dir := flag.String("state", "", "a directory of this process's own; shop-NAME without it")
	flag.Parse()
	if err := run(flag.Arg(0), strings.Split(*brokers, ","), cmp.Or(*dir, "shop-"+flag.Arg(0))); err != nil {
		log.Fatal(err)
	}
}

func run(name string, brokers []string, dir string) error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	build, ok := topologies[name]
	if !ok {
		return fmt.Errorf("there is no topology %q: say views, products, visits, top, fraud or orders", name)
	}
	b := streams.NewBuilder().UseJSON()
	build(b)
	topology, err := b.Build()
	if err != nil {
		return err
	}
	engine, err := disk.Open(dir, disk.Options{})
	if err != nil {
		return err
	}
	defer engine.Close()
	app, err := streams.New(topology, streams.Config{ApplicationID: "shop-" + name, Brokers: brokers, State: engine})
	if err != nil {
		return err
	}
	return app.Run(ctx)
}
