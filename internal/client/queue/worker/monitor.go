package worker

import (
	"time"

	"github.com/moldau/moldau/internal/kit/metric"
)

// Monitor shows what a running worker does. It is safe for concurrent use.
type Monitor struct{ worker *worker }

// Result returns the counts so far.
func (m Monitor) Result() Result {
	m.worker.mu.Lock()
	defer m.worker.mu.Unlock()
	return m.worker.mu.result
}

// EndpointFailure returns why records wait for the endpoint, or "".
func (m Monitor) EndpointFailure() string { return m.worker.health.lastFailure(time.Now()) }

// WriteMetrics writes those of the worker.
func (m Monitor) WriteMetrics(out *metric.Writer) {
	w, result := m.worker, m.Result()
	count := func(outcome string, n int64) {
		out.Counter("moldau_queue_worker_deliveries_total", "Deliveries to this worker, by their outcome.", n,
			"group", w.Queue, "outcome", outcome)
	}
	count("accepted", result.Accepted)
	count("released", result.Released)
	count("rejected", result.Rejected)
	count("postponed", result.Postponed)
	count("exhausted", result.Exhausted)
	count("unconfirmed", result.Unconfirmed)
	if w.Post != nil {
		out.BoolGauge("moldau_queue_worker_endpoint_failing",
			"Whether the endpoint has accepted no record since a failure, or has asked for a pause.",
			w.health.isFailing(time.Now()), "group", w.Queue)
	}
}
