package run

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"sync/atomic"

	"github.com/moldau/moldau"
)

// Metric is a number that an instance tells, as Prometheus has them. Those of one name follow one another.
type Metric struct {
	Name, Help string
	Counter    bool        // it only rises
	Labels     [][2]string // name and value
	Value      float64
}

// metrics gathers the lines of a scrape.
type metrics []Metric

func (m *metrics) add(name, help string, counter bool, value float64, labels ...string) {
	sample := Metric{Name: "moldau_streams_" + name, Help: help, Counter: counter, Value: value}
	for i := 0; i+1 < len(labels); i += 2 {
		sample.Labels = append(sample.Labels, [2]string{labels[i], labels[i+1]})
	}
	*m = append(*m, sample)
}

func (m *metrics) counter(name, help string, value *atomic.Int64, labels ...string) {
	m.add(name, help, true, float64(value.Load()), labels...)
}

func (m *metrics) gauge(name, help string, value float64, labels ...string) {
	m.add(name, help, false, value, labels...)
}

// Metrics are the numbers as they are now.
func (i *Instance) Metrics() []Metric {
	var all metrics
	i.stats.collect(&all)
	i.fetcher.collect(&all)
	if sized, ok := i.config.Engine.(interface{ Size() int64 }); ok {
		all.gauge("state_bytes", "What the engine of the stores takes, in memory or on the disk.", float64(sized.Size()))
	}
	return all
}

func (m *stats) collect(all *metrics) {
	all.add("commits_total", "Commits that changed something.", true, float64(m.commits.Count()))
	all.add("commit_seconds_total", "Time that workers spent in commits.", true, m.commits.Sum().Seconds())
	for _, q := range []float64{0.5, 0.99, 1} {
		all.gauge("commit_seconds", "How long commits take, since the start.", m.commits.Quantile(q).Seconds(), "quantile", strconv.FormatFloat(q, 'g', -1, 64))
	}
	all.counter("reverts_total", "Times that a worker went back to its last commit.", &m.rollbacks)
	all.counter("rebalances_total", "Generations of the group that this process has joined.", &m.rebalances)
	all.counter("restored_records_total", "Records that were read from changelogs.", &m.restored)

	m.mu.Lock()
	defer m.mu.Unlock()
	for _, p := range sortedPartitions(m.mu.restores) {
		if left := m.mu.restores[p].Load(); left > 0 {
			all.gauge("restore_remaining_records", "Records of a changelog that a task waits for.", float64(left), "topic", p.Topic, "partition", strconv.Itoa(int(p.Partition)))
		}
	}
	ids := slices.SortedFunc(maps.Keys(m.mu.processed), func(a, b TaskID) int { return cmp.Or(a.Sub-b.Sub, int(a.Partition-b.Partition)) })
	for _, id := range ids {
		all.counter("records_total", "Records that a task has processed.", m.mu.processed[id], "task", id.String())
	}
	for _, topic := range slices.Sorted(maps.Keys(m.mu.written)) {
		all.counter("written_records_total", "Records that were written to a topic, changelogs included.", m.mu.written[topic], "topic", topic)
	}
	const dropped = "Records that an operator has left out, as its rules say."
	for _, operator := range slices.Sorted(maps.Keys(m.mu.drops)) {
		l := m.mu.drops[operator]
		all.counter("dropped_records_total", dropped, &l.late, "operator", operator, "reason", "late")
		all.counter("dropped_records_total", dropped, &l.NullKey, "operator", operator, "reason", "null key")
		all.counter("dropped_records_total", dropped, &l.NullValue, "operator", operator, "reason", "null value")
		all.counter("dropped_records_total", dropped, &l.noRow, "operator", operator, "reason", "no row")
		all.counter("dropped_records_total", dropped, &l.Failed, "operator", operator, "reason", "failed")
	}
}

// collect tells how far the tasks are in what they read.
func (r *Fetcher) collect(all *metrics) {
	r.mu.Lock()
	queues := slices.Clone(r.mu.queues)
	r.mu.Unlock()
	slices.SortFunc(queues, func(a, b *queue) int { return comparePartitions(a.TopicPartition, b.TopicPartition) })
	tasks := make(map[TaskID]bool)
	for _, q := range queues {
		tasks[q.task] = true
		q.mu.Lock()
		end := q.mu.end
		q.mu.Unlock()
		lag := max(0, int64(end)-q.committed.Load())
		all.gauge("lag_records", "Records that a task has still to read, or to commit.", float64(lag),
			"topic", q.Topic, "partition", strconv.Itoa(int(q.Partition)), "task", q.task.String())
	}
	for _, q := range queues {
		if at := q.time.Load(); at >= 0 {
			all.gauge("input_time_seconds", "The highest time that was committed of a partition, since 1970.", float64(at)/1000,
				"topic", q.Topic, "partition", strconv.Itoa(int(q.Partition)), "task", q.task.String())
		}
	}
	all.gauge("tasks", "Tasks that this process works on.", float64(len(tasks)))
}

func sortedPartitions[V any](m map[moldau.TopicPartition]V) []moldau.TopicPartition {
	return slices.SortedFunc(maps.Keys(m), comparePartitions)
}

func comparePartitions(a, b moldau.TopicPartition) int {
	return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
}
