package txn_test

import (
	"fmt"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/group"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/core/txn"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
)

// copier is a simulated client that copies one input partition exactly once. Its network drops
// requests and responses, and delivers some requests again late.
type copier struct {
	*simulation
	input    int32
	name     string
	version  int16 // transaction version: 0 or 2
	producer rsm.Producer
	sequence [outputs]int
	dead     bool
}

// spawn starts a copier, which fences the earlier copiers of the same input.
func (sim *simulation) spawn(input int32) {
	c := &copier{
		simulation: sim,
		input:      input,
		name:       fmt.Sprint("copier ", len(sim.copiers)),
		version:    int16(2 * sim.rand.IntN(2)),
		producer:   rsm.NoProducer(),
	}
	sim.copiers = append(sim.copiers, c)
	sim.tracef("%s of input %d starts, transaction version %d", c.name, input, c.version)
	c.initProducer(rsm.NoProducer())
}

// die stops the copier. A replacement starts if the input has no live copier, and sometimes even if
// it has one.
func (c *copier) die(reason string) {
	if c.dead {
		return
	}
	c.dead = true
	c.tracef("%s stops: %s", c.name, reason)
	c.after(c.randomDelay(10*time.Second), func() {
		for _, o := range c.copiers {
			if o.input == c.input && !o.dead && !c.injectFault(3) {
				return
			}
		}
		c.spawn(c.input)
	})
}

// requestTimeout is how long a client waits before it resends a request. It exceeds the
// coordinator's MaxMarkerWait.
const requestTimeout = 10 * time.Second

// call resends a request until it gets a response, and passes that to then. Requests of version 1
// clients are never delivered late, because that protocol cannot detect a request from an earlier
// transaction (KAFKA-17754).
func call[T any](c *copier, request func(respond func(T)), then func(T)) {
	responded := false
	var send func()
	send = func() {
		if c.dead || responded {
			return
		}
		if c.injectFault(200) {
			c.die("kill -9")
			return
		}
		if !c.injectFault(30) {
			c.after(c.randomDelay(3*time.Millisecond), func() {
				request(func(r T) {
					if c.injectFault(30) {
						return
					}
					c.after(c.randomDelay(3*time.Millisecond), func() {
						if !c.dead && !responded {
							responded = true
							then(r)
						}
					})
				})
			})
		}
		if c.version >= 2 && c.injectFault(20) {
			c.after(c.randomDelay(2*time.Minute), func() { request(func(T) {}) })
		}
		c.after(requestTimeout, send)
	}
	send()
}

// initProducer sends InitProducerId, either as a new client or with its current epoch (KIP-360).
func (c *copier) initProducer(expected rsm.Producer) {
	call(c, func(respond func(txn.ProducerReply)) {
		c.submitWithProducerID(func(s *txn.Transactions, ticket rsm.Ticket, newID ident.ProducerID) txn.Output {
			return s.InitProducer(c.now, ticket, &txn.Init{
				ID:            transactionalIDOf(c.input),
				Timeout:       time.Minute,
				Expected:      expected,
				NewProducerID: newID,
			})
		}, respond)
	}, func(reply txn.ProducerReply) {
		switch reply.Code {
		case errcode.None:
			c.setProducer(reply.Producer)
			c.copy()
		case errcode.ProducerFenced:
			c.die("fenced")
		default:
			c.afterBackoff(func() { c.initProducer(expected) })
		}
	})
}

// submitWithProducerID submits a command, and resubmits it with a new producer ID if the
// coordinator needs one.
func (sim *simulation) submitWithProducerID(
	execute func(*txn.Transactions, rsm.Ticket, ident.ProducerID) txn.Output,
	respond func(txn.ProducerReply),
) {
	var submit func(newID ident.ProducerID)
	submit = func(newID ident.ProducerID) {
		sim.txns.submit(func(s *txn.Transactions, ticket rsm.Ticket) txn.Output { return execute(s, ticket, newID) },
			func(r any, ok bool) {
				switch {
				case !ok:
					respond(txn.ProducerReply{Code: errcode.CoordinatorNotAvailable})
				case r.(txn.ProducerReply).NeedsProducerID:
					submit(sim.newProducerID())
				default:
					respond(r.(txn.ProducerReply))
				}
			})
	}
	submit(ident.NoProducer)
}

func (c *copier) setProducer(p rsm.Producer) {
	if p != c.producer {
		c.sequence = [outputs]int{}
	}
	if p.Epoch > 32766 {
		c.fail("%s was given the epoch reserved for fencing: %v", c.name, p)
	}
	c.producer = p
	c.tracef("%s is now producer %v", c.name, p)
}

func (c *copier) afterBackoff(fn func()) { c.after(c.randomDelay(200*time.Millisecond), fn) }

// copy fetches the group's committed offset and copies a few records from there.
func (c *copier) copy() {
	call(c, func(respond func(group.FetchResult)) {
		c.groups.submit(func(g *group.Groups, ticket rsm.Ticket) group.Output {
			return g.FetchOffsets(c.now, ticket, &group.Fetch{
				Group:      "g",
				Stable:     true,
				Partitions: []moldau.TopicPartition{inputPartition(c.input)},
			})
		}, func(r any, ok bool) {
			if ok {
				respond(r.(group.FetchResult))
			}
		})
	}, func(f group.FetchResult) {
		from := max(int(f.Offsets[0].Next), 0)
		switch to := min(from+1+c.rand.IntN(4), c.scenario.records); {
		case f.Codes[0] != errcode.None:
			c.afterBackoff(c.copy)
		case from == c.scenario.records:
			c.tracef("%s is done", c.name)
		default:
			c.send(from, to, from)
		}
	})
}

// send copies the records from n up to to, exclusive, and then commits.
func (c *copier) send(from, to, n int) {
	if n == to {
		c.commit(to)
		return
	}
	if c.injectFault(100) {
		c.after(c.randomDelay(3*time.Minute), func() { c.send(from, to, n) }) // a long pause
		return
	}
	out := c.outputs[n%outputs]
	value := fmt.Sprint(c.input, "/", n)
	producer := c.producer
	sequence := c.sequence[n%outputs]
	c.sequence[n%outputs]++
	var produce func()
	produce = func() {
		call(c, func(respond func(errcode.Code)) {
			c.verifyOrAdd(producer, out, c.version < 2, func(code errcode.Code, guard int) {
				if code == errcode.None {
					code = out.append(producer, guard, sequence, value)
				}
				c.tracef("%s, %v: %s to %v: %v", c.name, producer, value, out.tp, code)
				respond(code)
			})
		}, func(code errcode.Code) { c.handleCode(code, produce, func() { c.send(from, to, n+1) }) })
	}
	c.addPartitionV1(out.tp, produce)
}

// addPartitionV1 sends AddPartitionsToTxn if the client uses transaction version 1.
func (c *copier) addPartitionV1(tp moldau.TopicPartition, then func()) {
	if c.version >= 2 {
		then()
		return
	}
	call(c, func(respond func(errcode.Code)) { c.add(c.producer, tp, false, respond) }, func(code errcode.Code) {
		c.handleCode(code, func() { c.addPartitionV1(tp, then) }, then)
	})
}

// verifyOrAdd does the broker's part before an append. It takes a verification guard from the
// partition and asks the coordinator to verify the partition or, for a version 2 client, to add it.
func (c *copier) verifyOrAdd(producer rsm.Producer, p *partition, verify bool, then func(errcode.Code, int)) {
	guard, needed := p.startVerification(producer)
	if !needed {
		then(errcode.None, 0)
		return
	}
	c.add(producer, p.tp, verify, func(code errcode.Code) { then(code, guard) })
}

func (c *copier) add(producer rsm.Producer, tp moldau.TopicPartition, verify bool, respond func(errcode.Code)) {
	add := &txn.Add{
		ID:         transactionalIDOf(c.input),
		Producer:   producer,
		Partitions: []moldau.TopicPartition{tp},
		VerifyOnly: verify,
		Version:    c.version,
	}
	c.txns.submit(func(s *txn.Transactions, ticket rsm.Ticket) txn.Output {
		return s.AddPartitions(c.now,
			ticket, add)
	}, func(r any, ok bool) {
		if !ok {
			respond(errcode.CoordinatorNotAvailable)
			return
		}
		respond(r.([]errcode.Code)[0])
	})
}

// commit adds the group's offset to the transaction and ends the transaction.
func (c *copier) commit(next int) {
	producer := c.producer
	var offsets func()
	offsets = func() {
		call(c, func(respond func(errcode.Code)) {
			c.verifyOrAdd(producer, c.simulation.offsets, c.version < 2, func(code errcode.Code, guard int) {
				if code == errcode.None {
					code = c.simulation.offsets.append(producer, guard, -1, "")
				}
				if code != errcode.None {
					respond(code)
					return
				}
				c.txnOffsetCommit(producer, next, respond)
			})
		}, func(code errcode.Code) { c.handleCode(code, offsets, func() { c.end(!c.injectFault(10)) }) })
	}
	c.addPartitionV1(c.simulation.offsets.tp, offsets)
}

func (c *copier) txnOffsetCommit(producer rsm.Producer, next int, respond func(errcode.Code)) {
	c.groups.submit(func(g *group.Groups, ticket rsm.Ticket) group.Output {
		out := g.CommitOffsets(c.now, ticket, &group.Commit{
			Group:         "g",
			Generation:    -1,
			Version:       5,
			Retention:     -1,
			Transactional: true,
			Offsets:       []group.CommitOffset{{Partition: inputPartition(c.input), Next: moldau.Offset(next)}},
		})
		for i, r := range out.Records {
			out.Records[i] = group.InTransaction(r, producer)
		}
		return out
	}, func(r any, ok bool) {
		if !ok {
			respond(errcode.CoordinatorNotAvailable)
			return
		}
		respond(r.([]errcode.Code)[0])
	})
}

// end commits or aborts the transaction, and resumes from the committed offset.
func (c *copier) end(commit bool) {
	producer := c.producer
	call(c, func(respond func(txn.ProducerReply)) {
		c.submitWithProducerID(func(s *txn.Transactions, ticket rsm.Ticket, newID ident.ProducerID) txn.Output {
			return s.EndTransaction(c.now, ticket, &txn.End{
				ID:            transactionalIDOf(c.input),
				Producer:      producer,
				Commit:        commit,
				Version:       c.version,
				NewProducerID: newID,
			})
		}, respond)
	}, func(reply txn.ProducerReply) {
		c.tracef("%s, %v: commit=%t: %+v", c.name, producer, commit, reply)
		switch reply.Code {
		case errcode.None:
			c.setProducer(reply.Producer)
			c.copy()
		case errcode.ConcurrentTransactions, errcode.CoordinatorNotAvailable:
			c.afterBackoff(func() { c.end(commit) })
		case errcode.InvalidTxnState: // the transaction timed out
			c.initProducer(producer)
		default:
			c.die(reply.Code.String())
		}
	})
}

// handleCode continues, retries the request or abandons the transaction, depending on the response
// code.
func (c *copier) handleCode(code errcode.Code, retry, then func()) {
	switch code {
	case errcode.None:
		then()
	case errcode.ConcurrentTransactions, errcode.CoordinatorNotAvailable:
		c.afterBackoff(retry)
	case errcode.InvalidProducerEpoch, errcode.ProducerFenced:
		c.initProducer(c.producer) // fenced, or its transaction has timed out
	case errcode.InvalidProducerIDMapping:
		c.die(code.String())
	default:
		if c.version >= 2 {
			c.end(false)
		} else {
			c.initProducer(c.producer)
		}
	}
}
