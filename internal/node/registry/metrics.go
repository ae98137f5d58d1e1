package registry

import (
	"fmt"

	"github.com/moldau/moldau/internal/kit/metric"
)

// WriteMetrics writes the size of the registry and the counters of its requests.
func (s *Server) WriteMetrics(w *metric.Writer) {
	state := s.opt.Store.Local().Registry()
	w.IntGauge("moldau_registry_schemas", "Schemas in the schema registry", state.SchemaCount())
	w.IntGauge("moldau_registry_versions", "Versions of all subjects, including soft-deleted ones",
		state.VersionCount())
	w.Gauge("moldau_registry_bytes", "Estimated memory of the schema registry", float64(state.Bytes()))
	w.Gauge("moldau_registry_bytes_limit", "Size beyond which the schema registry accepts no new schemas",
		float64(s.opt.BytesMax))
	w.Gauge("moldau_registry_request_bytes", "Memory of the large requests that the schema registry is serving",
		float64(s.bodyBytes.Load()))
	w.Gauge("moldau_registry_request_bytes_limit", "Memory of large requests beyond which further ones get 503",
		allBodiesBytesMax)
	for _, class := range []int{2, 4, 5} { // the first digit of the status
		w.Counter("moldau_registry_responses_total", "Responses of the schema registry, by class of HTTP status",
			s.responses[class].Load(), "status", fmt.Sprint(class, "xx"))
	}
	w.Counter("moldau_registry_checks_repeated_total",
		"Compatibility checks that were repeated because another node changed the subject", s.staleChecks.Load())
}

// Warnings reports a registry that is more than 90% full.
func (s *Server) Warnings() []string {
	size := s.opt.Store.Local().Registry().Bytes()
	if size <= s.opt.BytesMax-s.opt.BytesMax/10 {
		return nil
	}
	return []string{fmt.Sprintf("the schema registry has %d of %d bytes, and then accepts no new schemas; "+
		"delete some permanently, or raise moldau.schema.registry.max.bytes", size, s.opt.BytesMax)}
}
