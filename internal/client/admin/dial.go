package admin

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/moldau/moldau/internal/kit/env"
)

// Dial opens a connection. On failure it returns an error that names the address.
func Dial(ctx context.Context, network, address string) (net.Conn, error) {
	return Dialer{}.Dial(ctx, network, address)
}

func openSocket(ctx context.Context, network, address string) (net.Conn, error) {
	d := net.Dialer{KeepAlive: 30 * time.Second}
	return d.DialContext(ctx, network, address)
}

// newDialError notes whether the cluster, and not the user, has supplied the address.
func (d Dialer) newDialError(address string, err error) error {
	isAdvertised := len(d.Seeds) > 0 && !slices.Contains(d.Seeds, address)
	return &dialError{address: address, err: err, isAdvertised: isAdvertised}
}

// dialError is a failed connection attempt and its address.
type dialError struct {
	address string
	err     error
	// isAdvertised is true if the address is known to come from the cluster's metadata.
	isAdvertised bool
}

func (e *dialError) Error() string { return fmt.Sprintf("connect to %s: %v", e.address, e.err) }

func (e *dialError) Unwrap() error { return e.err }

// IsTimeout reports whether err is an expired context or I/O deadline.
func IsTimeout(err error) bool {
	return errors.Is(err, context.DeadlineExceeded) || errors.Is(err, os.ErrDeadlineExceeded)
}

// translateNetError converts dial errors and timeouts into an Error and returns other errors
// unchanged.
func translateNetError(err error) error {
	var dial *dialError
	if !errors.As(err, &dial) {
		if IsTimeout(err) {
			return &Error{
				Message: "timed out waiting for the brokers",
				Hint:    "increase --timeout, or check the cluster with: moldau cluster info",
				Err:     err,
			}
		}
		return err
	}
	described := describeDialError(dial, err)
	if dial.isAdvertised && !isLookupTimeout(err) {
		described.Hint = "the cluster advertises this address: if its broker runs (moldau cluster health), set " +
			"that broker's advertised.listeners to an address that this client can reach"
	}
	return described
}

// describeDialError returns the message and the hint for err, which wraps dial.
func describeDialError(dial *dialError, err error) *Error {
	host, _, _ := net.SplitHostPort(dial.address)
	var dns *net.DNSError
	var opErr *net.OpError
	switch {
	case isLookupTimeout(err):
		return &Error{
			Message: fmt.Sprintf("the DNS lookup of %s timed out", host),
			Hint:    "check that this machine's name servers respond; if they are slow, increase --timeout",
			Err:     err,
		}
	case errors.As(err, &dns):
		return &Error{
			Message: fmt.Sprintf("cannot resolve host %s (in %s)", host, dial.address),
			Hint: "check the spelling; if the broker advertises this name, set advertised.listeners to a " +
				"name that clients can resolve",
			Err: err,
		}
	case env.Refused(err):
		return &Error{
			Message: fmt.Sprintf("cannot connect to %s: connection refused", dial.address),
			Hint:    "start a broker with 'moldau dev' or 'moldau serve', or specify another with --bootstrap-server",
			Err:     err,
		}
	case IsTimeout(err) || (errors.As(err, &opErr) && opErr.Timeout()):
		return &Error{
			Message: fmt.Sprintf("cannot connect to %s: connection timed out", dial.address),
			Hint:    "check the host, the port and any firewalls",
			Err:     err,
		}
	case env.Unreachable(err):
		return &Error{
			Message: fmt.Sprintf("cannot connect to %s: no route to host", dial.address),
			Hint:    "check the address and the network",
			Err:     err,
		}
	}
	return &Error{Message: strings.TrimSpace(dial.Error()), Hint: "specify the address as host:port", Err: err}
}
