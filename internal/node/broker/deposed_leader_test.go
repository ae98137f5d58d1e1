package broker

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
)

// clientAhead asks one broker about records that its log of partition t-0 does not have.
type clientAhead struct {
	*replicatedTopic
	broker *kgo.Broker
}

func (c clientAhead) fetch(offset int64, lastEpoch int32) errcode.Code {
	p := kmsg.NewFetchRequestTopicPartition()
	p.FetchOffset = offset
	p.LastFetchedEpoch = lastEpoch
	p.PartitionMaxBytes = 1 << 10
	req := kmsg.NewPtrFetchRequest()
	req.Topics = []kmsg.FetchRequestTopic{{Topic: "t", Partitions: []kmsg.FetchRequestTopicPartition{p}}}
	resp, err := req.RequestWith(c.context(), c.broker)
	c.check(err)
	return errcode.Code(resp.Topics[0].Partitions[0].ErrorCode)
}

func (c clientAhead) endOfEpoch(epoch int32) errcode.Code {
	p := kmsg.NewOffsetForLeaderEpochRequestTopicPartition()
	p.LeaderEpoch = epoch
	topic := kmsg.OffsetForLeaderEpochRequestTopic{Topic: "t"}
	topic.Partitions = append(topic.Partitions, p)
	req := kmsg.NewPtrOffsetForLeaderEpochRequest()
	req.Topics = append(req.Topics, topic)
	resp, err := req.RequestWith(c.context(), c.broker)
	c.check(err)
	return errcode.Code(resp.Topics[0].Partitions[0].ErrorCode)
}

func (c clientAhead) produce(sequence ident.Sequence) errcode.Code {
	b := record.NewBuilder(0)
	b.ProducerID = 1 << 40
	b.ProducerEpoch = 0
	b.BaseSequence = sequence
	b.Add(record.Record{Timestamp: moldau.Timestamp(time.Now().UnixMilli())})
	batch, err := b.Build(nil)
	c.check(err)
	topic := kmsg.ProduceRequestTopic{Topic: "t", Partitions: []kmsg.ProduceRequestTopicPartition{{Records: batch}}}
	req := &kmsg.ProduceRequest{Acks: -1, TimeoutMillis: 10_000, Topics: []kmsg.ProduceRequestTopic{topic}}
	resp, err := req.RequestWith(c.context(), c.broker)
	c.check(err)
	return errcode.Code(resp.Topics[0].Partitions[0].ErrorCode)
}

// A leader that has not heard of its successor must not tell clients that their positions are wrong.
func TestDeposedLeaderDoesNotResetClients(t *testing.T) {
	withReplicatedTopic(t, nil, nil, func(c *replicatedTopic) {
		seed := kgo.SeedBrokers(c.node(c.first).host + ":9092")
		client := clientAhead{c, c.client(seed, kgo.MaxVersions(kversion.V2_8_0())).SeedBrokers()[0]}
		expect := func(what string, got, want errcode.Code) {
			c.t.Helper()
			if got != want {
				c.t.Errorf("%s: got %v, want %v", what, got, want)
			}
		}
		expect("first batch", client.produce(0), errcode.None)
		expect("healthy, sequence gap", client.produce(5), errcode.OutOfOrderSequenceNumber)
		expect("healthy, future offset", client.fetch(5, -1), errcode.OffsetOutOfRange)
		expect("healthy, future epoch", client.endOfEpoch(1), errcode.None)

		c.isolate(c.first)
		c.await("another broker leads", func() bool {
			return c.broker(c.second).cluster.Image().Topic("t").Partitions[0].Leader != c.first
		})
		expect("deposed, known offset", client.fetch(0, -1), errcode.None)
		expect("deposed, sequence gap", client.produce(5), errcode.NotLeaderOrFollower)
		expect("deposed, future offset", client.fetch(5, -1), errcode.NotLeaderOrFollower)
		expect("deposed, diverging offset", client.fetch(5, 0), errcode.NotLeaderOrFollower)
		expect("deposed, future last epoch", client.fetch(1, 1), errcode.NotLeaderOrFollower)
		expect("deposed, future epoch", client.endOfEpoch(1), errcode.NotLeaderOrFollower)
	})
}
