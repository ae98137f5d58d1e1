package sim

import (
	"errors"
	"slices"
	"time"
)

// Errors with which a call can end. Only errRefused proves that the request was not executed.
var (
	errRefused = errors.New("connection refused")
	errReset   = errors.New("connection reset")
	errTimeout = errors.New("timed out")
)

// network carries messages between machines. A link normally delivers in order, like one TCP
// connection. A delayed or held message stands for one on an older connection, so later messages
// overtake it.
type network struct {
	scheduler              *scheduler
	latencyMin, latencyMax time.Duration
	lossRate, delayRate    float64 // probability per message
	links                  [][]link
}

// link is one direction between two machines.
type link struct {
	cuts        int      // number of network partitions that include the link
	held        []*event // messages that arrive when the link is restored
	lastArrival time.Duration
}

// delayMax is the longest time for which a message is delayed. It exceeds every timeout.
const delayMax = 4 * time.Second

func newNetwork(s *scheduler, machines int) *network {
	n := &network{scheduler: s, links: make([][]link, machines)}
	for i := range n.links {
		n.links[i] = make([]link, machines)
	}
	return n
}

// send runs deliver as an event of the process to, unless the message is lost.
func (n *network) send(from, to *process, deliver func()) {
	if from.dead {
		return // the process died earlier in this event
	}
	if from.address == to.address {
		to.after(0, deliver)
		return
	}
	s := n.scheduler
	l := &n.links[from.address][to.address]
	e := &event{owner: to, run: deliver}
	switch {
	case l.cuts > 0:
		if s.chance(0.5) { // TCP retransmits it when the partition ends
			l.held = append(l.held, e)
		}
	case s.chance(n.lossRate): // the message is lost
	case s.chance(n.delayRate):
		s.enqueue(e, s.now+s.between(0, delayMax))
	default:
		n.enqueueInOrder(l, e)
	}
}

func (n *network) enqueueInOrder(l *link, e *event) {
	l.lastArrival = max(l.lastArrival, n.scheduler.now+n.scheduler.between(n.latencyMin, n.latencyMax))
	n.scheduler.enqueue(e, l.lastArrival)
}

// cut stops the messages from one address to another until restore is called.
func (n *network) cut(from, to int) (restore func()) {
	l := &n.links[from][to]
	l.cuts++
	return func() {
		l.cuts--
		if l.cuts > 0 {
			return
		}
		late := n.scheduler.chance(0.3) // the retransmission timer has backed off
		for _, e := range l.held {
			if late {
				n.scheduler.enqueue(e, n.scheduler.now+n.scheduler.between(0, delayMax))
			} else {
				n.enqueueInOrder(l, e)
			}
		}
		l.held = nil
	}
}

// rpc is a request that expects one response of type T.
type rpc[T any] struct {
	timeout time.Duration
	delay   time.Duration // before the receiver reads the request
	// interBroker is set if the request goes to the inter-broker port.
	interBroker bool
	// serve runs on the receiving node. It calls respond at most once, now or in a later event.
	serve func(n *node, respond func(T))
	// done runs on the caller, exactly once unless the caller dies.
	done func(T, error)
}

// connection is a call that a node has received and not yet answered.
type connection struct {
	reset    func() // nil once the node has answered
	fromNode bool   // the caller is another node
}

// call sends r to the node that currently runs on the machine to.
func call[T any](from *process, to *machine, r rpc[T]) {
	net := to.sim.net
	var none T
	timeout := from.after(r.timeout, func() { r.done(none, errTimeout) })
	finish := func(sender *process, response T, err error) {
		net.send(sender, from, func() {
			if timeout.cancel() {
				r.done(response, err)
			}
		})
	}
	// The machine's kernel is a process that never dies, so it can refuse or reset the connection.
	n := to.node // a request never reaches a process that started after it was sent
	net.send(from, to.kernel, func() {
		switch {
		case !to.powered, r.interBroker && to.sim.now < to.portBlockedUntil: // the call times out
		// A fault may stop a TCP proxy through which the other nodes, but not the clients, reach
		// the machine.
		case n == nil, to.isBehindStoppedProxy(from):
			finish(to.kernel, none, errRefused)
		case n.dead:
			finish(to.kernel, none, errReset)
		default:
			c := &connection{reset: func() { finish(to.kernel, none, errReset) }}
			c.fromNode = to.isOtherNode(from)
			n.accept(c)
			n.after(r.delay, func() {
				r.serve(n, func(response T) {
					if !n.dead {
						c.reset = nil
						finish(n.process, response, nil)
					}
				})
			})
		}
	})
}

// accept records a connection, so that it is reset if the process dies.
func (n *node) accept(c *connection) {
	// Drop the answered calls only when the slice is full, which keeps the cost per call constant.
	if len(n.connections) == cap(n.connections) {
		n.connections = slices.DeleteFunc(n.connections, func(c *connection) bool { return c.reset == nil })
		n.connections = slices.Grow(n.connections, len(n.connections))
	}
	n.connections = append(n.connections, c)
}
