package status

import (
	"cmp"
	"maps"
	"slices"

	"github.com/moldau/moldau/internal/node/server"
)

// writeClients writes the connection counts by listener and by client software name and version
// (O-22).
func (s *scrape) writeClients(all []server.Clients) {
	count := make(map[string]int)
	for l := range s.src.Server().Budgets() {
		count[l] = 0
	}
	for _, c := range all {
		count[c.Listener] += c.Count
	}
	const prefix = "kafka_server_socket_server_metrics_"
	for _, l := range slices.Sorted(maps.Keys(count)) {
		s.gauge(prefix+"connection_count", "Open client connections", count[l], "listener", l)
	}
	for _, c := range all {
		s.gauge(prefix+"connections_software", "Client connections by reported software name and version", c.Count,
			"clientSoftwareName", cmp.Or(c.Software, "unknown"), "clientSoftwareVersion",
			cmp.Or(c.Version, "unknown"), "listener", c.Listener)
	}
}
