package admin

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// PropagationTimeout limits AwaitPropagation, because a broker may hang.
const PropagationTimeout = 3 * time.Second

// AwaitPropagation waits until every live broker has applied the metadata changes that are
// committed. The response to a change implies that only for the broker that sent it, and the next
// request or client may go to another one. Errors are ignored, because the change has succeeded.
//
// A Moldau broker responds to a request that it forwards only once it has caught up with the
// controller. CreateTopics without topics is such a request, and needs no permission. Apache Kafka
// responds without catching up.
func (cl *Client) AwaitPropagation(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, cl.allowForDistance(PropagationTimeout))
	defer cancel()
	brokers, err := cl.Kadm.ListBrokers(ctx)
	if err != nil || len(brokers) < 2 {
		return
	}
	var wg sync.WaitGroup
	for _, id := range brokers.NodeIDs() {
		wg.Go(func() {
			req := kmsg.NewPtrCreateTopicsRequest()
			req.ValidateOnly = true
			req.TimeoutMillis = int32(PropagationTimeout.Milliseconds())
			// The error is ignored, because a broker that is down catches up before it serves
			// clients.
			_, _ = cl.Kafka.Broker(int(id)).Request(ctx, req)
		})
	}
	wg.Wait()
}

// allTimedOut reports whether a broker has waited in vain for the controller, as AwaitPropagation then would.
func allTimedOut[R any](responses map[string]R, errOf func(R) error) bool {
	for _, r := range responses {
		if !errors.Is(errOf(r), kerr.RequestTimedOut) {
			return false
		}
	}
	return true
}
