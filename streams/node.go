package streams

import (
	"fmt"
	"slices"

	"github.com/moldau/moldau"
)

// node is an operator as the plan has it: what Describe prints and what sub-topologies are made of. What it does to records is in the
// flows that lead to it and from it.
type node struct {
	name       string
	kind       kind
	topic      string // of a source or sink
	internal   bool   // the topic is the topology's own, and its name begins with the application's
	partitions int32  // that the topic is to have; 0: as many as those that feed it
	parents    []*node
	children   []*node
	stores     []*store
	grace      *moldau.Timestamp // after the end of windows that it makes, until they are closed
	open       moldau.Timestamp  // so long before they are closed may such windows have had their last record
	holds      moldau.Timestamp  // so much older than its time may be what it sends on
	joined     []*node           // what the records are joined with, beside those of the parents
	source     *source
	table      bool // it sends on the changes of one
	global     bool // it is part of a global table, and of no task
	nullKeys   bool // of a source: its topic has records without a key too, for joins that want them
	at         int  // in the order of building
}

// connect draws an arrow.
func connect(from, to *node) {
	from.children = append(from.children, to)
	to.parents = append(to.parents, from)
}

// related reports whether one change of a table may reach two nodes, on ways that do not lead through except, which may be nil.
func related(a, b, except *node) bool {
	others := b.lineage(except)
	return slices.ContainsFunc(a.lineage(except), func(n *node) bool { return n.table && slices.Contains(others, n) })
}

// lineage is a node and those whose records reach it without a topic between, and not through except.
func (n *node) lineage(except *node) []*node {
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

type kind int

const (
	processorNode kind = iota
	sourceNode
	sinkNode
)

// number makes the names that Kafka Streams would make: each operator takes a number, whether it is named or not, so that an
// application that is ported has the same topics. (S-94)
func (b *Builder) number(prefix string) string {
	name := fmt.Sprintf("%s%010d", prefix, b.numbers)
	b.numbers++
	b.generated[name] = true
	return name
}

// add puts a node into the plan, named by the option or by its number.
func (b *Builder) add(k kind, prefix string, o *options) *node {
	name := b.number(prefix)
	if o != nil && o.name != "" {
		name = o.name
	}
	return b.addNamed(k, name)
}

func (b *Builder) addNamed(k kind, name string) *node {
	n := &node{name: name, kind: k, at: len(b.nodes)}
	if b.names[name] {
		b.fail("two operators are named %s", name)
	}
	b.names[name] = true
	b.nodes = append(b.nodes, n)
	return n
}
