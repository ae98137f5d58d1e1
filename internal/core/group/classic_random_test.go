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
//   - A partition has one owner per generation (G1).
//   - A commit from an older generation is rejected (G3).
//   - The next owner resumes from the committed offset (O1, O2).
//   - A load recovers the current state (O4).
//   - Once faults stop, every partition has an owner (G2; KAFKA-9752, KAFKA-12890) and the group
//     stops rebalancing (KAFKA-14382, KAFKA-13406).
func TestClassicGroupRandomized(t *testing.T) {
	runWithSeeds(t, func(t rapid.TB, seed uint64) { simulateClassic(t, simParams{seed: seed, compareEvery: 40}) })
}

func simulateClassic(t rapid.TB, c simParams) (appends int) {
	w := &classicSim{
		consumerSim: consumerSim{harness: newHarness(t), rand: rand.New(rand.NewPCG(c.seed, 2)), params: c},
		owners:      map[string]string{}, committed: make([]int, classicPartitions),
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

func (w *classicSim) randomStep() {
	if len(w.clients) == 0 || len(w.clients) < 5 && w.rand.IntN(15) == 0 {
		w.clients = append(w.clients, &classicClient{generation: -1})
	}
	w.advanceClock(time.Duration(w.rand.IntN(300)) * time.Millisecond)
	i := w.rand.IntN(len(w.clients))
	switch r := w.clients[i]; w.rand.IntN(50) {
	case 0:
		w.clients = slices.Delete(w.clients, i, i+1) // the client crashes without leaving
	case 1:
		w.call(func(to rsm.Ticket) Output {
			return w.m.Leave(w.now, to, &kmsg.LeaveGroupRequest{Group: "g", MemberID: r.id})
		})
		w.clients = slices.Delete(w.clients, i, i+1)
	case 2:
		w.m = w.loadAll()
	case 3:
		w.advanceClock(time.Duration(w.rand.IntN(20)) * time.Second)
	case 4, 5:
		w.resendStaleCommit()
	default:
		w.stepClient(r, true)
	}
}

// stepClient sends the client's next request. faults enables fault injection.
func (w *classicSim) stepClient(r *classicClient, faults bool) {
	switch {
	case r.generation < 0:
		w.join(r, faults)
	case !r.synced:
		w.sync(r, faults)
	case len(r.owned) > 0 && w.rand.IntN(3) > 0:
		w.consumeAndCommit(r, faults)
	default:
		req := &kmsg.HeartbeatRequest{Group: "g", MemberID: r.id, Generation: r.generation}
		if a, _ := w.send(faults, func(to rsm.Ticket) Output { return w.m.Heartbeat(w.now, to, req) }).(*kmsg.HeartbeatResponse); a != nil {
			w.handleError(r, a.ErrorCode)
		}
	}
}

func (w *classicSim) join(r *classicClient, faults bool) {
	req := kmsg.NewPtrJoinGroupRequest()
	req.Version, req.Group, req.MemberID, req.ProtocolType = 5, "g", r.id, consumerProtocolType
	req.SessionTimeoutMillis, req.RebalanceTimeoutMillis = 10_000, 15_000
	req.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: "range"}}
	a, _ := w.send(faults, func(to rsm.Ticket) Output {
		return w.m.Join(w.now, to, Client{"c", "/host"}, req, fmt.Sprint(to))
	}).(*kmsg.JoinGroupResponse)
	switch {
	case a == nil: // no response yet; the client will retry
	case errcode.Code(a.ErrorCode) == errcode.MemberIDRequired:
		r.id = a.MemberID
	default:
		if w.handleError(r, a.ErrorCode); a.ErrorCode == 0 {
			r.id, r.generation, r.synced, r.members = a.MemberID, a.Generation, false, nil
			for _, m := range a.Members {
				r.members = append(r.members, m.MemberID)
			}
		}
	}
}

// sync sends SyncGroup. The leader includes a round-robin assignment.
func (w *classicSim) sync(r *classicClient, faults bool) {
	req := &kmsg.SyncGroupRequest{Group: "g", MemberID: r.id, Generation: r.generation}
	for i, id := range r.members {
		var list []string
		for p := i; p < classicPartitions; p += len(r.members) {
			list = append(list, strconv.Itoa(p))
		}
		req.GroupAssignment = append(req.GroupAssignment, kmsg.SyncGroupRequestGroupAssignment{MemberID: id, MemberAssignment: []byte(strings.Join(list, " "))})
	}
	w.rand.Shuffle(len(r.members), func(i, j int) { r.members[i], r.members[j] = r.members[j], r.members[i] }) // a retry sends a different assignment
	a, _ := w.send(faults, func(to rsm.Ticket) Output { return w.m.Sync(w.now, to, req) }).(*kmsg.SyncGroupResponse)
	if a == nil {
		return // no response yet; the client will retry
	}
	if w.handleError(r, a.ErrorCode); a.ErrorCode != 0 {
		return
	}
	r.synced, r.owned = true, nil
	for _, word := range strings.Fields(string(a.MemberAssignment)) {
		p, _ := strconv.Atoi(word) // always valid: this test encoded it
		r.owned = append(r.owned, p)
		at := fmt.Sprint(r.generation, " ", p)
		if owner, ok := w.owners[at]; ok && owner != r.id {
			w.t.Fatalf("G1: in generation %d partition %d is given to %s and %s", r.generation, p, owner, r.id)
		}
		w.owners[at] = r.id
	}
}

// consumeAndCommit fetches the committed offset of an owned partition and commits the next one.
func (w *classicSim) consumeAndCommit(r *classicClient, faults bool) {
	p := r.owned[w.rand.IntN(len(r.owned))]
	at := moldau.TopicPartition{Topic: "t", Partition: int32(p)}
	f := w.call(func(to rsm.Ticket) Output {
		return w.m.FetchOffsets(w.now, to, &Fetch{Group: "g", Partitions: []moldau.TopicPartition{at}})
	}).(FetchResult)
	next := max(int(f.Offsets[0].Next), 0)
	if next < w.committed[p] {
		w.t.Fatalf("O1: the position of partition %d is %d, and %d was committed", p, next, w.committed[p])
	}
	c := &Commit{Group: "g", Member: r.id, Generation: r.generation, Version: 7, Retention: -1, Offsets: []CommitOffset{{Partition: at, Next: moldau.Offset(next + 1)}}}
	w.sent = append(w.sent, c)
	codes, _ := w.send(faults, func(to rsm.Ticket) Output { return w.m.CommitOffsets(w.now, to, c) }).([]errcode.Code)
	if codes == nil {
		return
	}
	if codes[0] != errcode.None {
		w.handleError(r, int16(codes[0]))
		return
	}
	if r.generation < w.lastCommitGeneration {
		w.t.Fatalf("G3: %s commits in generation %d, and %d has begun", r.id, r.generation, w.lastCommitGeneration)
	}
	w.committed[p], w.lastCommitGeneration = next+1, r.generation
}

// resendStaleCommit redelivers a commit from an earlier generation and checks that it is rejected.
func (w *classicSim) resendStaleCommit() {
	old := slices.DeleteFunc(slices.Clone(w.sent), func(c *Commit) bool { return c.Generation >= w.lastCommitGeneration })
	if len(old) == 0 {
		return
	}
	c := old[w.rand.IntN(len(old))]
	if codes := w.call(func(to rsm.Ticket) Output { return w.m.CommitOffsets(w.now, to, c) }).([]errcode.Code); codes[0] == errcode.None {
		w.t.Fatalf("G3: a commit of generation %d was accepted in generation %d", c.Generation, w.lastCommitGeneration)
	}
}

// handleError updates the client's state for an error code.
func (w *classicSim) handleError(r *classicClient, code int16) {
	switch errcode.Code(code) {
	case errcode.None:
	case errcode.RebalanceInProgress:
		r.generation, r.owned = -1, nil
	case errcode.UnknownMemberID:
		*r = classicClient{generation: -1}
	case errcode.IllegalGeneration:
		r.generation, r.owned = -1, nil
	default:
		w.t.Fatalf("%s: %v", r.id, errcode.Code(code))
	}
}

// checkConverges runs without faults and checks that every partition ends up with exactly one
// owner.
func (w *classicSim) checkConverges() {
	w.clients = append(w.clients, &classicClient{generation: -1})
	w.checkStopsRebalancing(60, func() {
		for _, r := range w.clients {
			w.stepClient(r, false)
		}
		w.advanceClock(time.Second)
	})
	var owned []int
	for _, r := range w.clients {
		owned = append(owned, r.owned...)
	}
	if slices.Sort(owned); len(owned) != classicPartitions || len(slices.Compact(owned)) != classicPartitions {
		w.t.Errorf("G2: the owned partitions are %v of %d; the group is %s", owned, classicPartitions, w.m.getOrNew("g").classicGroup.state)
	}
}
