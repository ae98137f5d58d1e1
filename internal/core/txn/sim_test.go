package txn_test

import (
	"container/heap"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"pgregory.net/rapid"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/group"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/core/txn"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
)

// simulation is a deterministic, single-threaded model of the transaction coordinator, the group
// coordinator, data partitions and clients. Everything that takes time is an event in a queue. A
// seed determines which messages are delayed, lost or duplicated, and when components crash.
type simulation struct {
	t              rapid.TB
	rand           *rand.Rand
	now            time.Time
	queue          queue
	order          int  // tiebreaker for simultaneous events
	faultsDisabled bool // fault injection is off

	scenario scenario
	appends  int // of both coordinators

	txns           *coordinator[*txn.Transactions, txn.Record]
	groups         *coordinator[*group.Groups, group.Record]
	offsets        *partition // producer state of __consumer_offsets
	outputs        []*partition
	lastProducerID ident.ProducerID
	copiers        []*copier
	trace          []string // recent events, printed on failure
}

// event is a function scheduled at a simulated time.
type event struct {
	at    time.Time
	order int
	do    func()
}

type queue []event

func (q queue) Len() int { return len(q) }
func (q queue) Less(i, j int) bool {
	return q[i].at.Before(q[j].at) || (q[i].at.Equal(q[j].at) && q[i].order < q[j].order)
}
func (q queue) Swap(i, j int) { q[i], q[j] = q[j], q[i] }
func (q *queue) Push(e any)   { *q = append(*q, e.(event)) }
func (q *queue) Pop() any {
	n := len(*q) - 1
	e := (*q)[n]
	*q = (*q)[:n]
	return e
}

// after schedules fn to run after d.
func (sim *simulation) after(d time.Duration, fn func()) {
	sim.order++
	heap.Push(&sim.queue, event{sim.now.Add(d), sim.order, fn})
}

// run processes events until done returns true or limit has passed, and reports whether done did.
func (sim *simulation) run(limit time.Duration, done func() bool) bool {
	for end := sim.now.Add(limit); len(sim.queue) > 0 && !sim.queue[0].at.After(end); {
		e := heap.Pop(&sim.queue).(event)
		sim.now = e.at
		e.do()
		if done() {
			return true
		}
	}
	return false
}

// injectFault returns true with probability 1/n, unless faults are disabled.
func (sim *simulation) injectFault(n int) bool { return !sim.faultsDisabled && sim.rand.IntN(n) == 0 }

func (sim *simulation) randomDelay(d time.Duration) time.Duration {
	return time.Duration(sim.rand.Int64N(int64(d)))
}

func (sim *simulation) tracef(format string, args ...any) {
	if len(sim.trace) >= 400 {
		sim.trace = slices.Delete(sim.trace, 0, 200)
	}
	sim.trace = append(sim.trace, sim.now.Format("04:05.000 ")+fmt.Sprintf(format, args...))
}

func (sim *simulation) fail(format string, args ...any) {
	sim.t.Fatalf("%s\n%s", fmt.Sprintf(format, args...), strings.Join(sim.trace, "\n"))
}

func (sim *simulation) newProducerID() ident.ProducerID {
	sim.lastProducerID++
	return sim.lastProducerID
}

// coordinator runs a state machine as package node/coordinator does.
type coordinator[M rsm.Machine[R], R any] struct {
	*simulation
	name       string
	newMachine func() M
	compact    func([]logged[R]) []logged[R]
	// describe formats the externally visible state of a state machine.
	describe func(M) string
	effect   func(any)

	m        M
	log      []logged[R]
	next     moldau.Offset
	synced   moldau.Offset // a power loss keeps the records below it
	epoch    int32         // number of loads; serves as the coordinator epoch
	tickets  rsm.Ticket
	waiting  map[rsm.Ticket]func(any, bool)
	wakeupAt time.Time // time of the scheduled deadline event; zero if none
}

// logged is a record with its offset in a coordinator's log.
type logged[R any] struct {
	offset moldau.Offset
	r      R
}

// load rebuilds the state machine from the log, which it sometimes compacts first. Waiting requests
// complete with an unknown outcome.
func (c *coordinator[M, R]) load() {
	c.epoch++
	if c.epoch > 1 {
		c.tracef("%s reloads", c.name)
	}
	waiting := c.waiting
	c.waiting = map[rsm.Ticket]func(any, bool){}
	if c.injectFault(2) {
		c.log = c.compact(c.log)
	}
	c.m = c.replayed()
	c.m.Loaded(c.now)
	c.wakeupAt = time.Time{}
	c.rearm()
	for ticket := rsm.Ticket(0); ticket <= c.tickets; ticket++ { // in a deterministic order
		if done := waiting[ticket]; done != nil {
			done(nil, false)
		}
	}
}

func (c *coordinator[M, R]) replayed() M {
	m := c.newMachine()
	for _, l := range c.log {
		m.Replay(l.offset, l.r)
	}
	return m
}

// submit runs a command. done receives the response, or false if the outcome is unknown.
func (c *coordinator[M, R]) submit(execute func(m M, to rsm.Ticket) rsm.Output[R], done func(any, bool)) {
	c.tickets++
	c.waiting[c.tickets] = done
	c.apply(execute(c.m, c.tickets))
}

// apply appends the output's records, and delivers its replies and effects once they are committed.
// The coordinator may crash during the append, with or without the records written.
func (c *coordinator[M, R]) apply(out rsm.Output[R]) {
	crashed, written := c.drawCrash(out)
	if !written {
		c.load()
		return
	}
	for _, r := range out.Records {
		c.log = append(c.log, logged[R]{c.next, r})
		if !crashed {
			c.m.Replay(c.next, r)
		}
		c.next++
	}
	if out.Sync {
		c.synced = c.next
	}
	if crashed {
		c.load()
		return
	}
	if interval := c.scenario.checkEvery; interval == 0 || (len(out.Records) > 0 && c.appends%interval == 0) {
		if live, replayed := c.describe(c.m), c.describe(c.replayed()); live != replayed {
			c.fail("INV-O4: live state of the %s:\n%s\ndiffers from the replay of its log:\n%s", c.name, live, replayed)
		}
	}
	epoch := c.epoch
	c.after(c.randomDelay(2*time.Millisecond), func() {
		if c.epoch != epoch {
			return
		}
		for _, r := range out.Replies {
			c.respond(r.To, r.Response)
		}
		for _, e := range out.Effects {
			c.effect(e)
		}
	})
	c.rearm()
}

// drawCrash decides whether the coordinator crashes while it appends out, and whether the records
// reach the log.
func (c *coordinator[M, R]) drawCrash(out rsm.Output[R]) (crashed, written bool) {
	if len(out.Records) == 0 {
		return false, true
	}
	c.appends++
	if c.appends == c.scenario.crashAt {
		return true, c.scenario.written
	}
	crashed = c.injectFault(60)
	return crashed, !crashed || c.injectFault(2)
}

func (c *coordinator[M, R]) respond(ticket rsm.Ticket, response any) {
	if done := c.waiting[ticket]; done != nil {
		delete(c.waiting, ticket)
		done(response, true)
	}
}

// rearm schedules an event for the state machine's next deadline.
func (c *coordinator[M, R]) rearm() {
	at, ok := c.m.Deadline()
	if !ok || (!c.wakeupAt.IsZero() && !at.Before(c.wakeupAt)) {
		return
	}
	c.wakeupAt = at
	epoch := c.epoch
	c.after(max(at.Sub(c.now), 0), func() {
		if c.epoch != epoch || !c.wakeupAt.Equal(at) {
			return
		}
		c.wakeupAt = time.Time{}
		if due, ok := c.m.Deadline(); ok && !c.now.Before(due) {
			c.apply(c.m.Tick(c.now))
		}
		if c.epoch == epoch {
			c.rearm()
		}
	})
}

// partition models a partition's producer state (L-20 to L-27) and its log.
type partition struct {
	tp        moldau.TopicPartition
	producers map[ident.ProducerID]*producerState
	guards    map[rsm.Producer]int // verification guards, needed to begin a transaction
	lastGuard int
	log       []logEntry
}

type producerState struct {
	epoch            ident.ProducerEpoch
	open             bool
	sequence         int // last appended sequence number
	coordinatorEpoch int32
}

// logEntry is a record or a marker.
type logEntry struct {
	producerID ident.ProducerID
	value      string
	marker     bool
	commit     bool
}

func newPartition(topic string, index int32) *partition {
	return &partition{
		tp:        moldau.TopicPartition{Topic: topic, Partition: index},
		producers: map[ident.ProducerID]*producerState{},
		guards:    map[rsm.Producer]int{},
	}
}

func (p *partition) stateOf(producer rsm.Producer) *producerState {
	if p.producers[producer.ID] == nil {
		p.producers[producer.ID] = &producerState{epoch: producer.Epoch, sequence: -1}
	}
	return p.producers[producer.ID]
}

// startVerification returns a verification guard. needed is false if the producer already has an
// open transaction.
func (p *partition) startVerification(producer rsm.Producer) (guard int, needed bool) {
	if w := p.producers[producer.ID]; w != nil && w.open && w.epoch == producer.Epoch {
		return 0, false
	}
	if p.guards[producer] == 0 {
		p.lastGuard++
		p.guards[producer] = p.lastGuard
	}
	return p.guards[producer], true
}

// append appends a transactional record. Coordinator writes have sequence -1.
func (p *partition) append(producer rsm.Producer, guard, sequence int, value string) errcode.Code {
	w := p.stateOf(producer)
	switch {
	case producer.Epoch < w.epoch:
		return errcode.InvalidProducerEpoch
	case producer.Epoch == w.epoch && sequence >= 0 && sequence == w.sequence:
		return errcode.None // a duplicate
	case sequence >= 0 &&
		((producer.Epoch == w.epoch && sequence != w.sequence+1) || (producer.Epoch > w.epoch && sequence != 0)):
		return errcode.OutOfOrderSequenceNumber
	case !(w.open && w.epoch == producer.Epoch) && (guard == 0 || p.guards[producer] != guard):
		return errcode.InvalidTxnState
	}
	w.epoch = producer.Epoch
	w.sequence = sequence
	w.open = true
	delete(p.guards, producer)
	p.log = append(p.log, logEntry{producerID: producer.ID, value: value})
	return errcode.None
}

// appendMarker ends a transaction (L-27).
func (p *partition) appendMarker(producer rsm.Producer, commit, bumped bool, coordinatorEpoch int32) errcode.Code {
	w := p.stateOf(producer)
	switch {
	case producer.Epoch < w.epoch || (bumped && producer.Epoch == w.epoch && w.open):
		return errcode.InvalidProducerEpoch
	case coordinatorEpoch < w.coordinatorEpoch:
		return errcode.TransactionCoordinatorFenced
	}
	if w.epoch != producer.Epoch {
		w.sequence = -1
	}
	w.epoch = producer.Epoch
	w.open = false
	w.coordinatorEpoch = coordinatorEpoch
	for guarded := range p.guards { // order does not matter: each is checked independently
		if guarded.ID == producer.ID &&
			(guarded.Epoch < producer.Epoch || (guarded.Epoch == producer.Epoch && !bumped)) {
			delete(p.guards, guarded)
		}
	}
	p.log = append(p.log, logEntry{producerID: producer.ID, marker: true, commit: commit})
	return errcode.None
}

// committed returns the values that a read_committed consumer sees, and the producers with an open
// transaction.
func (p *partition) committed() (values []string, open []ident.ProducerID) {
	outcome := make([]bool, len(p.log))
	pending := map[ident.ProducerID][]int{}
	for i, r := range p.log {
		if !r.marker {
			pending[r.producerID] = append(pending[r.producerID], i)
			continue
		}
		for _, index := range pending[r.producerID] {
			outcome[index] = r.commit
		}
		delete(pending, r.producerID)
	}
	for i, r := range p.log {
		if outcome[i] {
			values = append(values, r.value)
		}
	}
	for id := range pending { // order does not matter: any is an error
		open = append(open, id)
	}
	return values, open
}
