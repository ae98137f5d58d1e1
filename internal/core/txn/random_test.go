package txn

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
)

// randomWalk has several clients compete for one transactional ID. Each acts on its last response.
// Requests are duplicated and delayed, responses are lost, and the coordinator reloads at random
// times.
type randomWalk struct {
	*harness
	rand    *rand.Rand
	clients []client
	waiting map[rsm.Ticket]int // client index by the ticket of its InitProducerId or EndTxn
	owner   rsm.Producer       // the producer most recently granted
}

type client struct {
	producer rsm.Producer
	old      []rsm.Producer
}

// TestRandomWalk checks that a fenced producer can change nothing (INV-T4), that the state always
// equals the replay of the log (INV-O4), that epochs never decrease (INV-T7), and that every
// transaction eventually ends (INV-T6).
func TestRandomWalk(t *testing.T) {
	once := func(t rapid.TB, seed uint64) {
		w := &randomWalk{
			harness: newHarness(t),
			rand:    rand.New(rand.NewPCG(seed, 1)),
			clients: make([]client, 3),
			waiting: map[rsm.Ticket]int{},
			owner:   rsm.NoProducer(),
		}
		for range 300 {
			w.step()
		}
		w.checkQuiesces()
	}
	if testing.Short() {
		for seed := range uint64(10) {
			once(t, seed)
		}
		return
	}
	rapid.Check(t, func(t *rapid.T) { once(t, rapid.Uint64().Draw(t, "seed")) })
}

func (w *randomWalk) step() {
	i := w.rand.IntN(len(w.clients))
	c := &w.clients[i]
	p := c.producer
	if len(c.old) > 0 && w.rand.IntN(5) == 0 {
		p = c.old[w.rand.IntN(len(c.old))] // a delayed or duplicated request
	}
	w.tickets++
	version := int16(2 * w.rand.IntN(2))
	switch w.rand.IntN(12) {
	case 0, 1:
		req := &Init{ID: "x", Timeout: time.Minute, Expected: rsm.NoProducer(), NewProducerID: w.newProducerID()}
		if w.rand.IntN(2) == 0 && p.ID != 0 {
			req.Expected = p
		}
		w.waiting[w.tickets] = i
		w.handleOutput(w.m.InitProducer(w.now, w.tickets, req), nil)
	case 2, 3, 4, 5:
		tp := moldau.TopicPartition{Topic: "t", Partition: w.rand.Int32N(3)}
		w.handleOutput(w.m.AddPartitions(w.now, w.tickets, &Add{
			ID:         "x",
			Producer:   p,
			Partitions: []moldau.TopicPartition{tp},
			Version:    version,
		}), &p)
	case 6, 7:
		w.waiting[w.tickets] = i
		w.handleOutput(w.m.EndTransaction(w.now, w.tickets, &End{
			ID:            "x",
			Producer:      p,
			Commit:        w.rand.IntN(2) == 0,
			Version:       version,
			NewProducerID: w.newProducerID(),
		}), &p)
	case 8, 9:
		if m := w.lastMarkers["x"]; m != nil {
			w.handleOutput(w.m.OnMarkersWritten(w.now, rsm.NoTicket, m, m.Partitions[w.rand.IntN(len(m.Partitions)):]),
				nil)
		}
	case 10:
		w.m = w.reload()
		clear(w.waiting)
	case 11:
		w.advance(time.Duration(w.rand.IntN(40)) * time.Second)
	}
	w.advance(0)
}

func (w *randomWalk) newProducerID() ident.ProducerID {
	w.lastProducerID++
	return w.lastProducerID
}

// handleOutput applies the output of a request from p. p is nil if the request carried no producer
// ID.
func (w *randomWalk) handleOutput(o Output, p *rsm.Producer) {
	if p != nil && p.ID == w.owner.ID && p.Epoch < w.owner.Epoch && slices.ContainsFunc(o.Records, func(r Record) bool {
		return r != leadershipProof()
	}) {
		w.t.Fatalf("producer %v was fenced by %v, but caused the record %s", *p, w.owner, formatRecord(o.Records[0]))
	}
	w.apply(o)
	for _, r := range o.Replies {
		i, ok := w.waiting[r.To]
		reply, isProducerReply := r.Response.(ProducerReply)
		if ok && isProducerReply && reply.Code == errcode.None && !reply.NeedsProducerID && w.rand.IntN(8) != 0 {
			w.owner = reply.Producer
			w.clients[i].old = append(w.clients[i].old, w.clients[i].producer)
			w.clients[i].producer = reply.Producer
		}
		delete(w.waiting, r.To)
	}
}

// advance advances time by d and handles each deadline on the way.
func (w *randomWalk) advance(d time.Duration) {
	end := w.now.Add(d)
	for {
		at, ok := w.m.Deadline()
		if !ok || at.After(end) {
			w.now = end
			return
		}
		if at.After(w.now) {
			w.now = at
		}
		w.handleOutput(w.m.Tick(w.now), nil)
	}
}

// checkQuiesces lets timeouts expire and markers complete, and checks that nothing is left pending.
func (w *randomWalk) checkQuiesces() {
	w.advance(2 * time.Minute)
	for range 3 {
		if m := w.lastMarkers["x"]; m != nil {
			w.handleOutput(w.m.OnMarkersWritten(w.now, rsm.NoTicket, m, m.Partitions), nil)
		}
		w.advance(2 * time.Minute)
	}
	if x := w.m.byID["x"]; x != nil && (x.isPreparing() || x.state == Ongoing || len(x.deferred) > 0) {
		w.t.Fatalf("the transaction hangs in %v, and %d requests wait", x.state, len(x.deferred))
	}
}
