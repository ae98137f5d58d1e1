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
)

// classicWalk is members of a classic group that assign partitions among themselves, read and commit. Answers are lost, members go silent,
// and the coordinator is lost at any append.
type classicWalk struct {
	consumerWalk
	readers  []*reader
	given    map[string]string // who was told to have a partition, by generation and partition
	position []int             // the newest that was committed for sure, by partition
	newest   int32             // generation in which anybody has committed
	sent     []*Commit         // which may arrive again
}

// reader is a member as it sees itself.
type reader struct {
	id         string // "" before it has one
	generation int32  // -1: it has to join
	synced     bool
	members    []string // it leads, and these are all
	has        []int
}

const classicPartitions = 5

// TestClassicWalk: in a generation a partition is one member's (G1), who commits in an older one is refused (G3), what was committed is
// what the next reader goes on from (O1, O2), the machine is what a load finds (O4), and once nothing goes wrong any more all partitions have a
// reader (G2; KAFKA-9752, KAFKA-12890) and the group comes to rest (KAFKA-14382, KAFKA-13406).
func TestClassicWalk(t *testing.T) {
	walks(t, func(t rapid.TB, seed uint64) { walkClassic(t, course{seed: seed, rarely: 40}) })
}

func walkClassic(t rapid.TB, c course) (appends int) {
	w := &classicWalk{
		consumerWalk: consumerWalk{stage: newStage(t), rand: rand.New(rand.NewPCG(c.seed, 2)), course: c},
		given:        map[string]string{}, position: make([]int, classicPartitions),
	}
	w.cfg.InitialDelay, w.rarely = time.Duration(c.seed%2)*3*time.Second, c.rarely
	w.m = w.loaded()
	for range 400 {
		w.disturb()
	}
	appends = w.appends
	w.settle()
	return appends
}

func (w *classicWalk) disturb() {
	if len(w.readers) == 0 || len(w.readers) < 5 && w.rand.IntN(15) == 0 {
		w.readers = append(w.readers, &reader{generation: -1})
	}
	w.pass(time.Duration(w.rand.IntN(300)) * time.Millisecond)
	i := w.rand.IntN(len(w.readers))
	switch r := w.readers[i]; w.rand.IntN(50) {
	case 0:
		w.readers = slices.Delete(w.readers, i, i+1) // it ends without a word
	case 1:
		w.ask(func(to rsm.Ticket) Output {
			return w.m.Leave(w.now, to, &kmsg.LeaveGroupRequest{Group: "g", MemberID: r.id})
		})
		w.readers = slices.Delete(w.readers, i, i+1)
	case 2:
		w.m = w.loaded()
	case 3:
		w.pass(time.Duration(w.rand.IntN(20)) * time.Second)
	case 4, 5:
		w.late()
	default:
		w.speak(r, true)
	}
}

// speak has a member do what it would do next.
func (w *classicWalk) speak(r *reader, wrong bool) {
	switch {
	case r.generation < 0:
		w.join(r, wrong)
	case !r.synced:
		w.sync(r, wrong)
	case len(r.has) > 0 && w.rand.IntN(3) > 0:
		w.read(r, wrong)
	default:
		req := &kmsg.HeartbeatRequest{Group: "g", MemberID: r.id, Generation: r.generation}
		if a, _ := w.send(wrong, func(to rsm.Ticket) Output { return w.m.Heartbeat(w.now, to, req) }).(*kmsg.HeartbeatResponse); a != nil {
			w.hear(r, a.ErrorCode)
		}
	}
}

func (w *classicWalk) join(r *reader, wrong bool) {
	req := kmsg.NewPtrJoinGroupRequest()
	req.Version, req.Group, req.MemberID, req.ProtocolType = 5, "g", r.id, consumerType
	req.SessionTimeoutMillis, req.RebalanceTimeoutMillis = 10_000, 15_000
	req.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: "range"}}
	a, _ := w.send(wrong, func(to rsm.Ticket) Output {
		return w.m.Join(w.now, to, Client{"c", "/host"}, req, fmt.Sprint(to))
	}).(*kmsg.JoinGroupResponse)
	switch {
	case a == nil: // it waits for the others, and asks again
	case moldau.Code(a.ErrorCode) == moldau.MemberIDRequired:
		r.id = a.MemberID
	default:
		if w.hear(r, a.ErrorCode); a.ErrorCode == 0 {
			r.id, r.generation, r.synced, r.members = a.MemberID, a.Generation, false, nil
			for _, m := range a.Members {
				r.members = append(r.members, m.MemberID)
			}
		}
	}
}

// sync asks for the assignment; a leader brings it: each member has every n-th partition, from a place that the leader draws.
func (w *classicWalk) sync(r *reader, wrong bool) {
	req := &kmsg.SyncGroupRequest{Group: "g", MemberID: r.id, Generation: r.generation}
	for i, id := range r.members {
		var list []string
		for p := i; p < classicPartitions; p += len(r.members) {
			list = append(list, strconv.Itoa(p))
		}
		req.GroupAssignment = append(req.GroupAssignment, kmsg.SyncGroupRequestGroupAssignment{MemberID: id, MemberAssignment: []byte(strings.Join(list, " "))})
	}
	w.rand.Shuffle(len(r.members), func(i, j int) { r.members[i], r.members[j] = r.members[j], r.members[i] }) // if it comes again
	a, _ := w.send(wrong, func(to rsm.Ticket) Output { return w.m.Sync(w.now, to, req) }).(*kmsg.SyncGroupResponse)
	if a == nil {
		return // it waits for the leader, and asks again
	}
	if w.hear(r, a.ErrorCode); a.ErrorCode != 0 {
		return
	}
	r.synced, r.has = true, nil
	for _, word := range strings.Fields(string(a.MemberAssignment)) {
		p, _ := strconv.Atoi(word) // the test wrote it
		r.has = append(r.has, p)
		at := fmt.Sprint(r.generation, " ", p)
		if by, ok := w.given[at]; ok && by != r.id {
			w.t.Fatalf("G1: in generation %d partition %d is given to %s and %s", r.generation, p, by, r.id)
		}
		w.given[at] = r.id
	}
}

// read reads on from what is committed of a partition, and commits that.
func (w *classicWalk) read(r *reader, wrong bool) {
	p := r.has[w.rand.IntN(len(r.has))]
	at := moldau.TopicPartition{Topic: "t", Partition: int32(p)}
	f := w.ask(func(to rsm.Ticket) Output {
		return w.m.FetchOffsets(w.now, to, &Fetch{Group: "g", Partitions: []moldau.TopicPartition{at}})
	}).(Fetched)
	next := max(int(f.Offsets[0].Next), 0)
	if next < w.position[p] {
		w.t.Fatalf("O1: the position of partition %d is %d, and %d was committed", p, next, w.position[p])
	}
	c := &Commit{Group: "g", Member: r.id, Generation: r.generation, Version: 7, Retention: -1, Offsets: []CommitOffset{{At: at, Next: moldau.Offset(next + 1)}}}
	w.sent = append(w.sent, c)
	codes, _ := w.send(wrong, func(to rsm.Ticket) Output { return w.m.CommitOffsets(w.now, to, c) }).([]moldau.Code)
	if codes == nil {
		return
	}
	if codes[0] != moldau.None {
		w.hear(r, int16(codes[0]))
		return
	}
	if r.generation < w.newest {
		w.t.Fatalf("G3: %s commits in generation %d, and %d has begun", r.id, r.generation, w.newest)
	}
	w.position[p], w.newest = next+1, r.generation
}

// late brings a commit again that was sent in a generation before.
func (w *classicWalk) late() {
	old := slices.DeleteFunc(slices.Clone(w.sent), func(c *Commit) bool { return c.Generation >= w.newest })
	if len(old) == 0 {
		return
	}
	c := old[w.rand.IntN(len(old))]
	if codes := w.ask(func(to rsm.Ticket) Output { return w.m.CommitOffsets(w.now, to, c) }).([]moldau.Code); codes[0] == moldau.None {
		w.t.Fatalf("G3: a commit of generation %d is taken in %d", c.Generation, w.newest)
	}
}

// hear is what a member makes of an error.
func (w *classicWalk) hear(r *reader, code int16) {
	switch moldau.Code(code) {
	case moldau.None:
	case moldau.RebalanceInProgress:
		r.generation, r.has = -1, nil
	case moldau.UnknownMemberID:
		*r = reader{generation: -1}
	case moldau.IllegalGeneration:
		r.generation, r.has = -1, nil
	default:
		w.t.Fatalf("%s: %v", r.id, moldau.Code(code))
	}
}

// settle: once nobody comes and goes, and no answer is lost, each partition has a reader.
func (w *classicWalk) settle() {
	w.readers = append(w.readers, &reader{generation: -1})
	w.rests(60, func() {
		for _, r := range w.readers {
			w.speak(r, false)
		}
		w.pass(time.Second)
	})
	var has []int
	for _, r := range w.readers {
		has = append(has, r.has...)
	}
	if slices.Sort(has); len(has) != classicPartitions || len(slices.Compact(has)) != classicPartitions {
		w.t.Errorf("G2: partitions with a reader are %v of %d, and the group is %s", has, classicPartitions, w.m.find("g").classic.state)
	}
}
