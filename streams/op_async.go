package streams

import (
	"context"
	"errors"
	"slices"

	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

// AsyncMapValues is like TryMapValues, but each task has up to concurrency calls in flight, on
// separate goroutines. Calls for one key run one after another, in input order. Results are
// forwarded in input order, and a commit waits for the calls in flight, so the output is that of
// TryMapValues and is exactly-once. The keys need a serde.
//
// If a state store downstream is also updated by another input, as in a join with a table, the task
// completes the calls in flight before each record of that input. If it is also updated by the same
// input, or if it holds Timers, calls do not overlap. Put Repartition after AsyncMapValues to avoid
// both.
func AsyncMapValues[K, V, W any](
	s Stream[K, V],
	concurrency int,
	f func(ctx context.Context, key K, value V) (W, error),
	opts ...CallOption,
) Stream[K, W] {
	o := parseOptions(opts)
	n := s.b.addNode(processorNode, "KSTREAM-MAPVALUES-", o)
	// call runs f once, on copies and with the Timeout option, and returns a panic as an error.
	call := newFallibleCall(s.b, f, o)
	if concurrency < 1 {
		s.b.addError("the concurrency of AsyncMapValues must be at least 1, got %d", concurrency)
	}
	n.async = true
	keys := requireSerde(s.b, s.keys, "keys")
	to := newStream[K, W](s.b, n, keys, nil /* values */, s.repartitionRequired)
	s.out.addChild(n, func(t *taskrunner.Task) func(*Record[K, V]) {
		m := &asyncMapper[K, V, W]{
			task:        t,
			node:        n,
			call:        call,
			retries:     o.retries,
			concurrency: concurrency,
			keys:        bindForInProcessUse(keys),
			next:        to.out.open(t),
			byKey:       make(map[string][]*asyncCall[K, W]),
		}
		// The task calls drain when it needs all results, as before a commit.
		t.OnDrain(n.index, m.drain)
		return m.process
	})
	return to
}

// maxCallsPerKey limits the pending calls of one key. They run one after another, so this limits
// how long a commit waits for them.
const maxCallsPerKey = 4

// asyncMapper runs AsyncMapValues in one task. Only the worker's goroutine uses it.
type asyncMapper[K, V, W any] struct {
	task        *taskrunner.Task
	node        *node
	call        func(context.Context, K, V, *W) error
	retries     int
	concurrency int
	keys        serde.Serde[K]
	next        func(*Record[K, W])
	pending     []*asyncCall[K, W]            // in input order
	byKey       map[string][]*asyncCall[K, W] // the pending calls that have a key, in input order
}

// asyncCall is a record whose result has not been forwarded yet. The SuspendedRecord lets the task
// make it the current record again, so that a failure is attributed to it.
type asyncCall[K, W any] struct {
	taskrunner.SuspendedRecord
	rawKey Opt[string]   // the serialized key; None if the key or the value is null
	done   chan struct{} // closed when out and err are set
	out    Record[K, W]
	err    error
}

// errPredecessorFailed prevents a call from overtaking an earlier one for the same key. The task
// stops or rolls back at the earlier record, so this error is never handled.
var errPredecessorFailed = errors.New("an earlier call for the same key has failed")

func (m *asyncMapper[K, V, W]) process(r *Record[K, V]) {
	if m.task.Failed() { // the current record has failed in another operator
		return
	}
	// Keys and values may be retained, because operators never modify them and user code only gets
	// copies. The memory of the headers is reused.
	c := &asyncCall[K, W]{
		done: make(chan struct{}),
		out: Record[K, W]{
			Key:       r.Key,
			Timestamp: r.Timestamp,
			Headers:   copyHeaders(r.Headers),
			NullKey:   r.NullKey,
			NullValue: r.NullValue,
		},
	}
	if !r.NullKey && !r.NullValue {
		key, err := m.keys.Append(nil, r.Key)
		if err != nil {
			m.task.Fail(m.node.name, err)
			return
		}
		c.rawKey = Some(string(key))
	}
	c.SuspendedRecord = m.task.Suspend() // the task counts it until it is resumed
	for m.shouldForwardBefore(c) {
		m.forwardOldest()
	}
	switch {
	case m.task.Stopped(): // a failure has ended the task
		return
	case r.NullValue: // f is not called for it, but it keeps its place in the order
		close(c.done)
	default:
		m.start(c, r.Value)
	}
	m.pending = append(m.pending, c)
	if m.node.synchronous { // calls must not overlap; see orderAsyncNodes
		m.drain()
	}
}

// shouldForwardBefore reports whether the oldest pending call is to be forwarded before next starts,
// because it is done or because next would exceed a limit.
func (m *asyncMapper[K, V, W]) shouldForwardBefore(next *asyncCall[K, W]) bool {
	if len(m.pending) == 0 {
		return false
	}
	if len(m.pending) >= m.concurrency || m.pending[0].isDone() {
		return true
	}
	return next.rawKey.ok && len(m.byKey[next.rawKey.value]) >= maxCallsPerKey
}

func (c *asyncCall[K, W]) isDone() bool {
	select {
	case <-c.done:
		return true
	default:
		return false
	}
}

// start makes the call on a new goroutine, after the previous call for the same key.
func (m *asyncMapper[K, V, W]) start(c *asyncCall[K, W], value V) {
	var previous *asyncCall[K, W]
	if key, ok := c.rawKey.Get(); ok {
		calls := m.byKey[key]
		if len(calls) > 0 {
			previous = calls[len(calls)-1]
		}
		m.byKey[key] = append(calls, c)
	}
	ctx := m.task.Context()
	retrier := m.task.RetrierFor(c.SuspendedRecord, m.node.name, m.retries)
	m.task.Go(func() {
		defer close(c.done)
		if previous != nil {
			<-previous.done
			// A failure that only skips its record does not hold up the later calls.
			if previous.err != nil && !taskrunner.IsSkipped(previous.err) {
				c.err = errPredecessorFailed
				return
			}
		}
		attempt := func() error { return m.call(ctx, c.out.Key, value, &c.out.Value) }
		// Retry repeats a failed attempt as the Retries option and Config.OnFailure say.
		c.err = retrier.Retry(attempt(), attempt)
	})
}

// forwardOldest waits for the oldest pending call and forwards its result.
func (m *asyncMapper[K, V, W]) forwardOldest() {
	c := m.pending[0]
	m.pending[0] = nil
	m.pending = m.pending[1:]
	if key, ok := c.rawKey.Get(); ok {
		m.byKey[key] = slices.Delete(m.byKey[key], 0, 1)
		if len(m.byKey[key]) == 0 {
			delete(m.byKey, key)
		}
	}
	m.task.Resume(c.SuspendedRecord, m.node.name, func() error {
		<-c.done
		if c.err == nil {
			m.next(&c.out)
		}
		return c.err
	})
}

func (m *asyncMapper[K, V, W]) drain() {
	for len(m.pending) > 0 {
		m.forwardOldest()
	}
}

// orderAsyncNodes keeps other records from overtaking those that an asynchronous node holds,
// wherever the order affects results: in state stores and repartition topics.
func orderAsyncNodes(nodes []*node) {
	for _, async := range synchronousNodes(nodes) {
		async.synchronous = true
	}
	for _, async := range filterNodes(nodes, func(n *node) bool { return n.async }) {
		for _, n := range orderedNodesBehind(nodes, async) {
			for _, source := range competingSources(nodes, n, async) {
				// The task completes the calls in flight before each record of this source.
				source.sourceSettings.drainFirst = true
			}
		}
	}
}

// synchronousNodes returns the asynchronous nodes whose calls must not overlap.
func synchronousNodes(nodes []*node) []*node {
	return filterNodes(nodes, func(async *node) bool {
		return async.async && slices.ContainsFunc(orderedNodesBehind(nodes, async), func(n *node) bool {
			// If a competing source feeds async too, each of its records takes both paths.
			takesBothPaths := sharesNode(competingSources(nodes, n, async), async.ancestors(nil /* except */))
			// A timer must not fire before an earlier record has been processed.
			return takesBothPaths || hasTimers(n)
		})
	})
}

// orderedNodesBehind returns the nodes with a store or an internal topic that the records of async reach.
func orderedNodesBehind(nodes []*node, async *node) []*node {
	return filterNodes(nodes, func(n *node) bool {
		orderMatters := len(n.stores) > 0 || n.hasInternalTopic
		return orderMatters && slices.Contains(n.ancestors(nil /* except */), async)
	})
}

// competingSources returns the sources whose records reach n, or a node that shares a store or an
// internal topic with n, without passing through async.
func competingSources(nodes []*node, n, async *node) (sources []*node) {
	for _, other := range nodes {
		isShared := func(s *storeSpec) bool { return slices.Contains(n.stores, s) }
		sharesTopic := n.hasInternalTopic && other.hasInternalTopic && other.kind == sinkNode && other.topic == n.topic
		if other != n && !sharesTopic && !slices.ContainsFunc(other.stores, isShared) {
			continue
		}
		for _, ancestor := range other.ancestors(async) {
			if ancestor.sourceSettings != nil {
				sources = append(sources, ancestor)
			}
		}
	}
	return sources
}
