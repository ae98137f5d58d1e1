package streams

import "github.com/moldau/moldau/streams/internal/run"

// nodeOutput is where the records of a node go. A task opens it from its sources on, and gets a chain of typed functions that call one another:
// nothing lies between them.
type nodeOutput[K, V any] struct {
	node     *node
	children []func(*run.Task) func(*Record[K, V])
}

// addChild adds a node that takes the records of f. open makes its function for a task, once for each task; what the function needs is made
// there and captured. The function neither keeps the record that it is given nor changes it: others get the same one.
func (f *nodeOutput[K, V]) addChild(n *node, open func(*run.Task) func(*Record[K, V])) {
	connect(f.node, n)
	f.children = append(f.children, open)
}

// open makes the chain behind a node.
func (f *nodeOutput[K, V]) open(t *run.Task) func(*Record[K, V]) {
	next := f.openChildren(t)
	trace := t.Trace()
	if trace == nil {
		return next
	}
	return func(r *Record[K, V]) {
		trace(f.node.name, r)
		next(r)
	}
}

func (f *nodeOutput[K, V]) openChildren(t *run.Task) func(*Record[K, V]) {
	switch len(f.children) {
	case 0:
		return func(*Record[K, V]) {}
	case 1:
		return f.children[0](t)
	}
	all := make([]func(*Record[K, V]), len(f.children))
	for i, open := range f.children {
		all[i] = open(t)
	}
	return func(r *Record[K, V]) {
		for _, next := range all {
			next(r)
		}
	}
}

// oncePerTask makes the function of a node that several flows lead to, such as a merge, for the first of them and gives it to the others.
func oncePerTask[K, V any](n *node, open func(*run.Task) func(*Record[K, V])) func(*run.Task) func(*Record[K, V]) {
	return func(t *run.Task) func(*Record[K, V]) {
		return run.Once(t, n, func() func(*Record[K, V]) { return open(t) })
	}
}
