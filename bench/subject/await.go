package subject

import (
	"context"
	"fmt"
	"net"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/testkit/poll"
)

const (
	// retryInterval is how often the clients retry a request and refresh their metadata.
	retryInterval = 50 * time.Millisecond
	// RecoveryTimeout limits every wait for a cluster.
	RecoveryTimeout = 3 * time.Minute
)

// Retry calls check until it returns nil or RecoveryTimeout has passed.
func Retry(ctx context.Context, check func() error) error {
	var err error
	poll.Every(retryInterval).For(RecoveryTimeout).Wait(func() bool {
		err = check()
		return err == nil || ctx.Err() != nil
	})
	return err
}

// NewClient returns a client that notices a leader change quickly. The caller must close it.
func (c *Cluster) NewClient(opts ...kgo.Opt) (*kgo.Client, error) {
	return c.NewDefaultClient(append(opts,
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerLinger(0),
		kgo.MetadataMinAge(retryInterval),
		kgo.RetryBackoffFn(func(int) time.Duration { return retryInterval }), kgo.MaxBufferedRecords(1<<20),
		kgo.AlwaysRetryEOF())...) // a node may be killed before its first response on a connection
}

// NewDefaultClient returns a client that has franz-go's defaults apart from opts. The caller must close it.
func (c *Cluster) NewDefaultClient(opts ...kgo.Opt) (*kgo.Client, error) {
	if dial := c.Nodes[0].Endpoint.Dial; dial != nil {
		opts = append(opts, kgo.Dialer(func(ctx context.Context, _, address string) (net.Conn, error) {
			return dial(ctx, address)
		}))
	}
	return kgo.NewClient(append(opts, kgo.SeedBrokers(c.Addresses()...))...)
}

// AwaitInSync waits until every node reports all brokers as live and all replicas as in sync.
func (c *Cluster) AwaitInSync(ctx context.Context) error {
	client, err := c.NewClient()
	if err != nil {
		return err
	}
	defer client.Close()
	return Retry(ctx, func() error {
		for _, node := range client.SeedBrokers() {
			m, err := kmsg.NewPtrMetadataRequest().RequestWith(ctx, node)
			if err != nil {
				return err
			}
			if len(m.Brokers) < len(c.Nodes) {
				return fmt.Errorf("only %d brokers are live", len(m.Brokers))
			}
			for _, t := range m.Topics {
				i := slices.IndexFunc(t.Partitions, func(p kmsg.MetadataResponseTopicPartition) bool {
					return len(p.ISR) < len(p.Replicas)
				})
				if i >= 0 {
					return fmt.Errorf("partition %d of %s has the ISR %v",
						t.Partitions[i].Partition, *t.Topic, t.Partitions[i].ISR)
				}
			}
		}
		return nil
	})
}
