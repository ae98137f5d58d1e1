// Package supervisor runs the connectors of a pipeline in one process. They share nothing but the process and its
// ports, so each behaves as under its own command, and one that stops is started again as a service would be.
package supervisor

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/connector"
	"github.com/moldau/moldau/internal/connector/hook"
	"github.com/moldau/moldau/internal/kit/env"
)

// The time between the starts of a connector that an error keeps stopping doubles from the first to the last.
const restartDelayMin, restartDelayMax = 5 * time.Second, time.Minute

// Supervisor runs connectors. Set the exported fields before calling a method.
type Supervisor struct {
	Log            *slog.Logger
	Hooks          *hook.Server // nil if there are no hooks
	MetricsAddress string       // host:port, or "" to serve no metrics

	workers    []*worker
	isStopping atomic.Bool
}

type worker struct {
	build     func() (connector.Job, error)
	job       atomic.Pointer[connector.Job]
	isStopped atomic.Bool
}

// Add builds a connector. build is called again for each restart, so that a changed secret is read.
func (s *Supervisor) Add(build func() (connector.Job, error)) error {
	job, err := build()
	if err == nil {
		w := &worker{build: build}
		w.job.Store(&job)
		s.workers = append(s.workers, w)
	}
	return err
}

// Run works until ctx ends or all connectors have finished.
func (s *Supervisor) Run(ctx context.Context) (err error) {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	context.AfterFunc(ctx, func() { s.isStopping.Store(true) })
	// The hooks outlast their server, so that the last requests are stored.
	hooksRunning, stopHooks := context.WithCancel(context.WithoutCancel(ctx))
	defer stopHooks()
	if s.MetricsAddress != "" {
		url, stopServing, serveErr := connector.ServeMetricsBeside(s.routes(), s.MetricsAddress, s.writeMetrics)
		if serveErr != nil {
			return serveErr
		}
		defer stopServing()
		s.Log.Info("serving metrics", "url", url)
	}
	var tasks sync.WaitGroup
	for _, w := range s.workers {
		running := ctx
		if job := w.job.Load(); job.Handler != nil {
			s.Hooks.Route(job.Runner.Name, job.Handler)
			running = hooksRunning
		}
		tasks.Go(func() { s.keepRunning(running, w) })
	}
	if s.Hooks != nil {
		err = s.Hooks.Serve(ctx)
		stop()
		stopHooks()
	}
	tasks.Wait()
	return err
}

func (s *Supervisor) keepRunning(ctx context.Context, w *worker) {
	for delay := restartDelayMin; ; delay = min(2*delay, restartDelayMax) {
		started := time.Now()
		err := s.runOnce(ctx, w)
		if err == nil || ctx.Err() != nil {
			return
		}
		w.isStopped.Store(true)
		if time.Since(started) > restartDelayMax {
			delay = restartDelayMin
		}
		attributes := []any{"error", err.Error(), "next_start", delay}
		if hinted, ok := errors.AsType[*admin.Error](err); ok && hinted.Hint != "" {
			attributes = append(attributes, "remedy", hinted.Hint)
		}
		w.job.Load().Runner.Log.Error("this worker has stopped, and the others go on", attributes...)
		if env.Sleep(ctx, env.RealClock{}, delay) != nil {
			return
		}
	}
}

func (s *Supervisor) runOnce(ctx context.Context, w *worker) error {
	if w.isStopped.Load() {
		job, err := w.build()
		if err != nil {
			return err
		}
		job.Runner.IsRestart = true
		w.job.Store(&job)
		w.isStopped.Store(false)
		if job.Handler != nil {
			s.Hooks.Route(job.Runner.Name, job.Handler)
		}
	}
	return w.job.Load().Run(ctx)
}
