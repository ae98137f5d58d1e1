package streams

import (
	"io"

	"github.com/moldau/moldau/internal/kit/metric"
)

// Metric is a number that an application tells of itself, in the terms of Prometheus.
type Metric struct {
	Name, Help string
	Counter    bool        // it only rises, until the process ends; else it goes up and down
	Labels     [][2]string // name and value
	Value      float64
}

// Metrics are the numbers of this process as they are now, for whatever gathers them; docs/streams/operations.md explains each. Those of one
// name follow one another. There are none but during Run.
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

// WriteMetrics writes the metrics in the text format that Prometheus reads:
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
