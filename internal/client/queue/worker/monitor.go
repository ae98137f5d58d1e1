package worker

import (
	"time"

	"github.com/moldau/moldau/internal/kit/metric"
)

func (w *worker) writeMetrics(out *metric.Writer) {
	w.mu.Lock()
	result := w.mu.result
	w.mu.Unlock()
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
