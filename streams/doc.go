// Package streams is a stream processing library for Kafka-compatible clusters, modeled on Kafka
// Streams. It needs no processing cluster: start any number of instances of a program, and they
// share the input partitions through a consumer group. Processing is exactly-once by default.
//
//	b := streams.NewBuilder()
//	lines := streams.Source(b, "lines", serde.String, serde.String)
//	words := streams.FlatMapValues(lines, strings.FieldsSeq)
//	byWord := streams.GroupBy(words, func(_, word string) string { return word })
//	byWord.Count(streams.Materialized("counts")).ToStream().To("word-counts")
//	topology, err := b.Build()
//	…
//	app, err := streams.New(topology, streams.Config{
//		ApplicationID: "word-count",
//		Brokers:       []string{"localhost:9092"},
//	})
//	…
//	err = app.Run(ctx)
//
// # Topologies
//
// A [Builder] assembles operators into a [Topology], and an [App] runs it. [Stream], [Table] and
// [GlobalTable] correspond to KStream, KTable and GlobalKTable. Operators that preserve the key and
// value types are methods. The others are functions. Each operator takes its own type of option,
// such as [SourceOption], whose documentation lists them.
//
// [Process] adds a custom [Processor], which can use state stores and timers. Package
// streamtest runs a topology without a broker, and package moldautest starts brokers in a test. The
// guide is docs/develop/streams/README.md.
//
// A topology is split into sub-topologies at repartition topics, and each sub-topology runs as one
// task per partition. See [Named] for the names of stores and internal topics.
//
// # State
//
// Aggregations, joins and materialized tables keep their data in state stores, which are backed by
// changelog topics. A task caches decoded entries and writes the modified ones when it commits. By
// default a table also emits a modified row once per commit; see [Table.ToStream] and [EmitEach].
// After a failure, tasks restart from the last commit. [TimeToLive] makes old rows expire.
//
// # Nulls
//
// A record may have a null key or a null value. A predicate receives a null value as the zero value.
// Other functions are not called for it: such a record passes through operators that can preserve it
// and is dropped by those that need the value. A null key is passed as the zero value. A Processor
// sees both through [Record].
//
// # Ownership
//
// Functions and processors receive copies of keys and values, and their results are copied too, so
// they may modify and retain both. Types without slices, maps and pointers need no copy. There are two
// exceptions:
//   - Predicates, timestamp extractors, and functions that select a key, an ID or a score borrow their
//     arguments. They must neither modify nor retain them. Package streamtest reports a modification.
//   - Aggregators, reducers and mergers update the stored aggregate in place. They must not retain it, nor
//     return memory that they use again. If one panics, its changes are not committed.
//
// # Concurrency
//
// Up to Config.Workers goroutines call a topology's functions concurrently, each for different
// partitions, so state shared between calls needs a lock. Each task has its own Processor, whose
// fields need none.
//
// # Windows
//
// [CountWindows], [ReduceWindows] and [AggregateWindows] keep one aggregate per key and window.
// Windows use event time, not the wall clock: a window closes when the watermark reaches its end
// plus the [Grace] period, and later records for it are dropped or go to [GroupedStream.Late].
//
//	minutes := streams.Tumbling(time.Minute, streams.Grace(10*time.Second))
//	streams.CountWindows(byPage, minutes, streams.EmitFinal()).ToStream().To("page-stats")
//
// [Tumbling], [Hopping] and [Months] windows start at fixed times. [Sliding] windows are defined by
// the record timestamps, as are sessions ([CountSessions], [ReduceSessions], [AggregateSessions]),
// which end after a gap of inactivity.
//
// The watermark is the time that all input partitions have reached, except idle ones; see
// [Config.IdleTimeout]. Live input gives the same windows as a replay if no record is late.
// [Config.AdvanceWhenIdle] closes windows when the input stops, and [App.RunToEnd] at its end.
// Lookups and processors do not wait for the watermark, unless you call [Builder.SortInputs].
// docs/develop/streams/ordering.md has the whole promise about time and order.
//
// With [EmitFinal], each row is emitted once, when its window closes. Otherwise it is emitted by
// every commit that changed it. The results do not depend on whether or when an instance crashed.
//
// # Failures
//
// A record that cannot be processed ends [App.Run], unless [Config.OnFailure] skips or retries it.
// [TryMapValues] and [AsyncMapValues] call functions that take a context and can fail.
//
// # Queries
//
// [QueryKeyValue] and [QueryWindows] read the committed state of this instance, and
// Package queryhttp serves that of all instances over HTTP. [Config.StandbyReplicas] keeps copies
// of the state for a fast failover.
package streams

// Notes for contributors.
//
// This package only adds types. Go compiles all methods of a generic type, and all generic code that they
// reach, into each package that uses the type, once for each type argument. A generic function here
// therefore adapts the user's functions (adapt.go) and serdes (box.go), and leaves everything else to
// package internal/operator, which is compiled once.
