package broker

import (
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/errcode"
)

// setQuota sets a quota of the default entity of a type, and waits until all nodes enforce it.
func (c *testCluster) setQuota(entityType, key string, value float64) {
	c.t.Helper()
	client := c.client()
	defer client.Close()
	altered, err := kadm.NewClient(client).AlterClientQuotas(c.context(), []kadm.AlterClientQuotaEntry{{
		Entity: kadm.ClientQuotaEntity{{Type: entityType}},
		Ops:    []kadm.AlterClientQuotaOp{{Key: key, Value: value}},
	}})
	if err != nil || altered[0].Err != nil {
		c.t.Fatal(err, altered)
	}
	offset := c.activeController().cluster.Image().Offset()
	c.awaitImages("the quota is set", func(im *metadata.Image) bool { return im.Offset() >= offset })
}

// produceBatches writes n batches of 10 kB, one at a time.
func (c *testCluster) produceBatches(n int, opts ...kgo.Opt) {
	c.t.Helper()
	client := c.client(append(opts, kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.ProducerLinger(0))...)
	defer client.Close()
	for range n {
		err := client.ProduceSync(c.context(), &kgo.Record{Topic: "t", Value: make([]byte, 10_000)}).FirstErr()
		if err != nil {
			c.t.Fatal(err)
		}
	}
}

func expectDuration(t *testing.T, what string, got, want time.Duration) {
	t.Helper()
	if got < want*9/10 || got > want*11/10 {
		t.Errorf("%s took %v, want %v", what, got, want)
	}
}

// TestProduceQuota also checks that the quotas of all users do not slow down replication.
func TestProduceQuota(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		c.createTopic("t", 1, 3)
		c.setQuota("user", "consumer_byte_rate", 1)
		c.setQuota("user", "producer_byte_rate", 10_000)
		start := time.Now()
		c.produceBatches(31)
		expectDuration(t, "producing 10 s of burst and 20 s of quota", time.Since(start), 20*time.Second)
		c.awaitISR("t", 0, 3)
		if c.metric(`moldau_quota_throttle_seconds_total{quota="producer_byte_rate",user="ANONYMOUS",client_id="",ip=""}`, c.ids()...) == 0 {
			t.Error("no throttle time was counted")
		}
	})
}

func TestProduceQuotaWithoutAcks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 1)
		c.createTopic("t", 1, 1)
		c.setQuota("user", "producer_byte_rate", 1000)
		r, req := c.connect(1), &kmsg.ProduceRequest{Version: 9}
		req.UnknownTags.Set(1, make([]byte, 30_000))
		if _, err := r.Write(kmsg.NewRequestFormatter().AppendRequest(nil, req, 0)); err != nil {
			t.Fatal(err)
		}
		start := time.Now()
		r.isServed()
		expectDuration(t, "the next request", time.Since(start), 20*time.Second)
	})
}

// fetchBatch fetches from an offset of topic t, and returns whether the response has records.
func (r *rawConn) fetchBatch(offset int64) (served bool, throttle time.Duration) {
	req, p := kmsg.NewPtrFetchRequest(), kmsg.NewFetchRequestTopicPartition()
	p.FetchOffset, p.PartitionMaxBytes = offset, 1<<20
	req.Version = 12
	req.Topics = []kmsg.FetchRequestTopic{{Topic: "t", Partitions: []kmsg.FetchRequestTopicPartition{p}}}
	resp := mustRequest[*kmsg.FetchResponse](r, req)
	return len(resp.Topics) > 0 &&
		len(resp.Topics[0].Partitions[0].RecordBatches) > 0, time.Duration(resp.ThrottleMillis) * time.Millisecond
}

// TestThrottledConsumersMakeProgress uses batches that are larger than the whole burst, which Apache
// Kafka never serves. Three consumers share the quota and ignore their throttle times.
func TestThrottledConsumersMakeProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 1)
		c.createTopic("t", 1, 1)
		c.produceBatches(10)
		c.setQuota("user", "consumer_byte_rate", 500)
		start := time.Now()
		var consumers sync.WaitGroup
		for range 3 {
			r := c.connect(1)
			consumers.Go(func() {
				if served, _ := r.fetchBatch(0); !served {
					r.fetchBatch(0)
				}
				for offset := range int64(9) {
					if served, throttle := r.fetchBatch(offset + 1); !served || throttle == 0 {
						t.Errorf("offset %d: served %v, throttle time %v", offset+1, served, throttle)
					}
				}
			})
		}
		consumers.Wait()
		expectDuration(t, "fetching 300 kB", time.Since(start), 560*time.Second)
		if served, throttle := c.connect(1).fetchBatch(0); served || throttle == 0 {
			t.Errorf("a new connection escaped the debt: served %v, throttle time %v", served, throttle)
		}
	})
}

func TestControllerMutationQuota(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		c.setQuota("client-id", "controller_mutation_rate", 1)
		forwarder := c.otherThan(c.controller())[0]
		send := func(clientID string, req kmsg.Request) (outcome string) {
			r := c.connect(forwarder)
			r.clientID = clientID
			resp := mustRequest[kmsg.Response](r, req)
			var code int16
			switch resp := resp.(type) {
			case *kmsg.CreateTopicsResponse:
				code = resp.Topics[0].ErrorCode
			case *kmsg.CreatePartitionsResponse:
				code = resp.Topics[0].ErrorCode
			case *kmsg.DeleteTopicsResponse:
				code = resp.Topics[0].ErrorCode
			}
			millis, _ := resp.(kmsg.ThrottleResponse).Throttle()
			return fmt.Sprint(errcode.Code(code), " ", (time.Duration(millis) * time.Millisecond).Round(time.Second))
		}
		create := func(version int16, topic string, partitions int32, validateOnly bool) kmsg.Request {
			return &kmsg.CreateTopicsRequest{
				Version:       version,
				TimeoutMillis: 10_000,
				ValidateOnly:  validateOnly,
				Topics: []kmsg.CreateTopicsRequestTopic{
					{Topic: topic, NumPartitions: partitions, ReplicationFactor: 1},
				},
			}
		}
		const exceeded = "THROTTLING_QUOTA_EXCEEDED 19s"
		for i, step := range []struct {
			clientID string
			req      kmsg.Request
			want     string
		}{
			{"a", create(7, "t", 30, false), "NONE 0s"},
			{"a", create(7, "u", 1, false), exceeded},
			{"a", &kmsg.CreatePartitionsRequest{
				Version: 3,
				Topics:  []kmsg.CreatePartitionsRequestTopic{{Topic: "t", Count: 31}},
			}, exceeded},
			{"a", &kmsg.DeleteTopicsRequest{Version: 5, TopicNames: []string{"t"}}, exceeded},
			{"a", create(7, "u", 1, true), "NONE 0s"},
			{"a", create(5, "u", 2, false), "NONE 21s"},
			{"b", create(7, "v", 1, false), "NONE 0s"},
		} {
			if got := send(step.clientID, step.req); got != step.want {
				t.Errorf("step %d: got %s, want %s", i, got, step.want)
			}
		}
		time.Sleep(22 * time.Second)
		if got := send("a", &kmsg.DeleteTopicsRequest{Version: 5, TopicNames: []string{"t"}}); got != "NONE 0s" {
			t.Errorf("after the throttle time: %s", got)
		}
	})
}

func TestConnectionQuota(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 1)
		c.setQuota("ip", "connection_creation_rate", 2)
		time.Sleep(time.Minute)
		var conns []*rawConn
		for range 30 {
			conns = append(conns, c.connect(1))
			synctest.Wait()
		}
		start, served := time.Now(), 0
		for _, r := range conns {
			if r.isServed() {
				served++
			}
		}
		if took := time.Since(start); served != 22 || took != time.Second {
			t.Errorf("%d connections were served in %v, want a burst of 20 and two more in a second", served, took)
		}
		other, err := c.net.NewProcess("10.0.1.2").Dial(c.context(), "10.0.0.1:9092")
		if err != nil || !(&rawConn{t: t, Conn: other}).isServed() || other.Close() != nil {
			t.Errorf("another address was not served: %v", err)
		}
	})
}

// TestRequestQuota runs in real time, because requests take no virtual time.
func TestRequestQuota(t *testing.T) {
	c := startCluster(t, 1)
	c.setQuota("user", "request_percentage", 0.00001)
	r := c.connect(1)
	var throttle int32
	c.await("a request is throttled", func() bool {
		throttle = mustRequest[*kmsg.MetadataResponse](r, &kmsg.MetadataRequest{Version: 9}).ThrottleMillis
		return throttle > 0
	})
	if throttle > 1000 {
		t.Errorf("the throttle time of %d ms is longer than a window", throttle)
	}
}
