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

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/rsm"
)

// consumerWalk is members of a group that behave as clients do, on a stage: answers are lost, members go silent and come back, topics
// grow and go, and the coordinator is lost and loaded again at any time.
type consumerWalk struct {
	*stage
	rand    *rand.Rand
	members []*walker
	made    int
	course  course
	appends int
}

// walker is a member as it sees itself.
type walker struct {
	id      string
	epoch   int32 // 0: it has to join
	classic bool
	has     map[spot]bool // partitions that it reads
	news    bool          // what it has changed since it was heard
	synced  bool          // of a classic one: it has asked for its assignment
	lost    bool          // a classic one that was given up, and reads on until it asks for its assignment
	topics  []string
}

type spot struct {
	topic     moldau.TopicID
	partition int32
}

// reads lists what the member has, in an order that the seed repeats: a classic member's is written down where it is another one.
func (m *walker) reads() []spot {
	return slices.SortedFunc(maps.Keys(m.has), func(a, b spot) int {
		return cmp.Or(compareTopics(a.topic, b.topic), cmp.Compare(a.partition, b.partition))
	})
}

// TestConsumerWalk: a member only reads partitions that the group knows it to have, so that no two ever read one (G1, KAFKA-16147); the machine
// is what a load finds, whatever protocol the group has had and wherever compaction is (O4, KAFKA-20254, KAFKA-19862); an empty
// group waits for no assignment (KAFKA-20442); and once nothing goes wrong any more all partitions have a reader (G2), and the group comes to
// rest (KAFKA-14382, KAFKA-13406).
func TestConsumerWalk(t *testing.T) {
	walks(t, func(t rapid.TB, seed uint64) { walkConsumers(t, course{seed: seed, rarely: 25}) })
}

func walkConsumers(t rapid.TB, c course) (appends int) {
	w := &consumerWalk{stage: newStage(t), rand: rand.New(rand.NewPCG(c.seed, 1)), course: c}
	w.cfg.InitialDelay, w.rarely = 0, c.rarely
	w.pace.AssignmentInterval = time.Duration(c.seed%3) * 500 * time.Millisecond
	w.m = w.loaded()
	w.topic("t", 5)
	w.topic("u", 2)
	for range 150 {
		w.step()
	}
	appends = w.appends
	w.settle()
	return appends
}

// walks tries a walk with many seeds; `make soak` tries new ones.
func walks(t *testing.T, walk func(t rapid.TB, seed uint64)) {
	if testing.Short() {
		walk(t, 1)
		walk(t, 2)
		return
	}
	rapid.Check(t, func(t *rapid.T) { walk(t, rapid.Uint64().Draw(t, "seed")) })
}

func (w *consumerWalk) step() {
	if len(w.members) == 0 || len(w.members) < 6 && w.rand.IntN(12) == 0 {
		w.made++
		w.members = append(w.members, &walker{
			id: fmt.Sprint("m", w.made), classic: w.rand.IntN(3) == 0, has: map[spot]bool{}, topics: [][]string{{"t"}, {"t", "u"}}[w.rand.IntN(2)],
		})
	}
	i := w.rand.IntN(len(w.members))
	switch m := w.members[i]; w.rand.IntN(40) {
	case 0:
		w.members = slices.Delete(w.members, i, i+1) // it ends without a word
	case 1:
		w.leave(m)
		w.members = slices.Delete(w.members, i, i+1)
	case 2:
		w.m = w.loaded()
	case 3:
		w.pass(time.Duration(w.rand.IntN(20)) * time.Second)
	case 4:
		if n := len(w.cluster.Topic("t").Partitions); n < 9 {
			w.topic("t", n+1)
		}
	case 5:
		w.topic("u", 0)
		w.topic("u", 1+w.rand.IntN(3))
	case 6:
		w.stall(m)
	default:
		w.speak(m, true)
	}
	w.check()
}

// stall has a member say nothing for longer than its session, while the others go on. Chance alone seldom does: each load begins all sessions anew.
func (w *consumerWalk) stall(silent *walker) {
	for range 3 {
		for _, m := range w.members {
			if m != silent {
				w.speak(m, false)
				w.check()
			}
		}
		w.pass(16 * time.Second)
		w.check()
	}
}

// pass lets time pass.
func (w *consumerWalk) pass(d time.Duration) {
	for end := w.now.Add(d); ; {
		at, ok := w.m.Deadline()
		if !ok || at.After(end) {
			w.now = end
			return
		}
		w.now = later(w.now, at)
		w.survives(w.m.Tick(w.now))
	}
}

// ask returns the answer to what a member has sent, nil where there is none yet.
func (w *consumerWalk) ask(decide func(to rsm.Ticket) Output) any {
	o := w.decided(decide)
	if !w.survives(o) {
		return nil
	}
	for _, r := range o.Replies {
		if r.To == w.tickets {
			return r.Response
		}
	}
	return nil
}

// send is ask, but while things go wrong the coordinator may be lost with what it has just decided, written down or not, and an answer may
// not arrive.
func (w *consumerWalk) send(wrong bool, decide func(to rsm.Ticket) Output) any {
	if wrong && w.rand.IntN(20) == 0 {
		w.lose(w.decided(decide), w.rand.IntN(2) == 0)
		return nil
	}
	answer := w.ask(decide)
	if wrong && w.rand.IntN(15) == 0 {
		return nil
	}
	return answer
}

func (w *consumerWalk) decided(decide func(to rsm.Ticket) Output) Output {
	w.tickets++
	w.m.See(w.now, w.cluster)
	return decide(w.tickets)
}

// survives takes o, unless its append is the one at which the course has the coordinator crash.
func (w *consumerWalk) survives(o Output) bool {
	if len(o.Records) > 0 {
		if w.appends++; w.appends == w.course.crashAt {
			w.lose(o, w.course.written)
			return false
		}
	}
	w.take(o)
	return true
}

// lose loses the coordinator before it has told anybody of o, and loads the next one.
func (w *consumerWalk) lose(o Output, written bool) {
	if written {
		w.take(o)
	}
	w.m = w.loaded()
}

// speak has a member send what it would send next.
func (w *consumerWalk) speak(m *walker, wrong bool) {
	if m.classic {
		w.speakClassic(m, wrong)
		return
	}
	req := kmsg.NewPtrConsumerGroupHeartbeatRequest()
	req.Group, req.MemberID, req.MemberEpoch = "g", m.id, m.epoch
	if m.epoch == 0 || m.news || w.rand.IntN(5) == 0 {
		req.Topics = []kmsg.ConsumerGroupHeartbeatRequestTopic{}
		for _, at := range m.reads() {
			req.Topics = append(req.Topics, kmsg.ConsumerGroupHeartbeatRequestTopic{TopicID: at.topic, Partitions: []int32{at.partition}})
		}
		req.RebalanceTimeoutMillis, req.SubscribedTopicNames = 30_000, m.topics
	}
	r, _ := w.send(wrong, func(to rsm.Ticket) Output {
		return w.m.Beat(w.now, to, &Beat{Request: req, Client: Client{"c", "/host"}, May: func(string) bool { return true }})
	}).(*kmsg.ConsumerGroupHeartbeatResponse)
	if r == nil {
		m.news = true
		return
	}
	switch moldau.Code(r.ErrorCode) {
	case moldau.None:
		m.epoch, m.news = r.MemberEpoch, false
	case moldau.FencedMemberEpoch, moldau.UnknownMemberID, moldau.GroupIDNotFound:
		m.epoch, m.has = 0, map[spot]bool{}
		return
	default:
		w.t.Fatalf("%s: %v: %s", m.id, moldau.Code(r.ErrorCode), deref(r.ErrorMessage))
	}
	if r.Assignment != nil {
		now := map[spot]bool{}
		for _, t := range r.Assignment.Topics {
			for _, p := range t.Partitions {
				now[spot{t.TopicID, p}] = true
			}
		}
		m.news, m.has = !maps.Equal(now, m.has), now
	}
}

// speakClassic has a classic member send what it would send next; it gives up at once what it is not told to have.
func (w *consumerWalk) speakClassic(m *walker, wrong bool) {
	if m.epoch > 0 && m.synced {
		req := &kmsg.HeartbeatRequest{Group: "g", MemberID: m.id, Generation: m.epoch}
		r, _ := w.send(wrong, func(to rsm.Ticket) Output { return w.m.Heartbeat(w.now, to, req) }).(*kmsg.HeartbeatResponse)
		if r != nil {
			w.react(m, r.ErrorCode)
		}
		return
	}
	if m.epoch > 0 {
		req := &kmsg.SyncGroupRequest{Group: "g", MemberID: m.id, Generation: m.epoch}
		r, _ := w.send(wrong, func(to rsm.Ticket) Output { return w.m.Sync(w.now, to, req) }).(*kmsg.SyncGroupResponse)
		if r == nil {
			return // it waits for a leader, and asks again
		}
		if w.react(m, r.ErrorCode); r.ErrorCode != 0 {
			return
		}
		m.synced, m.has = true, map[spot]bool{}
		if has, err := assignedTo(r.MemberAssignment, w.cluster); err == nil {
			for topic, partitions := range has {
				for _, p := range partitions {
					m.has[spot{topic, p}] = true
				}
			}
		}
		return
	}
	w.join(m, wrong)
}

func (w *consumerWalk) join(m *walker, wrong bool) {
	said := kmsg.NewConsumerMemberMetadata()
	said.Version, said.Topics = 1, m.topics
	for _, at := range m.reads() {
		if t := w.cluster.TopicByID(at.topic); t != nil {
			said.OwnedPartitions = append(said.OwnedPartitions, kmsg.ConsumerMemberMetadataOwnedPartition{Topic: t.Name, Partitions: []int32{at.partition}})
		}
	}
	req := kmsg.NewPtrJoinGroupRequest()
	req.Version, req.Group, req.MemberID, req.ProtocolType = 3, "g", m.id, consumerType
	req.SessionTimeoutMillis, req.RebalanceTimeoutMillis = 30_000, 30_000
	req.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: "cooperative-sticky", Metadata: said.AppendTo(nil)}}
	if m.epoch < 0 {
		req.MemberID = ""
	}
	r, _ := w.send(wrong, func(to rsm.Ticket) Output {
		return w.m.Join(w.now, to, Client{"c", "/host"}, req, fmt.Sprint(w.tickets))
	}).(*kmsg.JoinGroupResponse)
	if r == nil {
		return // it waits for the others, and asks again
	}
	if w.react(m, r.ErrorCode); r.ErrorCode == 0 {
		m.id, m.epoch, m.synced = r.MemberID, r.Generation, false
	}
}

// react is what a classic member makes of an error: it joins again, with nothing and as somebody new where it was given up.
func (w *consumerWalk) react(m *walker, code int16) {
	switch moldau.Code(code) {
	case moldau.None:
	case moldau.RebalanceInProgress:
		m.epoch, m.synced = 0, false
	case moldau.UnknownMemberID, moldau.IllegalGeneration:
		m.epoch, m.has = -1, map[spot]bool{}
	default:
		w.t.Fatalf("%s: %v", m.id, moldau.Code(code))
	}
}

func (w *consumerWalk) leave(m *walker) {
	if m.classic {
		w.send(true, func(to rsm.Ticket) Output {
			return w.m.Leave(w.now, to, &kmsg.LeaveGroupRequest{Group: "g", MemberID: m.id})
		})
		return
	}
	req := kmsg.NewPtrConsumerGroupHeartbeatRequest()
	req.Group, req.MemberID, req.MemberEpoch = "g", m.id, -1
	w.send(true, func(to rsm.Ticket) Output { return w.m.Beat(w.now, to, &Beat{Request: req}) })
}

// check sees that nobody reads what the group does not know it to have.
func (w *consumerWalk) check() {
	c := w.m.find("g").consumers
	if c == nil {
		return
	}
	if len(c.members) == 0 && c.target.Epoch != c.epoch {
		w.t.Fatalf("KAFKA-20442: the group is empty in epoch %d, and what members are to have is of epoch %d", c.epoch, c.target.Epoch)
	}
	for _, m := range w.members {
		known := c.member(m.id)
		m.lost = known == nil || m.lost && m.classic && !m.synced
		if m.lost || m.epoch != known.epoch && m.epoch != known.previous {
			continue // it was given up, and is going to hear of it
		}
		for at := range m.has {
			if w.cluster.TopicByID(at.topic) == nil {
				continue // nobody else can have it
			}
			if _, has := known.assigned.since(at.topic, at.partition); has {
				continue
			}
			if _, has := known.revoking.since(at.topic, at.partition); !has {
				w.t.Fatalf("%s reads %s-%d, which the group has given to %q", m.id, w.name(at.topic), at.partition, c.holders[at.topic][at.partition])
			}
		}
	}
}

// settle: once nobody comes and goes, and no answer is lost, all members have what is left of their topics.
func (w *consumerWalk) settle() {
	w.members = append(w.members, &walker{id: "last", has: map[spot]bool{}, topics: []string{"t", "u"}})
	w.rests(40, func() {
		for _, m := range w.members {
			w.speak(m, false)
			w.check()
		}
		w.pass(2 * time.Second)
	})
	readers := map[spot]string{}
	for _, m := range w.members {
		for at := range m.has {
			if by, taken := readers[at]; taken {
				w.t.Errorf("%s-%d is read by %s and %s", w.name(at.topic), at.partition, by, m.id)
			}
			readers[at] = m.id
		}
	}
	g := w.m.find("g")
	if want := len(w.cluster.Topic("t").Partitions) + len(w.cluster.Topic("u").Partitions); len(readers) != want || g.membership().condition() != Stable {
		w.t.Errorf("%d of %d partitions are read, and the group is %s", len(readers), want, g.membership().condition())
	}
}

// rests has the group's members go on for so many rounds, and then sees that no epoch or generation begins any more.
func (w *consumerWalk) rests(rounds int, round func()) {
	epoch := func() int32 {
		g := w.m.find("g")
		if g.consumers == nil {
			return g.classic.generation
		}
		return g.consumers.epoch
	}
	for range rounds {
		round()
	}
	settled := epoch()
	for range 10 {
		round()
	}
	if now := epoch(); now != settled {
		w.t.Errorf("the group goes on from epoch %d to %d, and nothing happens to it", settled, now)
	}
}
