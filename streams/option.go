package streams

import (
	"reflect"
	"strings"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/serde"
)

// Option configures an operator. Build returns an error if an operator was given an option that it
// does not support.
type Option struct {
	kind optionKind
	set  func(*options)
}

// options holds the parsed options of one operator.
type options struct {
	name               string
	store              string
	partitions         int32
	latest             bool
	emitEach           bool
	retries            int
	timeout            time.Duration
	inPlace            bool
	loggingDisabled    bool
	emitFinal          bool
	maxRecords         int
	emitUnmatchedEarly bool
	retention          time.Duration
	skipNullValues     bool
	passNullValues     bool
	stores             []AnyStore
	timestampExtractor any
	valueSerde         any
	late               [2]any // the *Stream for late records, by join side; other operators use leftSide
	partitioner        *partitioner
	multicast          any
	versioned          Opt[time.Duration] // the history retention
	gracePeriod        Opt[time.Duration]
}

// optionKind is a bit set of options.
type optionKind int

const (
	optNamed optionKind = 1 << iota
	optMaterialized
	optPartitions
	optFromLatest
	optEmitEach
	optRetries
	optTimeout
	optInPlace
	optLogging
	optStores
	optTimestamp
	optEmitFinal
	optMaxRecords
	optEmitUnmatchedEarly
	optSkipNullValues
	optPassNullValues
	optRetention
	optLate
	optLateRight
	optPartitioner
	optMulticast
	optVersioned
	optGracePeriod
	optValueSerde
)

var optionNames = map[optionKind]string{optNamed: "Named", optRetries: "Retries", optPassNullValues: "PassNullValues", optTimeout: "Timeout", optInPlace: "InPlace", optMaterialized: "Materialized", optPartitions: "Partitions", optFromLatest: "FromLatest",
	optEmitEach: "EmitEach", optLogging: "WithLoggingDisabled", optStores: "WithStores", optTimestamp: "TimestampExtractor",
	optEmitFinal: "EmitFinal", optMaxRecords: "MaxRecords", optEmitUnmatchedEarly: "EmitUnmatchedEarly", optSkipNullValues: "SkipNullValues", optRetention: "Retention",
	optLate: "Late", optLateRight: "LateRight", optPartitioner: "Partitioner", optMulticast: "Multicast", optVersioned: "Versioned", optGracePeriod: "GracePeriod",
	optValueSerde: "ValueSerde"}

// Named sets the operator's name in the topology description. Internal topics and stores that
// derive their names from the operator use it too.
func Named(name string) Option { return Option{optNamed, func(o *options) { o.name = name }} }

// Materialized names the operator's state store, and with it the changelog and repartition topics.
// A stable name preserves the state when the topology changes.
func Materialized(name string) Option {
	return Option{optMaterialized, func(o *options) { o.store = name }}
}

// ValueSerde sets the serde for the values of the table that MapTable, a table-table join or a
// foreign-key join returns, like Materialized.withValueSerde. The table's store uses it, and so do
// downstream operators. V must be the value type of the result.
func ValueSerde[V any](values serde.Serde[V]) Option {
	return Option{optValueSerde, func(o *options) { o.valueSerde = values }}
}

// valueSerdeOr returns the serde of the ValueSerde option, or else fallback, which may be nil.
func valueSerdeOr[V any](b *Builder, o *options, fallback serde.Serde[V]) serde.Serde[V] {
	if values, ok := o.valueSerde.(serde.Serde[V]); ok {
		return values
	}
	if o.valueSerde != nil {
		b.addError("ValueSerde was given a %T, but the table has values of type %v", o.valueSerde, reflect.TypeFor[V]())
	}
	return fallback
}

// Partitions sets the partition count of a repartition topic.
func Partitions(n int) Option {
	return Option{optPartitions, func(o *options) { o.partitions = int32(n) }}
}

// FromLatest starts a source at the end of its topic, instead of the beginning, if the application
// has no committed offset for it.
func FromLatest() Option { return Option{optFromLatest, func(o *options) { o.latest = true }} }

// TimestampExtractor takes the timestamps of a source's records from f. f is not called for a
// tombstone, which gets the highest timestamp that precedes it in its partition, or the Unix epoch
// if there is none. A tombstone therefore never advances stream time.
func TimestampExtractor[K, V any](f func(K, V) time.Time) Option {
	f = isolate2(f)
	return extractTimestamps(func(r *Record[K, V], partitionTime moldau.Timestamp) moldau.Timestamp {
		if r.NullValue {
			return partitionTime
		}
		return timestamp(f(r.Key, r.Value))
	})
}

// RecordTimestampExtractor is like TimestampExtractor, but f receives every record, tombstones
// included, with its headers and its timestamp in the topic. partitionTime is the highest timestamp
// that precedes the record in its partition, or the Unix epoch (S-3).
func RecordTimestampExtractor[K, V any](f func(r Record[K, V], partitionTime time.Time) time.Time) Option {
	copyRecord := recordCopier[K, V]()
	return extractTimestamps(func(r *Record[K, V], partitionTime moldau.Timestamp) moldau.Timestamp {
		return timestamp(f(copyRecord(r), timeOf(partitionTime)))
	})
}

// timestampExtractor returns the timestamp of a source's record.
type timestampExtractor[K, V any] func(r *Record[K, V], partitionTime moldau.Timestamp) moldau.Timestamp

func extractTimestamps[K, V any](f timestampExtractor[K, V]) Option {
	return Option{optTimestamp, func(o *options) { o.timestampExtractor = f }}
}

// EmitEach makes a table emit every update immediately, like disabling the cache in Kafka Streams.
// By default a table emits the latest value of each modified row once per commit.
func EmitEach() Option { return Option{optEmitEach, func(o *options) { o.emitEach = true }} }

// InPlace lets an aggregator update the stored aggregate itself. By default it receives a copy, and
// its result is copied again, which takes time in proportion to the size of the aggregate. Use
// InPlace for aggregates that hold large maps or slices.
//
// The aggregator must then not retain the aggregate, nor return memory that it reuses. If it panics
// and OnFailure skips the record, the changes that it has already made remain.
func InPlace() Option { return Option{optInPlace, func(o *options) { o.inPlace = true }} }

// EmitFinal makes a windowed table emit each row once, when its window closes, ordered by window
// end and then by serialized key. The last windows are not emitted until a later record arrives,
// Config.IdleTimeout passes, or App.RunToEnd reaches the end of the input (S-53, S-58).
func EmitFinal() Option { return Option{optEmitFinal, func(o *options) { o.emitFinal = true }} }

// Retention keeps windows for d after their start, and sessions for d after their end, for the
// joins, processors and interactive queries that read them. d must be at least the window size (or
// session gap) plus the grace period. The default is twice that sum if a join or a processor reads
// the table. Otherwise a window is deleted when it closes (S-48).
func Retention(d time.Duration) Option {
	return Option{optRetention, func(o *options) { o.retention = d }}
}

// MaxRecords limits the buffer of Suppress to n keys. When it is full, the oldest are emitted
// early.
func MaxRecords(n int) Option { return Option{optMaxRecords, func(o *options) { o.maxRecords = n }} }

// EmitUnmatchedEarly makes LeftJoin and OuterJoin emit a late record as unmatched immediately, and
// again as matched if a match arrives within the grace period. This is Kafka Streams' behavior; use
// it to compare outputs during a migration (J4).
func EmitUnmatchedEarly() Option {
	return Option{optEmitUnmatchedEarly, func(o *options) { o.emitUnmatchedEarly = true }}
}

// SkipNullValues makes CountWindows and CountSessions drop records with a null value, as all other
// aggregations do (J8). It also applies to Filter and FilterNot.
func SkipNullValues() Option {
	return Option{optSkipNullValues, func(o *options) { o.skipNullValues = true }}
}

// WithLoggingDisabled disables the store's changelog. A task that moves to another instance, or
// returns from one, starts with an empty store.
func WithLoggingDisabled() Option {
	return Option{optLogging, func(o *options) { o.loggingDisabled = true }}
}

// AnyStore is a store that can be connected to a processor: a KeyValueStore, WindowStore,
// SessionStore or Timers, or a Table or GlobalTable for lookups.
type AnyStore interface{ connectTo(*Builder, *node) }

// WithStores connects stores to a processor. Processors that share a store run in the same task.
func WithStores(stores ...AnyStore) Option {
	return Option{optStores, func(o *options) { o.stores = append(o.stores, stores...) }}
}

// parseOptions applies opts and records a build error for each one that is not in allowed.
func (b *Builder) parseOptions(allowed optionKind, opts []Option) *options {
	o := &options{}
	for _, opt := range opts {
		if opt.kind&allowed == 0 {
			b.addError("option %s is not supported by this operator; supported options: %s", optionNames[opt.kind], allowed)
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
