package group

import (
	"fmt"
	"math/rand/v2"
	"regexp"
	"strings"
	"testing"
)

// TestMisbehavingClients sends random requests of both protocols that reuse other members' IDs,
// switch protocols and carry malformed metadata. The state must always match the log, and the group
// must be deletable once the clients stop. A failure prints a script in the syntax of TestScripts.
func TestMisbehavingClients(t *testing.T) {
	seeds := uint64(600)
	if testing.Short() {
		seeds /= 10
	}
	for seed := uint64(0); seed < seeds && !t.Failed(); seed++ {
		u := &requestFuzzer{harness: newHarness(t), rng: rand.New(rand.NewPCG(seed, 0))}
		u.runSeed(seed)
	}
}

// requestFuzzer generates random requests for the group "g".
type requestFuzzer struct {
	*harness
	rng        *rand.Rand
	transcript strings.Builder
}

func (u *requestFuzzer) runSeed(seed uint64) {
	ended := false
	defer func() {
		if !ended || u.t.Failed() {
			u.t.Logf("seed %d:\n%s", seed, &u.transcript)
		}
	}()
	u.compareEvery = 1 << 30 // checking compacted logs at every step is too slow
	u.runCommand("set delay=" + u.pick("0s", "0s", "1s") + " assignment-interval=" + u.pick("0s", "1s"))
	u.runCommand("topic t 3")
	u.runCommand("topic u 2")
	classic := u.rng.IntN(5) // classic requests out of 4; some runs use one protocol
	for range 5 + u.rng.IntN(35) {
		switch {
		case u.rng.IntN(6) == 0:
			u.runCommand(u.otherCommand())
		case u.rng.IntN(4) < classic:
			u.runCommand(u.classicRequest())
		default:
			u.runCommand(u.consumerRequest())
		}
		u.checkInvariants()
	}
	u.compareWith(u.load(u.survivesCompaction))
	u.checkCleanup()
	ended = true
}

func (u *requestFuzzer) runCommand(command string) {
	u.transcript.WriteString("> " + command + "\n")
	u.transcript.WriteString(u.run(command))
}

func (u *requestFuzzer) pick(words ...string) string { return words[u.rng.IntN(len(words))] }

// randomSender picks a member, a pending member or an unknown ID. as is an instance ID option,
// usually the member's own.
func (u *requestFuzzer) randomSender() (id string, epoch int32, as string) {
	type sender struct {
		id       string
		epoch    int32
		instance *string
	}
	g, all := u.m.getOrNew("g"), []sender{{id: u.pick("a", "b", "c")}}
	for _, m := range g.classicGroup.members {
		all = append(all, sender{m.id, g.classicGroup.generation, m.instance})
	}
	for _, p := range g.classicGroup.pendingMembers {
		all = append(all, sender{id: p.id})
	}
	if g.consumerGroup != nil {
		for _, m := range g.consumerGroup.sortedMembers() {
			all = append(all, sender{m.id, max(m.epoch, 0), m.Instance})
		}
	}
	w := all[u.rng.IntN(len(all))]
	if w.instance != nil && u.rng.IntN(3) > 0 {
		return w.id, w.epoch, "instance=" + *w.instance
	}
	return w.id, w.epoch, u.pick("", "", "instance=x", "instance=x", "instance=y")
}

func (u *requestFuzzer) timeout() string { return u.pick("", "rebalance=0s", "rebalance=-5s") }

func (u *requestFuzzer) classicRequest() string {
	id, generation, as := u.randomSender()
	switch u.rng.IntN(8) {
	case 0, 1:
		other, _, _ := u.randomSender()
		return fmt.Sprintf("sync g %s %d %s=%s %s=@t-1+t-2", id, generation, id, u.pick("@t-0", "@t-0+t-0", "@t-77", "@u-1", "junk"), other)
	case 2:
		return fmt.Sprintf("heartbeat g %s %d %s", id, generation, as)
	case 3:
		return fmt.Sprintf("leave g %s %s", u.pick("-", id, id), as)
	}
	protocols := u.pick("r:@t", "r:@t", "r:@t+u/t-0+t-9", "s:@t r:@u", "s:@t", "r:junk", "r:@t s:junk", "r:@t r:@u")
	return fmt.Sprintf("join g %s %s %s %s %s", u.pick("-", id), as, u.timeout(), u.pick("", "v=3"), protocols)
}

func (u *requestFuzzer) consumerRequest() string {
	id, epoch, as := u.randomSender()
	subscription := u.pick("topics=t", "topics=t,u", "topics=", "regex=.*", `regex=\Qt`, "regex=(", "regex=", "regex=.* slow=1")
	switch n := u.rng.IntN(8); {
	case n < 3:
		return fmt.Sprintf("consumer-heartbeat g %s 0 %s %s %s %s", id, as, subscription, u.timeout(), u.pick("", "assignor=range"))
	case n < 5 && as != "":
		return fmt.Sprintf("consumer-heartbeat g %s -2 %s", id, as)
	case n == 5:
		return fmt.Sprintf("consumer-heartbeat g %s -1 %s", id, as)
	}
	return fmt.Sprintf("consumer-heartbeat g %s %d %s %s", id, epoch, as, u.pick("", "owned=", "owned=t-0,t-9", subscription))
}

// otherCommand returns a random command that belongs to neither membership protocol.
func (u *requestFuzzer) otherCommand() string {
	id, epoch, _ := u.randomSender()
	return u.pick("wait 200ms", "wait 2s", "wait 7s", "wait 40s", "topic t 0", "topic t 5", "delete g", "consumer-describe g", "describe g", "delete-offsets g t-0",
		"resolve-regex g .*", `resolve-regex g \Qt`,
		fmt.Sprintf("commit g %s %d t-0=1", id, epoch))
}

// checkInvariants checks the invariants that must hold after every request.
func (u *requestFuzzer) checkInvariants() {
	u.compareWith(u.loadAll())
	g, instances := u.m.getOrNew("g"), map[string]int{}
	if g.classicGroup.state == Completing && g.classicGroup.protocol == "" {
		u.t.Fatal("the generation has no protocol")
	}
	for _, m := range g.classicGroup.members {
		instances[deref(m.instance)]++
	}
	if g.consumerGroup != nil {
		if len(g.classicGroup.members) > 0 {
			u.t.Fatal("the group has both classic and consumer state")
		}
		for _, m := range g.consumerGroup.sortedMembers() {
			instances[deref(m.Instance)]++
		}
	}
	if instances["x"] > 1 || instances["y"] > 1 {
		u.t.Fatalf("several members share an instance ID: %v", instances)
	}
}

var ticketOfReply = regexp.MustCompile(`(?m)^\d+ ←`)

// checkCleanup lets all members time out, and checks that the group can be deleted and that every
// request got one response. The wait fails on a busy loop.
func (u *requestFuzzer) checkCleanup() {
	u.runCommand("wait 8m")
	u.runCommand("delete g")
	if len(u.m.byID)+len(u.loadAll().byID) > 0 {
		u.t.Fatal("the group still exists after deletion")
	}
	if n := len(ticketOfReply.FindAllString(u.transcript.String(), -1)); n != int(u.tickets) {
		u.t.Fatalf("%d responses to %d requests", n, u.tickets)
	}
	u.checkResponsesUnchanged()
}

// G-24
func TestStaticMemberRejoiningWithSameIDTimesOut(t *testing.T) {
	for wait, want := range map[string]string{"wait 44s": "g Stable", "wait 45s": "g Empty"} {
		expectScriptOutput(t, want, "consumer-heartbeat g a 0 instance=x topics=t", "consumer-heartbeat g a -2 instance=x", "wait 30s", "consumer-heartbeat g a 0 instance=x topics=t", wait, "list")
	}
}
