// Package admin implements administrative operations for any Kafka-compatible cluster: describing
// and changing topics, groups, configs and users, checking health, and finding and aborting
// transactions. The packages rebalance, tieradmin, mirroradmin, queue and streamsadmin add the
// operations on their subjects.
//
// An operation combines the requests that it needs and returns a value. It never prints and does
// not read flags or the environment, so the command line and other front ends can share it. The
// JSON encoding of the result types is the output of `moldau -o json` and must stay compatible.
//
// Each change to a cluster has one implementation, here or in those packages, with its refusals and its
// warnings, so that the command line and the console cannot differ. Package apply sends its own batched
// requests, and shares the rules, such as LosesData and CheckACL.
//
// A failure with a known cause is an *Error, which has a message for the user and a hint, and wraps
// the underlying Kafka or network error. The package uses only the Kafka protocol and imports no
// broker code, except for the rules by which ACLs are evaluated.
package admin

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/saturate"
	"github.com/moldau/moldau/internal/proto/record"
)

// Client runs operations against one cluster. It is safe for concurrent use.
type Client struct {
	// Kafka and Kadm are for the operations that other packages build on this one, such as those of
	// queues. A front end calls operations instead.
	Kafka *kgo.Client
	Kadm  *kadm.Client
	// Bootstrap has the addresses that the user gave, also those that were too slow to become seeds.
	// Health checks that they lead to one cluster.
	Bootstrap []string
	// ConnectTime is how long it has taken to connect and log in to a broker, or 0 if that is unknown. Short
	// time limits grow with it.
	ConnectTime time.Duration
	// OnOmission, unless it is nil, gets a sentence whenever a time limit has left a detail out of a result.
	// Several goroutines may call it at once.
	OnOmission func(sentence string)

	codecs record.Codecs // decompress record batches
	// timeoutMillis is how long a broker may wait for the controller.
	timeoutMillis int32

	mu struct {
		sync.Mutex
		hiddenTopics map[string]bool // the internal topics that the user may not describe
	}
}

// NewClient returns a Client that sends its requests through kafka, which the caller must close.
// Connection errors have the most useful messages if kafka uses Dial.
func NewClient(kafka *kgo.Client) *Client {
	cl := &Client{Kafka: kafka, Kadm: kadm.NewClient(kafka)}
	cl.mu.hiddenTopics = map[string]bool{}
	cl.SetRequestTimeout(defaultRequestTimeout)
	return cl
}

// SetRequestTimeout sets how long a broker may wait for the controller, in the requests that can say so.
// It must precede all operations. The default is 15 seconds.
func (cl *Client) SetRequestTimeout(timeout time.Duration) {
	cl.timeoutMillis = saturate.Int32Millis(timeout)
	cl.Kadm.SetTimeoutMillis(cl.timeoutMillis)
}

// seed returns the first seed broker, which the caller has seen respond. Diagnostic requests go
// there, because the client would also choose a broker that hangs and has not been fenced yet.
func (cl *Client) seed() *kgo.Broker { return cl.Kafka.SeedBrokers()[0] }

// RetryBackoff is the delay between retries. It is short because a user is waiting.
const RetryBackoff = 250 * time.Millisecond

// RetryFor calls try until it succeeds, limit has passed or ctx ends, and returns its last error.
func RetryFor(ctx context.Context, limit time.Duration, try func() error) error {
	for start := time.Now(); ; {
		err := try()
		if err == nil || time.Since(start) >= limit {
			return err
		}
		if env.Sleep(ctx, env.RealClock{}, RetryBackoff) != nil {
			return err
		}
	}
}

// RetryUnlessPermanent repeats try until it succeeds, a broker answers with an error that is not retriable, or the
// OperationTimeout has passed. Once the outcome of an attempt is unknown, a later one that gets no answer leaves it so.
func (cl *Client) RetryUnlessPermanent(ctx context.Context, try func() error) error {
	var last error
	_ = RetryFor(ctx, cl.OperationTimeout(), func() error { // its error is also in last
		err := try()
		if err == nil || isPermanent(err) {
			last = err
			return nil
		}
		if !errors.Is(last, ErrUnknownOutcome) {
			last = err
		}
		return err
	})
	return last
}

// isPermanent reports whether a broker has answered with an error that a retry will not change.
func isPermanent(err error) bool {
	code, ok := errors.AsType[*kerr.Error](err)
	return ok && !code.Retriable
}
