package taskrunner

import (
	"context"
	"time"

	"github.com/moldau/moldau/streams/internal/cluster"
)

// optionalRequestTimeout limits a request that is not worth waiting for if a broker is hung.
const optionalRequestTimeout = 2 * time.Second

// retry calls do until it succeeds, it returns a non-retriable error, or ctx is done.
func (i *Instance) retry(ctx context.Context, do func() error) error { return i.retrier.Retry(ctx, do) }

const retryDelay = cluster.RetryDelay

func backoff(ctx context.Context) error { return sleep(ctx, retryDelay) }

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
