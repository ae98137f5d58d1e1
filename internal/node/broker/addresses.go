package broker

import (
	"context"
	"fmt"
	"net"
	"strconv"
	"time"

	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// dnsLookupInterval is the time before each lookup of moldau.ready.dns.name. The first one waits
// too, because an answer from before the address is published would stay in the resolver's cache.
const dnsLookupInterval = 2 * time.Second

// watchDNS starts the wait for moldau.ready.dns.name, if that is set. The startup continues meanwhile.
//
// The wait keeps the node from being ready while others may still resolve its name to its previous
// address. Being in sync does not show that, because a follower opens its connections itself. If the
// next node stopped now, its leaderships would move to a broker that nobody reaches.
func (b *Broker) watchDNS(context.Context) error {
	if dns := b.config.ReadyDNS; dns.Name != "" {
		// dnsWait holds the reason that /readyz gives, and is nil once the wait is over.
		b.dnsWait.Store(new(dns.Name + " has not been looked up yet"))
		b.runTask("wait for DNS", b.awaitDNS)
	}
	return nil
}

// awaitDNS ends the wait once the cache time has passed since the name first resolved to this machine.
func (b *Broker) awaitDNS(ctx context.Context) {
	dns := b.config.ReadyDNS
	for {
		if env.Sleep(ctx, b.env.Clock, dnsLookupInterval) != nil {
			return
		}
		isPublished, err := b.env.ResolvesToSelf(ctx, dns.Name)
		if isPublished {
			break
		}
		if err != nil {
			b.setDNSWait(err.Error() + " (moldau.ready.dns.name)")
		} else {
			b.setDNSWait(dns.Name + " does not resolve to this node (moldau.ready.dns.name)")
		}
	}
	b.setDNSWait(fmt.Sprintf("caches may hold this node's previous address for %s (moldau.ready.dns.cache.ms)",
		dns.CacheTime))
	if env.Sleep(ctx, b.env.Clock, dns.CacheTime) == nil {
		b.dnsWait.Store(nil)
		b.logger.Info("/readyz no longer waits for DNS")
	}
}

func (b *Broker) setDNSWait(reason string) {
	previous := b.dnsWait.Swap(&reason)
	if *previous != reason {
		b.logger.Info("/readyz waits for DNS", "reason", reason)
	}
}

// awaitingDNS returns the line of /readyz for the wait, or "" if there is no wait.
func (b *Broker) awaitingDNS() string {
	if reason := b.dnsWait.Load(); reason != nil {
		return "waiting for DNS: " + *reason
	}
	return ""
}

// logClientAddresses logs the advertised addresses. A wrong one makes clients fail after a successful
// bootstrap, which the broker cannot detect, because it does not see the address that a client dials.
func (b *Broker) logClientAddresses() {
	self := metadata.Resource{Type: staterecord.BrokerResource, Name: strconv.Itoa(int(b.config.NodeID))}
	// This dynamic config has the addresses at which a port mapping, such as that of a container,
	// exposes the listeners. It is set after the start, once the ports are known, and outlasts a
	// restart.
	if mapped := b.cluster.Image().Config(self)[config.MappedListenersKey]; mapped != "" {
		b.logger.Warn(config.MappedListenersKey+" from an earlier run replaces advertised.listeners; "+
			"if the port mapping has changed, set or delete it with 'moldau config set broker "+
			humanize.ShellWord(self.Name)+"'",
			"addresses", mapped)
		return
	}
	for _, l := range b.advertised(b.config.AdvertisedListeners) {
		boundHost := b.boundListeners[l.Name].listener.Host
		if isLocalOnly(l.Host) && !isLocalOnly(boundHost) {
			b.logger.Info("clients are told to connect to their own machine; if they use another port, or run in "+
				"another container or on another machine, set advertised.listeners to the address that they use",
				"advertised", l.String())
			continue
		}
		b.logger.Info("clients are told to connect to this address", "advertised", l.String())
	}
}

func isLocalOnly(host string) bool { return host == "localhost" || net.ParseIP(host).IsLoopback() }
