// Command flights analyzes the flights that left New York in 2013. It processes its input topics to
// their end and exits, and its results equal those of the SQL queries in expected.sql. README.md
// explains how to load the data and compare the results.
//
//	flights -brokers localhost:9092 -state /var/lib/flights
//
// Start any number of instances, each with its own state directory. They share the work, and any of
// them can be killed and restarted.
package main

import (
	"context"
	"flag"
	"log"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/state/disk"
)

func main() {
	brokers := flag.String("brokers", "localhost:9092", "comma-separated bootstrap brokers")
	dir := flag.String("state", "flights-state", "state directory of this instance")
	disorder := flag.Duration("disorder", 0, "how far an input partition may be out of order, such as 6h")
	flag.Parse()
	if err := run(strings.Split(*brokers, ","), *dir, *disorder); err != nil {
		log.Fatal(err)
	}
}

func run(brokers []string, dir string, disorder time.Duration) error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	topology, err := topology(disorder)
	if err != nil {
		return err
	}
	engine, err := disk.Open(dir, disk.Options{})
	if err != nil {
		return err
	}
	defer engine.Close()
	app, err := streams.New(topology, streams.Config{ApplicationID: "flights", Brokers: brokers, State: engine})
	if err != nil {
		return err
	}
	return app.RunToEnd(ctx)
}
