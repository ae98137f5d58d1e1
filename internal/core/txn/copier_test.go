package txn_test

import (
	"fmt"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/group"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/core/txn"
)

// copier is a client that copies an input exactly once, over a network that loses requests and answers, and brings some again late.
type copier struct {
	*world
	input    int32
	name     string
	version  int16 // of transactions: 0 or 2
	producer rsm.Producer
	sequence [outputs]int
	dead     bool
}

// spawn starts a copier, who fences those before.
func (w *world) spawn(input int32) {
	c := &copier{world: w, input: input, name: fmt.Sprint("copier ", len(w.copiers)), version: int16(2 * w.rand.IntN(2)), producer: rsm.NoProducer()}
	w.copiers = append(w.copiers, c)
	w.tell("%s of input %d begins, version %d", c.name, input, c.version)
	c.begin(rsm.NoProducer())
}

// die ends the copier. Another one comes where nobody is left, and at times where somebody is.
func (c *copier) die(why string) {
	if c.dead {
		return
	}
	c.dead = true
	c.tell("%s ends: %s", c.name, why)
	c.after(c.upTo(10*time.Second), func() {
		for _, o := range c.copiers {
			if o.input == c.input && !o.dead && !c.unlucky(3) {
				return
			}
		}
		c.spawn(c.input)
	})
}

// requestTimeout is when a client sends a request again. The broker holds one for less.
const requestTimeout = 10 * time.Second

// call sends a request until there is an answer, and goes on with it. Of clients of version 1 nothing comes late: that protocol cannot
// tell what is from a transaction before (KAFKA-17754).
func call[T any](c *copier, request func(answer func(T)), then func(T)) {
	answered := false
	var send func()
	send = func() {
		if c.dead || answered {
			return
		}
		if c.unlucky(200) {
			c.die("kill -9")
			return
		}
		if !c.unlucky(30) {
			c.after(c.upTo(3*time.Millisecond), func() {
				request(func(r T) {
					if c.unlucky(30) {
						return
					}
					c.after(c.upTo(3*time.Millisecond), func() {
						if !c.dead && !answered {
							answered = true
							then(r)
						}
					})
				})
			})
		}
		if c.version >= 2 && c.unlucky(20) {
			c.after(c.upTo(2*time.Minute), func() { request(func(T) {}) })
		}
		c.after(requestTimeout, send)
	}
	send()
}

// begin takes the transactional id, or goes on as who it was (KIP-360).
func (c *copier) begin(expected rsm.Producer) {
	call(c, func(answer func(txn.Granted)) {
		c.grant(func(s *txn.Transactions, to rsm.Ticket, fresh moldau.ProducerID) txn.Output {
			return s.InitProducer(c.now, to, &txn.Init{ID: idOf(c.input), Timeout: time.Minute, Expected: expected, Fresh: fresh})
		}, answer)
	}, func(g txn.Granted) {
		switch g.Code {
		case moldau.None:
			c.goOn(g.Producer)
			c.copy()
		case moldau.ProducerFenced:
			c.die("fenced")
		default:
			c.later(func() { c.begin(expected) })
		}
	})
}

// grant asks for something that may need a fresh producer id.
func (w *world) grant(decide func(*txn.Transactions, rsm.Ticket, moldau.ProducerID) txn.Output, answer func(txn.Granted)) {
	var ask func(fresh moldau.ProducerID)
	ask = func(fresh moldau.ProducerID) {
		w.txns.do(func(s *txn.Transactions, to rsm.Ticket) txn.Output { return decide(s, to, fresh) }, func(r any, ok bool) {
			switch {
			case !ok:
				answer(txn.Granted{Code: moldau.CoordinatorNotAvailable})
			case r.(txn.Granted).NeedsFresh:
				ask(w.freshID())
			default:
				answer(r.(txn.Granted))
			}
		})
	}
	ask(moldau.NoProducer)
}

func (c *copier) goOn(p rsm.Producer) {
	if p != c.producer {
		c.sequence = [outputs]int{}
	}
	if p.Epoch > 32766 {
		c.fail("%s is given the epoch for fencing: %v", c.name, p)
	}
	c.producer = p
	c.tell("%s is %v", c.name, p)
}

func (c *copier) later(fn func()) { c.after(c.upTo(200*time.Millisecond), fn) }

// copy reads the group's position and copies some of what is behind it.
func (c *copier) copy() {
	call(c, func(answer func(group.Fetched)) {
		c.groups.do(func(g *group.Groups, to rsm.Ticket) group.Output {
			return g.FetchOffsets(c.now, to, &group.Fetch{Group: "g", Stable: true, Partitions: []moldau.TopicPartition{inputOf(c.input)}})
		}, func(r any, ok bool) {
			if ok {
				answer(r.(group.Fetched))
			}
		})
	}, func(f group.Fetched) {
		from := max(int(f.Offsets[0].Next), 0)
		switch to := min(from+1+c.rand.IntN(4), c.course.records); {
		case f.Codes[0] != moldau.None:
			c.later(c.copy)
		case from == c.course.records:
			c.tell("%s is done", c.name)
		default:
			c.send(from, to, from)
		}
	})
}

// send copies record n of those up to to, and then commits.
func (c *copier) send(from, to, n int) {
	if n == to {
		c.commit(to)
		return
	}
	if c.unlucky(100) {
		c.after(c.upTo(3*time.Minute), func() { c.send(from, to, n) }) // a long pause
		return
	}
	out := c.outputs[n%outputs]
	value, by, sequence := fmt.Sprint(c.input, "/", n), c.producer, c.sequence[n%outputs]
	c.sequence[n%outputs]++
	var produce func()
	produce = func() {
		call(c, func(answer func(moldau.Code)) {
			c.join(by, out, c.version < 2, func(code moldau.Code, leave int) {
				if code == moldau.None {
					code = out.append(by, leave, sequence, value)
				}
				c.tell("%s, %v: %s to %v: %v", c.name, by, value, out.at, code)
				answer(code)
			})
		}, func(code moldau.Code) { c.check(code, produce, func() { c.send(from, to, n+1) }) })
	}
	c.announce(out.at, produce)
}

// announce has a partition join, as clients of version 1 do.
func (c *copier) announce(at moldau.TopicPartition, then func()) {
	if c.version >= 2 {
		then()
		return
	}
	call(c, func(answer func(moldau.Code)) { c.add(c.producer, at, false, answer) }, func(code moldau.Code) {
		c.check(code, func() { c.announce(at, then) }, then)
	})
}

// join asks a partition for leave, and the coordinator whether the partition has joined; of clients of version 2 it does so now.
func (c *copier) join(by rsm.Producer, p *partition, verify bool, then func(moldau.Code, int)) {
	leave, needed := p.enter(by)
	if !needed {
		then(moldau.None, 0)
		return
	}
	c.add(by, p.at, verify, func(code moldau.Code) { then(code, leave) })
}

func (c *copier) add(by rsm.Producer, at moldau.TopicPartition, verify bool, answer func(moldau.Code)) {
	add := &txn.Add{ID: idOf(c.input), Producer: by, Partitions: []moldau.TopicPartition{at}, VerifyOnly: verify, Version: c.version}
	c.txns.do(func(s *txn.Transactions, to rsm.Ticket) txn.Output { return s.AddPartitions(c.now, to, add) }, func(r any, ok bool) {
		if !ok {
			answer(moldau.CoordinatorNotAvailable)
			return
		}
		answer(r.([]moldau.Code)[0])
	})
}

// commit commits the group's position within the transaction, and ends that.
func (c *copier) commit(next int) {
	by := c.producer
	var offsets func()
	offsets = func() {
		call(c, func(answer func(moldau.Code)) {
			c.join(by, c.world.offsets, c.version < 2, func(code moldau.Code, leave int) {
				if code == moldau.None {
					code = c.world.offsets.append(by, leave, -1, "")
				}
				if code != moldau.None {
					answer(code)
					return
				}
				c.commitWithin(by, next, answer)
			})
		}, func(code moldau.Code) { c.check(code, offsets, func() { c.end(!c.unlucky(10)) }) })
	}
	c.announce(c.world.offsets.at, offsets)
}

func (c *copier) commitWithin(by rsm.Producer, next int, answer func(moldau.Code)) {
	c.groups.do(func(g *group.Groups, to rsm.Ticket) group.Output {
		out := g.CommitOffsets(c.now, to, &group.Commit{
			Group: "g", Generation: -1, Version: 5, Retention: -1, Within: true, Offsets: []group.CommitOffset{{At: inputOf(c.input), Next: moldau.Offset(next)}},
		})
		for i, r := range out.Records {
			out.Records[i] = group.Within(r, by)
		}
		return out
	}, func(r any, ok bool) {
		if !ok {
			answer(moldau.CoordinatorNotAvailable)
			return
		}
		answer(r.([]moldau.Code)[0])
	})
}

// end commits or aborts, and goes on with what is committed.
func (c *copier) end(commit bool) {
	by := c.producer
	call(c, func(answer func(txn.Granted)) {
		c.grant(func(s *txn.Transactions, to rsm.Ticket, fresh moldau.ProducerID) txn.Output {
			return s.EndTransaction(c.now, to, &txn.End{ID: idOf(c.input), Producer: by, Commit: commit, Version: c.version, Fresh: fresh})
		}, answer)
	}, func(g txn.Granted) {
		c.tell("%s, %v: commit=%t: %+v", c.name, by, commit, g)
		switch g.Code {
		case moldau.None:
			c.goOn(g.Producer)
			c.copy()
		case moldau.ConcurrentTransactions, moldau.CoordinatorNotAvailable:
			c.later(func() { c.end(commit) })
		case moldau.InvalidTxnState: // it has timed out
			c.begin(by)
		default:
			c.die(g.Code.String())
		}
	})
}

// check goes on after an answer, sends the request again, or gives up the transaction.
func (c *copier) check(code moldau.Code, again, then func()) {
	switch code {
	case moldau.None:
		then()
	case moldau.ConcurrentTransactions, moldau.CoordinatorNotAvailable:
		c.later(again)
	case moldau.InvalidProducerEpoch, moldau.ProducerFenced:
		c.begin(c.producer) // fenced, or its transaction has timed out
	case moldau.InvalidProducerIDMapping:
		c.die(code.String())
	default:
		if c.version >= 2 {
			c.end(false)
		} else {
			c.begin(c.producer)
		}
	}
}
