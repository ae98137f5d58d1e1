package cli

import (
	"github.com/moldau/moldau/internal/console"
	"github.com/moldau/moldau/internal/node/broker"
)

// newConsole is the only reference to the web console. bench/start replaces this file to build a
// binary without it.
func newConsole(o broker.ConsoleOptions) (broker.Console, error) {
	return console.New(console.Options(o))
}
