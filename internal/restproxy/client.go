package restproxy

import (
	"context"
	"net"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/admin"
	"github.com/moldau/moldau/internal/kit/saslclient"
)

const (
	// clientID is the client ID to which quotas can refer.
	clientID = "moldau-rest"
	// brokerTimeout limits a connection attempt, and a response beyond the wait that was asked for.
	brokerTimeout = 5 * time.Second
	retryBackoff  = 100 * time.Millisecond
	// producedTopicsMax limits the topics whose partitions a client tracks.
	producedTopicsMax = 128
	// batchBytesMin is the lowest limit that the Kafka client accepts.
	batchBytesMin = 512
)

// login identifies the requests that may use the same client. It includes the secret, so that a client
// never serves a request on the strength of another one's token.
type login struct{ user, host, mechanism, username, password, token string }

// client is a Kafka client of the pool. It is not safe for concurrent use.
type client struct {
	login  login
	opt    *Options
	limits *limits
	expiry *time.Timer // while it is idle

	kafka *kgo.Client // nil if disconnected
	admin *admin.Client
	// direction is that of the current request. The Kafka client's goroutines read it.
	direction atomic.Int32

	produced map[string]topicVersion
	queue    knownQueue
}

// topicVersion is what a Kafka producer assumes about a topic until it has failed, or for minutes.
type topicVersion struct {
	id            [16]byte
	partitions    int
	batchBytesMax int32
}

// connect creates the Kafka client, which opens connections as it needs them.
func (c *client) connect() error {
	options := []kgo.Opt{
		kgo.SeedBrokers(c.opt.Advertised),
		kgo.Dialer(c.dial),
		kgo.AlwaysRetryEOF(),
		kgo.ClientID(clientID),
		kgo.DisableClientMetrics(),
		kgo.WithHooks(c),
		kgo.RequestTimeoutOverhead(brokerTimeout),
		kgo.RetryTimeout(brokerTimeout),
		kgo.RetryBackoffFn(func(int) time.Duration { return retryBackoff }),
		kgo.MetadataMinAge(retryBackoff),
		kgo.ManualFlushing(), // so that the records of a request share their batches
		kgo.MaxBufferedRecords(recordsMax),
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerBatchCompression(kgo.NoCompression()),
		kgo.ProducerBatchMaxBytesFn(c.batchBytesMax),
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
	c.produced = map[string]topicVersion{}
	return nil
}

// disconnect closes the Kafka client, which fails the records that it still has.
func (c *client) disconnect() {
	c.kafka.Close()
	c.kafka = nil
}

func (c *client) dial(ctx context.Context, network, address string) (net.Conn, error) {
	connector := admin.Connector{Redirect: func(address string) string {
		if address == c.opt.Advertised {
			return c.opt.Local
		}
		return address
	}}
	if c.opt.TLS != nil {
		connector.TLS = c.opt.TLS()
	}
	ctx, cancel := context.WithTimeout(ctx, brokerTimeout)
	defer cancel()
	return connector.Dial(ctx, network, address)
}

func (c *client) batchBytesMax(topic string) int32 {
	return min(max(c.opt.BatchBytesMax(topic), batchBytesMin), encodedBytesMax)
}

// OnBrokerThrottle implements kgo.HookBrokerThrottle.
func (c *client) OnBrokerThrottle(_ kgo.BrokerMetadata, d time.Duration, _ bool) {
	c.limits.noteThrottle(quotaKey{c.login.user, direction(c.direction.Load())}, d)
}

// prepareToProduce replaces a Kafka client that has outdated facts about a topic.
func (c *client) prepareToProduce(ctx context.Context, t topic) error {
	current := topicVersion{id: t.id, partitions: len(t.leaders), batchBytesMax: c.batchBytesMax(t.name)}
	known, isKnown := c.produced[t.name]
	isOutdated := isKnown && known != current
	isFull := !isKnown && len(c.produced) >= producedTopicsMax
	// A Kafka client asks any broker that it knows for its producer ID, and this node while it knows none.
	wouldAskAnyBroker := len(c.produced) == 0 && len(c.kafka.DiscoveredBrokers()) > 0
	if isOutdated || isFull || wouldAskAnyBroker {
		c.disconnect()
		if err := c.connect(); err != nil {
			return err
		}
	}
	if len(c.produced) == 0 {
		_, _, _ = c.kafka.ProducerID(ctx) // producing repeats the request, or reports its error
	}
	c.produced[t.name] = current
	return nil
}
