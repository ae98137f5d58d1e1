package broker

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
)

// shareGroupTest has three nodes, and the topic "t" with three records in each of three partitions.
type shareGroupTest struct{ *shareFetchTest }

func withShareGroup(t *testing.T, test func(shareGroupTest)) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 3, append([]string{"offsets.topic.num.partitions=1"}, shareFetchConfigs...)...)
		c := shareGroupTest{&shareFetchTest{testCluster: cluster}}
		c.createTopic("t", 3, 3)
		for partition := range int32(3) {
			c.produceBatch("t", partition, 3, 1)
		}
		test(c)
	})
}

// request repeats what the client gives up because it has dialed a node that is down.
func (c shareGroupTest) request(req kmsg.Request) (resp kmsg.Response) {
	c.t.Helper()
	client := c.client()
	defer client.Close()
	c.await("a response", func() bool {
		var err error
		resp, err = client.Request(c.context(), req)
		return err == nil
	})
	return resp
}

// alterOffsets sets the start offset of "g" in the three partitions.
func (c shareGroupTest) alterOffsets(start int64) {
	c.t.Helper()
	topic := kmsg.AlterShareGroupOffsetsRequestTopic{Topic: "t"}
	for partition := range int32(3) {
		topic.Partitions = append(topic.Partitions,
			kmsg.AlterShareGroupOffsetsRequestTopicPartition{Partition: partition, StartOffset: start})
	}
	req := &kmsg.AlterShareGroupOffsetsRequest{GroupID: "g", Topics: []kmsg.AlterShareGroupOffsetsRequestTopic{topic}}
	c.await("the coordinator has altered the offsets", func() bool { // the client does not retry this request
		code := errcode.Code(c.request(req).(*kmsg.AlterShareGroupOffsetsResponse).ErrorCode)
		if code != errcode.None && !kerr.IsRetriable(kerr.ErrorForCode(int16(code))) {
			c.t.Fatalf("alter the offsets: %v", code)
		}
		return code == errcode.None
	})
}

// awaitProgress waits until the partitions of "g" are described as "START+LAG".
func (c shareGroupTest) awaitProgress(want ...string) {
	c.t.Helper()
	c.await(fmt.Sprint("the start offsets and lags are ", want), func() bool {
		req := &kmsg.DescribeShareGroupOffsetsRequest{Groups: []kmsg.DescribeShareGroupOffsetsRequestGroup{{GroupID: "g"}}}
		g := c.request(req).(*kmsg.DescribeShareGroupOffsetsResponse).Groups[0]
		var got []string
		for _, t := range g.Topics {
			for _, p := range t.Partitions {
				got = append(got, fmt.Sprintf("%d+%d", p.StartOffset, p.Lag))
			}
		}
		return g.ErrorCode == 0 && slices.Equal(got, want)
	})
}

// consume accepts records as a member of "g" for ten seconds, and returns their number.
func (c shareGroupTest) consume() (n int) {
	client := c.client(kgo.ShareGroup("g"), kgo.ConsumeTopics("t"))
	defer client.Close()
	ctx, cancel := context.WithTimeout(c.context(), 10*time.Second)
	defer cancel()
	for ctx.Err() == nil {
		client.PollFetches(ctx).EachRecord(func(r *kgo.Record) {
			r.Ack(kgo.AckAccept)
			n++
		})
	}
	return n
}

func (c shareGroupTest) expectConsumed(want int) {
	c.t.Helper()
	if got := c.consume(); got != want {
		c.t.Fatalf("the group received %d records, want %d", got, want)
	}
}

// A new group coordinator repeats the initialization, which must not undo acknowledgements. The lag
// is measured at the leaders of all three nodes.
func TestShareGroupKeepsProgressAfterCoordinatorFailover(t *testing.T) {
	withShareGroup(t, func(c shareGroupTest) {
		c.alterOffsets(1)
		c.awaitProgress("1+2", "1+2", "1+2")
		c.expectConsumed(6)
		c.kill(c.leader(ident.OffsetsTopic, 0))
		c.expectConsumed(0)
		c.awaitProgress("3+0", "3+0", "3+0")
		c.alterOffsets(1)
		c.expectConsumed(6)
	})
}

// The share coordinator is unavailable while the group is reset, and while its coordinator
// restarts.
func TestShareGroupResetOutlastsBothCoordinators(t *testing.T) {
	withShareGroup(t, func(c shareGroupTest) {
		c.alterOffsets(3)
		c.awaitISR(ident.ShareTopic, 0, 3)
		c.awaitISR(ident.OffsetsTopic, 0, 3)
		cluster := &coordinatorTest{testCluster: c.testCluster}
		cluster.setTopicConfig(ident.ShareTopic, "min.insync.replicas", "3")
		stopped := c.leader(ident.OffsetsTopic, 0)
		c.stop(stopped)
		c.awaitISR(ident.ShareTopic, 0, 2)
		c.alterOffsets(0)
		c.awaitProgress("0+3", "0+3", "0+3")
		c.expectConsumed(0)
		second := c.leader(ident.OffsetsTopic, 0)
		c.kill(second)
		c.start(stopped, second)
		c.awaitISR(ident.ShareTopic, 0, 3)
		c.expectConsumed(9)
	})
}

// With share.auto.offset.reset=latest, a recreated group inherits no position, and a group skips
// nothing in a partition that was added while it had no member (G-50).
func TestShareGroupStartOffsets(t *testing.T) {
	withShareGroup(t, func(c shareGroupTest) {
		c.alterOffsets(0)
		admin := kadm.NewClient(c.client())
		if _, err := admin.DeleteGroup(c.context(), "g"); err != nil {
			c.t.Fatal(err)
		}
		c.awaitProgress()
		c.expectConsumed(0)
		if _, err := admin.UpdatePartitions(c.context(), 4, "t"); err != nil {
			c.t.Fatal(err)
		}
		c.awaitISR("t", 3, 3) // the producer may ask any broker
		c.awaitProgress("3+0", "3+0", "3+0", "0+0")
		c.produceBatch("t", 3, 2, 1)
		c.awaitProgress("3+0", "3+0", "3+0", "0+2")
		c.expectConsumed(2)
		if _, err := admin.DeleteTopic(c.context(), "t"); err != nil {
			c.t.Fatal(err)
		}
		c.awaitProgress()
	})
}
