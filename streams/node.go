package streams

import (
	"fmt"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// node is an operator in the topology graph. Describe prints nodes, and sub-topologies consist of
// them. The record handlers are attached to the nodeOutput of each parent.
type node struct {
	// The place in the graph. connect keeps parents and children symmetric.
	name       string
	kind       nodeKind
	index      int // in Builder.nodes, which is in creation order
	parents    []*node
	children   []*node
	joinedWith []*node // join inputs other than the parents
	cogroup    *node   // the result of the cogroup whose input it aggregates, or nil
	global     bool    // belongs to a global table, not to a task

	// The topic of a source or a sink.
	topic            string
	topicPrefix      string          // of all topics that ToFunc may choose
	hasInternalTopic bool            // such as a repartition topic; its name gets the application ID
	partitions       int32           // of an internal topic; 0 inherits the upstream count
	partitioner      *partitioner    // of a source's topic or an external sink; nil for murmur2
	openRouter       any             // if set, opens the function that picks a sink's partitions
	sourceSettings   *sourceSettings // nil unless it is a source
	keepNullKeys     bool            // this repartition source also gets the records with null keys

	// What the operator is and what it emits. Build plans the order of records from these
	// properties.
	stores           []*storeSpec
	tableStores      []*storeSpec             // those of the stores that belong to the tables in joinedWith
	onOpen           []func(*taskrunner.Task) // called before a processor is created
	lateOutputs      []any                    // for each input, the *lateOutput that gets its late records
	isTable          bool                     // emits table changes
	hasDerivation    bool                     // lookups compute its rows from other tables, even if it has a store
	storesRecords    bool                     // added by TableSource or ToTable, without Versioned
	convertsToStream bool                     // turns table changes into records
	emitsLateRecords bool                     // added by Late
	isUserProcessor  bool                     // added by Process or ProcessValues
	keepsTimestamps  bool                     // it is a processor with KeepsTimestamps
	ignoresOrder     bool                     // its final result does not depend on the order of its input
	timersMayForward bool                     // added by Process
	startsStreamJoin bool                     // receives one side of a stream-stream join
	async            bool                     // it is AsyncMapValues
	synchronous      bool                     // its calls must not overlap, because order matters downstream

	// Its failures. Config.OnFailure cannot skip them if it needsEveryRecord.
	needsEveryRecord bool // a table would stay wrong if it missed one
	storesMappedRows bool // it is a Filter or MapTable whose own store keeps the previous row after a skip

	// Its keys.
	rekeyed       bool      // an operator by key repartitions its output
	displacesKeys bool      // it changes the keys, or reads a topic that is partitioned by something else
	keyCheck      *keyCheck // verifies the partitions of the keys that it emits; may be nil
	skipsKeyCheck bool      // it is a processor with SkipKeyCheck
	// querySources has the queryable stores that it may write, each with the sources by which queries
	// locate a key. There are none if the keys may be in any partition.
	querySources  map[*storeSpec][]*node
	checkedStores []*storeSpec // those of them that have a writeCheck

	// Its use of event time. The durations are in milliseconds.
	windowGrace            *moldau.Timestamp // from the end of its windows until they close; nil without windows
	openFor                moldau.Timestamp  // maximum time from a window's last record until it closes
	maxOutputDelay         moldau.Timestamp  // how far its output may lag behind its stream time
	zonedWindows           *Windows          // its windows, if their length depends on a time zone or the calendar
	windowsFrom            *node             // the table whose windows it has, across a repartition topic
	hasInclusiveEnd        bool              // its windows include their end, as sessions do
	holdsUntilWindowCloses bool              // it holds each row until the row's window closes
	emitsEarly             bool              // it also emits the rows of open windows, because of EmitEarly
	hasOwnClock            bool              // it commits an event time with the offsets, besides its stores' times
	buffersRecords         bool              // it passes its input on in timestamp order, through a recordBuffer
	bufferGrace            moldau.Timestamp  // of that buffer
	readsVersionedTable    bool              // a join that finds the row as of each record's timestamp
	restartsAggregates     bool              // an aggregation with a time to live
	deletesAggregates      bool              // added by AggregateOpt
	regroupsRows           bool              // an aggregation of a GroupedTable, or a TopN
	feedsLookedUpStore     bool              // its results reach the store of another table that is looked up
	mergesTopics           bool              // a table that storesRecords of several sources, or of a topic pattern
	indexesStragglers      bool              // a table with a stragglerIndex
	deletesExpiredRows     bool              // a table that deletes its rows by event time

	// Its part in lookups of rows that have a time to live. A lookup must not find a row that has
	// expired by its timestamp, even if the row's tombstone has not reached the table that it
	// reads.
	learnsExpiryFromTombstones bool    // as ToTable, GroupTable, TopN, Suppress and foreign-key joins do
	ignoresTombstones          bool    // an operator on streams, which emits nothing for an expired row's tombstone
	derivedFrom                []*node // the tables whose rows this table receives, if it has trackExpiry
	trackExpiry                func()  // makes lookups in this table ignore expired rows; nil if it cannot
	holdsBackExpiry            bool    // joinedWith keeps expired rows until this node's input has passed them

	// Delayed lookups, and lookups in delayed tables.
	hasStreamTimeTimers bool // it is a processor with Timers on stream time
	hasDelayedInput     bool // an operator upstream delaysRecords
	isSuppression       bool // it is Suppress or SuppressUntilWindowCloses
	hasMaxRecords       bool // it is a suppression that emits early when its buffer is full
	isBufferLookedUp    bool // lookups read the updates that this suppression holds

	// Its part in a delayedView, through which a join or a processor reads a table as it was before
	// its latest updates. The table can then run ahead of that reader. Each update sends a marker
	// through a topic, and becomes visible when that marker returns.
	addView             func()        // lets the tables that it reads run ahead of it; may be nil
	storedTables        []storedTable // from which a join or a processor computes the rows that it reads
	viewStores          []*storeSpec  // of the views of its storedTables
	readsDerivedTable   bool          // its table is derived, and it computes each row from the stored tables
	readsVersionHistory bool          // it needs no view, because its versioned table keeps the history for it
	emitsForMarkers     bool          // each marker of its view causes output, so none may be lost
	recordsViewUpdates  bool          // it writes the updates of its parent to a delayedView
	appliesViewMarkers  bool          // it applies the markers of a delayedView

	// Its part in a detour, which sends the input of an operator through a topic to the same task.
	// That is needed if the operator also gets repartitioned results of that input. Those can be
	// read only after a commit, so to keep timestamp order each direct record would wait for one.
	// With a detour, the task writes both topics without waiting, and merges them when it reads
	// them back.
	offeredDetours       []*detour    // for its inputs; Build adds those that are needed
	parentsBeforeDetours []*node      // nil unless Build has added one of those
	detourFrom           []*node      // for the source of a detour, the nodes whose records it continues
	otherSide            *node        // for a side of a table join, the other one, unless an update reaches both
	sideStores           []*storeSpec // for such a side that offers a detour, the stores of its own table
	addedStores          []string     // those that Build adds outside the graph, for Describe
	turnCause            string       // for a source that still takes turns, why it does
}

// aggregatesWindows reports whether n is a windowed aggregation or a TopNWindows.
func (n *node) aggregatesWindows() bool { return n.windowGrace != nil }

// hasExpiringInput reports whether n is a GroupTable, TopN or foreign-key join of rows with a time to live.
func (n *node) hasExpiringInput() bool { return n.trackExpiry != nil }

// storeNames returns the stores that descriptions and diagrams show for n.
func (n *node) storeNames() (names []string) {
	for _, s := range n.stores {
		names = append(names, s.name)
	}
	return append(names, n.addedStores...)
}

func (n *node) showAddedStore(name string) {
	if !slices.Contains(n.addedStores, name) { // Build may be called again
		n.addedStores = append(n.addedStores, name)
	}
}

// connect adds an edge to the graph.
func connect(from, to *node) {
	from.children = append(from.children, to)
	to.parents = append(to.parents, from)
}

// disconnectChild removes one edge from the children of a node. The caller replaces the parent of to.
func disconnectChild(from, to *node) {
	at := slices.Index(from.children, to)
	from.children = slices.Concat(from.children[:at], from.children[at+1:])
}

// shareUpstreamTable reports whether one table update can reach both a and b on paths that avoid
// except, which may be nil.
func shareUpstreamTable(a, b, except *node) bool {
	others := b.ancestors(except)
	isSharedTable := func(n *node) bool { return n.isTable && slices.Contains(others, n) }
	return slices.ContainsFunc(a.ancestors(except), isSharedTable)
}

// ancestors returns n and the nodes upstream of it, without crossing a topic or the node except.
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

// generateName returns prefix followed by the next name index, as Kafka Streams does. Every
// operator consumes an index, even if it is named, so a ported application keeps its internal topic
// names (ST-94).
func (b *Builder) generateName(prefix string) string {
	name := fmt.Sprintf("%s%010d", prefix, b.nextNameIndex)
	b.nextNameIndex++
	b.generated[name] = true
	return name
}

// addNode adds a node with the name from the Named option, or else a generated name.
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
		b.addError("duplicate operator name %s", name)
	}
	b.names[name] = true
	b.nodes = append(b.nodes, n)
	return n
}
