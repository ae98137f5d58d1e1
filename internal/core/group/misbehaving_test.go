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

func (f *requestFuzzer) runSeed(seed uint64) {
	ended := false
	defer func() {
		if !ended || f.t.Failed() {
			f.t.Logf("seed %d:\n%s", seed, &f.transcript)
		}
	}()
	f.compareEvery = 1 << 30 // checking compacted logs at every step is too slow
	f.runCommand("set delay=" + f.pick("0s", "0s", "1s") + " assignment-interval=" + f.pick("0s", "1s"))
	f.runCommand("topic t 3")
	f.runCommand("topic u 2")
	classic := f.rng.IntN(5) // classic requests out of 4; some runs use one protocol
	for range 5 + f.rng.IntN(35) {
		switch {
		case f.rng.IntN(6) == 0:
			f.runCommand(f.otherCommand())
		case f.rng.IntN(4) < classic:
			f.runCommand(f.classicRequest())
		default:
			f.runCommand(f.consumerRequest())
		}
		f.checkInvariants()
	}
	f.compareWith(f.load(f.survivesCompaction))
	f.checkCleanup()
	ended = true
}

func (f *requestFuzzer) runCommand(command string) {
	f.transcript.WriteString("> " + command + "\n")
	f.transcript.WriteString(f.run(command))
}

func (f *requestFuzzer) pick(words ...string) string { return words[f.rng.IntN(len(words))] }

// randomSender picks a member, a pending member or an unknown ID. as is an instance ID option,
// usually the member's own.
func (f *requestFuzzer) randomSender() (id string, epoch int32, as string) {
	type sender struct {
		id       string
		epoch    int32
		instance *string
	}
	g, all := f.m.getOrNew("g"), []sender{{id: f.pick("a", "b", "c")}}
	for _, m := range g.classicGroup.members {
		all = append(all, sender{m.id, g.classicGroup.generation, m.instance})
	}
	for _, p := range g.classicGroup.pendingMembers {
		all = append(all, sender{id: p.id})
	}
	if g.consumerGroup() != nil {
		for _, m := range g.consumerGroup().sortedMembers() {
			all = append(all, sender{m.id, max(m.epoch, 0), m.Instance})
		}
	}
	w := all[f.rng.IntN(len(all))]
	if w.instance != nil && f.rng.IntN(3) > 0 {
		return w.id, w.epoch, "instance=" + *w.instance
	}
	return w.id, w.epoch, f.pick("", "", "instance=x", "instance=x", "instance=y")
}

func (f *requestFuzzer) timeout() string { return f.pick("", "rebalance=0s", "rebalance=-5s") }

func (f *requestFuzzer) classicRequest() string {
	id, generation, as := f.randomSender()
	switch f.rng.IntN(8) {
	case 0, 1:
		other, _, _ := f.randomSender()
		return fmt.Sprintf("sync g %s %d %s=%s %s=@t-1+t-2",
			id, generation, id, f.pick("@t-0", "@t-0+t-0", "@t-77", "@u-1", "junk"), other)
	case 2:
		return fmt.Sprintf("heartbeat g %s %d %s", id, generation, as)
	case 3:
		return fmt.Sprintf("leave g %s %s", f.pick("-", id, id), as)
	}
	protocols := f.pick("r:@t", "r:@t", "r:@t+u/t-0+t-9", "s:@t r:@u", "s:@t", "r:junk", "r:@t s:junk", "r:@t r:@u")
	return fmt.Sprintf("join g %s %s %s %s %s", f.pick("-", id), as, f.timeout(), f.pick("", "v=3"), protocols)
}

func (f *requestFuzzer) consumerRequest() string {
	id, epoch, as := f.randomSender()
	subscription := f.pick("topics=t", "topics=t,u", "topics=", "regex=.*", `regex=\Qt`, "regex=(",
		"regex=", "regex=.* slow=1")
	switch n := f.rng.IntN(8); {
	case n < 3:
		return fmt.Sprintf("consumer-heartbeat g %s 0 %s %s %s %s",
			id, as, subscription, f.timeout(), f.pick("", "assignor=range"))
	case n < 5 && as != "":
		return fmt.Sprintf("consumer-heartbeat g %s -2 %s", id, as)
	case n == 5:
		return fmt.Sprintf("consumer-heartbeat g %s -1 %s", id, as)
	}
	return fmt.Sprintf("consumer-heartbeat g %s %d %s %s",
		id, epoch, as, f.pick("", "owned=", "owned=t-0,t-9", subscription))
}

// otherCommand returns a random command that belongs to neither membership protocol.
func (f *requestFuzzer) otherCommand() string {
	id, epoch, _ := f.randomSender()
	return f.pick("wait 200ms", "wait 2s", "wait 7s", "wait 40s", "topic t 0", "topic t 5", "delete g",
		"consumer-describe g", "describe g", "delete-offsets g t-0",
		"resolve-regex g .*", `resolve-regex g \Qt`,
		fmt.Sprintf("commit g %s %d t-0=1", id, epoch))
}

// checkInvariants checks the invariants that must hold after every request.
func (f *requestFuzzer) checkInvariants() {
	f.compareWith(f.loadAll())
	g, instances := f.m.getOrNew("g"), map[string]int{}
	if g.classicGroup.state == Completing && g.classicGroup.protocol == "" {
		f.t.Fatal("the generation has no protocol")
	}
	for _, m := range g.classicGroup.members {
		instances[deref(m.instance)]++
	}
	if g.consumerGroup() != nil {
		if len(g.classicGroup.members) > 0 {
			f.t.Fatal("the group has both classic and consumer state")
		}
		for _, m := range g.consumerGroup().sortedMembers() {
			instances[deref(m.Instance)]++
		}
	}
	if instances["x"] > 1 || instances["y"] > 1 {
		f.t.Fatalf("several members share an instance ID: %v", instances)
	}
}

var ticketOfReply = regexp.MustCompile(`(?m)^\d+ ←`)

// checkCleanup lets all members time out, and checks that the group can be deleted and that every
// request got one response. The wait fails on a busy loop.
func (f *requestFuzzer) checkCleanup() {
	f.runCommand("wait 8m")
	f.runCommand("delete g")
	if len(f.m.byID)+len(f.loadAll().byID) > 0 {
		f.t.Fatal("the group still exists after deletion")
	}
	if n := len(ticketOfReply.FindAllString(f.transcript.String(), -1)); n != int(f.tickets) {
		f.t.Fatalf("%d responses to %d requests", n, f.tickets)
	}
	f.checkResponsesUnchanged()
}

// A static member that returns after a temporary leave gets a new session timeout (G-24).
func TestStaticMemberRejoiningWithSameIDTimesOut(t *testing.T) {
	for wait, want := range map[string]string{"wait 44s": "g Stable", "wait 45s": "g Empty"} {
		expectScriptOutput(t, want, "consumer-heartbeat g a 0 instance=x topics=t",
			"consumer-heartbeat g a -2 instance=x", "wait 30s",
			"consumer-heartbeat g a 0 instance=x topics=t", wait, "list")
	}
}
