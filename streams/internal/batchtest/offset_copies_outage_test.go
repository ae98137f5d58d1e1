package batchtest

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/internal/logtest"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/state"
)

func TestWritingOffsetCopiesIsNotAuthorized(t *testing.T) {
	t.Parallel()
	c := startWithCopiesACLs(t, false /* exists */, kadm.OpDescribe, kadm.OpCreate)
	countOnBroker(t, c, streams.Config{}).expect(t, cannotWriteCopies)
}

const cannotWriteCopies = "cannot write copies of the offsets"

// hungCopies is a cluster in which the leader of the copies does not respond while isHung is set.
type hungCopies struct {
	replicatedCluster
	isHung atomic.Bool
}

func (c *hungCopies) Produce(ctx context.Context, id string, batches []cluster.Batch) ([]cluster.Appended, error) {
	if c.isHung.Load() && batches[0].Topic == offsetCopiesTopic {
		<-ctx.Done()
	}
	return c.Cluster.Produce(ctx, id, batches)
}

func (c *hungCopies) Bounds(ctx context.Context, partitions []moldau.TopicPartition) ([]cluster.Bounds, error) {
	if c.isHung.Load() && slices.Contains(partitions, moldau.TopicPartition{Topic: offsetCopiesTopic}) {
		<-ctx.Done()
	}
	return c.Cluster.Bounds(ctx, partitions)
}

// simulatedCount runs copiedCount in simulated time.
type simulatedCount struct {
	textRun
	client *hungCopies
	log    *sharedLog
}

func simulateCount(t *testing.T, exactlyOnce, startsHung bool, test func(simulatedCount)) {
	plan := copiedCount(t).Plan()
	synctest.Test(t, func(t *testing.T) {
		s := simulatedCount{textRun: newTextRun(t, 1), log: new(sharedLog)}
		s.createTopic("out", generatedPartitions)
		s.client = &hungCopies{replicatedCluster: replicatedCluster{s.cluster}}
		s.client.isHung.Store(startsHung)
		config := textConfig()
		config.ExactlyOnce = exactlyOnce
		config.InstanceID = "0"
		config.Engine = state.NewMemory()
		config.Workers = 1
		config.CommitInterval = 100 * time.Millisecond
		config.SessionTimeout = 10 * time.Second
		config.Logger = logtest.To(s.log.add)
		ctx, cancel := context.WithCancel(t.Context())
		result := make(chan error, 1)
		go func() { result <- taskrunner.New(s.client, plan, config).Run(ctx) }()
		test(s)
		cancel()
		if err := <-result; err != nil {
			t.Error(err)
		}
	})
}

// expectCountWithin writes a record, and lets simulated time pass.
func (s simulatedCount) expectCountWithin(d time.Duration) {
	s.t.Helper()
	before := len(s.read("out"))
	s.put("in", 0, minute(0), "a")
	time.Sleep(d)
	if got := len(s.read("out")) - before; got != 1 {
		s.t.Errorf("there are %d new results after %v, want 1", got, d)
	}
}

func TestOffsetCopiesAreDeletedWhileRunning(t *testing.T) {
	t.Parallel()
	for _, exactlyOnce := range []bool{false, true} {
		simulateCount(t, exactlyOnce, false /* startsHung */, func(s simulatedCount) {
			s.expectCountWithin(time.Second)
			s.cluster.DeleteTopic(offsetCopiesTopic)
			s.expectCountWithin(12 * time.Second)
			s.expectCountWithin(time.Second)
			s.log.expect(s.t, cannotWriteCopies)
		})
	}
}

func TestHungOffsetCopiesDoNotStallAtLeastOnce(t *testing.T) {
	t.Parallel()
	simulateCount(t, false /* exactlyOnce */, true /* startsHung */, func(s simulatedCount) {
		s.expectCountWithin(7 * time.Second) // the check has given up
		for range 8 {
			s.expectCountWithin(time.Second)
		}
		s.log.expect(s.t, cannotWriteCopies)
		s.client.isHung.Store(false)
		time.Sleep(15 * time.Second)
		copies, _, err := s.cluster.Committed(moldau.TopicPartition{Topic: offsetCopiesTopic}, 0)
		if len(copies) == 0 {
			s.t.Errorf("no copies are written after the outage; the error is %v", err)
		}
	})
}
