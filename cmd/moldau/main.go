// Command moldau runs the Moldau broker and provides tools that work with any Kafka-compatible
// cluster. The commands are implemented in internal/cli.
package main

import (
	"context"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/moldau/moldau/internal/cli"
)

// version is set by the linker (-X main.version=1.2.3).
var version string

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	// Restore the default signal handling one second after the first signal, so that a second
	// signal kills a stuck command. The delay is needed because some senders, such as coreutils
	// timeout, deliver the same signal twice in quick succession.
	context.AfterFunc(ctx, func() { time.AfterFunc(time.Second, stop) })
	code := cli.Run(ctx, version, os.Args[1:], os.Environ(), os.Stdin, os.Stdout, os.Stderr)
	stop()
	os.Exit(code)
}
