package pipe

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/kit/metric"
)

// count is what the records of one input topic have led to in this process.
type count struct{ written, rejected int }

func (c count) add(more count) count {
	return count{c.written + more.written, c.rejected + more.rejected}
}

type counts struct {
	mu struct {
		sync.Mutex
		byTopic  map[string]count
		lags     map[string]int64 // of all copies; only the one that reports measures them
		measured time.Time
	}
}

func (c *counts) add(more map[string]count) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for topic, n := range more {
		c.mu.byTopic[topic] = c.mu.byTopic[topic].add(n)
	}
}

func (c *counts) setLags(lags map[string]int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.lags = lags
	c.mu.measured = time.Now()
}

func (c *counts) read() (byTopic map[string]count, lags map[string]int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if time.Since(c.mu.measured) < 2*admin.ConnectorReportInterval {
		lags = c.mu.lags
	}
	return maps.Clone(c.mu.byTopic), lags
}

// Totals returns the records that this copy has written and rejected.
func (p *Pipe) Totals() (written, rejected int) {
	byTopic, _ := p.counts.read()
	for _, n := range byTopic {
		written += n.written
		rejected += n.rejected
	}
	return written, rejected
}

// warn logs a text once, and keeps it in the status.
func (p *Pipe) warn(text string) {
	isNew := false
	p.runner.Report(func(s *admin.ConnectorStatus) {
		isNew = !slices.Contains(s.Warnings, text)
		if isNew {
			s.Warnings = append(slices.Clip(s.Warnings), text)
		}
	})
	if isNew {
		p.runner.Log.Warn(text)
	}
}

// tables returns the status of each input.
func (p *Pipe) tables() (tables []admin.ConnectorTable) {
	byTopic, lags := p.counts.read()
	state := "exactly-once"
	if p.options.Target != nil {
		state = "at-least-once"
	}
	for _, topic := range p.options.Topics {
		t := admin.ConnectorTable{
			Table:       p.options.Destination,
			Topic:       topic,
			State:       state,
			Rows:        int64(byTopic[topic].written),
			DeadLetters: int64(byTopic[topic].rejected),
		}
		if lag, isKnown := lags[topic]; isKnown {
			t.Lag = &lag
		}
		tables = append(tables, t)
	}
	return tables
}

func (p *Pipe) writeMetrics(w *metric.Writer) {
	w.BoolGauge("moldau_pipe_has_range", "Whether the pipe ends by itself, at --until.", p.options.Until != nil,
		p.runner.Labels()...)
	tables := p.tables()
	for _, t := range tables {
		w.Counter("moldau_pipe_records_total", "Records that this copy has written for an input topic.", t.Rows,
			p.runner.Labels("topic", t.Topic)...)
	}
	for _, t := range tables {
		w.Counter("moldau_pipe_rejects_total", "Records that this copy has rejected.", t.DeadLetters,
			p.runner.Labels("topic", t.Topic)...)
	}
	for _, t := range tables {
		if t.Lag != nil {
			w.Gauge("moldau_pipe_lag", "Offsets that the copies have not processed yet. One copy has this metric.",
				float64(*t.Lag), p.runner.Labels("topic", t.Topic)...)
		}
	}
}

// inspector measures the lag with a client of its own, so that it also does while the sessions fail.
type inspector struct {
	pipe   *Pipe
	client *admin.Client // nil until it has connected
}

func (in *inspector) inspect(ctx context.Context) {
	measuring, cancel := context.WithTimeout(ctx, admin.ConnectorReportInterval)
	defer cancel()
	lags, _ := in.measureLags(measuring) // the status shows an unknown lag, and the session has the error
	in.pipe.counts.setLags(lags)
	tables := in.pipe.tables()
	in.pipe.runner.Report(func(s *admin.ConnectorStatus) {
		s.Tables = tables
		s.Rejects = in.pipe.options.Rejects
	})
}

func (in *inspector) measureLags(ctx context.Context) (_ map[string]int64, err error) {
	if in.client == nil {
		if in.client, err = in.pipe.options.Source.Connect(ctx); err != nil {
			return nil, err
		}
	}
	partitions, err := in.client.SelectPartitions(ctx, in.pipe.options.Topics, nil /* selected */)
	if err != nil {
		return nil, err
	}
	progress := admin.Progress{StartsAtOldest: true}
	logs := in.client.ReadLogOffsets(ctx, partitions, func() {
		progress.Next, err = in.pipe.committedOffsets(ctx, in.client)
	})
	if err != nil {
		return nil, err
	}
	in.pipe.checkGrowth(progress.Next, logs.End)
	lags := map[string]int64{}
	for topic, numbers := range partitions {
		if lag := logs.MeasureTopic(progress, topic, numbers); !lag.IsLowerBound {
			lags[topic] = lag.Records
		}
	}
	return lags, nil
}

func (in *inspector) close() {
	if in.client != nil {
		in.client.Kafka.Close()
	}
}
