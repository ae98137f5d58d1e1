package status

import "github.com/moldau/moldau/internal/core/rsm"

// writeCoordinator writes the figures that every kind of coordinator has, as moldau_<kind>_…, but for that of its partitions, which may have a name of Kafka's.
func (s *scrape) writeCoordinator(kind, partitionsMetric, topic string, c rsm.Stats) {
	states := "Partitions of " + topic + " by the state of their coordinator; nobody is served by one that has failed, and the log says why"
	s.gauge(partitionsMetric, states, c.Active, "state", "active")
	s.gauge(partitionsMetric, states, c.Loading, "state", "loading")
	s.gauge(partitionsMetric, states, c.Failed, "state", "failed")
	prefix := "moldau_" + kind
	s.gauge(prefix+"_loops", "Loops over which the partitions of "+topic+" are spread", c.Loops)
	s.gauge(prefix+"_commands_waiting", "Requests that wait for the "+kind+" coordinator", c.Waiting)
	s.gauge(prefix+"_commands_limit", "Requests that may wait for the "+kind+" coordinator", c.WaitingMax)
	s.gauge(prefix+"_commands_early", "Requests that wait for their partition of "+topic+" to be loaded", c.AwaitingLoad)
	s.gauge(prefix+"_commands_early_limit", "Requests that may wait for a load; more are told to come again", c.AwaitingLoadMax)
	s.gauge(prefix+"_commands_uncommitted", "Answers that wait for the high watermark, in the partition of "+topic+" that has most", c.Uncommitted)
	s.gauge(prefix+"_commands_uncommitted_limit", "Answers that may wait for the high watermark of one partition; more are told to come again", c.UncommittedMax)
	s.Gauge(prefix+"_load_seconds_max", "The longest time that a partition of "+topic+" took to be loaded since the start", c.LoadTimeMax.Seconds())
	s.Counter(prefix+"_reloads_total", "Times that a partition of "+topic+" had to be loaded again after a failure", int64(c.Reloads))
	s.gauge(prefix+"_records_unreadable", "Records of "+topic+" that could not be read since the start: the log says which, and what to do", c.Unreadable)
	s.Counter(prefix+"_appends_refused_total",
		"Appends to "+topic+" that found no room on the disk: they are tried again, and their coordinator stands still meanwhile", int64(c.Rejected))
}
