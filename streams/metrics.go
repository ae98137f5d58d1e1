package streams

import (
	"io"

	"github.com/moldau/moldau/internal/kit/metric"
)

// Metric is one sample of an application metric, in the Prometheus data model.
type Metric struct {
	Name, Help string
	Counter    bool        // a counter if true, otherwise a gauge
	Labels     [][2]string // name and value
	Value      float64
}

// Metrics returns the current metrics of this instance, with samples of the same name adjacent. It
// returns nil unless Run is in progress. docs/develop/streams/operations.md describes each metric.
func (a *App) Metrics() []Metric {
	i := a.instance.Load()
	if i == nil {
		return nil
	}
	all := i.Metrics()
	metrics := make([]Metric, len(all))
	for n, m := range all {
		m.Labels = append(m.Labels, [2]string{"application", a.config.ApplicationID})
		metrics[n] = Metric(m)
	}
	return metrics
}

// WriteMetrics writes the metrics to w in the Prometheus text format:
//
//	http.HandleFunc("/metrics", func(w http.ResponseWriter, _ *http.Request) { _ = app.WriteMetrics(w) })
func (a *App) WriteMetrics(w io.Writer) error {
	out := metric.NewWriter(w)
	for _, m := range a.Metrics() {
		var labels []string
		for _, l := range m.Labels {
			labels = append(labels, l[0], l[1])
		}
		if m.Counter {
			out.FloatCounter(m.Name, m.Help, m.Value, labels...)
		} else {
			out.Gauge(m.Name, m.Help, m.Value, labels...)
		}
	}
	return out.Err()
}
