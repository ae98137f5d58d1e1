package coordinator

import (
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/kit/metric"
)

// WriteStats writes the metrics that all coordinators share, as moldau_<kind>_*. The name of
// the partition count is passed separately because it may be one of Kafka's.
func WriteStats(w *metric.Writer, kind, partitionsMetric, topic string, c rsm.Stats) {
	states := "Partitions of " + topic + " by coordinator state; a failed partition serves no requests, " +
		"see the broker log for the cause"
	w.IntGauge(partitionsMetric, states, c.Active, "state", "active")
	w.IntGauge(partitionsMetric, states, c.Loading, "state", "loading")
	w.IntGauge(partitionsMetric, states, c.Failed, "state", "failed")
	prefix := "moldau_" + kind
	w.IntGauge(prefix+"_loops", "Event loops over which the partitions of "+topic+" are spread", c.Loops)
	w.IntGauge(prefix+"_requests_queued", "Requests queued for the "+kind+" coordinator", c.Waiting)
	w.IntGauge(prefix+"_requests_queued_limit",
		"Maximum number of requests queued for the "+kind+" coordinator", c.WaitingMax)
	w.IntGauge(prefix+"_requests_awaiting_load",
		"Requests that wait for their partition of "+topic+" to be loaded", c.AwaitingLoad)
	w.IntGauge(prefix+"_requests_awaiting_load_limit",
		"Maximum number of requests waiting for a load; further requests get a retriable error", c.AwaitingLoadMax)
	w.IntGauge(prefix+"_responses_uncommitted",
		"Responses waiting for the high watermark, in the partition of "+topic+" with the most", c.Uncommitted)
	w.IntGauge(prefix+"_responses_uncommitted_limit",
		"Maximum number of responses waiting for the high watermark of one partition; further "+
			"requests get a retriable error", c.UncommittedMax)
	w.Gauge(prefix+"_load_seconds_max", "Longest load time of a partition of "+topic+" since startup",
		c.LoadTimeMax.Seconds())
	w.Counter(prefix+"_reloads_total", "Reloads of a partition of "+topic+" after a failure", int64(c.Reloads))
	w.IntGauge(prefix+"_records_unreadable",
		"Records of "+topic+" that could not be decoded since startup; see the broker log for details and the remedy",
		c.Unreadable)
	w.Counter(prefix+"_appends_rejected_total",
		"Appends to "+topic+" rejected because the disk was full; the coordinator stalls and retries them",
		int64(c.Rejected))
}
