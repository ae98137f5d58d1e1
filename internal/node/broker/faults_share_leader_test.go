//go:build synctests

package broker

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// Share consumers of franz-go accept every record once, although a leader is killed.
func TestFaultOfAShareLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &shareFetchTest{testCluster: startCluster(t, 3, "share.coordinator.state.topic.num.partitions=3")}
		c.createTopic("t", 3, 3)
		c.configureGroup("share.auto.offset.reset=earliest")
		newConsumer := func() *kgo.Client {
			return c.client(kgo.ShareGroup("g"), kgo.ConsumeTopics("t"), kgo.FetchMaxWait(500*time.Millisecond))
		}
		consumers := []*kgo.Client{newConsumer(), newConsumer()}
		accepted := make(map[string]bool)
		produceAndAccept := func() {
			want := len(accepted) + 30
			for i := range int32(3) {
				c.produceBatch("t", i, 10, 1)
			}
			for ctx := c.context(); len(accepted) < want; {
				if ctx.Err() != nil {
					t.Fatalf("%d of %d records were delivered", len(accepted), want)
				}
				for _, consumer := range consumers {
					acceptAvailable(ctx, t, consumer, accepted)
				}
			}
		}
		produceAndAccept()
		c.kill(c.leader("t", 0))
		produceAndAccept()
	})
}

// acceptAvailable polls for a short time, and adds the records to accepted.
func acceptAvailable(ctx context.Context, t *testing.T, consumer *kgo.Client, accepted map[string]bool) {
	pollCtx, cancel := context.WithTimeout(ctx, 300*time.Millisecond)
	defer cancel()
	for r := range consumer.PollFetches(pollCtx).RecordsAll() {
		name := fmt.Sprintf("%d@%d", r.Partition, r.Offset)
		if accepted[name] {
			t.Errorf("record %s has returned after it was accepted", name)
		}
		accepted[name] = true
		r.Ack(kgo.AckAccept)
	}
	if err := consumer.FlushAcks(ctx); err != nil {
		t.Fatal(err)
	}
}
