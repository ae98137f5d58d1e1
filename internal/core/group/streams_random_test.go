package group

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/moldau/moldau/internal/core/assignor"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/testkit/soak"
)

// TestStreamsGroupUnderFaults runs members that join, leave, crash, lose responses, lie and move to
// other processes, while the coordinator reloads and topics are deleted. No two members that may
// commit ever run the same task, no process has two copies of one, and afterwards the group becomes
// balanced without waiting for a warm-up to time out.
func TestStreamsGroupUnderFaults(t *testing.T) {
	for seed := range (soak.Seeds{Short: 5, Regular: 25, Soak: 5000}).Count() {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, 0))
			w := newStreamsWorld(t, 1+random.IntN(9))
			w.compareEvery = 200
			w.groupConfig.AssignmentInterval = time.Duration(seed%2) * time.Second
			w.groupConfig.Tasks.WarmupTimeout = time.Hour
			for step := range 400 {
				w.misbehave(random, fmt.Sprint("m", step))
				w.checkClients()
			}
			w.add("last", "p0")
			for _, c := range w.clients {
				c.lag = 0
			}
			w.rounds(100) // crashed members expire after 45 rounds
			w.checkConverged()
		})
	}
}

func (w *streamsWorld) misbehave(random *rand.Rand, newID string) {
	process := fmt.Sprint("p", random.IntN(4))
	if len(w.clients) == 0 || (len(w.clients) < 7 && random.IntN(15) == 0) {
		c := w.add(newID, process)
		c.version = int16(min(1, random.IntN(8)))
		if random.IntN(3) == 0 {
			c.instance = &newID
		}
	}
	c := w.clients[random.IntN(len(w.clients))]
	switch n := random.IntN(100); {
	case n < 64:
		w.heartbeat(c)
	case n < 70: // the response is lost
		w.send(c.request())
		c.sentTasks = nil
	case n < 72:
		w.leave(c, LeaveEpoch)
	case n < 73:
		w.remove(c) // it crashes
	case n < 77 && c.instance != nil:
		w.leave(c, StaticLeaveEpoch)
		w.add(newID+"-restarted", process).instance = c.instance
	case n < 79: // it rejoins unasked, perhaps from another process
		c.epoch = JoinEpoch
		c.process = process
		w.heartbeat(c)
	case n < 82: // it claims the tasks of another member, with any epoch
		liar := *c
		liar.epoch = 1 + random.Int32N(c.epoch+2)
		liar.owned = w.clients[0].owned
		liar.sentTasks = nil
		w.send(liar.request())
		c.epoch = JoinEpoch // what it has claimed is not what it has, so it starts over
		c.owned = nil
	case n < 86:
		c.lag = random.Int64N(2) * 5000
	case n < 88:
		w.m = w.loadAll()
	case n < 89 && w.cluster.Topic("changelog") != nil:
		w.setTopic("changelog", 0)
	case n < 91:
		w.groupConfig.Tasks.Standbys = random.IntN(3)
		w.groupConfig.Tasks.WarmupsMax = random.IntN(4)
	default:
		w.wait(fmt.Sprint(random.IntN(6), "s"))
	}
}

// checkClients checks what the members themselves believe. One that the group has removed may still
// run its tasks, but must be unable to commit.
func (w *streamsWorld) checkClients() {
	ledger := copyLedger{}
	for _, c := range w.clients {
		isMember := w.group() != nil && w.group().hasMember(c.id)
		if isMember {
			ledger.add(w, c.id, c.process, c.owned)
		}
		for _, task := range c.owned.Sorted(assignor.Active) {
			if mayCommit := w.checkCommit(c, task) == errcode.None; mayCommit != isMember {
				w.t.Fatalf("%s with epoch %d may commit %v: %t\n%s",
					c.id, c.epoch, task, mayCommit, formatStreamsGroup(w.group()))
			}
		}
	}
}

func (w *streamsWorld) checkConverged() {
	if state := w.group().groupState(); state != Stable {
		w.t.Fatalf("the group is %s:\n%s", state, formatStreamsGroup(w.group()))
	}
	var counts []int
	var active, standbys, warmups int
	processes := map[string]bool{}
	for _, c := range w.clients {
		counts = append(counts, c.stateful(assignor.Active))
		active += len(c.owned.Sorted(assignor.Active))
		standbys += c.stateful(assignor.Standby)
		warmups += c.stateful(assignor.Warmup)
		processes[c.process] = true
	}
	partitions := len(w.cluster.Topic("in").Partitions)
	wantStandbys := partitions * min(w.groupConfig.Tasks.Standbys, len(processes)-1)
	isComplete := active == 2*partitions && standbys == wantStandbys && warmups == 0
	if !isComplete || slices.Max(counts)-slices.Min(counts) > 1 {
		w.t.Fatalf("%d active tasks, of which %v are stateful, %d standbys and %d warm-ups:\n%s",
			active, counts, standbys, warmups, formatStreamsGroup(w.group()))
	}
}
