package admin

import (
	"context"
	"errors"
	"net"
	"strconv"
	"sync"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/kit/resolver"
)

// A route is the way to a broker whose name has been looked up.
type route struct {
	resolver.Route
	address string // as it was given; TLS verifies its host
	target  string // after Redirect
}

// resolve looks up the host that Dial would connect to.
func (d Dialer) resolve(ctx context.Context, address string) (to route, err error) {
	to = route{address: address, target: address}
	if d.Redirect != nil {
		to.target = d.Redirect(address)
	}
	if d.LookupTimeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, d.LookupTimeout)
		defer cancel()
	}
	to.Route, err = d.Resolver.ResolveForClient(ctx, to.target)
	if errors.Is(err, context.DeadlineExceeded) {
		host, _, _ := net.SplitHostPort(to.target) // it has been looked up
		err = &net.DNSError{UnwrapErr: err, Err: "i/o timeout", Name: host, IsTimeout: true}
	}
	if err != nil { // after an OpError, franz-go tries another broker
		return to, d.newDialError(to.target, &net.OpError{Op: "dial", Net: "tcp", Err: err})
	}
	return to, nil
}

func isLookupTimeout(err error) bool {
	failure, ok := errors.AsType[*net.DNSError](err)
	return ok && failure.IsTimeout
}

// resolveBrokers looks up the names of all brokers at once. Otherwise a slow lookup would use up the
// short time in which a command expects a broker's response. cluster may be nil.
func (d Dialer) resolveBrokers(ctx context.Context, cluster *kmsg.MetadataResponse) {
	if cluster == nil {
		return
	}
	var lookups sync.WaitGroup
	for _, broker := range cluster.Brokers {
		address := net.JoinHostPort(broker.Host, strconv.Itoa(int(broker.Port)))
		lookups.Go(func() { _, _ = d.resolve(ctx, address) }) // a connection to the broker reports the error
	}
	lookups.Wait()
}
