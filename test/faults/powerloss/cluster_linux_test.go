package powerloss

import (
	"context"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/test/support/subject"
)

// TestPowerLossOfAllNodes cuts the power of three nodes with default settings at once, under load. Their disks
// are quick, slow or changing, each by itself.
func TestPowerLossOfAllNodes(t *testing.T) {
	length, random := plan(t)
	machines := make([]*machine, 3)
	nodes := subject.StartVariedCluster(t, len(machines), func(id int, _ string) []string {
		machines[id-1] = newMachine(t)
		return []string{"log.dirs=" + filepath.Join(machines[id-1].dir, "data"), "log.segment.bytes=1048576"}
	})
	h := &harness{t: t, broker: nodes[0].Broker, ackedValues: map[location]string{}, sentValues: map[string]struct{}{}}
	cl := h.client()
	defer cl.Close()
	admin, topic := kadm.NewClient(cl), topics[0]
	if _, err := admin.CreateTopic(t.Context(), topic.partitions, 3, nil, topic.name); err != nil {
		t.Fatal(err)
	}
	rounds := 0
	for start := time.Now(); time.Since(start) < length/4 || rounds < int(numLossModes) || h.acked == 0; rounds++ {
		h.readValues = map[location]string{}
		ctx, cancel := context.WithTimeout(t.Context(), time.Duration(500+random.IntN(1500))*time.Millisecond)
		var running sync.WaitGroup
		if rounds%3 != 0 { // otherwise the waiting writer is alone
			running.Go(func() { h.produce(ctx, topic.name, topic.partitions, topic.durable) })
		}
		running.Go(func() { h.produceAndWait(ctx, topic.name, rounds%2 == 0) })
		running.Go(func() { h.consumeDurable(ctx, topic.name) })
		<-ctx.Done()
		cancel()
		cutAllPower(t, nodes, machines, random)
		running.Wait()
		h.checkCluster(topic.name, rounds)
	}
	replays := 0
	for _, n := range nodes {
		replays += strings.Count(n.Output(), "restored records from the journal")
	}
	t.Logf("%d power losses, %d records acknowledged, %d replays that restored records", rounds, h.acked, replays)
}

// produceAndWait writes one batch at a time to partition 0. With isBulk, most are too large for the journal.
func (h *harness) produceAndWait(ctx context.Context, topic string, isBulk bool) {
	cl := h.client(kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerLinger(0),
		kgo.ProducerBatchCompression(kgo.NoCompression()))
	defer cl.Close()
	for ctx.Err() == nil {
		r := h.nextRecord(topic, 0)
		if isBulk {
			r.Key = make([]byte, rand.IntN(200<<10))
			time.Sleep(20 * time.Millisecond) // each round reads all records so far
		}
		done := make(chan struct{})
		cl.Produce(ctx, r, func(r *kgo.Record, err error) {
			if err == nil {
				h.recordAck(r, true /* durable */)
			}
			close(done)
		})
		select {
		case <-done:
		case <-ctx.Done(): // the client would retry a batch that it has sent until it is closed
		}
	}
}

func cutAllPower(t *testing.T, nodes []*subject.Node, machines []*machine, random *rand.Rand) {
	var killing sync.WaitGroup
	for _, n := range nodes {
		killing.Go(n.Kill)
	}
	killing.Wait()
	for i, n := range nodes {
		machines[i].losePower(lossMode(random.IntN(int(numLossModes))), random)
		n.Restart(t)
	}
	for _, n := range nodes {
		n.AwaitReady(t)
	}
}

func (h *harness) checkCluster(topic string, round int) {
	fail := func(format string, args ...any) {
		h.t.Helper()
		h.t.Fatalf("after power loss %d: %s", round+1, fmt.Sprintf(format, args...))
	}
	cl := h.client(kgo.MetadataMinAge(50 * time.Millisecond))
	defer cl.Close()
	ends, err := h.endOffsets(kadm.NewClient(cl), topic)
	if err != nil {
		fail("%v", err)
	}
	stored, err := h.readAll(ends)
	if err != nil {
		fail("%v", err)
	}
	h.checkDurableTopic(topic, stored, fail)
}
