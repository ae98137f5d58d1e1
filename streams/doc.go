// Package streams processes streams of records exactly once: what Kafka Streams is to Java, for Go. It is a library, not a cluster: a
// program that uses it is started as often as it takes, and its processes share the work.
//
//	b := streams.NewBuilder()
//	lines := streams.Source(b, "lines", serde.String, serde.String)
//	words := streams.FlatMapValues(lines, strings.FieldsSeq)
//	counts := streams.GroupBy(words, func(_, word string) string { return word }).Count(streams.Materialized("counts"))
//	counts.Changes().To("word-counts")
//	topology, err := b.Build()
//	…
//	app, err := streams.New(topology, streams.Config{ApplicationID: "word-count", Brokers: []string{"localhost:9092"}})
//	…
//	err = app.Run(ctx)
//
// Operators that keep a stream's types are methods; those that change them are functions, since methods of Go have no type parameters
// of their own.
//
// # Null
//
// A record may lack its key or its value. No function is ever given a value that is not there: records without one pass operators that
// keep it, and are left out where something is made of it. A key that is not there is given as its zero value. Process sees both.
//
// # Concurrency
//
// The functions of a topology are called by several goroutines at once (Config.Workers), each with the records of other partitions: what functions
// share takes a lock. A Processor is made for each task, and what it has is its own.
//
// # Windows
//
// CountWindows, ReduceWindows and AggregateWindows keep a value for each key in each window of event time. Time is what the records say, not
// what a clock does: a window is closed once a record has come that is at its end, or later by the Grace. What comes then is left out.
//
//	perMinute := streams.CountWindows(byPage, streams.Tumbling(time.Minute, streams.Grace(10*time.Second)), streams.EmitFinal())
//	perMinute.Changes().To("page-stats")
//
// Tumbling and Hopping windows begin at fixed times; Sliding ones follow from the records, as do sessions (CountSessions, ReduceSessions,
// AggregateSessions), which end where nothing comes for a while.
//
// With EmitFinal each row is sent on once, when its window is closed; without it, with each commit that changed it. The results are the same
// whenever a process was killed in between.
package streams

// How an operator is added.
//
// An operator is a file. Its function puts a node into the plan, which is what Describe prints, and hangs an opener into the flow that it
// reads:
//
//	n := s.b.add(processorNode, "KSTREAM-PEEK-", s.b.read(naming, opts)) // takes a number, as in Kafka Streams
//	to := derive(s.b, n, s.keys, s.values, s.moved)                      // the stream behind it
//	s.out.to(n, func(t *run.Task) func(*Record[K, V]) {
//		next := to.out.open(t) // the chain behind it, for this task
//		return func(r *Record[K, V]) { f(r.Key, r.Value); next(r) }
//	})
//
// The opener runs once for each task; the function that it returns runs for each record, on the goroutine of the task's worker, and makes
// nothing, locks nothing and asks no clock. It does not change the record that it gets, and sends on one of its own, which it uses again.
// What goes wrong is told to run.Task.Fail.
//
// An operator that keeps something has a store in the plan (Builder.addStore) and a run.StoreCache in the task, which writes what has changed when
// the task commits and needs no way back: after a failure tasks are opened anew from what is committed. rows is the keeper of tables; a
// Table's changes flow as Record[K, Change[V]].
