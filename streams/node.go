package streams

import (
	"fmt"
	"slices"

	"github.com/moldau/moldau"
)

// node is an operator as the plan has it: what Describe prints and what sub-topologies are made of. What it does to records is in the
// flows that lead to it and from it.
type node struct {
	name         string
	kind         nodeKind
	topic        string // of a source or sink
	internal     bool   // the topic is the topology's own, and its name begins with the application's
	partitions   int32  // that the topic is to have; 0: as many as those that feed it
	parents      []*node
	children     []*node
	stores       []*storeSpec
	grace        *moldau.Timestamp // after the end of windows that it makes, until they are closed
	openFor      moldau.Timestamp  // so long before they are closed may such windows have had their last record
	maxDelay     moldau.Timestamp  // so much older than its time may be what it sends on
	joinedWith   []*node           // what the records are joined with, beside those of the parents
	source       *source
	table        bool // it sends on the changes of one
	global       bool // it is part of a global table, and of no task
	keepNullKeys bool // of a source: its topic has records without a key too, for joins that want them
	index        int  // in the order of building
}

// connect draws an arrow.
func connect(from, to *node) {
	from.children = append(from.children, to)
	to.parents = append(to.parents, from)
}

// shareUpstreamTable reports whether one change of a table may reach two nodes, on ways that do not lead through except, which may be nil.
func shareUpstreamTable(a, b, except *node) bool {
	others := b.ancestors(except)
	return slices.ContainsFunc(a.ancestors(except), func(n *node) bool { return n.table && slices.Contains(others, n) })
}

// ancestors is a node and those whose records reach it without a topic between, and not through except.
func (n *node) ancestors(except *node) []*node {
	all := []*node{n}
	for i := 0; i < len(all); i++ {
		for _, from := range all[i].parents {
			if from != except && !slices.Contains(all, from) {
				all = append(all, from)
			}
		}
	}
	return all
}

type nodeKind int

const (
	processorNode nodeKind = iota
	sourceNode
	sinkNode
)

// generateName makes the names that Kafka Streams would make: each operator takes a number, whether it is named or not, so that an
// application that is ported has the same topics. (S-94)
func (b *Builder) generateName(prefix string) string {
	name := fmt.Sprintf("%s%010d", prefix, b.nextNameIndex)
	b.nextNameIndex++
	b.generated[name] = true
	return name
}

// addNode puts a node into the plan, named by the option or by its number.
func (b *Builder) addNode(k nodeKind, prefix string, o *options) *node {
	name := b.generateName(prefix)
	if o != nil && o.name != "" {
		name = o.name
	}
	return b.addNamedNode(k, name)
}

func (b *Builder) addNamedNode(k nodeKind, name string) *node {
	n := &node{name: name, kind: k, index: len(b.nodes)}
	if b.names[name] {
		b.addError("two operators are named %s", name)
	}
	b.names[name] = true
	b.nodes = append(b.nodes, n)
	return n
}
