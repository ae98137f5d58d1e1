// Command wordcount continuously counts the words in a topic, with exactly-once semantics.
//
//	wordcount -brokers localhost:9092 -from lines -to word-counts -state /var/lib/wordcount
//
// Several instances share the work. Each needs its own state directory.
package main

import (
	"context"
	"flag"
	"log"
	"os/signal"
	"strings"
	"syscall"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/state/disk"
)

// topology reads lines and writes the updated count of each word.
func topology(from, to string) (*streams.Topology, error) {
	b := streams.NewBuilder()
	lines := streams.Source(b, from, serde.String, serde.String)
	words := streams.FlatMapValues(lines, strings.FieldsSeq)
	counts := streams.GroupBy(words, func(_, word string) string { return word }).Count(streams.Materialized("counts"))
	counts.ToStream().To(to)
	return b.Build()
}

func main() {
	brokers := flag.String("brokers", "localhost:9092", "comma-separated bootstrap brokers")
	from := flag.String("from", "lines", "input topic with lines of text")
	to := flag.String("to", "word-counts", "output topic for the counts (big-endian int64)")
	dir := flag.String("state", "wordcount-state", "state directory of this instance")
	flag.Parse()
	if err := run(strings.Split(*brokers, ","), *from, *to, *dir); err != nil {
		log.Fatal(err)
	}
}

func run(brokers []string, from, to, dir string) error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	t, err := topology(from, to)
	if err != nil {
		return err
	}
	engine, err := disk.Open(dir, disk.Options{})
	if err != nil {
		return err
	}
	defer engine.Close()
	app, err := streams.New(t, streams.Config{ApplicationID: "wordcount", Brokers: brokers, State: engine})
	if err != nil {
		return err
	}
	return app.Run(ctx)
}
