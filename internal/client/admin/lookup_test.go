package admin

import (
	"context"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/resolver"
)

// A nameServer answers each lookup when it receives the result. Without an error, that is loopback.
type nameServer struct {
	env.Net
	results chan error
}

func (s nameServer) LookupHost(ctx context.Context, _ string) ([]net.IPAddr, error) {
	select {
	case <-ctx.Done():
		return nil, ctx.Err()
	case err := <-s.results:
		return []net.IPAddr{{IP: net.IPv4(127, 0, 0, 1)}}, err
	}
}

func namedBroker(t *testing.T) (d Dialer, address string, results chan error) {
	e := env.Real()
	results = make(chan error, 1)
	e.Net = nameServer{e.Net, results}
	d.Resolver = resolver.New(e)
	t.Cleanup(d.Resolver.Close)
	_, port, _ := net.SplitHostPort(fakeServer(t, respondWithAPIKeys(kmsg.Metadata)))
	return d, "broker.test:" + port, results
}

func TestSlowLookupIsNotTheSilenceOfABroker(t *testing.T) {
	if testing.Short() {
		t.Skip("it waits for a lookup")
	}
	const limit = time.Second
	for name, connect := range map[string]func(*testing.T, Dialer, string) error{
		"probe": func(t *testing.T, d Dialer, address string) error {
			return d.probe(t.Context(), address, limit, func(net.Conn) {})
		},
		"client": func(t *testing.T, d Dialer, address string) error {
			d.FirstResponseTimeout = limit
			conn, err := d.DialResponsive(t.Context(), "tcp", address)
			if err == nil {
				conn.Close()
			}
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d, address, results := namedBroker(t)
			time.AfterFunc(limit+limit/4, func() { results <- nil })
			if err := connect(t, d, address); err != nil {
				t.Fatal(err)
			}
			if err := connect(t, d, address); err != nil {
				t.Fatalf("with a known address and a silent name server: %v", err)
			}
		})
	}
}

func TestFailedLookupsAreToldApart(t *testing.T) {
	d, address, results := namedBroker(t)
	expect := func(want string) {
		t.Helper()
		_, err := d.resolve(t.Context(), address)
		if got := fmt.Sprint(Translate(err)); !strings.Contains(got, want) {
			t.Errorf("got %s, want %s", got, want)
		}
	}
	results <- &net.DNSError{IsTimeout: true}
	expect("the DNS lookup of broker.test timed out")
	results <- &net.DNSError{IsNotFound: true}
	expect("cannot resolve host broker.test")
	d.LookupTimeout = time.Millisecond
	expect("the DNS lookup of broker.test timed out")
}
