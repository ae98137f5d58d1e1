package group

import (
	"cmp"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
	"pgregory.net/rapid"

	"github.com/moldau/moldau/internal/core/assignor"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
)

// consumerSim simulates well-behaved clients of a consumer group. Responses get lost, members pause
// and resume, topics are expanded and deleted, and the coordinator crashes and reloads at arbitrary
// times.
type consumerSim struct {
	*harness
	rand           *rand.Rand
	members        []*simClient
	clientsCreated int
	params         simParams
	appends        int
}

// simClient is the client-side state of a member.
type simClient struct {
	id          string
	epoch       int32 // 0 if the client must join
	classic     bool
	owned       map[simPartition]bool // partitions that the client consumes
	needsReport bool                  // owned must be sent in the next heartbeat
	synced      bool                  // classic only: has completed SyncGroup
	evicted     bool                  // removed from the group but may still be consuming
	topics      []string
}

type simPartition struct {
	topic     ident.TopicID
	partition int32
}

// sortedOwned returns the owned partitions in a deterministic order. A different order would change
// a classic member's metadata and cause an extra record.
func (c *simClient) sortedOwned() []simPartition {
	return slices.SortedFunc(maps.Keys(c.owned), func(a, b simPartition) int {
		return cmp.Or(assignor.CompareTopics(a.topic, b.topic), cmp.Compare(a.partition, b.partition))
	})
}

// TestConsumerGroupRandomized checks these properties:
//   - A member consumes only partitions that the group records as its own, so no partition has two
//     consumers (INV-G1, KAFKA-16147).
//   - A load recovers the current state, across protocol changes and compaction (INV-O4,
//     KAFKA-20254, KAFKA-19862).
//   - An empty group has no pending target assignment (KAFKA-20442).
//   - Once faults stop, every partition has an owner (INV-G2) and the group stops rebalancing
//     (KAFKA-14382, KAFKA-13406).
func TestConsumerGroupRandomized(t *testing.T) {
	runWithSeeds(t, func(t rapid.TB, seed uint64) { simulateConsumers(t, simParams{seed: seed, compareEvery: 25}) })
}

func simulateConsumers(t rapid.TB, c simParams) (appends int) {
	w := &consumerSim{harness: newHarness(t), rand: rand.New(rand.NewPCG(c.seed, 1)), params: c}
	w.cfg.InitialDelay, w.compareEvery = 0, c.compareEvery
	w.groupConfig.AssignmentInterval = time.Duration(c.seed%3) * 500 * time.Millisecond
	w.m = w.loadAll()
	w.setTopic("t", 5)
	w.setTopic("u", 2)
	for range 150 {
		w.step()
	}
	appends = w.appends
	w.checkConverges()
	return appends
}

// runWithSeeds runs a simulation with many seeds. `make soak` tries new ones.
func runWithSeeds(t *testing.T, simulate func(t rapid.TB, seed uint64)) {
	if testing.Short() {
		simulate(t, 1)
		simulate(t, 2)
		return
	}
	rapid.Check(t, func(t *rapid.T) { simulate(t, rapid.Uint64().Draw(t, "seed")) })
}

func (s *consumerSim) step() {
	if len(s.members) == 0 || (len(s.members) < 6 && s.rand.IntN(12) == 0) {
		s.clientsCreated++
		s.members = append(s.members, &simClient{
			id:      fmt.Sprint("m", s.clientsCreated),
			classic: s.rand.IntN(3) == 0,
			owned:   map[simPartition]bool{},
			topics:  [][]string{{"t"}, {"t", "u"}}[s.rand.IntN(2)],
		})
	}
	i := s.rand.IntN(len(s.members))
	switch m := s.members[i]; s.rand.IntN(40) {
	case 0:
		s.members = slices.Delete(s.members, i, i+1) // the client crashes without leaving
	case 1:
		s.leave(m)
		s.members = slices.Delete(s.members, i, i+1)
	case 2:
		s.m = s.loadAll()
	case 3:
		s.advanceClock(time.Duration(s.rand.IntN(20)) * time.Second)
	case 4:
		if n := len(s.cluster.Topic("t").Partitions); n < 9 {
			s.setTopic("t", n+1)
		}
	case 5:
		s.setTopic("u", 0)
		s.setTopic("u", 1+s.rand.IntN(3))
	case 6:
		s.expireSession(m)
	default:
		s.stepClient(m, true)
	}
	s.checkOwnership()
}

// expireSession keeps one member silent for longer than its session timeout while the others
// continue. This rarely happens by chance, because every load restarts the sessions.
func (s *consumerSim) expireSession(silent *simClient) {
	for range 3 {
		for _, m := range s.members {
			if m != silent {
				s.stepClient(m, false)
				s.checkOwnership()
			}
		}
		s.advanceClock(16 * time.Second)
		s.checkOwnership()
	}
}

// advanceClock advances the clock by d, calling Tick at each deadline.
func (s *consumerSim) advanceClock(d time.Duration) {
	for end := s.now.Add(d); ; {
		at, ok := s.m.Deadline()
		if !ok || at.After(end) {
			s.now = end
			return
		}
		s.now = later(s.now, at)
		s.applyOrCrash(s.m.Tick(s.now))
	}
}

// call runs a request and returns its response, or nil if there is none yet.
func (s *consumerSim) call(request func(to rsm.Ticket) Output) any {
	o := s.execute(request)
	if !s.applyOrCrash(o) {
		return nil
	}
	for _, r := range o.Replies {
		if r.To == s.tickets {
			return r.Response
		}
	}
	return nil
}

// send is like call. If faults is true, the coordinator may crash before or after writing the
// request's records, or the response may be lost.
func (s *consumerSim) send(faults bool, request func(to rsm.Ticket) Output) any {
	if faults && s.rand.IntN(20) == 0 {
		s.crashAndReload(s.execute(request), s.rand.IntN(2) == 0)
		return nil
	}
	response := s.call(request)
	if faults && s.rand.IntN(15) == 0 {
		return nil
	}
	return response
}

func (s *consumerSim) execute(request func(to rsm.Ticket) Output) Output {
	s.tickets++
	s.m.OnMetadataUpdate(s.now, s.cluster)
	return request(s.tickets)
}

// applyOrCrash applies o and returns true, unless o is the append at which the parameters force a
// crash.
func (s *consumerSim) applyOrCrash(o Output) bool {
	if len(o.Records) > 0 {
		s.appends++
		if s.appends == s.params.crashAt {
			s.crashAndReload(o, s.params.written)
			return false
		}
	}
	s.applyOutput(o)
	return true
}

// crashAndReload crashes the coordinator before it replies, with or without the records of o
// written, and loads a new one.
func (s *consumerSim) crashAndReload(o Output, written bool) {
	if written {
		s.applyOutput(o)
	}
	s.m = s.loadAll()
}

// stepClient sends the client's next request. faults enables fault injection.
func (s *consumerSim) stepClient(m *simClient, faults bool) {
	if m.classic {
		s.stepClassicClient(m, faults)
		return
	}
	req := kmsg.NewPtrConsumerGroupHeartbeatRequest()
	req.Group = "g"
	req.MemberID = m.id
	req.MemberEpoch = m.epoch
	if m.epoch == 0 || m.needsReport || s.rand.IntN(5) == 0 {
		req.Topics = []kmsg.ConsumerGroupHeartbeatRequestTopic{}
		for _, at := range m.sortedOwned() {
			req.Topics = append(req.Topics, kmsg.ConsumerGroupHeartbeatRequestTopic{
				TopicID:    at.topic,
				Partitions: []int32{at.partition},
			})
		}
		req.RebalanceTimeoutMillis, req.SubscribedTopicNames = 30_000, m.topics
	}
	r, _ := s.send(faults, func(to rsm.Ticket) Output {
		return s.m.ConsumerHeartbeat(s.now, to, &Heartbeat{
			Request: req,
			Client:  Client{"c", "/host"},
			CanDescribe: func(
				string,
			) bool {
				return true
			},
		})
	}).(*kmsg.ConsumerGroupHeartbeatResponse)
	if r == nil {
		m.needsReport = true
		return
	}
	switch errcode.Code(r.ErrorCode) {
	case errcode.None:
		m.epoch, m.needsReport = r.MemberEpoch, false
	case errcode.FencedMemberEpoch, errcode.UnknownMemberID, errcode.GroupIDNotFound:
		m.epoch, m.owned = 0, map[simPartition]bool{}
		return
	default:
		s.t.Fatalf("%s: %v: %s", m.id, errcode.Code(r.ErrorCode), deref(r.ErrorMessage))
	}
	if r.Assignment != nil {
		assigned := map[simPartition]bool{}
		for _, t := range r.Assignment.Topics {
			for _, p := range t.Partitions {
				assigned[simPartition{t.TopicID, p}] = true
			}
		}
		m.needsReport, m.owned = !maps.Equal(assigned, m.owned), assigned
	}
}

// stepClassicClient is stepClient for a classic member, which immediately revokes any partition
// missing from its assignment.
func (s *consumerSim) stepClassicClient(m *simClient, faults bool) {
	if m.epoch > 0 && m.synced {
		req := &kmsg.HeartbeatRequest{Group: "g", MemberID: m.id, Generation: m.epoch}
		r, _ := s.send(faults,
			func(to rsm.Ticket) Output { return s.m.Heartbeat(s.now, to, req) }).(*kmsg.HeartbeatResponse)
		if r != nil {
			s.handleClassicError(m, r.ErrorCode)
		}
		return
	}
	if m.epoch > 0 {
		req := &kmsg.SyncGroupRequest{Group: "g", MemberID: m.id, Generation: m.epoch}
		r, _ := s.send(faults, func(to rsm.Ticket) Output { return s.m.Sync(s.now, to, req) }).(*kmsg.SyncGroupResponse)
		if r == nil {
			return // no response yet; the client will retry
		}
		s.handleClassicError(m, r.ErrorCode)
		if r.ErrorCode != 0 {
			return
		}
		m.synced, m.owned = true, map[simPartition]bool{}
		if has, err := decodeClassicAssignment(r.MemberAssignment, s.cluster); err == nil {
			for topic, partitions := range has {
				for _, p := range partitions {
					m.owned[simPartition{topic, p}] = true
				}
			}
		}
		return
	}
	s.join(m, faults)
}

func (s *consumerSim) join(m *simClient, faults bool) {
	subscription := kmsg.NewConsumerMemberMetadata()
	subscription.Version, subscription.Topics = 1, m.topics
	for _, at := range m.sortedOwned() {
		if t := s.cluster.TopicByID(at.topic); t != nil {
			subscription.OwnedPartitions = append(subscription.OwnedPartitions,
				kmsg.ConsumerMemberMetadataOwnedPartition{Topic: t.Name, Partitions: []int32{at.partition}})
		}
	}
	req := kmsg.NewPtrJoinGroupRequest()
	req.Version = 3
	req.Group = "g"
	req.MemberID = m.id
	req.ProtocolType = consumerProtocolType
	req.SessionTimeoutMillis, req.RebalanceTimeoutMillis = 30_000, 30_000
	req.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: "cooperative-sticky", Metadata: subscription.AppendTo(nil)}}
	if m.epoch < 0 {
		req.MemberID = ""
	}
	r, _ := s.send(faults, func(to rsm.Ticket) Output {
		return s.m.Join(s.now, to, Client{"c", "/host"}, req, NewMember{IDSuffix: fmt.Sprint(s.tickets)})
	}).(*kmsg.JoinGroupResponse)
	if r == nil {
		return // no response yet; the client will retry
	}
	s.handleClassicError(m, r.ErrorCode)
	if r.ErrorCode == 0 {
		m.id = r.MemberID
		m.epoch = r.Generation
		m.synced = false
	}
}

// handleClassicError makes a classic client rejoin after an error. An evicted client drops its
// partitions and its member ID.
func (s *consumerSim) handleClassicError(m *simClient, code int16) {
	switch errcode.Code(code) {
	case errcode.None:
	case errcode.RebalanceInProgress:
		m.epoch, m.synced = 0, false
	case errcode.UnknownMemberID, errcode.IllegalGeneration:
		m.epoch, m.owned = -1, map[simPartition]bool{}
	default:
		s.t.Fatalf("%s: %v", m.id, errcode.Code(code))
	}
}

func (s *consumerSim) leave(m *simClient) {
	if m.classic {
		s.send(true, func(to rsm.Ticket) Output {
			return s.m.Leave(s.now, to, &kmsg.LeaveGroupRequest{Group: "g", MemberID: m.id})
		})
		return
	}
	req := kmsg.NewPtrConsumerGroupHeartbeatRequest()
	req.Group = "g"
	req.MemberID = m.id
	req.MemberEpoch = -1
	s.send(true, func(to rsm.Ticket) Output { return s.m.ConsumerHeartbeat(s.now, to, &Heartbeat{Request: req}) })
}

// checkOwnership verifies that clients consume only partitions that the group records as theirs.
func (s *consumerSim) checkOwnership() {
	c := s.m.getOrNew("g").consumerGroup()
	if c == nil {
		return
	}
	if len(c.members) == 0 && c.target.Epoch != c.epoch {
		s.t.Fatalf("KAFKA-20442: the empty group has epoch %d but target assignment epoch %d", c.epoch, c.target.Epoch)
	}
	for _, m := range s.members {
		known := c.members[m.id]
		m.evicted = known == nil || (m.evicted && m.classic && !m.synced)
		if m.evicted || (m.epoch != known.epoch && m.epoch != known.previousEpoch) {
			continue // evicted; the client will find out
		}
		for at := range m.owned {
			if s.cluster.TopicByID(at.topic) == nil {
				continue // the topic was deleted
			}
			if _, has := known.assigned.epochOf(at.topic, at.partition); has {
				continue
			}
			if _, has := known.revoking.epochOf(at.topic, at.partition); !has {
				s.t.Fatalf("%s reads %s-%d, which the group has given to %q",
					m.id, s.topicName(at.topic), at.partition, c.owners[at.topic][at.partition])
			}
		}
	}
}

// checkConverges runs without faults and checks that the group becomes stable with one owner per
// partition.
func (s *consumerSim) checkConverges() {
	s.members = append(s.members, &simClient{id: "last", owned: map[simPartition]bool{}, topics: []string{"t", "u"}})
	s.checkStopsRebalancing(40, func() {
		for _, m := range s.members {
			s.stepClient(m, false)
			s.checkOwnership()
		}
		s.advanceClock(2 * time.Second)
	})
	readers := map[simPartition]string{}
	for _, m := range s.members {
		for at := range m.owned {
			if by, taken := readers[at]; taken {
				s.t.Errorf("%s-%d is read by %s and %s", s.topicName(at.topic), at.partition, by, m.id)
			}
			readers[at] = m.id
		}
	}
	g := s.m.getOrNew("g")
	want := len(s.cluster.Topic("t").Partitions) + len(s.cluster.Topic("u").Partitions)
	if len(readers) != want || g.membership().groupState() != Stable {
		s.t.Errorf("%d of %d partitions are read, and the group is %s", len(readers), want, g.membership().groupState())
	}
}

// checkStopsRebalancing runs the given number of rounds, and then verifies that further rounds
// start no new epoch or generation.
func (s *consumerSim) checkStopsRebalancing(rounds int, round func()) {
	epoch := func() int32 {
		g := s.m.getOrNew("g")
		if g.consumerGroup() == nil {
			return g.classicGroup.generation
		}
		return g.consumerGroup().epoch
	}
	for range rounds {
		round()
	}
	settled := epoch()
	for range 10 {
		round()
	}
	if now := epoch(); now != settled {
		s.t.Errorf("the epoch advanced from %d to %d without any change to the group", settled, now)
	}
}
