package restproxy

import (
	"context"
	"net"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/security/saslclient"
)

const (
	// clientID is the client ID to which quotas can refer.
	clientID = "moldau-rest"
	// brokerTimeout limits a connection attempt, and a response beyond the wait that was asked for.
	brokerTimeout = 5 * time.Second
	retryBackoff  = 100 * time.Millisecond
)

// login identifies the requests that may use the same client. It includes the password or token, so
// that a request never uses a connection that logged in with other credentials.
type login struct {
	user string // the principal, to which ACLs and quotas apply
	host string // the IP address of the HTTP client

	// The SASL credentials with which the client logs in to the brokers.
	mechanism, username, password, token string
}

// client is a Kafka client of the pool. One request at a time uses it, which may ask several brokers at once.
type client struct {
	login  login
	opt    *Options
	limits *limits
	expiry *time.Timer // while it is idle

	kafka *kgo.Client // nil until it is connected
	admin *admin.Client
	// direction says which quota the current request uses, that for producing or for consuming.
	// OnBrokerThrottle reads it on the Kafka client's goroutines.
	direction atomic.Int32

	producer *producerEpoch // the idempotent producer of the last produce request, or nil
	queue    knownQueue     // caches the last share group that was looked up, with its topics
}

// connect creates the Kafka client, which opens connections as it needs them.
func (c *client) connect() error {
	options := []kgo.Opt{
		kgo.SeedBrokers(c.opt.Advertised),
		kgo.Dialer(c.dial),
		kgo.AlwaysRetryEOF(), // a broker may stop before its first response on a connection
		kgo.ClientID(clientID),
		kgo.DisableClientMetrics(),
		kgo.WithHooks(c),
		kgo.RequestTimeoutOverhead(brokerTimeout),
		kgo.RetryTimeout(brokerTimeout),
		kgo.RetryBackoffFn(func(int) time.Duration { return retryBackoff }),
		kgo.MetadataMinAge(retryBackoff),
	}
	if c.login.mechanism != "" {
		credentials := saslclient.Config{
			Mechanism: c.login.mechanism,
			Username:  c.login.username,
			Password:  c.login.password,
			Token:     c.login.token,
		}
		mechanism, err := saslclient.New(credentials, nil /* HTTP client */)
		if err != nil {
			return err
		}
		options = append(options, kgo.SASL(mechanism))
	}
	kafka, err := kgo.NewClient(options...)
	if err != nil {
		return err
	}
	c.kafka = kafka
	c.admin = admin.NewClient(kafka)
	return nil
}

func (c *client) dial(ctx context.Context, network, address string) (net.Conn, error) {
	dialer := admin.Dialer{
		Resolver:             c.opt.Resolver,
		FirstResponseTimeout: brokerTimeout,
		Redirect: func(address string) string {
			if address == c.opt.Advertised {
				return c.opt.Local
			}
			return address
		},
	}
	if c.opt.TLS != nil {
		dialer.TLS = c.opt.TLS()
	}
	return dialer.DialResponsive(ctx, network, address)
}

// OnBrokerThrottle implements kgo.HookBrokerThrottle.
func (c *client) OnBrokerThrottle(_ kgo.BrokerMetadata, d time.Duration, _ bool) {
	c.limits.noteThrottle(quotaKey{c.login.user, direction(c.direction.Load())}, d)
}
