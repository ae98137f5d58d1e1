package cluster

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/proto/errcode"
)

// RetryDelay is the usual time between two attempts.
const RetryDelay = 50 * time.Millisecond

const (
	// markerDelay is the time between two attempts while the coordinator is writing the markers of
	// the previous transaction.
	markerDelay = 2 * time.Millisecond
	// retryLogDelay is how long Retry stays silent. It then logs each time the elapsed time has
	// doubled.
	retryLogDelay = 10 * time.Second
)

// Retrier repeats requests that have failed with a retriable error.
type Retrier struct {
	Clock  env.Clock
	Logger *slog.Logger
}

// Retry calls do until it succeeds, it returns a non-retriable error, or ctx is done.
func (r Retrier) Retry(ctx context.Context, do func() error) error {
	begun := r.Clock.Now()
	logAfter := retryLogDelay
	for {
		err := do()
		if !IsRetriable(err) {
			return err
		}
		if elapsed := r.Clock.Now().Sub(begun); elapsed > logAfter {
			logAfter = 2 * elapsed
			r.Logger.Warn("request is still failing; retrying", "elapsed", elapsed.Round(time.Second), "err", err)
		}
		delay := RetryDelay
		if CodeOf(err) == errcode.ConcurrentTransactions {
			delay = markerDelay
		}
		if stopped := env.Sleep(ctx, r.Clock, delay); stopped != nil {
			return fmt.Errorf("%w (last: %w)", stopped, err)
		}
	}
}

// Backoff waits for RetryDelay. It returns an error if ctx is done first.
func (r Retrier) Backoff(ctx context.Context) error { return env.Sleep(ctx, r.Clock, RetryDelay) }
