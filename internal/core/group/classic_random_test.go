package group

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
	"pgregory.net/rapid"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/proto/errcode"
)

// classicSim simulates the clients of a classic group, which assign partitions, consume and commit.
// Responses get lost, members stop responding, and the coordinator crashes at arbitrary appends.
type classicSim struct {
	consumerSim
	clients              []*classicClient
	owners               map[string]string // member ID by generation and partition
	committed            []int             // latest acknowledged offset, by partition
	lastCommitGeneration int32             // latest generation with an acknowledged commit
	sent                 []*Commit         // candidates for delayed redelivery
}

// classicClient is the client-side state of a member.
type classicClient struct {
	id         string // empty until assigned
	generation int32  // -1 if the client must join
	synced     bool
	members    []string // all member IDs, if this client is the leader
	owned      []int
}

const classicPartitions = 5

// TestClassicGroupRandomized checks these properties:
//   - A partition has one owner per generation (INV-G1).
//   - A commit from an older generation is rejected (INV-G3).
//   - The next owner resumes from the committed offset (INV-O1, INV-O2).
//   - A load recovers the current state (INV-O4).
//   - Once faults stop, every partition has an owner (INV-G2; KAFKA-9752, KAFKA-12890) and the
//     group stops rebalancing (KAFKA-14382, KAFKA-13406).
func TestClassicGroupRandomized(t *testing.T) {
	runWithSeeds(t, func(t rapid.TB, seed uint64) { simulateClassic(t, simParams{seed: seed, compareEvery: 40}) })
}

func simulateClassic(t rapid.TB, c simParams) (appends int) {
	w := &classicSim{
		consumerSim: consumerSim{harness: newHarness(t), rand: rand.New(rand.NewPCG(c.seed, 2)), params: c},
		owners:      map[string]string{},
		committed:   make([]int, classicPartitions),
	}
	w.cfg.InitialDelay, w.compareEvery = time.Duration(c.seed%2)*3*time.Second, c.compareEvery
	w.m = w.loadAll()
	for range 400 {
		w.randomStep()
	}
	appends = w.appends
	w.checkConverges()
	return appends
}

func (s *classicSim) randomStep() {
	if len(s.clients) == 0 || (len(s.clients) < 5 && s.rand.IntN(15) == 0) {
		s.clients = append(s.clients, &classicClient{generation: -1})
	}
	s.advanceClock(time.Duration(s.rand.IntN(300)) * time.Millisecond)
	i := s.rand.IntN(len(s.clients))
	switch r := s.clients[i]; s.rand.IntN(50) {
	case 0:
		s.clients = slices.Delete(s.clients, i, i+1) // the client crashes without leaving
	case 1:
		s.call(func(to rsm.Ticket) Output {
			return s.m.Leave(s.now, to, &kmsg.LeaveGroupRequest{Group: "g", MemberID: r.id})
		})
		s.clients = slices.Delete(s.clients, i, i+1)
	case 2:
		s.m = s.loadAll()
	case 3:
		s.advanceClock(time.Duration(s.rand.IntN(20)) * time.Second)
	case 4, 5:
		s.resendStaleCommit()
	default:
		s.stepClient(r, true)
	}
}

// stepClient sends the client's next request. faults enables fault injection.
func (s *classicSim) stepClient(r *classicClient, faults bool) {
	switch {
	case r.generation < 0:
		s.join(r, faults)
	case !r.synced:
		s.sync(r, faults)
	case len(r.owned) > 0 && s.rand.IntN(3) > 0:
		s.consumeAndCommit(r, faults)
	default:
		req := &kmsg.HeartbeatRequest{Group: "g", MemberID: r.id, Generation: r.generation}
		a, _ := s.send(faults,
			func(to rsm.Ticket) Output { return s.m.Heartbeat(s.now, to, req) }).(*kmsg.HeartbeatResponse)
		if a != nil {
			s.handleError(r, a.ErrorCode)
		}
	}
}

func (s *classicSim) join(r *classicClient, faults bool) {
	req := kmsg.NewPtrJoinGroupRequest()
	req.Version = 5
	req.Group = "g"
	req.MemberID = r.id
	req.ProtocolType = consumerProtocolType
	req.SessionTimeoutMillis, req.RebalanceTimeoutMillis = 10_000, 15_000
	req.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: "range"}}
	a, _ := s.send(faults, func(to rsm.Ticket) Output {
		return s.m.Join(s.now, to, Client{"c", "/host"}, req, NewMember{IDSuffix: fmt.Sprint(to)})
	}).(*kmsg.JoinGroupResponse)
	switch {
	case a == nil: // no response yet; the client will retry
	case errcode.Code(a.ErrorCode) == errcode.MemberIDRequired:
		r.id = a.MemberID
	default:
		s.handleError(r, a.ErrorCode)
		if a.ErrorCode == 0 {
			r.id = a.MemberID
			r.generation = a.Generation
			r.synced = false
			r.members = nil
			for _, m := range a.Members {
				r.members = append(r.members, m.MemberID)
			}
		}
	}
}

// sync sends SyncGroup. The leader includes a round-robin assignment.
func (s *classicSim) sync(r *classicClient, faults bool) {
	req := &kmsg.SyncGroupRequest{Group: "g", MemberID: r.id, Generation: r.generation}
	for i, id := range r.members {
		var list []string
		for p := i; p < classicPartitions; p += len(r.members) {
			list = append(list, strconv.Itoa(p))
		}
		req.GroupAssignment = append(req.GroupAssignment, kmsg.SyncGroupRequestGroupAssignment{
			MemberID:         id,
			MemberAssignment: []byte(strings.Join(list, " ")),
		})
	}
	// a retry sends a different assignment
	s.rand.Shuffle(len(r.members), func(i, j int) { r.members[i], r.members[j] = r.members[j], r.members[i] })
	a, _ := s.send(faults, func(to rsm.Ticket) Output { return s.m.Sync(s.now, to, req) }).(*kmsg.SyncGroupResponse)
	if a == nil {
		return // no response yet; the client will retry
	}
	s.handleError(r, a.ErrorCode)
	if a.ErrorCode != 0 {
		return
	}
	r.synced, r.owned = true, nil
	for _, word := range strings.Fields(string(a.MemberAssignment)) {
		p, _ := strconv.Atoi(word) // always valid: this test encoded it
		r.owned = append(r.owned, p)
		at := fmt.Sprint(r.generation, " ", p)
		if owner, ok := s.owners[at]; ok && owner != r.id {
			s.t.Fatalf("INV-G1: in generation %d partition %d is given to %s and %s", r.generation, p, owner, r.id)
		}
		s.owners[at] = r.id
	}
}

// consumeAndCommit fetches the committed offset of an owned partition and commits the next one.
func (s *classicSim) consumeAndCommit(r *classicClient, faults bool) {
	p := r.owned[s.rand.IntN(len(r.owned))]
	at := moldau.TopicPartition{Topic: "t", Partition: int32(p)}
	f := s.call(func(to rsm.Ticket) Output {
		return s.m.FetchOffsets(s.now, to, &Fetch{Group: "g", Partitions: []moldau.TopicPartition{at}})
	}).(FetchResult)
	next := max(int(f.Offsets[0].Next), 0)
	if next < s.committed[p] {
		s.t.Fatalf("INV-O1: the position of partition %d is %d, and %d was committed", p, next, s.committed[p])
	}
	c := &Commit{
		Group:      "g",
		Member:     r.id,
		Generation: r.generation,
		Version:    7,
		Retention:  -1,
		Offsets:    []CommitOffset{{Partition: at, Next: moldau.Offset(next + 1)}},
	}
	s.sent = append(s.sent, c)
	codes, _ := s.send(faults, func(to rsm.Ticket) Output { return s.m.CommitOffsets(s.now, to, c) }).([]errcode.Code)
	if codes == nil {
		return
	}
	if codes[0] != errcode.None {
		s.handleError(r, int16(codes[0]))
		return
	}
	if r.generation < s.lastCommitGeneration {
		s.t.Fatalf("INV-G3: %s commits in generation %d, and %d has begun", r.id, r.generation, s.lastCommitGeneration)
	}
	s.committed[p], s.lastCommitGeneration = next+1, r.generation
}

// resendStaleCommit redelivers a commit from an earlier generation and checks that it is rejected.
func (s *classicSim) resendStaleCommit() {
	old := slices.DeleteFunc(slices.Clone(s.sent), func(c *Commit) bool {
		return c.Generation >= s.lastCommitGeneration
	})
	if len(old) == 0 {
		return
	}
	c := old[s.rand.IntN(len(old))]
	codes := s.call(func(to rsm.Ticket) Output { return s.m.CommitOffsets(s.now, to, c) }).([]errcode.Code)
	if codes[0] == errcode.None {
		s.t.Fatalf("INV-G3: a commit of generation %d was accepted in generation %d", c.Generation, s.lastCommitGeneration)
	}
}

// handleError updates the client's state for an error code.
func (s *classicSim) handleError(r *classicClient, code int16) {
	switch errcode.Code(code) {
	case errcode.None:
	case errcode.RebalanceInProgress:
		r.generation, r.owned = -1, nil
	case errcode.UnknownMemberID:
		*r = classicClient{generation: -1}
	case errcode.IllegalGeneration:
		r.generation, r.owned = -1, nil
	default:
		s.t.Fatalf("%s: %v", r.id, errcode.Code(code))
	}
}

// checkConverges runs without faults and checks that every partition ends up with exactly one
// owner.
func (s *classicSim) checkConverges() {
	s.clients = append(s.clients, &classicClient{generation: -1})
	s.checkStopsRebalancing(60, func() {
		for _, r := range s.clients {
			s.stepClient(r, false)
		}
		s.advanceClock(time.Second)
	})
	var owned []int
	for _, r := range s.clients {
		owned = append(owned, r.owned...)
	}
	slices.Sort(owned)
	if len(owned) != classicPartitions || len(slices.Compact(owned)) != classicPartitions {
		s.t.Errorf("INV-G2: the owned partitions are %v of %d; the group is %s",
			owned, classicPartitions, s.m.getOrNew("g").classicGroup.state)
	}
}
