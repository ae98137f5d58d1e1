package clients

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/test/subject"
)

// TestMembersShareATopic adds four members one by one and then removes the first three, while
// records are produced. After each change, every member must be consuming and every partition must
// have exactly one owner. Each record must be read once (G1, G2). It covers the eager, cooperative
// and consumer (KIP-848) protocols.
func TestMembersShareATopic(t *testing.T) {
	for _, balancer := range []kgo.GroupBalancer{kgo.RangeBalancer(), kgo.CooperativeStickyBalancer()} {
		t.Run(balancer.ProtocolName(), func(t *testing.T) { testRebalances(t, kgo.Balancers(balancer)) })
	}
	t.Run("server", func(t *testing.T) { testRebalances(t, consumerProtocolOpts...) })
}

const sharedPartitions = 6

// rebalanceTest holds a topic and the observations of the group's members.
type rebalanceTest struct {
	t              *testing.T
	address, topic string
	writer         *kgo.Client
	written        int
	mu             struct {
		sync.Mutex
		owner  map[int32]int   // partition → member
		reader map[int32]int   // like owner, but set once the owner has read a record
		read   map[string]bool // by key
	}
}

func testRebalances(t *testing.T, assignorOpts ...kgo.Opt) {
	s := &rebalanceTest{t: t, address: subject.Address(t)}
	s.topic = subject.CreateTopic(t, s.address, sharedPartitions)
	s.writer = franzClient(t, s.address, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	s.mu.owner, s.mu.reader, s.mu.read = map[int32]int{}, map[int32]int{}, map[string]bool{}
	var leave [4]func()
	for m := range leave {
		leave[m] = s.join(m, assignorOpts)
		defer leave[m]()
		s.awaitReaders(m + 1)
	}
	for m := range len(leave) - 1 {
		leave[m]()
		s.awaitReaders(len(leave) - m - 1)
	}
	s.await("all records are read", func() {}, func() bool { return len(s.mu.read) == s.written })
}

// join starts member m, which consumes until leave is called. It commits when its partitions are
// revoked.
func (s *rebalanceTest) join(m int, assignorOpts []kgo.Opt) (leave func()) {
	c := franzClient(s.t, s.address, append([]kgo.Opt{kgo.ConsumerGroup("shared-" + s.topic), kgo.ConsumeTopics(s.topic), kgo.DisableAutoCommit(),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), kgo.BlockRebalanceOnPoll(), kgo.HeartbeatInterval(100 * time.Millisecond),
		kgo.OnPartitionsAssigned(func(_ context.Context, _ *kgo.Client, got map[string][]int32) {
			s.mu.Lock()
			defer s.mu.Unlock()
			for _, p := range got[s.topic] {
				if other, taken := s.mu.owner[p]; taken {
					s.t.Errorf("partition %d was assigned to member %d while member %d owns it", p, m, other)
				}
				s.mu.owner[p] = m
			}
		}),
		kgo.OnPartitionsRevoked(func(ctx context.Context, c *kgo.Client, revoked map[string][]int32) {
			if len(revoked[s.topic]) == 0 {
				return
			}
			if err := c.CommitUncommittedOffsets(ctx); err != nil {
				s.t.Error(err)
			}
			s.mu.Lock()
			defer s.mu.Unlock()
			for _, p := range revoked[s.topic] {
				delete(s.mu.owner, p)
				delete(s.mu.reader, p)
			}
		})}, assignorOpts...)...)
	ctx, cancel := context.WithCancel(s.t.Context())
	var polling sync.WaitGroup
	polling.Go(func() {
		defer c.CloseAllowingRebalance()
		for ctx.Err() == nil {
			c.PollFetches(ctx).EachRecord(func(r *kgo.Record) { s.recordRead(m, r) })
			c.AllowRebalance()
		}
	})
	return func() { cancel(); polling.Wait() }
}

// recordRead checks and records that member m has read r.
func (s *rebalanceTest) recordRead(m int, r *kgo.Record) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if owner, ok := s.mu.owner[r.Partition]; !ok || owner != m {
		s.t.Errorf("member %d reads partition %d, and the owners are %v", m, r.Partition, s.mu.owner)
	}
	if s.mu.read[string(r.Key)] {
		s.t.Errorf("member %d reads offset %d of partition %d, which was read before", m, r.Offset, r.Partition)
	}
	s.mu.read[string(r.Key)], s.mu.reader[r.Partition] = true, m
}

// write sends a record to each partition.
func (s *rebalanceTest) write() {
	var list []*kgo.Record
	for p := range int32(sharedPartitions) {
		list = append(list, &kgo.Record{Topic: s.topic, Partition: p, Key: fmt.Append(nil, s.written)})
		s.written++
	}
	if err := s.writer.ProduceSync(s.t.Context(), list...).FirstErr(); err != nil {
		s.t.Fatal(err)
	}
}

// awaitReaders produces until n members own balanced shares and have read from all of their
// partitions, which means that the rebalance is complete.
func (s *rebalanceTest) awaitReaders(n int) {
	s.t.Helper()
	s.await(fmt.Sprint(n, " members share all partitions"), s.write, func() bool {
		shares := map[int]int{}
		for _, m := range s.mu.reader {
			shares[m]++
		}
		for _, share := range shares {
			if share > (sharedPartitions+n-1)/n {
				return false
			}
		}
		return len(s.mu.reader) == sharedPartitions && len(shares) == n
	})
}

// await calls onPoll repeatedly until holdsLocked, which runs with mu held, returns true.
func (s *rebalanceTest) await(condition string, onPoll func(), holdsLocked func() bool) {
	s.t.Helper()
	tick := time.Tick(10 * time.Millisecond)
	for deadline := time.Now().Add(time.Minute); ; <-tick {
		onPoll()
		s.mu.Lock()
		holds, state := holdsLocked(), fmt.Sprintf("owners %v, readers %v, %d of %d records read", s.mu.owner, s.mu.reader, len(s.mu.read), s.written)
		s.mu.Unlock()
		if holds {
			return
		}
		if time.Now().After(deadline) {
			s.t.Fatalf("timed out waiting until %s: %s", condition, state)
		}
	}
}
