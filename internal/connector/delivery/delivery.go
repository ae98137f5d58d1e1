// Package delivery runs the worker of `queue work --post` as a connector, which retries after errors and
// reports its status.
package delivery

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/queue"
	"github.com/moldau/moldau/internal/client/queue/worker"
	"github.com/moldau/moldau/internal/connector"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/metric"
)

// Delivery is one copy of a delivery. All copies work.
type Delivery struct {
	runner  *connector.Runner
	options worker.Options
	session atomic.Pointer[session] // the last one; nil before the first

	inspector *kgo.Client // nil until it has connected
}

type session struct {
	topics  []string
	monitor worker.Monitor
}

// New returns a delivery to options.Post, and adds its metrics to the runner.
func New(runner *connector.Runner, options worker.Options) *Delivery {
	options.Stderr = warnings{runner.Log}
	d := &Delivery{runner: runner, options: options}
	runner.Location = options.Post.Address.Host()
	runner.Metrics = func(w *metric.Writer) {
		if s := d.session.Load(); s != nil {
			s.monitor.WriteMetrics(w)
		}
	}
	return d
}

// Run works until ctx ends, or returns an error that needs an operator.
func (d *Delivery) Run(ctx context.Context) error {
	err := d.runner.RunShared(ctx, d.work, d.inspect)
	if d.inspector != nil {
		d.inspector.Close()
	}
	return err
}

func (d *Delivery) work(ctx context.Context) (err error) {
	o := d.options
	if o.Topics, err = d.findTopics(ctx); err != nil {
		return err
	}
	o.Watch = func(m worker.Monitor) (stop func(), err error) {
		d.session.Store(&session{topics: o.Topics, monitor: m})
		watching, cancel := context.WithCancel(ctx)
		var watcher sync.WaitGroup
		watcher.Go(func() { d.watchEndpoint(watching, m) })
		return func() {
			cancel()
			watcher.Wait()
		}, nil
	}
	_, err = worker.Run(ctx, o)
	if errors.Is(err, worker.ErrWrongSettings) {
		return connector.Stopf("check the URL, the method and the credentials", "%v", err)
	}
	return err
}

// watchEndpoint keeps the state up to date until ctx ends.
func (d *Delivery) watchEndpoint(ctx context.Context, m worker.Monitor) {
	pause := func() error { return env.Sleep(ctx, env.RealClock{}, admin.ConnectorReportInterval/2) }
	// Otherwise each restart with the same wrong password would count as running, and reset an alert.
	if d.runner.IsRestart && pause() != nil {
		return
	}
	d.runner.Log.Info("the delivery is running", "to", d.runner.Location)
	for {
		failure := m.EndpointFailure()
		d.runner.Report(func(s *admin.ConnectorStatus) {
			s.State = admin.ConnectorRunning
			if failure != "" {
				s.State, s.Error = admin.ConnectorRetrying, "the endpoint is failing: "+failure
			}
		})
		if pause() != nil {
			return
		}
	}
}

func (d *Delivery) findTopics(ctx context.Context) ([]string, error) {
	client, err := d.runner.Kafka(ctx)
	if err != nil {
		return nil, err
	}
	defer client.Close()
	return queue.TopicsToConsume(ctx, admin.NewClient(client), d.options.Queue, d.options.Topics)
}

func (d *Delivery) inspect(ctx context.Context) {
	s := d.session.Load()
	if s == nil {
		return
	}
	result := s.monitor.Result()
	var tables []admin.ConnectorTable
	for _, topic := range s.topics {
		t := admin.ConnectorTable{Table: d.runner.Location, Topic: topic, State: "at-least-once"}
		t.Lag = d.measureLag(ctx, topic)
		tables = append(tables, t)
	}
	tables[0].Rows = result.Accepted
	tables[0].DeadLetters = result.Rejected + result.Exhausted
	d.runner.Report(func(status *admin.ConnectorStatus) { status.Tables = tables })
}

// measureLag returns nil if it is unknown. The worker logs why.
func (d *Delivery) measureLag(ctx context.Context, topic string) *int64 {
	ctx, cancel := context.WithTimeout(ctx, admin.ConnectorReportInterval)
	defer cancel()
	if d.inspector == nil {
		var err error
		if d.inspector, err = d.runner.Kafka(ctx); err != nil {
			return nil
		}
	}
	lag, err := queue.CountUnfinished(ctx, admin.NewClient(d.inspector), d.options.Queue, topic)
	if err != nil {
		return nil
	}
	return &lag
}

// warnings logs each line that the worker writes.
type warnings struct{ log *slog.Logger }

func (w warnings) Write(line []byte) (int, error) {
	w.log.Warn(strings.TrimSpace(strings.TrimPrefix(string(line), "moldau: ")))
	return len(line), nil
}
