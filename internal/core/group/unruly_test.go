package group

import (
	"fmt"
	"math/rand/v2"
	"regexp"
	"strings"
	"testing"
)

// TestUnrulyClients has clients of both protocols keep no rule: they take the ids of one another, change their protocol, and say what
// cannot be read. Whatever they are told, the group is what its records say, and once they are silent it ends. A failure prints its story
// in the words of TestScripts.
func TestUnrulyClients(t *testing.T) {
	seeds := uint64(600)
	if testing.Short() {
		seeds /= 10
	}
	for seed := uint64(0); seed < seeds && !t.Failed(); seed++ {
		u := &unruly{stage: newStage(t), dice: rand.New(rand.NewPCG(seed, 0))}
		u.walk(seed)
	}
}

// unruly is the clients of the group g.
type unruly struct {
	*stage
	dice  *rand.Rand
	story strings.Builder
}

func (u *unruly) walk(seed uint64) {
	ended := false
	defer func() {
		if !ended || u.t.Failed() {
			u.t.Logf("seed %d:\n%s", seed, &u.story)
		}
	}()
	u.rarely = 1 << 30 // logs that were compacted take too long for each step
	u.play("set delay=" + u.pick("0s", "0s", "1s") + " pause=" + u.pick("0s", "1s"))
	u.play("topic t 3")
	u.play("topic u 2")
	classic := u.dice.IntN(5) // of 4 requests: some walks are of one protocol
	for range 5 + u.dice.IntN(35) {
		switch {
		case u.dice.IntN(6) == 0:
			u.play(u.event())
		case u.dice.IntN(4) < classic:
			u.play(u.classicRequest())
		default:
			u.play(u.consumerRequest())
		}
		u.checkGroup()
	}
	u.compareWith(u.load(u.compacted))
	u.checkEnd()
	ended = true
}

func (u *unruly) play(command string) {
	u.story.WriteString("> " + command + "\n")
	u.story.WriteString(u.run(command))
}

func (u *unruly) pick(words ...string) string { return words[u.dice.IntN(len(words))] }

// somebody is a member, one that was promised an id, or a stranger; as is mostly its own instance.
func (u *unruly) somebody() (id string, epoch int32, as string) {
	type who struct {
		id       string
		epoch    int32
		instance *string
	}
	g, all := u.m.find("g"), []who{{id: u.pick("a", "b", "c")}}
	for _, m := range g.classic.members {
		all = append(all, who{m.id, g.classic.generation, m.instance})
	}
	for _, p := range g.classic.promised {
		all = append(all, who{id: p.id})
	}
	if g.consumers != nil {
		for _, m := range g.consumers.sorted() {
			all = append(all, who{m.id, max(m.epoch, 0), m.Instance})
		}
	}
	w := all[u.dice.IntN(len(all))]
	if w.instance != nil && u.dice.IntN(3) > 0 {
		return w.id, w.epoch, "as=" + *w.instance
	}
	return w.id, w.epoch, u.pick("", "", "as=x", "as=x", "as=y")
}

func (u *unruly) timeout() string { return u.pick("", "rebalance=0s", "rebalance=-5s") }

func (u *unruly) classicRequest() string {
	id, generation, as := u.somebody()
	switch u.dice.IntN(8) {
	case 0, 1:
		other, _, _ := u.somebody()
		return fmt.Sprintf("sync g %s %d %s=%s %s=@t-1+t-2", id, generation, id, u.pick("@t-0", "@t-0+t-0", "@t-77", "@u-1", "junk"), other)
	case 2:
		return fmt.Sprintf("heartbeat g %s %d %s", id, generation, as)
	case 3:
		return fmt.Sprintf("leave g %s %s", u.pick("-", id, id), as)
	}
	offers := u.pick("r:@t", "r:@t", "r:@t+u/t-0+t-9", "s:@t r:@u", "s:@t", "r:junk", "r:@t s:junk", "r:@t r:@u")
	return fmt.Sprintf("join g %s %s %s %s %s", u.pick("-", id), as, u.timeout(), u.pick("", "v=3"), offers)
}

func (u *unruly) consumerRequest() string {
	id, epoch, as := u.somebody()
	wants := u.pick("topics=t", "topics=t,u", "topics=", "like=.*", `like=\Qt`, "like=(", "like=", "like=.* slow=1")
	switch n := u.dice.IntN(8); {
	case n < 3:
		return fmt.Sprintf("beat g %s 0 %s %s %s %s", id, as, wants, u.timeout(), u.pick("", "assignor=range"))
	case n < 5 && as != "":
		return fmt.Sprintf("beat g %s -2 %s", id, as)
	case n == 5:
		return fmt.Sprintf("beat g %s -1 %s", id, as)
	}
	return fmt.Sprintf("beat g %s %d %s %s", id, epoch, as, u.pick("", "has=", "has=t-0,t-9", wants))
}

// event is what is of neither protocol.
func (u *unruly) event() string {
	id, epoch, _ := u.somebody()
	return u.pick("wait 200ms", "wait 2s", "wait 7s", "wait 40s", "topic t 0", "topic t 5", "delete g", "look g", "describe g", "forget g t-0",
		"resolved g .*", `resolved g \Qt`,
		fmt.Sprintf("commit g %s %d t-0=1", id, epoch))
}

// checkGroup sees to what holds after each request.
func (u *unruly) checkGroup() {
	u.compareWith(u.loaded())
	g, instances := u.m.find("g"), map[string]int{}
	if g.classic.state == Completing && g.classic.protocol == "" {
		u.t.Fatal("the generation has no protocol")
	}
	for _, m := range g.classic.members {
		instances[deref(m.instance)]++
	}
	if g.consumers != nil {
		if len(g.classic.members) > 0 {
			u.t.Fatal("the group is of both kinds")
		}
		for _, m := range g.consumers.sorted() {
			instances[deref(m.Instance)]++
		}
	}
	if instances["x"] > 1 || instances["y"] > 1 {
		u.t.Fatalf("an instance is several members: %v", instances)
	}
}

var ticketOfReply = regexp.MustCompile(`(?m)^\d+ ←`)

// checkEnd has all be silent. The stage fails where something is due again and again.
func (u *unruly) checkEnd() {
	u.play("wait 8m")
	u.play("delete g")
	if len(u.m.byID)+len(u.loaded().byID) > 0 {
		u.t.Fatal("the group does not end")
	}
	if n := len(ticketOfReply.FindAllString(u.story.String(), -1)); n != int(u.tickets) {
		u.t.Fatalf("%d answers to %d requests", n, u.tickets)
	}
	u.checkTold()
}

// G-24
func TestStaticMemberThatIsBackUnderItsOwnIDTimesOut(t *testing.T) {
	for wait, want := range map[string]string{"wait 44s": "g Stable", "wait 45s": "g Empty"} {
		story(t, want, "beat g a 0 as=x topics=t", "beat g a -2 as=x", "wait 30s", "beat g a 0 as=x topics=t", wait, "list")
	}
}
