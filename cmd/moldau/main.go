// Command moldau runs the Moldau broker and provides tools that work with any Kafka-compatible
// cluster. The commands are implemented in internal/cli.
package main

import (
	"os"

	"github.com/moldau/moldau/internal/cli"
	"github.com/moldau/moldau/internal/cli/command"
)

// version is set by the linker (-X main.version=1.2.3).
var version string

func main() {
	ctx, stop := command.InterruptContext()
	code := cli.Run(ctx, version, os.Args[1:], os.Environ(), os.Stdin, os.Stdout, os.Stderr)
	stop()
	os.Exit(code)
}
