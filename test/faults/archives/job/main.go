// Command job runs the application shop or catalog, with its state on disk, until it has caught up. Then
// it prints how many records it has restored from changelogs.
//
//	job APPLICATION BROKER STATE-DIRECTORY
//
// The archives hold their state, so their topologies must not change.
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
	if err := run(os.Args[1], os.Args[2], os.Args[3]); err != nil {
		log.Fatal(err)
	}
}

func run(application, broker, stateDir string) error {
	build := buildShop
	if application == "catalog" {
		build = buildCatalog
	}
	topology, err := build()
	if err != nil {
		return err
	}
	engine, err := disk.Open(stateDir, disk.Options{})
	if err != nil {
		return err
	}
	defer engine.Close()
	config := streams.Config{ApplicationID: application, Brokers: []string{broker}, State: engine}
	app, err := streams.New(topology, config)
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

// buildShop counts the values of the topic lines in total, in windows and in sessions. It writes the counts
// as text to the topics totals, windows and sessions.
func buildShop() (*streams.Topology, error) {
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

// buildCatalog joins the table products, whose values are keys of the table makers. The topic sold gets each
// sale with its product's maker, and the topic labels each product with its maker's row.
func buildCatalog() (*streams.Topology, error) {
	b := streams.NewBuilder().UseJSON()
	products := streams.TableSource(b, "products", serde.String, serde.String, streams.LoadFirst())
	makers := streams.TableSource(b, "makers", serde.String, serde.String)
	sales := streams.Source(b, "sales", serde.String, serde.String)
	concatenate := func(left, right string) string { return left + "/" + right }
	makerOf := func(_, maker string) (string, bool) { return maker, true }

	streams.JoinTable(sales, products, concatenate).To("sold")
	streams.JoinForeignKey(products, makers, makerOf, concatenate, streams.Materialized("labels")).
		ToStream().To("labels")
	return b.Build()
}
