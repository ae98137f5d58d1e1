package streams

import (
	"strconv"

	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// BranchedStream is the result of Split, like BranchedKStream.
type BranchedStream[K, V any] struct {
	from     Stream[K, V]
	node     *node
	branches *[]branch[K, V]
}

type branch[K, V any] struct {
	predicate func(K, V) bool // nil for the default branch
	to        Stream[K, V]
}

// Split routes each record to the first branch whose predicate returns true. Other records go to
// the DefaultBranch, or are dropped if there is none (ST-24). Predicates decide on tombstones as in
// Filter, except that one that panics does not match. With PassNullValues, tombstones bypass the
// predicates and go to the DefaultBranch, if there is one.
func (s Stream[K, V]) Split(opts ...SplitOption) BranchedStream[K, V] {
	o := parseOptions(opts)
	n := s.b.addNode(processorNode, "KSTREAM-BRANCH-", o)
	b := BranchedStream[K, V]{from: s, node: n, branches: new([]branch[K, V])}
	s.out.addChild(n, func(t *taskrunner.Task) func(*Record[K, V]) {
		branches, dropped := *b.branches, t.DropCounters(n.name)
		next := make([]func(*Record[K, V]), len(branches))
		for i, p := range branches {
			next[i] = p.to.out.open(t)
		}
		return func(r *Record[K, V]) {
			for i := range branches {
				if branches[i].matches(r, o) {
					next[i](r)
					return
				}
			}
			dropped.NoBranch() // counts the record
		}
	})
	return b
}

func (b *branch[K, V]) matches(r *Record[K, V], o *options) bool {
	switch {
	case b.predicate == nil:
		return true
	case r.NullValue:
		// testTombstone calls the predicate with the zero value, and returns undecided if that
		// panics.
		return !o.passNullValues && testTombstone(b.predicate, r.Key, false /* undecided */)
	}
	return b.predicate(r.Key, r.Value)
}

// Branch returns the stream of records that satisfy f and no earlier branch. If name is empty, the
// branch is named by its position.
func (b BranchedStream[K, V]) Branch(name string, f func(K, V) bool) Stream[K, V] {
	if name == "" {
		name = strconv.Itoa(len(*b.branches) + 1)
	}
	return b.add(name, isolate2(f)) // f receives copies
}

// DefaultBranch returns the stream of records that match no branch. It must be added last.
func (b BranchedStream[K, V]) DefaultBranch(name string) Stream[K, V] {
	if name == "" {
		name = "0"
	}
	return b.add(name, nil /* predicate */)
}

func (b BranchedStream[K, V]) add(name string, f func(K, V) bool) Stream[K, V] {
	s := b.from
	if n := len(*b.branches); n > 0 && (*b.branches)[n-1].predicate == nil {
		s.b.addError("a branch added after DefaultBranch would receive no records: call DefaultBranch last")
	}
	s.b.generateName("KSTREAM-BRANCHCHILD-") // keeps later generated names equal to Kafka Streams'
	n := s.b.addNamedNode(processorNode, b.node.name+name)
	connect(b.node, n)
	to := newStream(s.b, n, s.keys, s.values, s.repartitionRequired)
	*b.branches = append(*b.branches, branch[K, V]{f, to})
	return to
}
