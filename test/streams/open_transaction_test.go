package streams

import (
	"context"
	"encoding/binary"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/test/subject"
)

// TestHungInstance holds back the request with which an instance ends a transaction. With ArrivalOrder, the
// other instance must go on producing results, although no timeout ends that transaction.
func TestHungInstance(t *testing.T) {
	if testing.Short() {
		t.Skip("it waits for a rebalance")
	}
	hungInstance(t, subject.Address(t))
}

func hungInstance(t *testing.T, address string) {
	const keys = 40
	in := subject.CreateTopic(t, address, 4)
	out := subject.CreateTopic(t, address, 4)
	b := streams.NewBuilder()
	streams.Source(b, in, serde.String, serde.String).Repartition().To(out)
	topology, err := b.Build()
	if err != nil {
		t.Fatal(err)
	}
	config := streams.Config{
		ApplicationID:      "hung-" + in,
		Brokers:            []string{address},
		ArrivalOrder:       true,
		SessionTimeout:     5 * time.Minute,
		TransactionTimeout: 5 * time.Minute,
		Workers:            1,
	}
	healthy := startInstance(t, topology, config)
	gate := newTransactionGate(t)
	config.ClientOptions = []kgo.Opt{kgo.Dialer(gate.dial)}
	hung := startInstance(t, topology, config)
	await(t, "balanced tasks", func() bool {
		return len(healthy.app.Status().Running) == 4 && len(hung.app.Status().Running) == 4
	})
	sendThrough := func(inst *instance, value string) {
		partition := inst.inputPartition(t)
		var records []*kgo.Record
		for key := range keys {
			records = append(records, &kgo.Record{
				Topic:     in,
				Partition: partition,
				Key:       fmt.Append(nil, key),
				Value:     []byte(value),
			})
		}
		produce(t, address, records, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	}
	results := newResultCounter(t, address, out)

	sendThrough(hung, "delayed")
	await(t, "the open transaction", gate.isHolding.Load)
	begun := time.Now()
	sendThrough(healthy, "prompt")
	await(t, "results of the healthy instance", func() bool { return results.poll()["prompt"] > 0 })
	t.Logf("results resumed after %v", time.Since(begun))
	if n := results.poll()["delayed"]; n > 0 {
		t.Errorf("%d uncommitted records were processed", n)
	}

	gate.open()
	await(t, "all results", func() bool {
		counts := results.poll()
		return counts["prompt"] >= keys && counts["delayed"] >= keys
	})
	healthy.shutdown(t)
	hung.shutdown(t)
	if counts := results.poll(); counts["prompt"] != keys || counts["delayed"] != keys {
		t.Errorf("got %v, want %d of each", counts, keys)
	}
}

// inputPartition returns a partition whose task of the first sub-topology runs on the instance.
func (inst *instance) inputPartition(t *testing.T) (partition int32) {
	t.Helper()
	running := inst.app.Status().Running
	n := slices.IndexFunc(running, func(task string) bool { return strings.HasPrefix(task, "0_") })
	if n < 0 {
		t.Fatalf("the instance runs only the tasks %v", running)
	}
	if _, err := fmt.Sscanf(running[n], "0_%d", &partition); err != nil {
		t.Fatal(err)
	}
	return partition
}

// resultCounter counts the committed records of a topic by value.
type resultCounter struct {
	t      *testing.T
	client *kgo.Client
	counts map[string]int
}

func newResultCounter(t *testing.T, address, topic string) *resultCounter {
	client, err := kgo.NewClient(kgo.SeedBrokers(address), kgo.ConsumeTopics(topic),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(client.Close)
	return &resultCounter{t: t, client: client, counts: make(map[string]int)}
}

func (c *resultCounter) poll() map[string]int {
	ctx, cancel := context.WithTimeout(c.t.Context(), 100*time.Millisecond)
	defer cancel()
	c.client.PollFetches(ctx).EachRecord(func(r *kgo.Record) { c.counts[string(r.Value)]++ })
	return c.counts
}

// transactionGate holds back each EndTxn request that follows a Produce request, until it is opened.
type transactionGate struct {
	hasProduced atomic.Bool
	isHolding   atomic.Bool
	opened      chan struct{}
	open        func()
}

func newTransactionGate(t *testing.T) *transactionGate {
	g := &transactionGate{opened: make(chan struct{})}
	g.open = sync.OnceFunc(func() { close(g.opened) })
	t.Cleanup(g.open)
	return g
}

func (g *transactionGate) dial(ctx context.Context, network, address string) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	return gatedConn{Conn: conn, gate: g}, nil
}

type gatedConn struct {
	net.Conn
	gate *transactionGate
}

// Write gets one whole request, whose API key follows its size.
func (c gatedConn) Write(request []byte) (int, error) {
	key := kmsg.Key(binary.BigEndian.Uint16(request[4:]))
	if key == kmsg.Produce {
		c.gate.hasProduced.Store(true)
	}
	if key == kmsg.EndTxn && c.gate.hasProduced.Load() {
		c.gate.isHolding.Store(true)
		<-c.gate.opened
	}
	return c.Conn.Write(request)
}
