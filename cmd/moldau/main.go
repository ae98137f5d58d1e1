// Command moldau runs the Moldau broker and provides tools that work with any Kafka-compatible
// cluster.
//
// Each command is built by a constructor such as newTopic, and newRoot assembles the command tree.
// The constructors share one cli value, which holds the standard streams, the environment and the
// global flags, so tests can run a complete command line in process. No library package reads the
// program's arguments or environment.
//
// A command prints its result as text or, with -o json, as JSON. Errors go to standard error, with
// a hint where there is a known remedy. The exit code is 0 on success, 1 on failure and 2 for a
// usage error.
package main

import (
	"context"
	"os"
	"os/signal"
	"syscall"
	"time"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	// Restore the default signal handling one second after the first signal, so that a second
	// signal kills a stuck command. The delay is needed because some senders, such as coreutils
	// timeout, deliver the same signal twice in quick succession.
	context.AfterFunc(ctx, func() { time.AfterFunc(time.Second, stop) })
	code := run(ctx, os.Args[1:], os.Environ(), os.Stdin, os.Stdout, os.Stderr)
	stop()
	os.Exit(code)
}
