package serve

import (
	"github.com/moldau/moldau/internal/node/broker"
	"github.com/moldau/moldau/internal/web/console"
)

// newConsole creates the web console for a broker. The console is a Kafka client, and the broker
// must not import its clients, so it gets this function from the command line.
func newConsole(o broker.ConsoleOptions) (broker.Console, error) {
	return console.New(console.Options(o))
}
