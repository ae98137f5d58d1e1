package streams

import "github.com/moldau/moldau/streams/internal/taskrunner"

// nodeOutput is the typed output of a node. A task opens the outputs recursively, starting at its
// sources, and gets a chain of record handlers that call each other directly.
type nodeOutput[K, V any] struct {
	node     *node
	children []func(*taskrunner.Task) func(*Record[K, V])
}

// addChild makes n a consumer of this output. open is called once per task, allocates the handler's
// state and returns the handler. The handler must neither retain nor modify its record, which
// sibling nodes also receive.
func (o *nodeOutput[K, V]) addChild(n *node, open func(*taskrunner.Task) func(*Record[K, V])) {
	connect(o.node, n)
	o.children = append(o.children, func(t *taskrunner.Task) func(*Record[K, V]) {
		handle := open(t)
		// A table's update must reach each child even if another one fails. CallOperator confines a
		// failure to its child, and keeps Config.OnFailure from skipping it if that child
		// needsEveryRecord.
		if !o.node.isolatesChildFailures() {
			return handle
		}
		return func(r *Record[K, V]) {
			t.CallOperator(n.name, n.needsEveryRecord, func() { handle(r) })
		}
	})
}

// open returns a handler that forwards a record to all children in task t, and traces it if tracing
// is enabled.
func (o *nodeOutput[K, V]) open(t *taskrunner.Task) func(*Record[K, V]) {
	next := o.openChildren(t)
	// A join or a query depends on these keys being in the right partition, so verify that.
	if o.node.keyCheck != nil {
		next = checkKeys(t, o.node, next)
	}
	// Tracing is a debugging aid of the test driver.
	trace := t.Trace()
	if trace == nil {
		return next
	}
	return func(r *Record[K, V]) {
		trace(o.node.name, r)
		next(r)
	}
}

func (o *nodeOutput[K, V]) openChildren(t *taskrunner.Task) func(*Record[K, V]) {
	switch len(o.children) {
	case 0:
		return func(*Record[K, V]) {}
	case 1:
		return o.children[0](t)
	}
	all := make([]func(*Record[K, V]), len(o.children))
	for i, open := range o.children {
		all[i] = open(t)
	}
	return func(r *Record[K, V]) {
		for _, next := range all {
			next(r)
		}
	}
}

// oncePerTask wraps the open function of a node with several parents, such as a merge, so that all
// parents in a task share one handler.
func oncePerTask[K, V any](
	n *node, open func(*taskrunner.Task) func(*Record[K, V]),
) func(*taskrunner.Task) func(*Record[K, V]) {
	return func(t *taskrunner.Task) func(*Record[K, V]) {
		return taskrunner.Once(t, n, func() func(*Record[K, V]) { return open(t) })
	}
}
