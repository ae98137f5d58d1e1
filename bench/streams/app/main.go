// Command app is an ordinary application of the streams library. bench/streams compares it with
// App.java, which implements the same topologies in Kafka Streams.
package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/signal"
	"runtime/pprof"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/state/disk"
)

const usage = `app runs one benchmark topology until it receives a signal.

Usage:
  app ADDRESS NAME TOPOLOGY DIRECTORY WORKERS CACHE

NAME is the application ID and the prefix of its topics: NAME.in, NAME.with and NAME.out.
TOPOLOGY is copy, count, windows, table-join, stream-join, foreign-key, pipeline or pipeline-standby.
DIRECTORY holds the state stores, and CACHE is the cache size in bytes.
MOLDAU_PROFILE names a file for a CPU profile.
`

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if len(os.Args) != 7 {
		fmt.Fprint(os.Stderr, usage)
		os.Exit(2)
	}
	if err := run(ctx, os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "app:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, args []string) (err error) {
	address := args[0]
	name := args[1]
	directory := args[3]
	workers, err1 := strconv.Atoi(args[4])
	cache, err2 := strconv.ParseInt(args[5], 10, 64)
	topology, err3 := build(args[2], name)
	if err := errors.Join(err1, err2, err3); err != nil {
		return err
	}
	if to := os.Getenv("MOLDAU_PROFILE"); to != "" {
		f, err := os.Create(to)
		if err != nil {
			return err
		}
		defer func() { _ = f.Close() }()
		if err := pprof.StartCPUProfile(f); err != nil {
			return err
		}
		defer pprof.StopCPUProfile()
	}
	// The state stores are on disk.
	state, err := disk.Open(directory, disk.Options{})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, state.Close()) }()
	config := streams.Config{
		ApplicationID: name,
		Brokers:       []string{address},
		State:         state,
		Workers:       workers,
		CacheBytes:    cache,
		IdleTimeout:   10 * time.Second,
		SimulatedTime: true, // a backlog may reach into the future
		Logger:        slog.New(slog.NewTextHandler(os.Stderr, nil)),
	}
	if args[2] == "pipeline-standby" {
		config.StandbyReplicas = 1
	}
	app, err := streams.New(topology, config)
	if err != nil {
		return err
	}
	return app.Run(ctx)
}

// build returns the named topology. It reads the topic NAME.in, and joins it with NAME.with if it
// has a join. It writes NAME.out.
func build(topology, name string) (*streams.Topology, error) {
	b := streams.NewBuilder()
	in := name + ".in"
	with := name + ".with"
	out := name + ".out"
	switch topology {
	case "copy":
		streams.Source(b, in, serde.String, serde.String).To(out)
	case "count":
		words(b, in).Count(streams.Materialized("counts")).ToStream().To(out)
	case "windows":
		streams.CountWindows(words(b, in), streams.Tumbling(time.Minute, streams.Grace(time.Hour)),
			streams.Materialized("counts")).ToStream().To(out)
	case "table-join":
		users := streams.TableSource(b, with, serde.String, serde.String, streams.Materialized("users"))
		views := streams.Source(b, in, serde.String, serde.String)
		streams.JoinTable(views, users, func(view, user string) string { return view + " " + user }).To(out)
	case "stream-join":
		orders := streams.Source(b, in, serde.String, serde.String)
		payments := streams.Source(b, with, serde.String, serde.String)
		window := streams.Within(5*time.Second, streams.Grace(0))
		both := streams.Join(orders, payments, window, func(order, payment string) string {
			return order + " " + payment
		})
		both.To(out)
	case "foreign-key":
		orders := streams.TableSource(b, in, serde.String, serde.String, streams.Materialized("orders"))
		customers := streams.TableSource(b, with, serde.String, serde.String, streams.Materialized("customers"))
		customerOf := func(_, order string) (string, bool) { return order[:strings.IndexByte(order, ' ')], true }
		streams.JoinForeignKey(orders, customers, customerOf, func(order, customer string) string {
			return order + " " + customer
		},
			streams.Named("join")).ToStream().To(out)
	case "pipeline", "pipeline-standby":
		pipeline(b, in, with, out)
	default:
		return nil, fmt.Errorf("unknown topology %q", topology)
	}
	return b.Build()
}

// words splits the lines of topic into words and groups them by word.
func words(b *streams.Builder, topic string) streams.GroupedStream[string, string] {
	all := streams.FlatMapValues(streams.Source(b, topic, serde.String, serde.String), strings.FieldsSeq)
	return streams.GroupBy(all, func(_, word string) string { return word })
}

// pipeline passes each record through three repartition topics and looks up its key in a table.
func pipeline(b *streams.Builder, in, with, out string) {
	records := streams.Source(b, in, serde.String, serde.String)
	for _, name := range []string{"first", "second", "third"} {
		records = streams.SelectKey(records, nextKey).Repartition(streams.Named(name))
	}
	rows := streams.TableSource(b, with, serde.String, serde.String, streams.Materialized("rows"))
	streams.JoinTable(records, rows, func(value, _ string) string { return value }).To(out)
}

// nextKey maps each of the keys from 0 to 999 to another one.
func nextKey(key, _ string) string {
	n, _ := strconv.Atoi(key) // the benchmark writes only numbers
	return strconv.Itoa((7*n + 1) % 1000)
}
