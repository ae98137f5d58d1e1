package taskrunner

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/cluster"
)

// errStaleGeneration replaces a broker error that is not normally retriable, so that retry tries
// again.
var errStaleGeneration = errors.New("stale group generation")

// retryLogDelay is how long retry stays silent. It then logs each time the elapsed time has
// doubled.
const retryLogDelay = 10 * time.Second

// advisoryTimeout limits a request that is not worth waiting for if a broker is hung.
const advisoryTimeout = 2 * time.Second

// retry calls do until it succeeds, it returns a non-retriable error, or ctx is done.
func (i *Instance) retry(ctx context.Context, do func() error) error {
	begun, logAfter := time.Now(), retryLogDelay
	for {
		err := do()
		if !cluster.IsRetriable(err) {
			return err
		}
		if d := time.Since(begun); d > logAfter {
			logAfter = 2 * d
			i.log(fmt.Sprintf("request still failing after %v; retrying", d.Round(time.Second)), err)
		}
		if e := backoffFor(ctx, err); e != nil {
			return fmt.Errorf("%w (last: %w)", e, err)
		}
	}
}

// retryDelay is the usual backoff. markerDelay is the backoff while the coordinator is writing the
// previous transaction's markers.
const (
	retryDelay  = 50 * time.Millisecond
	markerDelay = 2 * time.Millisecond
)

func backoff(ctx context.Context) error { return sleep(ctx, retryDelay) }

func backoffFor(ctx context.Context, cause error) error {
	if cluster.CodeOf(cause) == moldau.ConcurrentTransactions {
		return sleep(ctx, markerDelay)
	}
	return sleep(ctx, retryDelay)
}

func sleep(ctx context.Context, d time.Duration) error {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
