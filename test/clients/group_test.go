package clients

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/test/subject"
)

// testGroupResume has two members of a group read a topic one after another: the second goes on where the first has left.
func testGroupResume(t *testing.T, c client) {
	address := subject.Address(t)
	topic := subject.CreateTopic(t, address, 3)
	want := sampleRecords(c.text)
	franzProduce(t, address, topic, "", want)
	group := "group-of-" + topic
	got := c.member(t, address, topic, group, 25)
	got = append(got, c.member(t, address, topic, group, len(want)-25)...)
	byKey := func(a, b record) int { return slices.Compare(a.key, b.key) }
	slices.SortFunc(got, byKey)
	slices.SortFunc(want, byKey)
	expectRecords(t, c.name+" in a group", got, want)
}

// testMixedGroup has a member join a group in which franz-go reads, and leave it again: each gives up partitions to the other and goes on where
// that has left, so that every record is read once. assigned says how franz-go comes to its partitions.
func testMixedGroup(t *testing.T, c client, assignorOpts ...kgo.Opt) {
	address := subject.Address(t)
	topic := subject.CreateTopic(t, address, 3)
	group := "joined-" + topic
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	franz := franzClient(t, address, append(assignorOpts, kgo.ConsumerGroup(group), kgo.ConsumeTopics(topic), kgo.DisableAutoCommit(), kgo.BlockRebalanceOnPoll(),
		kgo.HeartbeatInterval(300*time.Millisecond), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))...)
	defer franz.CloseAllowingRebalance()
	otherRecords := make(chan []record, 1)
	read, written, left := map[string]int{}, 0, false
	for joined := false; !left || len(read) < written; {
		if !left && len(read) > written-1000 { // records come until the other one has what it wants
			var more []record
			for range 30 {
				more = append(more, record{key: fmt.Append(nil, "key ", written), value: []byte("x")})
				written++
			}
			franzProduce(t, address, topic, "", more)
		}
		polled, done := context.WithTimeout(ctx, time.Second)
		fetches := franz.PollFetches(polled)
		done()
		fetches.EachRecord(func(r *kgo.Record) { read[string(r.Key)]++ })
		if err := franz.CommitRecords(ctx, fetches.Records()...); err != nil {
			t.Fatal(err)
		}
		franz.AllowRebalance()
		if !joined && fetches.NumRecords() > 0 {
			joined = true
			go func() { // ends with its last record, or a failure
				defer close(otherRecords)
				otherRecords <- c.member(t, address, topic, group, 25)
			}()
		}
		select {
		case rs := <-otherRecords:
			left, otherRecords = true, nil
			for _, r := range rs {
				read[string(r.key)]++
			}
			if len(rs) != 25 {
				t.Fatalf("%s read %d records", c.name, len(rs))
			}
		case <-ctx.Done():
			t.Fatalf("%d of %d records were read; %s left: %v", len(read), written, c.name, left)
		default:
		}
	}
	for key, n := range read {
		if n != 1 {
			t.Errorf("%s was read %d times", key, n)
		}
	}
}

// franzMember reads n records as a member.
func franzMember(t *testing.T, address, topic, group string, n int) (rs []record) {
	t.Helper()
	c := franzClient(t, address, kgo.ConsumerGroup(group), kgo.ConsumeTopics(topic), kgo.DisableAutoCommit(),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
	defer c.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for len(rs) < n {
		fetches := c.PollRecords(ctx, n-len(rs))
		if err := fetches.Err(); err != nil {
			t.Fatalf("after %d of %d records: %v", len(rs), n, err)
		}
		if err := c.CommitRecords(ctx, fetches.Records()...); err != nil {
			t.Fatal(err)
		}
		fetches.EachRecord(func(k *kgo.Record) {
			r := record{key: k.Key, value: k.Value}
			for _, h := range k.Headers {
				r.headers = append(r.headers, header{h.Key, h.Value})
			}
			rs = append(rs, r)
		})
	}
	return rs
}

// TestHandoverNeedsNoHeartbeat: a cooperative member gets what another gives up for it without having to ask whether there is a rebalance.
func TestHandoverNeedsNoHeartbeat(t *testing.T) {
	subject.SkipIfExternal(t)
	address := subject.Address(t)
	topic := subject.CreateTopic(t, address, 2)
	for member := range 2 {
		sent, assigned := new(heartbeatCounter), make(chan int32, 1)
		first := sync.OnceFunc(func() { assigned <- sent.Load() })
		c := franzClient(t, address, kgo.ConsumerGroup("handover-"+topic), kgo.ConsumeTopics(topic), kgo.Balancers(kgo.CooperativeStickyBalancer()),
			kgo.WithHooks(sent), kgo.OnPartitionsAssigned(func(_ context.Context, _ *kgo.Client, got map[string][]int32) {
				if len(got[topic]) > 0 {
					first()
				}
			}))
		defer c.Close()
		select {
		case n := <-assigned:
			if n > 0 {
				t.Errorf("member %d has a partition after %d heartbeats", member, n)
			}
		case <-time.After(time.Minute):
			t.Fatalf("member %d gets no partition", member)
		}
	}
}

// heartbeatCounter counts those that a client sends.
type heartbeatCounter struct{ atomic.Int32 }

func (h *heartbeatCounter) OnBrokerWrite(_ kgo.BrokerMetadata, key int16, _ int, _, _ time.Duration, _ error) {
	if kmsg.Key(key) == kmsg.Heartbeat {
		h.Add(1)
	}
}

// consumerProtocolOpts has franz-go speak the consumer protocol (KIP-848).
var consumerProtocolOpts = []kgo.Opt{kgo.Balancers(kgo.StickyBalancer()), kgo.ServerSideBalancer()}
