package broker

import (
	"math"

	"github.com/moldau/moldau/internal/store/filecache"
)

// descriptorsForClients returns the number of file descriptors that incoming connections may use.
func (b *Broker) descriptorsForClients() int {
	return descriptorsForConnections(b.env.FilesMax(), b.logs.FileStats())
}

// descriptorsForLogins returns the number of file descriptors for the connections that have not
// logged in. They get what the clients that have logged in leave. If that is little, they borrow a
// sixteenth of the process's limit from the reserve that descriptorsForConnections keeps, so that
// health checks and other nodes still get in.
func (b *Broker) descriptorsForLogins() int {
	return max(b.descriptorsForClients()-b.server.Clients(), b.env.FilesMax()/16)
}

// descriptorsForConnections divides the limit of the process, which is 0 if unknown. An eighth is
// reserved for connections between nodes, outgoing connections and short-lived files. The logs keep
// what they have open, and another eighth to grow into. logs.Limit is the most that they ever keep
// open.
func descriptorsForConnections(processMax int, logs filecache.Stats) int {
	if processMax <= 0 {
		return math.MaxInt
	}
	reserve := processMax / 8
	return processMax - reserve - min(logs.Open+reserve, logs.Limit)
}
