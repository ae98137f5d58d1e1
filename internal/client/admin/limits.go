package admin

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/kit/env"
)

// ConcurrentReadsMax limits the calls that ReadConcurrently makes at once.
const ConcurrentReadsMax = 16

// ReadConcurrently calls read for each i in [0, n), several at once, so that a distant cluster does not cost
// a round trip for each. After an error it starts no further calls, and returns that error. It is only for
// requests that change nothing, because their order is undefined.
func ReadConcurrently(n int, read func(i int) error) error {
	return env.Real().Parallel("read", n, ConcurrentReadsMax, read)
}

// ReadEach is like ReadConcurrently for reads whose errors are part of their results. It returns one
// result for each item.
func ReadEach[Item, Result any](items []Item, read func(Item) Result) []Result {
	results := make([]Result, len(items))
	_ = ReadConcurrently(len(items), func(i int) error { // no call fails
		results[i] = read(items[i])
		return nil
	})
	return results
}

// defaultRequestTimeout is the default of SetRequestTimeout.
const defaultRequestTimeout = 15 * time.Second

// RequestTimeout returns how long a broker may wait for the controller.
func (cl *Client) RequestTimeout() time.Duration {
	return time.Duration(cl.timeoutMillis) * time.Millisecond
}

// OperationTimeout returns the limit of one operation, including its retries. The default outlasts the session of a
// failed broker.
func (cl *Client) OperationTimeout() time.Duration {
	return max(cl.RequestTimeout(), operationTimeoutMin)
}

// operationTimeoutMin gives a healthy broker the time to respond, however short the request timeout is.
const operationTimeoutMin = 3 * time.Second

// limitOperation returns the context for a change whose request cannot tell the broker how long it may wait. Without
// it, a retry that begins just before the timeout would get all its time.
func (cl *Client) limitOperation(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(ctx, cl.OperationTimeout())
}

// Request implements kmsg.Requestor for such a change, and ends after the OperationTimeout.
func (cl *Client) Request(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	ctx, cancel := cl.limitOperation(ctx)
	defer cancel()
	return cl.Kafka.Request(ctx, req)
}

// ProbeTimeout returns how long a broker may take to respond before it counts as unreachable.
func (cl *Client) ProbeTimeout() time.Duration { return cl.allowForDistance(probeTimeout) }

// allowForDistance extends a time limit that is meant to give up on a silent broker nearby. A few requests to
// distant brokers take longer than that, most of all while their connections are opened one after another.
// The limit also grows in proportion to a request timeout above the default.
func (cl *Client) allowForDistance(limit time.Duration) time.Duration {
	const connectionsInARow = 4
	factor := max(cl.RequestTimeout().Seconds()/defaultRequestTimeout.Seconds(), 1)
	return time.Duration(factor*float64(limit)) + connectionsInARow*cl.ConnectTime
}

// errDetailTimeout is the cause of a context from LimitDetail that has expired.
var errDetailTimeout = fmt.Errorf("%w", context.DeadlineExceeded)

// LimitDetail returns the context for reading a detail that a result can do without, so that a silent broker
// does not withhold the rest. The caller must call end, which tells OnOmission if the time has run out.
// detail is a plural, such as "lags".
func (cl *Client) LimitDetail(ctx context.Context, detail string) (limited context.Context, end func()) {
	limit := cl.allowForDistance(detailTimeout)
	limited, cancel := context.WithTimeoutCause(ctx, limit, errDetailTimeout)
	return limited, func() {
		cancel()
		if errors.Is(context.Cause(limited), errDetailTimeout) {
			cl.noteOmission(fmt.Sprintf("some %s are missing, because the brokers have not reported them within %v",
				detail, limit.Round(time.Second)))
		}
	}
}

func (cl *Client) noteOmission(sentence string) {
	if cl.OnOmission != nil {
		cl.OnOmission(sentence)
	}
}

// detailTimeout is the limit of LimitDetail for brokers nearby.
const detailTimeout = 3 * time.Second
