// Command floor is the baseline for benchmarks: a broker that does only the unavoidable work. It
// reads requests, checks the CRC of each batch, appends the batch with one write, responds, and
// serves fetches with sendfile.
//
// It implements a minimal subset of the Kafka protocol: ApiVersions, Metadata, CreateTopics,
// DeleteTopics, ListOffsets, InitProducerId, Produce and Fetch without sessions. It has no
// recovery, limits, further validation or configuration. Every topic exists implicitly, with one
// partition unless it was created with more. Do not use it to store data.
package main

import (
	"flag"
	"fmt"
	"net"
	"os"
)

const usage = `floor is a minimal Kafka-like server that serves as the baseline in benchmarks.

Usage:
  floor [-listen host:port] -dir directory

Example:
  floor -listen 127.0.0.1:9093 -dir /tmp/floor

Flags:
`

func main() { os.Exit(run(os.Args[1:])) }

// run returns the exit code: 0 on success, 1 on failure and 2 on a usage error.
func run(args []string) int {
	flags := flag.NewFlagSet("floor", flag.ContinueOnError)
	flags.Usage = func() {
		fmt.Fprint(flags.Output(), usage)
		flags.PrintDefaults()
	}
	listen := flags.String("listen", "127.0.0.1:9093", "address to listen on")
	dir := flags.String("dir", "", "directory for the partition files; created if missing")
	switch err := flags.Parse(args); {
	case err == flag.ErrHelp:
		return 0
	case err != nil:
		return 2
	case *dir == "" || flags.NArg() > 0:
		fmt.Fprintln(os.Stderr, "floor: takes flags only, and -dir must be given; see floor --help")
		return 2
	}
	fmt.Fprintln(os.Stderr, "floor:", serve(*listen, *dir))
	return 1
}

// serve returns only with an error.
func serve(address, dir string) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	l, err := net.Listen("tcp", address)
	if err != nil {
		return err
	}
	return newServer(dir, l).accept()
}
