package apply

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/admin/schemas"
)

const (
	// attemptTimeout limits one attempt to plan and apply.
	attemptTimeout = 2 * time.Minute
	// startupWaitMax is how long a node is not ready while it waits for other brokers. They may start only
	// once this one is ready.
	startupWaitMax = 30 * time.Second
	// attemptsMin is the number of attempts after any error, because other nodes apply the same manifest
	// and may be in the middle of a change.
	attemptsMin = 3
	// The delay between attempts doubles from the first to the last.
	attemptDelayMin, attemptDelayMax = 250 * time.Millisecond, 5 * time.Second
)

// Startup applies a manifest for a node that has started. It never deletes, and skips the changes that
// need a confirmation. A failure does not stop the node, which has partitions to serve.
type Startup struct {
	manifest *Manifest
	logger   *slog.Logger
	settle   func() // closes settled
	settled  chan struct{}

	mu struct {
		sync.Mutex
		failure error // of the last attempt
	}
}

// NewStartup returns a Startup that has not settled.
func NewStartup(manifest *Manifest, logger *slog.Logger) *Startup {
	s := &Startup{manifest: manifest, logger: logger, settled: make(chan struct{})}
	s.settle = sync.OnceFunc(func() { close(s.settled) })
	return s
}

// Run makes attempts until one succeeds, the manifest turns out to have a mistake, or ctx ends.
func (s *Startup) Run(ctx context.Context, cluster Cluster) {
	defer s.settle()
	start := time.Now()
	delay := attemptDelayMin
	for attempt := 1; ; attempt++ {
		err := s.Attempt(ctx, cluster)
		if err == nil || ctx.Err() != nil {
			return
		}
		if attempt >= attemptsMin && !isTemporary(err) {
			s.logger.Error("the startup file was not applied; correct it and run 'moldau apply'", "error", err)
			return
		}
		if !s.isSettled() && time.Since(start) > startupWaitMax {
			s.logger.Warn("the startup file is not applied yet; the node becomes ready and keeps trying", "error", err)
			s.settle()
		}
		if sleep(ctx, delay) != nil {
			return
		}
		delay = min(2*delay, attemptDelayMax)
	}
}

// Attempt plans and applies once, and logs the changes.
func (s *Startup) Attempt(ctx context.Context, cluster Cluster) error {
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	plan, err := NewPlan(ctx, cluster, s.manifest, Options{isStartup: true})
	if err == nil {
		err = plan.Apply(ctx, nil /* progress */)
		s.logChanges(plan)
	}
	if err == nil {
		for _, note := range plan.Notes {
			s.logger.Warn("the cluster differs from the startup file", "difference", note)
		}
		s.logger.Info("the startup file is applied", "changes", len(plan.Changes))
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.failure = err
	return err
}

func (s *Startup) logChanges(plan *Plan) {
	for _, c := range plan.Changes {
		if c.Status == Done {
			s.logger.Info("applied a change of the startup file", "change", c.String(), "source", c.Source)
		}
	}
}

// isTemporary reports whether err may end by itself, as when brokers are missing.
func isTemporary(err error) bool {
	for _, m := range mistakesIn(err) {
		code, isFromBroker := errors.AsType[*kerr.Error](m)
		isRetriable := isFromBroker && (code.Retriable || code == kerr.InvalidReplicationFactor)
		_, isFromNetwork := errors.AsType[net.Error](m) // also an expired context
		isDisconnect := errors.Is(m, io.EOF) || kgo.IsRetryableBrokerErr(m)
		if !isRetriable && !isFromNetwork && !isDisconnect && !schemas.IsUnavailable(m) {
			return false
		}
	}
	return true // also if the cluster could not be read
}

// Settled is closed once the node need not wait any longer to be ready.
func (s *Startup) Settled() <-chan struct{} { return s.settled }

func (s *Startup) isSettled() bool {
	select {
	case <-s.settled:
		return true
	default:
		return false
	}
}

// NotReadyReason returns "" once Settled is closed.
func (s *Startup) NotReadyReason() string {
	if s.isSettled() {
		return ""
	}
	return "applying the startup file"
}

// Warnings reports that the manifest is not applied, once the node no longer waits for it.
func (s *Startup) Warnings() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.failure == nil || !s.isSettled() {
		return nil
	}
	first, _, _ := strings.Cut(s.mu.failure.Error(), "\n")
	return []string{fmt.Sprintf("the startup file was not applied: %s", first)}
}
