package run

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/cluster"
)

// errStaleGeneration has persist try once more.
var errStaleGeneration = errors.New("the generation of the group is over")

// retryLogDelay is how long something may be tried in silence. From then on it is told again whenever twice the time is over.
const retryLogDelay = 10 * time.Second

// retry does what passing errors keep from being done, until ctx ends.
func (i *Instance) retry(ctx context.Context, do func() error) error {
	begun, logAfter := time.Now(), retryLogDelay
	for {
		err := do()
		if !cluster.IsRetriable(err) {
			return err
		}
		if d := time.Since(begun); d > logAfter {
			logAfter = 2 * d
			i.log(fmt.Sprintf("this is tried again and again, for %v by now", d.Round(time.Second)), err)
		}
		if e := backoffFor(ctx, err); e != nil {
			return fmt.Errorf("%w (last: %w)", e, err)
		}
	}
}

// retryDelay passes before something is asked again. markerDelay does where the last transaction is about to be over.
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
