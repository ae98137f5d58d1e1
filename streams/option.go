package streams

import "time"

// options holds the parsed options of one operator.
type options struct {
	// Names and stores.
	name            string     // Named
	store           string     // Materialized
	stores          []AnyStore // WithStores
	loggingDisabled bool
	inPlace         bool
	retention       time.Duration
	versioned       Opt[time.Duration] // the history retention
	timeToLive      Opt[timeToLive]

	// Topics and partitioning.
	partitions   int32
	latest       bool // FromLatest
	hash         Hash // HashPartitioner
	skipKeyCheck bool // SkipKeyCheck: do not verify that keys are in their expected partitions

	// When results are emitted.
	emitEach           bool
	emitFinal          bool
	earlyInterval      Opt[time.Duration] // EmitEarly
	emitUnmatchedEarly bool
	maxRecords         int
	keepsTimestamps    bool

	// Windows.
	grace      Opt[time.Duration]
	offset     time.Duration
	zone       Opt[*time.Location]
	firstMonth Opt[time.Month]

	// Null values, and calls that may fail.
	skipNullValues bool
	passNullValues bool
	retries        int
	timeout        time.Duration
}

// optionSetter is the part that all option types share.
type optionSetter interface{ set(*options) }

// optionFunc implements all option types.
type optionFunc func(*options)

func (f optionFunc) set(o *options) { f(o) }

// parseOptions applies opts in order.
func parseOptions[O optionSetter](opts []O) *options {
	o := &options{}
	for _, opt := range opts {
		if any(opt) != nil {
			opt.set(o)
		}
	}
	return o
}

// Named sets the operator's name in the topology description. Internal topics and stores that
// derive their names from the operator use it too.
func Named(name string) Option {
	return optionFunc(func(o *options) { o.name = name })
}

// Materialized names the operator's state store, and with it the changelog and repartition topics.
// A stable name preserves the state when the topology changes.
func Materialized(name string) interface {
	TableSourceOption
	GlobalTableOption
	ToTableOption
	AggregateOption
	TableAggregateOption
	TopNOption
	TopNWindowsOption
	WindowCountOption
	WindowAggregateOption
	WindowCogroupOption
	DerivedTableOption
	ForeignKeyJoinOption
	JoinOption
	OuterJoinOption
	DeduplicateByKeyOption
	DeduplicateOption
	SortOption
} {
	return optionFunc(func(o *options) { o.store = name })
}

// Partitions sets the partition count of a repartition topic. n must fit in an int32, as in Kafka.
func Partitions(n int) interface {
	GroupOption
	RepartitionOption
	DeduplicateOption
} {
	return optionFunc(func(o *options) { o.partitions = int32(n) })
}

// FromLatest starts a source at the end of its topic, instead of the beginning, if the application
// has no committed offset for it. Partitions that are added to a topic with committed offsets are
// read from the beginning. So is a topic that matches a pattern and is created while the application
// runs, but not one that is created while it is stopped.
func FromLatest() interface {
	SourceOption
	TableSourceOption
} {
	return optionFunc(func(o *options) { o.latest = true })
}

// EmitEach makes a table emit every update immediately, like disabling the cache in Kafka Streams.
// By default a table emits the latest value of each modified row once per commit.
func EmitEach() interface {
	TableSourceOption
	ToTableOption
	AggregateOption
	TableAggregateOption
	TopNOption
	WindowCountOption
	WindowAggregateOption
	WindowCogroupOption
	ForeignKeyJoinOption
} {
	return optionFunc(func(o *options) { o.emitEach = true })
}

// InPlace lets an aggregator update the stored aggregate itself. By default it receives a copy, and
// its result is copied again, which takes time in proportion to the size of the aggregate. Use
// InPlace for aggregates that hold large maps or slices.
//
// The aggregator must then not retain the aggregate, nor return memory that it reuses. If it panics
// and OnFailure skips the record, the changes that it has already made remain.
func InPlace() interface {
	AggregateOption
	TableAggregateOption
	WindowAggregateOption
	WindowCogroupOption
} {
	return optionFunc(func(o *options) { o.inPlace = true })
}

// EmitFinal makes a windowed table emit each row once, when its window closes, ordered by window
// end and then by serialized key. The last windows are not emitted until a later record arrives,
// unless Config.AdvanceWhenIdle is set or App.RunToEnd reaches the end of the input (ST-53, ST-58).
func EmitFinal() interface {
	WindowCountOption
	WindowAggregateOption
	WindowCogroupOption
} {
	return optionFunc(func(o *options) { o.emitFinal = true })
}

// Retention keeps windows for d after their start, and sessions for d after their end, for the
// joins, processors and interactive queries that read them. d must be at least the window size (or
// session gap) plus the grace period. The default is twice that sum if a join or a processor reads
// the table. Otherwise a window is deleted when it closes (ST-48).
func Retention(d time.Duration) interface {
	WindowCountOption
	WindowAggregateOption
	WindowCogroupOption
	TopNWindowsOption
} {
	return optionFunc(func(o *options) { o.retention = d })
}

// MaxRecords limits the buffer of Suppress to n keys. When it is full, the oldest are emitted
// early.
func MaxRecords(n int) SuppressOption {
	return optionFunc(func(o *options) { o.maxRecords = n })
}

// EmitUnmatchedEarly makes LeftJoin and OuterJoin emit a late record as unmatched immediately, and
// again as matched if a match arrives within the grace period. This is Kafka Streams' behavior; use
// it to compare outputs during a migration (ST-J4).
func EmitUnmatchedEarly() OuterJoinOption {
	return optionFunc(func(o *options) { o.emitUnmatchedEarly = true })
}

// SkipNullValues makes CountWindows and CountSessions drop records with a null value, as all other
// aggregations do (ST-J8). It also applies to Filter and FilterNot.
func SkipNullValues() interface {
	FilterOption
	WindowCountOption
} {
	return optionFunc(func(o *options) { o.skipNullValues = true })
}

// WithLoggingDisabled disables the store's changelog. A task that moves to another instance, or
// returns from one, starts with an empty store.
func WithLoggingDisabled() interface {
	TableSourceOption
	ToTableOption
	AggregateOption
	TableAggregateOption
	TopNOption
	TopNWindowsOption
	WindowCountOption
	WindowAggregateOption
	WindowCogroupOption
	DerivedTableOption
	ForeignKeyJoinOption
	JoinOption
	OuterJoinOption
	DeduplicateByKeyOption
	DeduplicateOption
	SuppressOption
	SuppressWindowsOption
} {
	return optionFunc(func(o *options) { o.loggingDisabled = true })
}

// AnyStore is a store that can be connected to a processor: a KeyValueStore, WindowStore,
// SessionStore or Timers, or a Table or GlobalTable for lookups.
type AnyStore interface{ connectTo(*Builder, *node) }

// WithStores connects stores to a processor. Processors that share a store run in the same task.
func WithStores(stores ...AnyStore) ProcessOption {
	return optionFunc(func(o *options) { o.stores = append(o.stores, stores...) })
}

// KeepsTimestamps declares that a processor never forwards a record with an earlier timestamp than that
// of the record or timer which it is handling. If it tries to, that record or timer fails; see
// Config.OnFailure. Its Init method has no timestamp to keep, and must not forward.
//
// The watermark then passes the processor as it passes a Filter. Without this option, downstream event
// time advances only with the records that arrive there, until the processor has forwarded its first
// one. In an application that reads the output, that is so unless its partition is idle.
func KeepsTimestamps() ProcessOption {
	return optionFunc(func(o *options) { o.keepsTimestamps = true })
}
