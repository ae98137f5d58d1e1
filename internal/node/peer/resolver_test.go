package peer

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/env/memnet"
	"github.com/moldau/moldau/internal/kit/resolver"
)

// answer is what a name server says about every host. Without IPs, the lookup fails.
type answer struct {
	ips   []string
	delay time.Duration
}

type netWithDNS struct {
	env.Net
	answer atomic.Pointer[answer]
}

func (n *netWithDNS) LookupHost(ctx context.Context, _ string) (addrs []net.IPAddr, err error) {
	a := n.answer.Load()
	if env.Sleep(ctx, env.Real().Clock, a.delay) != nil || a.ips == nil {
		return nil, errors.New("no such host")
	}
	for _, ip := range a.ips {
		addrs = append(addrs, net.IPAddr{IP: net.ParseIP(ip)})
	}
	return addrs, nil
}

func TestDialSurvivesSlowAndFailingDNS(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const silentHost, refusingHost = "10.0.0.3", "10.0.0.4"
		network := memnet.New()
		network.Block(localHost, silentHost)
		startNode(t, network, "a", 1)
		d := newDialer(network)
		dns := &netWithDNS{Net: d.Env.Net}
		d.Env.Net = dns
		d.Resolver = resolver.New(d.Env)
		defer d.Resolver.Close()
		expect := func(a answer, took time.Duration, want string) {
			t.Helper()
			dns.answer.Store(&a)
			ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
			defer cancel()
			start := time.Now()
			c, err := d.Dial(ctx, "two:9092", 2)
			if err == nil {
				c.Close()
			}
			if !strings.HasSuffix(fmt.Sprint(err), want) || time.Since(start) != took {
				t.Errorf("got %v after %v, want %s after %v", err, time.Since(start), want, took)
			}
		}
		const lookupPatience, nextAddressDelay = 100 * time.Millisecond, 250 * time.Millisecond
		const staleAddressTimeout = 2 * time.Second
		const success = "<nil>"
		slow := answer{ips: []string{remoteHost}, delay: 5 * time.Second}
		expect(answer{}, 0, "no such host")
		expect(slow, 3*time.Second, "waiting for the DNS lookup of two")
		expect(slow, 2*time.Second, success) // the lookup has gone on
		expect(slow, lookupPatience, success)
		expect(slow, 0, success)
		time.Sleep(slow.delay)
		expect(answer{}, 0, success)

		expect(answer{ips: []string{silentHost}}, 3*time.Second, "waiting for the TCP connection")
		expect(answer{}, staleAddressTimeout, "the last known address, "+silentHost)
		expect(answer{ips: []string{refusingHost}}, 0, "refused")
		expect(answer{ips: []string{refusingHost, silentHost, remoteHost}}, nextAddressDelay, success)
	})
}
