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

// TestMembersShareATopic has four members come one by one, and the first three go again, while records are written. After each change every
// member has a partition and reads from it, and every partition has a member; none has two at a time, and each record is read once (G1, G2).
// So it is with the eager and the cooperative protocol, and with the one in which the broker assigns (KIP-848).
func TestMembersShareATopic(t *testing.T) {
	for _, balancer := range []kgo.GroupBalancer{kgo.RangeBalancer(), kgo.CooperativeStickyBalancer()} {
		t.Run(balancer.ProtocolName(), func(t *testing.T) { shareTopic(t, kgo.Balancers(balancer)) })
	}
	t.Run("server", func(t *testing.T) { shareTopic(t, consumerProtocolOpts...) })
}

const sharedPartitions = 6

// rebalanceTest is a topic and what the members of its group have seen.
type rebalanceTest struct {
	t              *testing.T
	address, topic string
	writer         *kgo.Client
	written        int
	mu             struct {
		sync.Mutex
		owner  map[int32]int   // partition → member
		reader map[int32]int   // the same, once the owner has read from it
		read   map[string]bool // by key
	}
}

func shareTopic(t *testing.T, assignorOpts ...kgo.Opt) {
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
	s.await("all is read", func() {}, func() bool { return len(s.mu.read) == s.written })
}

// join has member m read until leave is called. It commits when it gives partitions up.
func (s *rebalanceTest) join(m int, assignorOpts []kgo.Opt) (leave func()) {
	c := franzClient(s.t, s.address, append([]kgo.Opt{kgo.ConsumerGroup("shared-" + s.topic), kgo.ConsumeTopics(s.topic), kgo.DisableAutoCommit(),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), kgo.BlockRebalanceOnPoll(), kgo.HeartbeatInterval(100 * time.Millisecond),
		kgo.OnPartitionsAssigned(func(_ context.Context, _ *kgo.Client, got map[string][]int32) {
			s.mu.Lock()
			defer s.mu.Unlock()
			for _, p := range got[s.topic] {
				if other, taken := s.mu.owner[p]; taken {
					s.t.Errorf("partition %d is given to member %d, and member %d has it", p, m, other)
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
	polling.Go(func() { // ends with ctx
		defer c.CloseAllowingRebalance()
		for ctx.Err() == nil {
			c.PollFetches(ctx).EachRecord(func(r *kgo.Record) { s.recordRead(m, r) })
			c.AllowRebalance()
		}
	})
	return func() { cancel(); polling.Wait() }
}

// recordRead takes down that member m has read r.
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

// awaitReaders writes until each partition is read by its owner, those are n, and their shares are even: then nothing is left to hand over.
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

// await calls meanwhile again and again, until a condition holds, which is looked at under mu.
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
			s.t.Fatalf("waited in vain until %s: %s", condition, state)
		}
	}
}
