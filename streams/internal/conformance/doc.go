// Package conformance holds the library to Apache Kafka Streams, by tests alone. testdata has plans:
// topologies and their input in a few words, and what Kafka Streams 4.4.0 made of them in its
// TopologyTestDriver. Each plan is built with the library, run by streamtest, and must come to the
// same: output, stores and description. Where we mean to differ stands in differences_test.go, and
// how: of generated plans what comes of them is in testdata/ours, where `go test -run TestPlans$
// -rewrite` writes it. Plans with operators that the library does not have yet are counted and
// listed (go test -v). `go test ./conformance -record` in test asks Kafka Streams anew.
//
// # Plans
//
// A plan ends with an empty line. Its lines are, by how they begin:
//
//	plan NAME             what it is called
//	rules S-13 S-33       which rules of docs/streams/contract.md it shows
//	memory                Kafka Streams is to keep its stores in memory, not in RocksDB
//	x = filter a short    an operator: what comes of it, its name, what it is applied to, and how
//	to x out              writes a stream to a topic
//	<in a x 5             a record is written: topic, key, value, timestamp
//	+1000                 the clock is turned, by milliseconds
//
// and what Kafka Streams answers:
//
//	>out a x 5            a record that came out after the line above
//	=counts a 2 5         a row of a store at the end: key, value and, but for sessions, timestamp
//	!Exception            it does not take the plan, or fails here
//	|   Sub-topology: 0   the description
//
// Null is ~ and an empty string "". A key with a window is a@START, one with a session a@START/END.
//
// Operators: stream, table, global (of a topic); filter, filternot, mapvalues, selectkey,
// flatmapvalues, peek, merge, repartition, totable, groupbykey, groupby, tick; x,y = split a p q,
// where one name more than there are predicates is the rest; count, reduce, aggregate, cogroup,
// also with window=tumbling:SIZE:GRACE, hopping:SIZE:ADVANCE:GRACE, sliding:DIFFERENCE:GRACE,
// unlimited:START or session:GAP:GRACE and emit=close; changes, suppress (close, or
// limit:MS[:RECORDS]); join, leftjoin, outerjoin, of two streams with window=BEFORE:AFTER:GRACE;
// fkjoin, fkleftjoin; windows a t BEFORE:AFTER answers each record of a with the windows of its key
// in t, which has a store with a name. name= names a grouping, store= a store, and retention=MS
// says how long it is to keep its windows. The functions that they name are in Functions.java there
// and functions_test.go here.
package conformance
