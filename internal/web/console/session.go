package console

import (
	"context"
	"errors"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sr"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/recordjson"
	"github.com/moldau/moldau/internal/security/saslclient"
)

// sessionsMax limits the sessions, which have connections and up to 3 MiB of samples each. Beyond it,
// the least recently used session of the user who has the most is closed. Its login stays valid, and
// gets a new session with its next request.
const sessionsMax = 64

// session is a Kafka client with the credentials of one login.
type session struct {
	user     string
	groups   []string // nil unless the login can have groups
	options  []kgo.Opt
	kafka    *kgo.Client
	admin    *admin.Client
	changes  admin.SentChanges
	history  *history           // periodic samples for the charts
	traffic  trafficWindows     // earlier readings of the brokers' request counters
	schemas  recordjson.Schemas // nil without a registry
	subjects *sr.Client         // nil if the user cannot browse a registry
	requests sync.WaitGroup     // in progress; the client stays open for them
	end      context.CancelFunc
}

// sessionOf returns the session of a request. The caller must call Done on its requests.
func (c *Console) sessionOf(r *http.Request) (*session, error) {
	l, err := c.loginOf(r)
	if err != nil {
		return nil, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.logins[l.token] != l {
		return nil, errLoginRequired
	}
	if l.session == nil {
		if l.session, err = c.startSessionLocked(l); err != nil {
			return nil, err
		}
	}
	s := l.session
	s.requests.Add(1)
	// active orders the logins that have a session by their last use. Shrink returns those to
	// evict.
	c.mu.active.Add(l, l.user, 1 /* size */)
	for _, victim := range c.mu.active.Shrink(sessionsMax) {
		c.endSessionLocked(victim)
	}
	return s, nil
}

// dialer returns the current way to connect. It changes when the trust store is reloaded.
func (c *Console) dialer(mechanism saslclient.Mechanism) admin.Dialer {
	dialer := admin.Dialer{
		SASL:                 mechanism,
		FirstResponseTimeout: 3 * time.Second,
		Resolver:             c.opt.Resolver,
		Redirect: func(address string) string {
			// Behind a port mapping, this process reaches its own broker at another address.
			if address == c.opt.Advertised {
				return c.opt.Local
			}
			return address
		},
	}
	if c.opt.TLS != nil {
		dialer.TLS = c.opt.TLS()
	}
	return dialer
}

func (c *Console) startSessionLocked(l *login) (_ *session, err error) {
	s := &session{user: l.user, history: newHistory()}
	if c.opt.Config.GroupsClaim != "" && l.mechanism != nil && l.credentials.Load().Token != "" {
		s.groups = append([]string{}, l.groups.Names()...)
	}
	if err := c.connectRegistry(s, l); err != nil {
		return nil, err
	}
	s.options = append(c.dialer(l.mechanism).Options(),
		kgo.Dialer(func(ctx context.Context, network, address string) (net.Conn, error) {
			// DialResponsive gives up on a frozen broker, which accepts connections but does not
			// respond.
			return c.dialer(l.mechanism).DialResponsive(ctx, network, address)
		}),
		kgo.SeedBrokers(c.opt.Advertised), kgo.ClientID("moldau-console"), kgo.DisableClientMetrics(),
		kgo.WithHooks(&s.changes),
		kgo.RetryTimeout(3*time.Second), kgo.RetryBackoffFn(func(int) time.Duration { return 250 * time.Millisecond }),
		kgo.RequestTimeoutOverhead(5*time.Second), kgo.MetadataMinAge(250*time.Millisecond))
	if s.kafka, err = kgo.NewClient(s.options...); err != nil {
		return nil, err
	}
	s.admin = admin.NewClient(s.kafka)
	ctx, cancel := context.WithCancel(c.running)
	s.end = cancel
	c.tasks.Go(func() {
		for ctx.Err() == nil {
			// recheck ends the login, and with it ctx, if its credentials are no longer valid.
			_ = c.recheck(ctx, l) // the next request reports the error
			untilNext := s.history.sample(ctx, s.admin, c.mayDescribeCluster(ctx, s))
			select {
			case <-ctx.Done():
			case <-time.After(untilNext):
			}
		}
		// No request can be added any more: ctx ends only under c.mu, as the session leaves its
		// login.
		s.requests.Wait()
		s.kafka.Close()
	})
	return s, nil
}

func (c *Console) endSessionLocked(l *login) {
	if l.session != nil {
		l.session.end()
		l.session = nil
		c.mu.active.Remove(l)
	}
}

// describeSession says who is logged in. Before a login, it reveals only the ways to log in.
func (c *Console) describeSession(_ http.ResponseWriter, r *http.Request) (any, error) {
	s, err := c.sessionOf(r)
	if errors.Is(err, errLoginRequired) {
		ways := map[string]any{"mechanisms": c.opt.Mechanisms}
		if c.offersSingleSignOn() {
			ways["singleSignOn"] = c.opt.Config.URL
		}
		return ways, nil
	}
	if err != nil {
		return nil, err
	}
	defer s.requests.Done()
	return map[string]any{
		"loggedIn":     c.requiresLogin(), // otherwise the session is the anonymous one
		"user":         s.user,
		"groups":       s.groups,
		"clusterId":    c.opt.ClusterID,
		"nodeId":       c.opt.NodeID,
		"version":      c.opt.Version,
		"bootstrap":    c.opt.Bootstrap,
		"readOnly":     c.opt.Config.ReadOnly,
		"enforcesAcls": c.opt.Config.EnforcesACLs,
		"groupsClaim":  c.opt.Config.GroupsClaim,
		"registry":     s.schemas != nil,
		"subjects":     s.subjects != nil,
	}, nil
}
