package broker

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/store/objectstore"
	"github.com/moldau/moldau/internal/store/objectstore/memstore"
)

const remoteFetchBytes = `kafka_server_brokertopicmetrics_remotefetchbytes_total{topic="t"}`

// pollValues returns the values that the consumer receives within d.
func (c *tieredCluster) pollValues(consumer *kgo.Client, d time.Duration) (values []string) {
	ctx, cancel := context.WithTimeout(c.t.Context(), d)
	defer cancel()
	for ctx.Err() == nil {
		consumer.PollFetches(ctx).EachRecord(func(r *kgo.Record) { values = append(values, string(r.Value)) })
	}
	return values
}

func TestTierConsumerWaitsAtAMissingObject(t *testing.T) {
	withTieredCluster(t, 1, nil, func(c *tieredCluster) {
		c.createTiered()
		c.fill(6)
		c.awaitTiered()
		key := c.keys().SegmentKey(c.remoteLog().At(c.remoteLog().Find(3)))
		c.setHook(func(op memstore.Op) error {
			if op.Key == key {
				return objectstore.ErrNotFound
			}
			return nil
		})
		consumer := c.client(kgo.ConsumeTopics("t"))
		if got := c.pollValues(consumer, 20*time.Second); !slices.Equal(got, c.values[:3]) {
			c.t.Errorf("got %v, want %v", got, c.values[:3])
		}
		c.awaitWarning(1, key)
		if c.metric("kafka_server_brokertopicmetrics_remotefetcherrors_total", 1) == 0 {
			c.t.Error("the errors were not counted")
		}
		c.setHook(nil)
		if got := c.pollValues(consumer, 20*time.Second); !slices.Equal(got, c.values[3:]) {
			c.t.Errorf("after the repair: got %v, want %v", got, c.values[3:])
		}
		c.awaitWarning(1, "")
		got, want := c.metric(remoteFetchBytes, 1), float64(c.remoteLog().Bytes())
		if got < want {
			c.t.Errorf("%v bytes were counted, want at least %v", got, want)
		}
	})
}

func TestTierConsumerReadsFromItsRack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTieredCluster(t, memstore.New(), 3,
			"replica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector")
		for _, id := range c.ids() {
			c.node(id).config = append(c.node(id).config, fmt.Sprint("broker.rack=r", id))
		}
		c.start(c.ids()...)
		c.awaitBrokers(3)
		c.createTiered()
		c.fill(4)
		c.awaitTiered()
		leader, follower := c.leaderAndFollower("t")
		consumer := c.client(kgo.ConsumeTopics("t"), kgo.Rack(fmt.Sprint("r", follower)))
		if got := c.pollValues(consumer, 10*time.Second); !slices.Equal(got, c.values) {
			t.Errorf("got %v, want %v", got, c.values)
		}
		l, f := c.metric(remoteFetchBytes, leader), c.metric(remoteFetchBytes, follower)
		if l != 0 || f == 0 {
			t.Errorf("the leader sent %v remote bytes and the follower %v", l, f)
		}
	})
}

func TestTierFetchQuotaChangesAtRunTime(t *testing.T) {
	withTieredCluster(t, 1, []string{"remote.log.manager.fetch.max.bytes.per.second=10"}, func(c *tieredCluster) {
		c.createTiered()
		c.fill(10)
		c.awaitTiered()
		consumer := c.client(kgo.ConsumeTopics("t"))
		got := c.pollValues(consumer, 10*time.Second)
		if len(got) == 0 || len(got) > 3 {
			c.t.Errorf("%d batches of 76 bytes in 10 seconds at 10 bytes per second", len(got))
		}
		_, err := c.admin().AlterBrokerConfigs(c.context(),
			alterConfigs([]string{"remote.log.manager.fetch.max.bytes.per.second=1000000"}))
		if err != nil {
			c.t.Fatal(err)
		}
		got = append(got, c.pollValues(consumer, time.Second)...)
		if !slices.Equal(got, c.values) {
			c.t.Errorf("got %v, want %v", got, c.values)
		}
	})
}
