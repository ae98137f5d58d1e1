package status

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/moldau/moldau/internal/kit/env"
)

// The durations are those of the alert MoldauProducersForgotten. A crash or a new disk causes a single
// burst, which is harmless.
const (
	forgettingPause          = 10 * time.Minute // without a forgotten producer; it ends a series
	forgettingWarnAfter      = time.Hour
	forgettingSampleInterval = time.Minute
)

const forgettingRemedy = "let applications reuse their producers, or raise the node's memory limit"

// ForgottenProducersWatch warns while a broker keeps forgetting producers to save memory. The zero value
// is ready to use.
type ForgottenProducersWatch struct {
	total       int64     // of the latest sample
	first, last time.Time // the samples of the current series at which the total has risen
	warns       atomic.Bool
}

// Run samples forgotten, the total number of forgotten producers, until ctx is done.
func (w *ForgottenProducersWatch) Run(
	ctx context.Context, clock env.Clock, logger *slog.Logger, forgotten func() int64,
) {
	for env.Sleep(ctx, clock, env.UntilTick(clock, forgettingSampleInterval)) == nil {
		if isNew := w.observe(clock.Now(), forgotten()); isNew {
			logger.Warn("the broker keeps forgetting producers to save memory, and may store their retries twice",
				"forgotten", w.total, "remedy", forgettingRemedy)
		}
	}
}

// observe records a sample, and reports whether it begins a warning.
func (w *ForgottenProducersWatch) observe(now time.Time, total int64) (isNew bool) {
	if total > w.total {
		if now.Sub(w.last) > forgettingPause {
			w.first = now
		}
		w.total = total
		w.last = now
	}
	warns := now.Sub(w.last) <= forgettingPause && now.Sub(w.first) >= forgettingWarnAfter
	warned := w.warns.Swap(warns)
	return warns && !warned
}

// Warnings implements Warner.
func (w *ForgottenProducersWatch) Warnings() []string {
	if !w.warns.Load() {
		return nil
	}
	return []string{"producers keep being forgotten to save memory, so their retries need searches of the logs: " +
		forgettingRemedy}
}
