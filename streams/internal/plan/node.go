package plan

import (
	"fmt"
	"slices"

	"github.com/moldau/moldau/streams/internal/cache"
	"github.com/moldau/moldau/streams/internal/data"
)

// Node is an operator in the topology graph. Describe prints nodes, and sub-topologies consist of
// them. The record handlers are attached to the output of each parent, in package operator.
type Node struct {
	// The place in the graph. Connect keeps Parents and Children symmetric.
	Name       string
	Kind       Kind
	Index      int // in Builder.Nodes, which is in creation order
	Parents    []*Node
	Children   []*Node
	JoinedWith []*Node // join inputs other than the parents
	Cogroup    *Node   // the result of the cogroup whose input it aggregates, or nil
	Global     bool    // belongs to a global table, not to a task

	// The topic of a source or a sink.
	Topic            string
	TopicPrefix      string       // of all topics that ToFunc may choose
	HasInternalTopic bool         // such as a repartition topic; its name gets the application ID
	Partitions       int32        // of an internal topic; 0 inherits the upstream count
	Partitioner      *Partitioner // of a source's topic or an external sink; nil for murmur2
	Source           *Source      // nil unless it is a source

	// What it does and what it emits.
	Operator      Operator // nil if it has no traits
	Stores        []*Store
	IsTable       bool   // emits table changes
	IsFilter      bool   // it passes some records on, and retains none
	Borrower      string // describes the user function that borrows its input, if there is one
	Rekeyed       bool   // an operator by key repartitions its output
	DisplacesKeys bool   // it changes the keys, or reads a topic that is partitioned by something else

	CopiesRecords       bool // it is a ToTable or a TableSource, so a tombstone deletes a row
	NeedsRow            bool // it is an inner join of a stream with a table
	HasDefaultLoadOrder bool // it is such a table without LoadFirst, LoadByTime or Versioned

	// What Build has decided.
	Synchronous      bool      // its calls must not overlap, because order matters downstream
	NeedsEveryRecord bool      // a table would stay wrong if OnFailure skipped one
	KeyCheck         *KeyCheck // verifies the partitions of the keys that it emits; may be nil
	// MayLoadLate has the sources of the tables that it looks up, if a first run must check that their rows
	// do not come after its records.
	MayLoadLate []*Node
	// QueryRoutes has the queryable stores that it may write.
	QueryRoutes map[*Store]QueryRoute

	// Its part in a loop; see loops.go.
	ReadsVersionHistory bool   // its versioned table runs ahead, and keeps the history for it
	View                *Store // of the delayed view that it reads, records, or applies the markers of
}

// aggregatesWindows reports whether n is a windowed aggregation or a TopNWindows.
func (n *Node) aggregatesWindows() bool { return n.timing().Windows != nil }

// LendRecords records that the function of the current DSL call borrows the input of n.
func (n *Node) LendRecords() { n.Borrower = callerPosition() + "the function of " + n.Name }

// IsOnlyReader reports whether nothing else refers to the values that n receives: they were just decoded
// from JSON, and have passed only filters. Another serde may return shared memory.
func (n *Node) IsOnlyReader() bool {
	if len(n.Parents) != 1 || len(n.Parents[0].Children) != 1 {
		return false
	}
	parent := n.Parents[0]
	if parent.Source == nil {
		return parent.IsFilter && parent.IsOnlyReader()
	}
	values, ok := parent.Source.Values.(data.Serde)
	return ok && data.IsJSON(values)
}

// AsOwner returns what identifies n to its caches.
func (n *Node) AsOwner() cache.Owner { return cache.Owner{Name: n.Name, Order: n.Index} }

// storeNames returns the stores that descriptions and diagrams show for n.
func (n *Node) storeNames() (names []string) {
	for _, s := range n.Stores {
		names = append(names, s.Name)
	}
	return names
}

// Connect adds an edge to the graph.
func Connect(from, to *Node) {
	from.Children = append(from.Children, to)
	to.Parents = append(to.Parents, from)
}

// ShareUpstreamTable reports whether one table update can reach both a and b on paths that avoid
// except, which may be nil.
func ShareUpstreamTable(a, b, except *Node) bool {
	others := b.ancestors(except)
	isSharedTable := func(n *Node) bool { return n.IsTable && slices.Contains(others, n) }
	return slices.ContainsFunc(a.ancestors(except), isSharedTable)
}

// ancestors returns n and the nodes upstream of it, without crossing a topic or the node except.
func (n *Node) ancestors(except *Node) []*Node {
	all := []*Node{n}
	for i := 0; i < len(all); i++ {
		for _, from := range all[i].Parents {
			if from != except && !slices.Contains(all, from) {
				all = append(all, from)
			}
		}
	}
	return all
}

// Kind says whether a node reads a topic, writes one, or does neither.
type Kind int

const (
	ProcessorNode Kind = iota
	SourceNode
	SinkNode
)

// generateName returns prefix followed by a number, as Kafka Streams does. The number changes with the
// topology, so the name must not become part of that of a store or a topic.
func (b *Builder) generateName(prefix string) string {
	return fmt.Sprintf("%s%010d", prefix, len(b.Nodes))
}

// AddNode adds a stateless node with the given name. If that is empty, it generates one from prefix.
func (b *Builder) AddNode(k Kind, prefix, name string) *Node {
	if name == "" {
		return b.AddNamedNode(k, b.generateName(prefix))
	}
	b.ReserveNodeName(name)
	return b.AddNamedNode(k, name)
}

// ReserveNodeName records an error if the user has given the name to another node.
func (b *Builder) ReserveNodeName(name string) {
	if b.names[name] {
		b.AddError("duplicate operator name %s", name)
	}
	b.names[name] = true
}

// AddNamedNode adds a node. Build changes its name if another node has the same.
func (b *Builder) AddNamedNode(k Kind, name string) *Node {
	n := &Node{Name: name, Kind: k, Index: len(b.Nodes)}
	b.Nodes = append(b.Nodes, n)
	return n
}

// SinkOf returns the sink that writes the repartition topic of source.
func (b *Builder) SinkOf(source *Node) *Node {
	for _, n := range b.Nodes {
		if n.Kind == SinkNode && n.HasInternalTopic && n.Topic == source.Topic {
			return n
		}
	}
	panic("repartition topic " + source.Topic + " has no sink")
}
