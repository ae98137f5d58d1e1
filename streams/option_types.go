package streams

// Each operator takes its options as an interface type of its own, which an unexported marker
// method tells apart. A function such as Materialized returns an interface that embeds the types of
// all operators that accept the option, so the compiler rejects it elsewhere. The only
// implementation is optionFunc, a function that sets a field of the parsed options.

// Option is an option that every operator accepts: [Named]. An operator that has further options
// takes a type that lists them, such as [SourceOption]. Operators ignore a nil option.
type Option interface {
	SourceOption
	TableSourceOption
	GlobalTableOption
	SinkOption
	FilterOption
	SplitOption
	CallOption
	GroupOption
	RepartitionOption
	ToTableOption
	AggregateOption
	WindowAggregateOption
	DerivedTableOption
	JoinTableOption
	JoinOption
	DeduplicateByKeyOption
	DeduplicateOption
	SuppressOption
	SuppressWindowsOption
	ProcessOption
	TableOption
	TopNWindowsOption
}

// SourceOption is an option of Source and SourcePattern: [Named], [FromLatest], [HashPartitioner]
// or [SkipKeyCheck].
type SourceOption interface {
	optionSetter
	forSource()
}

// TableSourceOption is an option of TableSource: [Named], [Materialized], [WithoutChangelog],
// [EmitEach], [FromLatest], [HashPartitioner], [SkipKeyCheck], [LoadFirst], [LoadByTime], [Versioned] or
// [TimeToLive].
type TableSourceOption interface {
	optionSetter
	forTableSource()
}

// GlobalTableOption is an option of GlobalTableSource: [Named] or [Materialized].
type GlobalTableOption interface {
	optionSetter
	forGlobalTable()
}

// SinkOption is an option of To and ToFunc: [Named] or [HashPartitioner].
type SinkOption interface {
	optionSetter
	forSink()
}

// FilterOption is an option of a stream's Filter: [Named], [PassNullValues] or
// [SkipNullValues].
type FilterOption interface {
	optionSetter
	forFilter()
}

// SplitOption is an option of Split: [Named] or [PassNullValues].
type SplitOption interface {
	optionSetter
	forSplit()
}

// CallOption is an option of TryMapValues, TryForEach and AsyncMapValues: [Named], [Retries] or
// [Timeout].
type CallOption interface {
	AsyncOption
	forCall()
}

// AsyncOption is an option of AsyncMapValues: [Named], [Retries], [Timeout] or [ConcurrentPerKey].
type AsyncOption interface {
	optionSetter
	forAsync()
}

// GroupOption is an option of GroupBy and GroupByKey: [Named] or [Partitions].
type GroupOption interface {
	optionSetter
	forGroup()
}

// RepartitionOption is an option of Repartition: [Named], [Partitions] or [HashPartitioner].
type RepartitionOption interface {
	optionSetter
	forRepartition()
}

// ToTableOption is an option of ToTable: [Named], [Materialized], [WithoutChangelog],
// [EmitEach], [LoadFirst], [LoadByTime], [Versioned] or [TimeToLive].
type ToTableOption interface {
	optionSetter
	forToTable()
}

// AggregateOption is an option of the aggregations of streams without windows: [Named],
// [Materialized], [WithoutChangelog], [EmitEach] or [TimeToLive].
type AggregateOption interface {
	optionSetter
	forAggregate()
}

// WindowAggregateOption is an option of the aggregations in windows and sessions: [Named],
// [Materialized], [WithoutChangelog], [EmitEach], [EmitFinal] or [Retention].
type WindowAggregateOption interface {
	optionSetter
	forWindowAggregate()
}

// DerivedTableOption is an option of a table's Filter, MapTable, and the joins of two
// tables by key: [Named], [Materialized] or [WithoutChangelog].
type DerivedTableOption interface {
	optionSetter
	forDerivedTable()
}

// JoinTableOption is an option of JoinTable and LeftJoinTable: [Named] or [Grace].
type JoinTableOption interface {
	optionSetter
	forJoinTable()
}

// JoinOption is an option of Join, LeftJoin and OuterJoin: [Named], [Materialized] or
// [WithoutChangelog].
type JoinOption interface {
	optionSetter
	forJoin()
}

// DeduplicateByKeyOption is an option of DeduplicateByKey: [Named], [Materialized],
// [WithoutChangelog] or [Grace].
type DeduplicateByKeyOption interface {
	optionSetter
	forDeduplicateByKey()
}

// DeduplicateOption is an option of Deduplicate: [Named], [Materialized], [WithoutChangelog],
// [Grace] or [Partitions].
type DeduplicateOption interface {
	optionSetter
	forDeduplicate()
}

// SuppressOption is an option of Suppress: [Named], [WithoutChangelog] or [MaxRecords].
type SuppressOption interface {
	optionSetter
	forSuppress()
}

// SuppressWindowsOption is an option of SuppressUntilWindowCloses: [Named], [WithoutChangelog]
// or [EmitEarly].
type SuppressWindowsOption interface {
	optionSetter
	forSuppressWindows()
}

// ProcessOption is an option of Process and ProcessValues: [Named], [WithStores], [KeepsTimestamps]
// or [SkipKeyCheck].
type ProcessOption interface {
	optionSetter
	forProcess()
}

// TableOption is an option of CountDistinct, TopN, the foreign-key joins and the aggregations of a
// GroupedTable: [Named], [Materialized], [WithoutChangelog] or [EmitEach]. Their rows cannot have a time
// to live. Give that to their input table instead.
type TableOption interface {
	optionSetter
	forTable()
}

// TopNWindowsOption is an option of TopNWindows: [Named], [Materialized], [WithoutChangelog] or
// [Retention].
type TopNWindowsOption interface {
	optionSetter
	forTopNWindows()
}

// StoreOption is an option of NewKeyValueStore: [TimeToLive].
type StoreOption interface {
	optionSetter
	forStore()
}

// MonthsOption is an option of Months: [Grace], [Offset], [InZone] or [FirstMonth].
type MonthsOption interface {
	optionSetter
	forMonths()
}

// WindowOption is an option of Sliding, Session, Within and Between: [Grace]. All other
// windows accept it too.
type WindowOption interface {
	FixedWindowOption
	forWindow()
}

// FixedWindowOption is an option of Tumbling and Hopping: [Grace], [Offset] or [InZone]. Months
// accepts them too.
type FixedWindowOption interface {
	MonthsOption
	forFixedWindow()
}

func (optionFunc) forSource()           {}
func (optionFunc) forTableSource()      {}
func (optionFunc) forGlobalTable()      {}
func (optionFunc) forSink()             {}
func (optionFunc) forFilter()           {}
func (optionFunc) forSplit()            {}
func (optionFunc) forAsync()            {}
func (optionFunc) forCall()             {}
func (optionFunc) forGroup()            {}
func (optionFunc) forRepartition()      {}
func (optionFunc) forToTable()          {}
func (optionFunc) forAggregate()        {}
func (optionFunc) forWindowAggregate()  {}
func (optionFunc) forDerivedTable()     {}
func (optionFunc) forJoinTable()        {}
func (optionFunc) forJoin()             {}
func (optionFunc) forDeduplicateByKey() {}
func (optionFunc) forDeduplicate()      {}
func (optionFunc) forSuppress()         {}
func (optionFunc) forSuppressWindows()  {}
func (optionFunc) forProcess()          {}
func (optionFunc) forWindow()           {}
func (optionFunc) forFixedWindow()      {}
func (optionFunc) forTable()            {}
func (optionFunc) forTopNWindows()      {}
func (optionFunc) forStore()            {}
func (optionFunc) forMonths()           {}
