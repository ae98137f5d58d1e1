// Command job counts the values of the topic lines in total, in windows and in sessions, with its state
// on disk. It writes the counts as text to the topics totals, windows and sessions, until it has caught up.
// Then it prints how many records it has restored from changelogs.
//
//	job BROKER STATE-DIRECTORY
//
// The archives hold its state, so its topology must not change.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/state/disk"
)

// century keeps the windows and sessions of the archives open, and their changelogs from expiring.
const century = 100 * 365 * 24 * time.Hour

func main() {
	if err := run(os.Args[1], os.Args[2]); err != nil {
		log.Fatal(err)
	}
}

func run(broker, stateDir string) error {
	topology, err := build()
	if err != nil {
		return err
	}
	engine, err := disk.Open(stateDir, disk.Options{})
	if err != nil {
		return err
	}
	defer engine.Close()
	app, err := streams.New(topology, streams.Config{ApplicationID: "shop", Brokers: []string{broker}, State: engine})
	if err != nil {
		return err
	}
	if err := app.CatchUp(context.Background()); err != nil {
		return err
	}
	for _, m := range app.Metrics() {
		if strings.HasSuffix(m.Name, "restored_records_total") {
			fmt.Println(m.Value)
		}
	}
	return nil
}

func build() (*streams.Topology, error) {
	b := streams.NewBuilder().UseJSON()
	lines := streams.Source(b, "lines", serde.String, serde.String)
	words := streams.GroupBy(lines, func(_, word string) string { return word })
	text := func(word string, n int64) (string, string) { return word, strconv.FormatInt(n, 10) }
	windowText := func(w streams.Windowed[string], n int64) (string, string) { return text(w.Key, n) }

	totals := words.Count(streams.Materialized("totals"))
	streams.Map(totals.ToStream(), text).To("totals")
	windows := streams.CountWindows(words, streams.Tumbling(century, streams.Grace(0)), streams.Materialized("windows"))
	streams.Map(windows.ToStream(), windowText).To("windows")
	sessions := streams.CountSessions(words, streams.Session(century, streams.Grace(0)),
		streams.Materialized("sessions"))
	streams.Map(sessions.ToStream(), windowText).To("sessions")
	return b.Build()
}
