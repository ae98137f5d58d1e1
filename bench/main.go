// Command bench runs one of Moldau's benchmarks. README.md describes how they measure.
package main

import (
	"fmt"
	"io"
	"os"
	"slices"

	"github.com/moldau/moldau/bench/cluster"
	"github.com/moldau/moldau/bench/compare"
	"github.com/moldau/moldau/bench/distance"
	"github.com/moldau/moldau/bench/groups"
	"github.com/moldau/moldau/bench/interfaces"
	"github.com/moldau/moldau/bench/mirror"
	"github.com/moldau/moldau/bench/nexmark"
	"github.com/moldau/moldau/bench/postgres"
	"github.com/moldau/moldau/bench/queues"
	"github.com/moldau/moldau/bench/start"
	"github.com/moldau/moldau/bench/streams"
	"github.com/moldau/moldau/bench/sustained"
	"github.com/moldau/moldau/bench/tier"
	"github.com/moldau/moldau/bench/writes"
)

type benchmark struct {
	name    string
	summary string
	run     func(args []string, stdout, stderr io.Writer) (exitCode int)
}

func benchmarks() []benchmark {
	return []benchmark{
		{
			name:    "compare",
			summary: "throughput, latency, CPU and memory of one node, against Apache Kafka",
			run:     compare.Run,
		},
		{
			name:    "cluster",
			summary: "replication and failover on three nodes, against Apache Kafka",
			run:     cluster.Run,
		},
		{
			name:    "writes",
			summary: "synced writes of several builds and Apache Kafka, with the intervals of their ratios",
			run:     writes.Run,
		},
		{
			name:    "distance",
			summary: "round trips and copy rates of brokers that are apart, against Apache Kafka",
			run:     distance.Run,
		},
		{
			name:    "sustained",
			summary: "latency of minutes of writes at a fixed rate, against Apache Kafka",
			run:     sustained.Run,
		},
		{
			name:    "streams",
			summary: "the streams library, against Kafka Streams",
			run:     streams.Run,
		},
		{
			name:    "nexmark",
			summary: "the Nexmark queries on JSON, against Flink SQL",
			run:     nexmark.Run,
		},
		{
			name:    "groups",
			summary: "rebalances and offset commits, against Apache Kafka",
			run:     groups.Run,
		},
		{
			name:    "queues",
			summary: "a work queue, against Apache Kafka and RabbitMQ",
			run:     queues.Run,
		},
		{
			name:    "jobs",
			summary: "default workers with slow and failing jobs, against RabbitMQ",
			run:     queues.RunJobs,
		},
		{
			name:    "postgres",
			summary: "change data capture from PostgreSQL, against Debezium",
			run:     postgres.Run,
		},
		{
			name:    "mirror",
			summary: "a mirror against MirrorMaker 2",
			run:     mirror.Run,
		},
		{
			name:    "tier",
			summary: "tiered storage on a real S3 server",
			run:     tier.Run,
		},
		{
			name:    "interfaces",
			summary: "the CPU of commands and HTTP routes, against the tools that they replace",
			run:     interfaces.Run,
		},
		{
			name:    "start",
			summary: "startup, recovery and idle memory",
			run:     start.Run,
		},
	}
}

func main() { os.Exit(run(os.Args[1:], os.Stdout, os.Stderr)) }

// run returns the exit code: 0 on success, 1 on failure and 2 on a usage error.
func run(args []string, stdout, stderr io.Writer) int {
	if len(args) == 0 || slices.Contains([]string{"-h", "-help", "--help"}, args[0]) {
		printUsage(stdout)
		return 0
	}
	for _, b := range benchmarks() {
		if b.name == args[0] {
			return b.run(args[1:], stdout, stderr)
		}
	}
	fmt.Fprintf(stderr, "bench: unknown benchmark %q\n\n", args[0])
	printUsage(stderr)
	return 2
}

func printUsage(w io.Writer) {
	fmt.Fprint(w, "Usage:\n  bench BENCHMARK [flags]\n\nBenchmarks:\n")
	for _, b := range benchmarks() {
		fmt.Fprintf(w, "  %-11s %s\n", b.name, b.summary)
	}
	fmt.Fprint(w, "\nExamples:\n  go run ./bench compare -quick\n  go run ./bench cluster --help\n")
}
