package connector

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/metric"
)

// publishIntervalMin keeps a state that flaps from causing a report for each change.
const publishIntervalMin = 200 * time.Millisecond

// inspectionAgeMax is the age of the last inspection at which a connector counts as stalled.
const inspectionAgeMax = 15 * time.Second

const scrapeTimeout = 10 * time.Second

// Report changes the connector's status, which is published to the status topic in the background.
// update runs under a lock. The connector sets the state to running or copying once it has started,
// which clears the last error.
func (r *Runner) Report(update func(*admin.ConnectorStatus)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	s := &r.mu.status
	before := s.State
	update(s)
	if s.State != before && r.mu.onStateChange != nil {
		r.mu.onStateChange()
	}
	if s.State == admin.ConnectorRunning || s.State == admin.ConnectorCopying {
		s.Error, s.Hint = "", ""
	}
}

func (r *Runner) status() admin.ConnectorStatus {
	r.mu.Lock()
	defer r.mu.Unlock()
	s := r.mu.status
	s.Tables = slices.Clone(s.Tables)
	s.Time = time.Now()
	age := s.Time.Sub(s.Inspected)
	if s.State == admin.ConnectorRunning && !s.Inspected.IsZero() && age > inspectionAgeMax {
		s.State = admin.ConnectorStalled
		s.Error = fmt.Sprintf("it has waited for a response for %v, so its lag is unknown", age.Round(time.Second))
		s.Hint = "it replaces a dead connection by itself; if this lasts, look for a lock in the database"
		for i := range s.Tables {
			s.Tables[i].Lag = nil
		}
	}
	return s
}

// StandingBy is the State of a copy that waits for another one to end.
const StandingBy admin.ConnectorState = "standby"

// State returns that of this copy, and whether it does all that is asked of it.
func (r *Runner) State() (state admin.ConnectorState, isWorking bool) {
	s := r.status()
	if r.isMember.Load() && !r.isActive.Load() {
		return StandingBy, true
	}
	return cmp.Or(s.State, admin.ConnectorStarting), s.IsWorking() || s.State == admin.ConnectorFinished
}

func (r *Runner) publishUntilDone(ctx context.Context, client *kgo.Client) {
	for ctx.Err() == nil {
		unchanged, cancel := r.whileStateLasts(ctx)
		r.publish(ctx, client)
		_ = env.Sleep(ctx, env.RealClock{}, publishIntervalMin) // the loop checks ctx
		<-unchanged.Done()
		cancel()
	}
}

// whileStateLasts returns a context that ends at the next change of the state, or when a report is due. It has
// one caller at a time.
func (r *Runner) whileStateLasts(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithTimeout(ctx, admin.ConnectorReportInterval)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.onStateChange = cancel
	return ctx, cancel
}

func (r *Runner) publish(ctx context.Context, client *kgo.Client) {
	sending, cancel := context.WithTimeout(ctx, admin.ConnectorReportInterval)
	defer cancel()
	value, err := json.Marshal(r.status())
	if err == nil {
		report := &kgo.Record{Topic: r.System.StatusTopic(), Key: []byte(r.ID()), Value: value}
		err = client.ProduceSync(sending, report).FirstErr()
	}
	if err != nil && ctx.Err() == nil {
		r.Log.Warn("cannot publish the status", "topic", r.System.StatusTopic(), "error", err.Error())
	}
}

// Labels returns the metric labels that identify the connector, followed by more.
func (r *Runner) Labels(more ...string) []string {
	return append([]string{"kind", string(r.Kind), "connector", r.Name}, more...)
}

func (r *Runner) serveMetrics() (stop func(), err error) {
	url, stop, err := ServeMetrics(r.MetricsAddress, r.WriteMetrics)
	if err == nil {
		r.Log.Info("serving metrics", "url", url)
	}
	return stop, err
}

// ServeMetrics calls write for each request to the URL that it returns, until stop is called.
func ServeMetrics(address string, write func(*metric.Writer)) (url string, stop func(), err error) {
	return ServeMetricsBeside(http.NewServeMux(), address, func(w io.Writer) { write(metric.NewWriter(w)) })
}

// ServeMetricsBeside is ServeMetrics for a port that has other routes too.
func ServeMetricsBeside(
	routes *http.ServeMux, address string, write func(io.Writer),
) (url string, stop func(), err error) {
	listener, err := net.Listen("tcp", address)
	if err != nil {
		return "", nil, fmt.Errorf("serve metrics: %w", err)
	}
	routes.HandleFunc("GET /metrics", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "text/plain; version=0.0.4; charset=utf-8")
		write(w)
	})
	server := &http.Server{Handler: routes, ReadTimeout: scrapeTimeout, WriteTimeout: scrapeTimeout}
	var serving sync.WaitGroup
	serving.Go(func() { _ = server.Serve(listener) }) // it fails when it is closed
	return "http://" + listener.Addr().String() + "/metrics", func() {
		_ = server.Close() // nothing depends on a scrape
		serving.Wait()
	}, nil
}

// WriteMetrics writes those of the connector.
func (r *Runner) WriteMetrics(w *metric.Writer) {
	s := r.status()
	isActive := r.isActive.Load()
	isRunning := isActive && (s.State == admin.ConnectorRunning || s.State == admin.ConnectorCopying)
	prefix := "moldau_" + string(r.System) + "_"
	labels := r.Labels()
	// A copy here is one process of the connector. One is active, and the others stand by.
	w.BoolGauge(prefix+"active", "Whether this copy is the active one.", isActive, labels...)
	w.BoolGauge(prefix+"running", "Whether this copy is active and has no error.", isRunning, labels...)
	w.Counter(prefix+"retries_total", "Restarts of the work after an error.", r.retries.Load(), labels...)
	if !isActive {
		return
	}
	w.IntGauge(prefix+"stopped_tables", "Tables that an error has stopped.", s.StoppedTables(), labels...)
	if r.Kind == admin.ConnectorSource {
		w.IntGauge(prefix+"outdated_tables", "Tables whose old rows a migration has changed without records.",
			s.OutdatedTables(), labels...)
	}
	if s.RetainedWALBytes != nil {
		w.Gauge(prefix+"retained_wal_bytes", "WAL that PostgreSQL keeps for the slot of a source.",
			float64(*s.RetainedWALBytes), labels...)
	}
	if r.Metrics != nil {
		r.Metrics(w)
	}
}
