// Package connector runs the processes that copy data between topics and another system. It chooses
// the active copy, retries after errors, and publishes the status and the metrics.
package connector

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/metric"
)

const backoffMin, backoffMax = 100 * time.Millisecond, 5 * time.Second

// Runner runs one copy (process) of a connector. A consumer group makes one copy the active one for
// a period, its term, while the others stand by. Set the exported fields before calling a method.
type Runner struct {
	System      admin.ConnectorSystem
	Kind        admin.ConnectorKind
	Name        string
	Location    string // of the database or warehouse, without secrets
	Expressions Expressions
	Outputs     []string // see admin.ConnectorStatus
	// IsPermanent reports whether an error ends the connector. See the function of this name.
	IsPermanent func(error) bool
	// Kafka returns a new client with the user's connection settings and the given options.
	Kafka func(context.Context, ...kgo.Opt) (*kgo.Client, error)
	Log   *slog.Logger

	// IsRestart says that an error has stopped the connector's last run in this process.
	IsRestart bool

	MetricsAddress string               // host:port, or "" to serve no metrics
	Metrics        func(*metric.Writer) // writes the connector's own metrics; may be nil

	isMember atomic.Bool
	isActive atomic.Bool
	retries  atomic.Int64
	mu       struct {
		sync.Mutex
		status        admin.ConnectorStatus
		onStateChange func() // may be nil
	}
}

// ID returns a name for the connector that is unique in the cluster, such as moldau-pg-sink-reports.
func (r *Runner) ID() string { return r.System.ID(r.Kind, r.Name) }

// Run calls work while this copy is the active one, and again after each error that is not permanent.
// The context of work ends when another copy takes over. Run returns a permanent error, or nil once
// ctx has ended or work has returned nil.
func (r *Runner) Run(ctx context.Context, work func(context.Context) error) error {
	return r.asMember(ctx, heartbeatInterval, func(m *member) error {
		for {
			term, err := m.awaitTerm(ctx, r.Log)
			if term == nil {
				return err
			}
			if isOver, err := r.serveTerm(ctx, term, m.client, work); isOver {
				return err
			}
			r.Log.Warn("no longer the active copy", "cause", context.Cause(term))
		}
	})
}

// asMember calls run while this copy serves its metrics and is a member of the connector's group.
func (r *Runner) asMember(ctx context.Context, heartbeat time.Duration, run func(*member) error) error {
	if r.MetricsAddress != "" {
		stop, err := r.serveMetrics()
		if err != nil {
			return err
		}
		defer stop()
	}
	var m *member
	err := r.retry(ctx, func(ctx context.Context) (err error) {
		m, err = r.join(ctx, heartbeat)
		return err
	})
	if m == nil {
		return err
	}
	defer m.leave()
	r.isMember.Store(true)
	defer r.isMember.Store(false)
	return run(m)
}

// serveTerm works and reports until the term ends. isOver says whether the connector ends with it.
func (r *Runner) serveTerm(
	ctx, term context.Context, client *kgo.Client, work func(context.Context) error,
) (isOver bool, err error) {
	r.Log.Info("this copy is active", "location", r.Location)
	r.resetStatus()
	r.isActive.Store(true)
	defer r.isActive.Store(false)

	working, cancel := context.WithCancel(term)
	var reporter sync.WaitGroup
	reporter.Go(func() { r.publishUntilDone(working, client) })
	err = r.retry(working, work)
	cancel()
	reporter.Wait()

	isDeposed := err == nil && ctx.Err() == nil && term.Err() != nil
	if isDeposed {
		return false, nil // the successor reports
	}
	if err != nil {
		r.reportError(admin.ConnectorStopped, err)
	} else {
		r.Report(func(s *admin.ConnectorStatus) { s.State = admin.ConnectorDown })
	}
	r.publish(context.WithoutCancel(ctx), client)
	return true, err
}

func (r *Runner) resetStatus() {
	host, _ := os.Hostname() // only for display
	r.Report(func(s *admin.ConnectorStatus) {
		*s = admin.ConnectorStatus{
			Kind:     r.Kind,
			Name:     r.Name,
			State:    admin.ConnectorStarting,
			Host:     host,
			Database: r.Location,
			Outputs:  r.Outputs,

			Expressions:       r.Expressions.Text,
			ExpressionsDigest: r.Expressions.Digest(),
		}
	})
}

// retry calls try until it returns nil or a permanent error. It returns nil when ctx ends.
func (r *Runner) retry(ctx context.Context, try func(context.Context) error) error {
	backoff := backoffMin
	for {
		start := time.Now()
		err := try(ctx)
		if err == nil || ctx.Err() != nil {
			return nil
		}
		if r.IsPermanent(err) {
			return err
		}
		if time.Since(start) > backoffMax {
			backoff = backoffMin
		}
		r.CountRetry()
		r.reportError(admin.ConnectorRetrying, err)
		r.logRetry(backoff)
		if env.Sleep(ctx, env.RealClock{}, backoff/2+rand.N(backoff/2)) != nil {
			return nil
		}
		backoff = min(2*backoff, backoffMax)
	}
}

// CountRetry adds to the metric of retries.
func (r *Runner) CountRetry() { r.retries.Add(1) }

func (r *Runner) logRetry(backoff time.Duration) {
	s := r.status()
	attributes := []any{"error", s.Error, "backoff", backoff}
	if s.RetainedWALBytes != nil {
		attributes = append(attributes, "retained_wal_bytes", *s.RetainedWALBytes)
	}
	if s.Hint != "" {
		attributes = append(attributes, "remedy", s.Hint)
	}
	r.Log.Warn("retrying after an error", attributes...)
}

func (r *Runner) reportError(state admin.ConnectorState, err error) {
	r.Report(func(s *admin.ConnectorStatus) {
		s.State = state
		s.Error = err.Error()
		s.Hint = ""
		if hinted, ok := errors.AsType[*admin.Error](err); ok {
			s.Hint = hinted.Hint
		}
	})
}
