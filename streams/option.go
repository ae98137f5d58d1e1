package streams

import (
	"strings"
	"time"
)

// Option says how an operator is to be, beyond what it must be told. One that does not fit an operator is a mistake that Build tells.
type Option struct {
	kind optionKind
	set  func(*options)
}

// options are those of one operator.
type options struct {
	name               string
	store              string
	partitions         int32
	latest             bool
	emitEach           bool
	loggingDisabled    bool
	emitFinal          bool
	maxRecords         int
	emitUnmatchedEarly bool
	retention          time.Duration
	skipNullValues     bool
	stores             []AnyStore
	timestampExtractor any
}

// optionKind is a set of options.
type optionKind int

const (
	optNamed optionKind = 1 << iota
	optMaterialized
	optPartitions
	optFromLatest
	optEmitEach
	optLogging
	optStores
	optTimestamp
	optEmitFinal
	optMaxRecords
	optEmitUnmatchedEarly
	optSkipNullValues
	optRetention
)

var optionNames = map[optionKind]string{optNamed: "Named", optMaterialized: "Store", optPartitions: "Partitions", optFromLatest: "FromLatest",
	optEmitEach: "EmitEach", optLogging: "WithoutChangelog", optStores: "Uses", optTimestamp: "TimestampFrom",
	optEmitFinal: "EmitFinal", optMaxRecords: "AtMost", optEmitUnmatchedEarly: "EmitUnmatchedEarly", optSkipNullValues: "CountValues", optRetention: "Retain"}

// Named names an operator in the topology's description, and what is named after it.
func Named(name string) Option { return Option{optNamed, func(o *options) { o.name = name }} }

// Materialized names the store of an operator, and so its changelog and the topic by which records come to it. A name that stays when the
// topology changes keeps the state.
func Materialized(name string) Option {
	return Option{optMaterialized, func(o *options) { o.store = name }}
}

// Partitions says how many partitions a topic has that the topology makes for itself.
func Partitions(n int) Option {
	return Option{optPartitions, func(o *options) { o.partitions = int32(n) }}
}

// FromLatest has a source begin with what comes next where the application has not read its topic before, not with what is there.
func FromLatest() Option { return Option{optFromLatest, func(o *options) { o.latest = true }} }

// TimestampExtractor takes the time of a source's records from their keys and values. Records without a value keep theirs.
func TimestampExtractor[K, V any](f func(K, V) time.Time) Option {
	return Option{optTimestamp, func(o *options) { o.timestampExtractor = f }}
}

// EmitEach has a table send on each change of a row at once. Without it a row is sent on once for each commit, as it is then.
func EmitEach() Option { return Option{optEmitEach, func(o *options) { o.emitEach = true }} }

// EmitFinal has a table of windows send on each row once, when its window is closed: in the order of the windows' ends, and then of the
// keys' bytes. Time moves with the records, so the last windows wait for one that comes after them. (S-53, S-58)
func EmitFinal() Option { return Option{optEmitFinal, func(o *options) { o.emitFinal = true }} }

// Retention keeps the windows of a table for d after their start, and sessions for d after their end, for joins and processors that read them. It is at least
// the size, or the gap of sessions, and the grace together, and twice that by default. (S-48)
func Retention(d time.Duration) Option {
	return Option{optRetention, func(o *options) { o.retention = d }}
}

// MaxRecords has Suppress hold back no more than so many rows.
func MaxRecords(n int) Option { return Option{optMaxRecords, func(o *options) { o.maxRecords = n }} }

// EmitUnmatchedEarly has LeftJoin and OuterJoin send on a record that comes late as unmatched at once, and as matched when a match still comes
// within the grace. So does Kafka Streams: it is for those who move an application and compare the output of both. (J4)
func EmitUnmatchedEarly() Option {
	return Option{optEmitUnmatchedEarly, func(o *options) { o.emitUnmatchedEarly = true }}
}

// SkipNullValues has CountWindows and CountSessions leave out records without a value, as all other operators do that aggregate. (J8)
func SkipNullValues() Option {
	return Option{optSkipNullValues, func(o *options) { o.skipNullValues = true }}
}

// WithLoggingDisabled keeps a store on this machine alone: where its tasks move, or come back, they begin with an empty one.
func WithLoggingDisabled() Option {
	return Option{optLogging, func(o *options) { o.loggingDisabled = true }}
}

// AnyStore is what a processor uses: a KeyValue, a WindowStore, a SessionStore or Timers, and to look something up a Table or a GlobalTable.
type AnyStore interface{ connectTo(*Builder, *node) }

// WithStores gives a processor its stores. Processors with a store in common are in one place.
func WithStores(stores ...AnyStore) Option {
	return Option{optStores, func(o *options) { o.stores = append(o.stores, stores...) }}
}

// parseOptions applies the options of an operator, which knows those of fit.
func (b *Builder) parseOptions(allowed optionKind, opts []Option) *options {
	o := &options{}
	for _, opt := range opts {
		if opt.kind&allowed == 0 {
			b.addError("the option %s does not fit this operator, which takes %s", optionNames[opt.kind], allowed)
			continue
		}
		opt.set(o)
	}
	return o
}

func (k optionKind) String() string {
	var names []string
	for bit := optNamed; optionNames[bit] != ""; bit <<= 1 {
		if k&bit != 0 {
			names = append(names, optionNames[bit])
		}
	}
	if len(names) == 0 {
		return "none"
	}
	return strings.Join(names, ", ")
}
