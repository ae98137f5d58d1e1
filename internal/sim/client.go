package sim

import (
	"errors"
	"iter"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
)

// client is a Kafka client. Its body is a coroutine: it runs only while the scheduler waits for it,
// so it can be written as sequential code without affecting determinism.
type client struct {
	*process
	sim      *simulation
	id       int
	image    *metadata.Image // from the latest metadata response
	finished bool

	// The controls of the coroutine, from iter.Pull.
	yield  func(struct{}) bool
	resume func() (struct{}, bool)
	stop   func()
}

// errClientStopped unwinds the body of a client when a run ends early.
var errClientStopped = errors.New("client stopped")

// startClient runs body as a client with its own network address.
func (sim *simulation) startClient(name string, body func(*client)) {
	id := len(sim.clients)
	address := len(sim.machines) + id // the nodes have the lower addresses
	c := &client{sim: sim, id: id, image: metadata.Empty(), process: sim.newProcess(name, address)}
	c.resume, c.stop = iter.Pull(func(yield func(struct{}) bool) {
		defer func() {
			if r := recover(); r != nil && r != errClientStopped {
				sim.failPanic(r)
			}
		}()
		c.yield = yield
		body(c)
		c.finished = true
	})
	sim.clients = append(sim.clients, c)
	c.after(0, c.wake)
}

// wait suspends the body until an event calls wake.
func (c *client) wait() {
	if !c.yield(struct{}{}) {
		panic(errClientStopped)
	}
}

func (c *client) wake() { c.resume() }

// sleep suspends the body for a random time of at most d.
func (c *client) sleep(d time.Duration) {
	c.after(c.scheduler.between(0, d), c.wake)
	c.wait()
}

// send starts a request to a broker. In place of an encoded request, the function serve runs on
// that broker. done gets its result, or REQUEST_TIMED_OUT if there is no response.
func send[T any](
	sim *simulation,
	from *process,
	to ident.BrokerID,
	serve func(b *broker, respond func(T, errcode.Code)),
	done func(T, errcode.Code),
) {
	type response struct {
		value T
		code  errcode.Code
	}
	if to == ident.NoBroker {
		var none T
		from.after(0, func() { done(none, errcode.LeaderNotAvailable) })
		return
	}
	call(from, sim.machines[to], rpc[response]{
		timeout: sim.plan.timeouts.request,
		serve: func(n *node, respond func(response)) {
			if !n.broker.isServing() {
				respond(response{code: errcode.BrokerNotAvailable})
				return
			}
			serve(n.broker, func(value T, code errcode.Code) { respond(response{value, code}) })
		},
		done: func(r response, err error) {
			if err != nil {
				r.code = errcode.RequestTimedOut
			}
			done(r.value, r.code)
		},
	})
}

// ask sends a request to a broker and waits for the result.
func ask[T any](
	c *client, to ident.BrokerID, serve func(b *broker, respond func(T, errcode.Code)),
) (value T, code errcode.Code) {
	send(c.sim, c.process, to, serve, func(gotValue T, gotCode errcode.Code) {
		value, code = gotValue, gotCode
		c.wake()
	})
	c.wait()
	return value, code
}

// retryBackoff is the longest time that a client waits after an error.
const retryBackoff = 300 * time.Millisecond

// refreshMetadata backs off and then fetches the metadata of a random broker, which may be stale.
func (c *client) refreshMetadata() {
	c.sleep(retryBackoff)
	im, code := ask(c, c.randomBroker(), func(b *broker, respond func(*metadata.Image, errcode.Code)) {
		respond(b.image, errcode.None)
	})
	if code == errcode.None {
		c.image = im
	}
}

func (c *client) randomBroker() ident.BrokerID { return pick(c.scheduler, c.sim.brokers...).id }

// leader returns the leader of tp according to the client's metadata, or NoBroker.
func (c *client) leader(tp moldau.TopicPartition) ident.BrokerID {
	if p := c.image.Partition(tp); p != nil {
		return c.image.Leader(p)
	}
	return ident.NoBroker
}

// askLeader sends a request to the leader of tp until the result is not a retriable error.
func askLeader[T any](
	c *client, tp moldau.TopicPartition, serve func(b *broker, respond func(T, errcode.Code)),
) (T, errcode.Code) {
	for {
		value, code := ask(c, c.leader(tp), serve)
		if !isRetriable(code) {
			return value, code
		}
		c.refreshMetadata()
	}
}

// isRetriable reports whether a client repeats a request unchanged after code.
func isRetriable(code errcode.Code) bool {
	switch code {
	case errcode.RequestTimedOut, errcode.BrokerNotAvailable, errcode.LeaderNotAvailable, errcode.NotLeaderOrFollower,
		errcode.NotEnoughReplicas, errcode.NotEnoughReplicasAfterAppend, errcode.KafkaStorageError,
		errcode.UnknownTopicOrPartition,
		errcode.NotCoordinator, errcode.CoordinatorNotAvailable, errcode.CoordinatorLoadInProgress,
		errcode.ConcurrentTransactions,
		errcode.UnstableOffsetCommit:
		return true
	}
	return false
}
