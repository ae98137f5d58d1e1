package broker

import (
	"encoding/binary"
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/testkit/onebatch"
)

// shareFetchTest has the topic "t", and the share group "g" with the start offset 0 in its
// partitions.
type shareFetchTest struct {
	*testCluster
	resets int32
}

var shareFetchConfigs = []string{"share.coordinator.state.topic.num.partitions=1", "auto.leader.rebalance.enable=false"}

// withShareFetch runs test in virtual time. "t" has one partition, with a replica on every node.
func withShareFetch(t *testing.T, nodes int, configs []string, test func(*shareFetchTest)) {
	synctest.Test(t, func(t *testing.T) {
		c := &shareFetchTest{testCluster: startCluster(t, nodes, append(configs, shareFetchConfigs...)...)}
		c.createTopic("t", 1, int16(nodes))
		c.resetGroup("t", 0)
		test(c)
	})
}

func (c *shareFetchTest) topic(name string) *metadata.Topic {
	return c.activeController().cluster.Image().Topic(name)
}

// resetGroup sets the start offset of "g" in all partitions of a topic, as its coordinator would.
func (c *shareFetchTest) resetGroup(name string, start moldau.Offset) {
	c.t.Helper()
	c.resets++
	topic := c.topic(name)
	var requests []staterecord.ShareRequest
	for i := range topic.Partitions {
		requests = append(requests, staterecord.ShareRequest{
			Op:         staterecord.InitializeShare,
			Key:        staterecord.ShareKey{Group: "g", Topic: topic.ID, Partition: int32(i)},
			StateEpoch: c.resets,
			State:      staterecord.NewShareState(start),
		})
	}
	for _, result := range c.serving()[0].shareState.DoAll(c.context(), requests) {
		if result.Code != errcode.None {
			c.t.Fatalf("reset the group: %+v", result)
		}
	}
}

// configureGroup sets key=value configs of "g", and waits until all nodes have them.
func (c *shareFetchTest) configureGroup(configs ...string) {
	c.t.Helper()
	resource := kmsg.IncrementalAlterConfigsRequestResource{
		ResourceType: kmsg.ConfigResourceTypeGroupConfig,
		ResourceName: "g",
	}
	for _, config := range alterConfigs(configs) {
		resource.Configs = append(resource.Configs,
			kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: config.Name, Value: config.Value})
	}
	req := &kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{resource}}
	resp, err := req.RequestWith(c.context(), c.client())
	if err != nil || resp.Resources[0].ErrorCode != 0 {
		c.t.Fatalf("configure the group: %v, %+v", err, resp)
	}
	offset := c.activeController().cluster.Image().Offset()
	c.awaitImages("the group is configured", func(im *metadata.Image) bool { return im.Offset() >= offset })
	synctest.Wait()
}

// produceBatch writes n records of the given size to a partition, in one batch.
func (c *shareFetchTest) produceBatch(topic string, index int32, n, bytes int) {
	c.t.Helper()
	client := c.client(onebatch.Options(
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerBatchCompression(kgo.NoCompression()),
	)...)
	defer client.Close()
	var records []*kgo.Record
	for range n {
		records = append(records, &kgo.Record{Topic: topic, Partition: index, Value: make([]byte, bytes)})
	}
	if err := onebatch.Produce(c.context(), client, records...); err != nil {
		c.t.Fatal(err)
	}
}

func (c *shareFetchTest) adminClient() *kadm.Client { return kadm.NewClient(c.client()) }

// sessionMember sends the requests of one share session, on a connection of its own.
type sessionMember struct {
	*shareFetchTest
	conn       *rawConn
	group, id  string
	epoch      int32 // of the next request
	topicID    ident.TopicID
	partitions int32
	pending    []kmsg.Request // sent, and not yet answered
}

// member connects to the leader of t-0.
func (c *shareFetchTest) member(id string) *sessionMember {
	return c.memberAt(c.leader("t", 0), "t", id)
}

func (c *shareFetchTest) memberAt(node ident.BrokerID, topic, id string) *sessionMember {
	c.t.Helper()
	return &sessionMember{
		shareFetchTest: c,
		conn:           c.connect(node),
		group:          "g",
		id:             id,
		topicID:        c.topic(topic).ID,
		partitions:     int32(len(c.topic(topic).Partitions)),
	}
}

// shareAck acknowledges a range of offsets in partition 0.
type shareAck = kmsg.ShareFetchRequestTopicPartitionAcknowledgementBatch

func ackRange(first, last int64, ackType int8) shareAck {
	return shareAck{FirstOffset: first, LastOffset: last, AcknowledgeTypes: []int8{ackType}}
}

// newFetch returns a request for at most 100 records of all partitions.
func (m *sessionMember) newFetch(wait time.Duration, acks ...shareAck) *kmsg.ShareFetchRequest {
	topic := kmsg.ShareFetchRequestTopic{TopicID: m.topicID}
	for i := range m.partitions {
		topic.Partitions = append(topic.Partitions, kmsg.ShareFetchRequestTopicPartition{Partition: i})
	}
	topic.Partitions[0].AcknowledgementBatches = acks
	return &kmsg.ShareFetchRequest{
		Version:           2,
		GroupID:           &m.group,
		MemberID:          &m.id,
		ShareSessionEpoch: m.epoch,
		MaxWaitMillis:     int32(wait.Milliseconds()),
		MinBytes:          1,
		MaxBytes:          1 << 20,
		MaxRecords:        100,
		ShareAcquireMode:  1,
		Topics:            []kmsg.ShareFetchRequestTopic{topic},
	}
}

// send returns once the broker has begun to serve the request.
func (m *sessionMember) send(req kmsg.Request) {
	m.t.Helper()
	m.epoch++
	m.pending = append(m.pending, req)
	if _, err := m.conn.Write(kmsg.NewRequestFormatter().AppendRequest(nil, req, 0)); err != nil {
		m.t.Fatal(err)
	}
	time.Sleep(10 * time.Millisecond)
}

func (m *sessionMember) receiveResponse() kmsg.Response {
	m.t.Helper()
	const headerBytes = 5 // the correlation ID and no tagged fields
	resp := m.pending[0].ResponseKind()
	m.pending = m.pending[1:]
	var size [4]byte
	if _, err := io.ReadFull(m.conn, size[:]); err != nil {
		m.t.Fatal(err)
	}
	frame := make([]byte, binary.BigEndian.Uint32(size[:]))
	if _, err := io.ReadFull(m.conn, frame); err != nil {
		m.t.Fatal(err)
	}
	if err := resp.ReadFrom(frame[headerBytes:]); err != nil {
		m.t.Fatal(err)
	}
	return resp
}

// receive describes the next response: its errors, and its acquired ranges with their delivery
// counts.
func (m *sessionMember) receive() string {
	m.t.Helper()
	return describeShareFetch(m.receiveResponse().(*kmsg.ShareFetchResponse))
}

func describeShareFetch(resp *kmsg.ShareFetchResponse) string {
	var parts []string
	addError := func(prefix string, code int16) {
		if code != 0 {
			parts = append(parts, prefix+errcode.Code(code).String())
		}
	}
	addError("", resp.ErrorCode)
	for _, topic := range resp.Topics {
		for _, p := range topic.Partitions {
			addError("ack ", p.AcknowledgeErrorCode)
			addError("", p.ErrorCode)
			for _, r := range p.AcquiredRecords {
				text := fmt.Sprintf("p%d %d-%d #%d", p.Partition, r.FirstOffset, r.LastOffset, r.DeliveryCount)
				parts = append(parts, text)
			}
		}
	}
	return strings.Join(parts, ", ")
}

// acquiredOffsets lists the acquired offsets of a response that has at most one partition.
func acquiredOffsets(resp *kmsg.ShareFetchResponse) (offsets []int64) {
	for _, topic := range resp.Topics {
		for _, r := range topic.Partitions[0].AcquiredRecords {
			for offset := r.FirstOffset; offset <= r.LastOffset; offset++ {
				offsets = append(offsets, offset)
			}
		}
	}
	return offsets
}

// batchOffsets returns the base offsets of the batches in a response.
func (m *sessionMember) batchOffsets(resp *kmsg.ShareFetchResponse) (offsets []moldau.Offset) {
	m.t.Helper()
	for rest := resp.Topics[0].Partitions[0].Records; len(rest) > 0; {
		batch, after, err := record.Split(rest)
		if err != nil || !batch.CRCValid() {
			m.t.Fatalf("the response has an invalid batch: %v", err)
		}
		offsets = append(offsets, batch.BaseOffset())
		rest = after
	}
	return offsets
}

func (m *sessionMember) expectResponse(want string) {
	m.t.Helper()
	if got := m.receive(); got != want {
		m.t.Fatalf("member %s received %q, want %q", m.id, got, want)
	}
}

// expectFetch fetches with a wait of one second.
func (m *sessionMember) expectFetch(want string, acks ...shareAck) {
	m.t.Helper()
	m.send(m.newFetch(time.Second, acks...))
	m.expectResponse(want)
}

// acknowledge sends a ShareAcknowledge, and returns the top-level error or else that of the
// partition.
func (m *sessionMember) acknowledge(acks ...shareAck) errcode.Code {
	m.t.Helper()
	var p kmsg.ShareAcknowledgeRequestTopicPartition
	for _, a := range acks {
		p.AcknowledgementBatches = append(p.AcknowledgementBatches,
			kmsg.ShareAcknowledgeRequestTopicPartitionAcknowledgementBatch(a))
	}
	m.send(&kmsg.ShareAcknowledgeRequest{
		Version:           2,
		GroupID:           &m.group,
		MemberID:          &m.id,
		ShareSessionEpoch: m.epoch,
		Topics: []kmsg.ShareAcknowledgeRequestTopic{
			{TopicID: m.topicID, Partitions: []kmsg.ShareAcknowledgeRequestTopicPartition{p}},
		},
	})
	resp := m.receiveResponse().(*kmsg.ShareAcknowledgeResponse)
	if resp.ErrorCode != 0 {
		return errcode.Code(resp.ErrorCode)
	}
	return errcode.Code(resp.Topics[0].Partitions[0].ErrorCode)
}

func (m *sessionMember) expectAcknowledge(want errcode.Code, acks ...shareAck) {
	m.t.Helper()
	if got := m.acknowledge(acks...); got != want {
		m.t.Fatalf("member %s acknowledged with %v, want %v", m.id, got, want)
	}
}

// disconnect returns once the broker has noticed.
func (m *sessionMember) disconnect() {
	m.conn.Close()
	time.Sleep(10 * time.Millisecond)
}

// expectDuration checks how long action takes in virtual time, give or take 100 ms.
func (c *shareFetchTest) expectDuration(want time.Duration, action func()) {
	c.t.Helper()
	start := time.Now()
	action()
	if got := time.Since(start); (got - want).Abs() > 100*time.Millisecond {
		c.t.Fatalf("it took %v, want %v", got, want)
	}
}
