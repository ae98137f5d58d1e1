package taskrunner

import (
	"regexp"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/internal/membership"
	"github.com/moldau/moldau/streams/internal/store"
)

// Plan is the runtime's view of a topology.
type Plan struct {
	Subs    []Subtopology
	Globals []Global
	// SortsInputs is set if the Flow of each input topic has a Sort.
	SortsInputs bool
	// Outputs has the Sink of each output topic, which says what the topic's watermark depends on.
	// The key "" stands for topics that are chosen per record.
	Outputs map[string]*Sink
	// DerivedStores has, by name, the stores that a change upstream of them can rename.
	DerivedStores map[string]DerivedName
	// ConcurrencyLimits says, by node name, what keeps the calls of an AsyncMapValues from overlapping.
	ConcurrencyLimits map[string]error
	// InconsistentJoins names the joins of tables that can show a filter or a processor values that never
	// held together.
	InconsistentJoins []string
	// AdaptFailureHandler converts a function with the type of streams.Config.OnFailure to the type
	// that the runtime calls. Package streamtest uses it.
	AdaptFailureHandler func(any) func(Failure) FailureAction
	// InputTables has the stored tables that follow an input topic.
	InputTables []InputTable
	// RepartitionDepth is the highest number of repartition topics that a record passes on its way to a
	// result. It leaves out the results that wait for their windows to close.
	RepartitionDepth int
}

// InputTable is a table whose rows each derive from one record of an input topic.
type InputTable struct {
	Store        string
	Topic        string
	Repartitions []string // the repartition topics between the two
	CanReload    bool     // reading the topic again corrects the rows, and falsifies no other state
	CanReplace   bool     // it can be reloaded into a new store, because no other store derives from the topic
	// NewFieldFinder returns a function that decodes the records of the topic.
	NewFieldFinder func() FieldFinder
}

// dynamicTopics is the key in Plan.Outputs for the topics that are chosen per record.
const dynamicTopics = ""

// HiddenPlan lets a public type carry a Plan. It has no exported field or method, so a type that embeds
// it gives its plan only to the packages that can call PlanOf.
type HiddenPlan struct{ plan *Plan }

// Hide wraps p.
func Hide(p *Plan) HiddenPlan { return HiddenPlan{p} }

func (h HiddenPlan) unwrap() *Plan { return h.plan }

// PlanOf returns the plan of a streams.Topology.
func PlanOf(topology interface{ unwrap() *Plan }) *Plan { return topology.unwrap() }

// NeedsTransactions reports whether a commit that succeeds in part could lose data. An operator with a
// store relies on it to match the input offsets and what it has emitted; see docs/internals/streams.md. That also holds
// for a store without a changelog, but not for a global store, which tasks only read.
func (p *Plan) NeedsTransactions() bool {
	return slices.ContainsFunc(p.Subs, func(s Subtopology) bool { return len(s.Stores) > 0 })
}

// Global is a topic that every instance reads completely into a store (ST-66).
type Global struct {
	Topic   string
	Store   StoreSpec
	Convert RowConverter // may be nil
}

// RowConverter validates a record and replaces its key and value by those of its row. It returns the
// schema ID at the start of the record's key, if there is one. An error is a failure of that record.
type RowConverter func(*record.Record) (keySchemaID []byte, err error)

// Subtopology is a connected group of operators that runs as one task per partition.
type Subtopology struct {
	Sources []Source
	Stores  []StoreSpec
	// CopartitionGroups lists sets of joined sources, as indexes into Sources. The topics of a set
	// must have equal partition counts.
	CopartitionGroups [][]int
	// RepartitionSinks has the repartition topics that the sub-topology writes. The value is the
	// Flow (the event-time properties) of the source that reads the topic.
	RepartitionSinks map[string]*Flow
	Sinks            []string // external output topics
	HasDynamicSink   bool     // some output topics are chosen per record
	// Operators says, by node name, how the event time of each operator advances. It also has an
	// entry for each ProcessorClock.
	Operators map[string]*OperatorTime
	// Clocks and CommittedTimes list what the operators may keep in the offset metadata, so that an
	// instance can check at its start that it fits.
	//
	// A clock is the event time of an operator. Clocks has their names. It omits the clocks of the
	// user's processors, which are listed in Operators: the processors of a task that wait for the
	// same upstream operators share one (a ProcessorClock). The value is set if joins or processors
	// may read the operator's store. The time up to which it has deleted expired entries is then
	// kept too; see Clock.Retained.
	Clocks map[string]bool
	// CommittedTimes has the stores for which an operator keeps one more time, such as the highest
	// expiry that it has applied; see Task.CommittedTime.
	CommittedTimes []string
	// ProcessorClocks has the name of the clock of each of the user's processors, and StoreClocks that
	// of each of their stores whose entries expire.
	ProcessorClocks map[string]string
	StoreClocks     map[string]string
	// StoreInputs has, by the name of each store, the sources whose records reach an operator that
	// uses it.
	StoreInputs map[string][]*Flow
	// AuxiliaryInputs has, by the name of each auxiliary store, the sources whose records update
	// it. An auxiliary store is one that is valid when empty, so it is emptied if it has missed
	// updates.
	AuxiliaryInputs map[string][]*Flow
	// WatermarkSinks says what the watermark of each output depends on, for repartition and output
	// topics alike. A task commits one watermark for each, which its readers follow.
	WatermarkSinks []*Sink
	// HeldLookups are the sources, in any sub-topology, whose records an operator delays before
	// they look up an expiring table of this one. A run that stops at the end of the input releases
	// those records before it lets the table's remaining rows expire.
	HeldLookups []*Flow
	// TakesTurns is set if a task waits for records that result from its own earlier ones, through
	// a repartition topic. It then advances only after a commit and a poll of the group's offsets.
	TakesTurns bool
	// Open builds the operators of one task. For each source it returns a function that creates a
	// handler for one of the source's topics. Errors are reported through Task.Fail.
	Open func(*Task) []func(topic string) SourceHandler
}

// WritesTo reports whether source is a repartition topic that s writes.
func (s *Subtopology) WritesTo(source Source) bool {
	_, ok := s.RepartitionSinks[source.Topic]
	return ok && source.Internal
}

// Source is a topic that a sub-topology reads.
type Source struct {
	Topic string
	// Pattern, if set, selects the topics to read. Topic then holds the pattern's text.
	Pattern *regexp.Regexp
	// Latest starts at the end of a partition that has no committed offset.
	Latest bool
	// IsTable marks the input of a TableSource, or of a table with LoadFirst.
	IsTable bool
	// FeedsStoredTable marks an input topic whose tombstones delete rows that the application has stored.
	FeedsStoredTable bool
	// ReachesStore is set if the records reach a store of the same task, which is therefore
	// partitioned like the topic.
	ReachesStore bool
	// Internal marks a repartition topic, which the application creates with its ID as a prefix.
	// Partitions is its partition count; 0 means the largest count upstream (ST-92).
	Internal   bool
	Partitions int32
	Flow       *Flow // how the source's records are ordered with those of other sources
	// Fields has the paths of the JSON fields in a repartition topic, as StoreFormat.Fields does.
	Fields [][]string
	// Lossless marks a repartition topic whose records Config.OnFailure cannot skip. If a broker
	// rejects one, or if it cannot be decoded, the application stops.
	Lossless bool
	// HasTableChanges marks the lossless topics of GroupTable, TopN and joins of tables.
	HasTableChanges bool
	// UserHeaders is set if operators add headers of their own to a repartition topic. It returns those
	// that the application has given a record, and does not modify its argument.
	UserHeaders func([]moldau.Header) []moldau.Header
	// PartitionOf returns the partition that the declared partitioner chooses for a serialized key of
	// the given topic. It is for package streamtest.
	PartitionOf func(topic string, key []byte, partitions int32) (int32, error)
}

// SourceHandler feeds the records of one input partition into a task's operators.
type SourceHandler interface {
	// Decode deserializes the next record and returns its timestamp.
	Decode(r *record.Record) (at moldau.Timestamp, err error)
	// Process passes the decoded record downstream.
	Process()
	// Prefetcher returns nil if no operator prefetches.
	Prefetcher() Prefetcher
}

// Prefetcher loads the state of a batch's keys before its records are processed.
type Prefetcher interface {
	// PrefetchLimit returns how many keys Prefetch should get at once, or 0 if it could load nothing.
	PrefetchLimit() int
	// Prefetch takes the serialized keys, with nil for a null key. It may modify the slice.
	Prefetch(keys [][]byte) error
}

// The types of the parts of the runtime that package streams uses.
type (
	TaskID      = membership.TaskID
	Store       = store.Store
	StoreSpec   = store.Spec
	StoreFormat = store.Format
	Segment     = store.Segment
	Snapshot    = store.Snapshot
	Selection   = store.Selection
	Entry       = store.Entry
)
