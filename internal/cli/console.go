package cli

import (
	"github.com/moldau/moldau/internal/console"
	"github.com/moldau/moldau/internal/node/broker"
)

// newConsole creates the web console for a broker, which must not import its clients.
func newConsole(o broker.ConsoleOptions) (broker.Console, error) {
	return console.New(console.Options(o))
}
