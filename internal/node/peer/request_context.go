package peer

import (
	"context"
	"time"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/proto/ident"
)

const (
	// requestTimeout limits a request to another broker. It exceeds the 5 s for which that broker
	// waits for a coordinator's records or a transaction marker to be replicated.
	requestTimeout = 10 * time.Second
	// fencingCheckInterval is how often a slow request checks whether its broker has been fenced.
	fencingCheckInterval = 100 * time.Millisecond
)

// RequestContext returns the context for one request to a broker. It also ends when the broker is
// fenced, so that a silent host does not delay the retry on the next leader.
func (b *Brokers) RequestContext(
	parent context.Context, clock env.Clock, to ident.BrokerID,
) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(parent)
	deadline := clock.Now().Add(requestTimeout)
	var check func()
	check = func() {
		broker := b.Image().Broker(to)
		isGone := broker == nil || broker.Fenced
		if isGone || !clock.Now().Before(deadline) {
			cancel()
		}
		if ctx.Err() == nil {
			clock.AfterFunc(fencingCheckInterval, check)
		}
	}
	first := clock.AfterFunc(fencingCheckInterval, check)
	return ctx, func() {
		first.Stop() // a later timer fires once more, and finds ctx ended
		cancel()
	}
}
