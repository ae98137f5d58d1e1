package replica

import (
	"maps"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
)

// registrations implements Brokers.
type registrations map[ident.BrokerID]*metadata.Broker

func (r registrations) Broker(id ident.BrokerID) *metadata.Broker { return r[id] }

// controllerState is one version of the metadata in the model.
type controllerState struct {
	cfg     Config
	brokers registrations
}

// cluster models a controller and followers around a Leader. Fetches, proposals and metadata are
// delayed, and fetches and proposals are also reordered and duplicated.
type cluster struct {
	leader    *Leader
	now       time.Time
	end       moldau.Offset
	logs      map[ident.BrokerID]moldau.Offset // the followers' log end offsets
	history   []controllerState                // the last one is the controller's
	seen      int                              // index of the state that the leader has
	fetches   []Fetch                          // all that were ever sent
	proposals []Proposal                       // all that were ever sent
	inFlight  []Proposal                       // not answered yet
}

var modelFollowers = []ident.BrokerID{2, 3}

func newCluster(minInSync int) *cluster {
	all := []ident.BrokerID{1, 2, 3}
	s := controllerState{
		Config{Self: 1, Replicas: all, InSync: all, MinInSync: minInSync, MaxLag: 30 * time.Second},
		registrations{},
	}
	for _, id := range all {
		s.brokers[id] = &metadata.Broker{ID: id, Epoch: 1}
	}
	c := &cluster{now: time.Unix(1000, 0), logs: make(map[ident.BrokerID]moldau.Offset), history: []controllerState{s}}
	c.leader = NewLeader(s.cfg, 0, 0, 0, c.now)
	return c
}

func (c *cluster) controller() controllerState { return c.history[len(c.history)-1] }

// register changes a registration. A fenced broker leaves the ISR.
func (c *cluster) register(b metadata.Broker) {
	s := c.controller()
	s.brokers = maps.Clone(s.brokers)
	s.brokers[b.ID] = &b
	if b.Fenced && slices.Contains(s.cfg.InSync, b.ID) {
		s.cfg.InSync = slices.DeleteFunc(slices.Clone(s.cfg.InSync), func(id ident.BrokerID) bool { return id == b.ID })
		s.cfg.PartitionEpoch++
	}
	c.history = append(c.history, s)
}

func (c *cluster) alterPartition(p Proposal) errcode.Code {
	s := c.controller()
	if p.PartitionEpoch != s.cfg.PartitionEpoch {
		return errcode.InvalidUpdateVersion
	}
	s.cfg.InSync = nil
	for _, m := range p.InSync {
		if b := s.brokers[m.ID]; b.Fenced || (m.Epoch != -1 && m.Epoch != b.Epoch) {
			return errcode.IneligibleReplica
		}
		s.cfg.InSync = append(s.cfg.InSync, m.ID)
	}
	s.cfg.PartitionEpoch++
	c.history = append(c.history, s)
	return errcode.None
}

func (c *cluster) sendFetch(id ident.BrokerID, offset moldau.Offset) Fetch {
	c.logs[id] = offset
	c.fetches = append(c.fetches, Fetch{Replica: id, BrokerEpoch: c.controller().brokers[id].Epoch, Offset: offset})
	return c.fetches[len(c.fetches)-1]
}

func (c *cluster) fetched(f Fetch) { c.leader.Fetched(f, c.history[c.seen].brokers, c.now) }

func (c *cluster) propose() {
	if p, ok := c.leader.Propose(c.history[c.seen].brokers, c.now); ok {
		c.proposals, c.inFlight = append(c.proposals, p), append(c.inFlight, p)
	}
}

func (c *cluster) answer(outcome func(Proposal) errcode.Code) {
	for _, p := range c.inFlight {
		c.leader.Answered(p, outcome(p), c.now)
	}
	c.inFlight = nil
}

func (c *cluster) publish(index int) {
	c.seen = index
	c.leader.Reconfigured(c.history[index].cfg, c.now)
}

func (c *cluster) append() {
	c.end++
	c.leader.Appended(c.end, c.now)
}

// settle runs the cluster without faults. Only the followers in live fetch.
func (c *cluster) settle(live []ident.BrokerID) {
	for range 5 {
		c.now = c.now.Add(20 * time.Second)
		c.publish(len(c.history) - 1)
		for _, id := range live {
			c.fetched(c.sendFetch(id, c.end))
		}
		c.propose()
		c.answer(c.alterPartition)
	}
}

// TestCommittedRecordsAreOnTheControllersISR checks, under random faults, that every replica that
// the controller could elect has all records below the high watermark. Once the faults end, the ISR
// must consist of exactly the followers that fetch.
func TestCommittedRecordsAreOnTheControllersISR(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		c := newCluster(rapid.IntRange(1, 2).Draw(t, "min"))
		follower := func(t *rapid.T) metadata.Broker {
			return *c.controller().brokers[rapid.SampledFrom(modelFollowers).Draw(t, "follower")]
		}
		recent := func(t *rapid.T, n int) int {
			if n == 0 {
				t.Skip()
			}
			return n - 1 - rapid.IntRange(0, n-1).Draw(t, "age")
		}
		var hw moldau.Offset
		t.Repeat(map[string]func(*rapid.T){
			"append": func(*rapid.T) { c.append() },
			"wait": func(t *rapid.T) {
				c.now = c.now.Add(rapid.SampledFrom([]time.Duration{
					retryDelay, 2 * time.Second, 31 * time.Second,
				}).Draw(t, "time"))
			},
			"fetch": func(t *rapid.T) {
				id := follower(t).ID
				c.fetched(c.sendFetch(id,
					c.end-moldau.Offset(rapid.Int64Range(0, int64(c.end-c.logs[id])).Draw(t, "lag"))))
				c.propose()
			},
			"late fetch": func(t *rapid.T) { c.fetched(c.fetches[recent(t, len(c.fetches))]) },
			"propose":    func(*rapid.T) { c.propose() },
			"respond":    func(*rapid.T) { c.answer(c.alterPartition) },
			"time out": func(*rapid.T) {
				c.answer(func(Proposal) errcode.Code { return errcode.RequestTimedOut })
			},
			"late proposal": func(t *rapid.T) { c.alterPartition(c.proposals[recent(t, len(c.proposals))]) },
			"publish":       func(t *rapid.T) { c.publish(c.seen + recent(t, len(c.history)-c.seen)) },
			"fence or unfence": func(t *rapid.T) {
				b := follower(t)
				b.Fenced = !b.Fenced
				c.register(b)
				if rapid.Bool().Draw(t, "published") {
					c.publish(len(c.history) - 1)
				}
			},
			"restart with an empty disk": func(t *rapid.T) {
				b := follower(t)
				b.Epoch = b.Epoch + 1
				b.Fenced = true
				c.logs[b.ID] = 0
				c.register(b)
				b.Fenced = false
				c.register(b)
			},
			"": func(t *rapid.T) {
				if c.leader.HighWatermark() < hw {
					t.Fatalf("the high watermark fell from %d to %d", hw, c.leader.HighWatermark())
				}
				hw = c.leader.HighWatermark()
				for _, id := range c.controller().cfg.InSync {
					if id != 1 && c.logs[id] < hw {
						t.Fatalf("broker %d is in the ISR with %d records, but %d are committed", id, c.logs[id], hw)
					}
				}
			},
		})
		live := modelFollowers[:rapid.IntRange(1, 2).Draw(t, "live")]
		for _, id := range live {
			c.register(metadata.Broker{ID: id, Epoch: c.controller().brokers[id].Epoch})
		}
		c.append()
		c.settle(live)
		got := slices.Sorted(slices.Values(c.controller().cfg.InSync))
		want := append([]ident.BrokerID{1}, live...)
		if !slices.Equal(got, want) || c.leader.HighWatermark() != c.end || c.leader.Unsettled() {
			t.Fatalf("ISR %v, want %v; high watermark %d, want %d; unsettled: %v",
				got, want, c.leader.HighWatermark(), c.end, c.leader.Unsettled())
		}
	})
}

func TestSteadyStateDoesNotAllocate(t *testing.T) {
	c := newCluster(2)
	allocs := testing.AllocsPerRun(100, func() {
		c.append()
		c.fetched(Fetch{Replica: 2, BrokerEpoch: 1, Offset: c.end})
		c.propose()
	})
	if allocs > 0 {
		t.Errorf("%v allocations per append, fetch and lag check", allocs)
	}
}
