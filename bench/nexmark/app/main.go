// Command app runs one Nexmark query with default settings, to the end of its input or until a signal. It
// then prints its peak resident memory and its current anonymous memory, in bytes.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"log/slog"
	"os"
	"os/signal"
	"runtime/pprof"
	"syscall"

	"github.com/moldau/moldau/examples/nexmark"
	"github.com/moldau/moldau/internal/testkit/process"
	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/state/disk"
)

type options struct {
	broker, query, id, stateDir, profile string
	isLive                               bool
}

func main() {
	var o options
	flag.StringVar(&o.broker, "broker", "localhost:9092", "bootstrap server")
	flag.StringVar(&o.query, "query", "q0", "the query")
	flag.StringVar(&o.id, "id", "nexmark", "the application ID, which is also the output topic")
	flag.StringVar(&o.stateDir, "state", "", "directory for the state; memory if empty")
	flag.StringVar(&o.profile, "cpuprofile", "", "file for a CPU profile")
	flag.BoolVar(&o.isLive, "live", false, "run until SIGTERM instead of the end of the input")
	flag.Parse()
	if err := run(o); err != nil {
		log.Fatal(err)
	}
	peak, err := process.Memory(os.Getpid(), process.PeakResident)
	if err != nil {
		log.Fatal(err)
	}
	anonymous, err := process.Memory(os.Getpid(), process.Anonymous)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(peak, anonymous)
}

func run(o options) error {
	slog.SetLogLoggerLevel(slog.LevelWarn)
	query, ok := nexmark.Find(o.query)
	if !ok {
		return fmt.Errorf("unknown query %q", o.query)
	}
	topology, err := query.Build(o.id)
	if err != nil {
		return err
	}
	config := streams.Config{ApplicationID: o.id, Brokers: []string{o.broker}}
	if o.stateDir != "" {
		engine, err := disk.Open(o.stateDir, disk.Options{})
		if err != nil {
			return err
		}
		defer engine.Close()
		config.State = engine
	}
	if o.profile != "" {
		file, err := os.Create(o.profile)
		if err != nil {
			return err
		}
		defer file.Close()
		if err := pprof.StartCPUProfile(file); err != nil {
			return err
		}
		defer pprof.StopCPUProfile()
	}
	app, err := streams.New(topology, config)
	if err != nil {
		return err
	}
	if o.isLive {
		ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
		defer stop()
		return app.Run(ctx)
	}
	return app.RunToEnd(context.Background())
}
