package streams

import (
	"slices"

	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// JoinTables is an inner table-table join. The result has a row, computed by f, for each key
// present in both tables, and is updated when either changes (ST-77).
//
// Windowed tables are joined on key and window start, so both should use the same windows;
// different windows match if they start at the same time. Session tables are joined on key, start
// and end, and cannot be joined with time-windowed tables. A closed window remains visible to the
// other side for its Retention, and its expiry does not change the result. If both sides derive
// from one table of sessions or sliding windows, that table emits every update immediately, as with
// EmitEach.
//
// To emit each result once, after both sides are final, add SuppressUntilWindowCloses after the
// join. With EmitFinal on the inputs instead, a result may first be emitted with the other side's
// intermediate value, and GroupTable rejects the join. Build also rejects an EmitFinal input that
// is filtered or has sessions.
//
// An input that uses EmitFinal or suppression emits only when a later record arrives, however late
// that is. Build therefore requires Retention on the other side, and the match is lost if the input
// pauses for longer than that retention.
func JoinTables[K, L, R, O any](
	left Table[K, L], right Table[K, R], f func(L, R) O, opts ...DerivedTableOption,
) Table[K, O] {
	return joinTables(left, right, needsMatch{left: true, right: true}, func(l Opt[L], r Opt[R]) Opt[O] {
		if !l.ok || !r.ok {
			return None[O]()
		}
		return Some(f(l.value, r.value))
	}, opts)
}

// LeftJoinTables is like JoinTables, but has a row for every key of the left table.
func LeftJoinTables[K, L, R, O any](
	left Table[K, L], right Table[K, R], f func(L, Opt[R]) O, opts ...DerivedTableOption,
) Table[K, O] {
	// As in Kafka Streams, the changes of an outer side carry old values, even if that needs a
	// store.
	left.enableOldValues(true /* force */)
	return joinTables(left, right, needsMatch{right: true}, func(l Opt[L], r Opt[R]) Opt[O] {
		if !l.ok {
			return None[O]()
		}
		return Some(f(l.value, r))
	}, opts)
}

// OuterJoinTables is like JoinTables, but has a row for every key of either table.
func OuterJoinTables[K, L, R, O any](
	left Table[K, L], right Table[K, R], f func(Opt[L], Opt[R]) O, opts ...DerivedTableOption,
) Table[K, O] {
	left.enableOldValues(true /* force */)
	right.enableOldValues(true /* force */)
	return joinTables(left, right, needsMatch{}, func(l Opt[L], r Opt[R]) Opt[O] {
		if !l.ok && !r.ok {
			return None[O]()
		}
		return Some(f(l, r))
	}, opts)
}

// needsMatch says, per side, whether a change matters only if the other table has the key.
type needsMatch struct{ left, right bool }

// joinTables adds one node per side, which looks up the other table on each change, and a merge
// node.
func joinTables[K, L, R, O any](
	left Table[K, L],
	right Table[K, R],
	needs needsMatch,
	f func(Opt[L], Opt[R]) Opt[O],
	opts []DerivedTableOption,
) Table[K, O] {
	f = isolate2(f) // f receives and returns copies
	b := left.b
	o := parseOptions(opts)
	leftHasSessions := isSessionSerde(left.keys) // None unless the table is windowed
	rightHasSessions := isSessionSerde(right.keys)
	if leftHasSessions.ok && rightHasSessions.ok && leftHasSessions != rightHasSessions {
		b.addError("cannot join a time-windowed table with a session table: " +
			"use the same windows or sessions on both sides")
	}
	validateJoinSide(left, right)
	validateJoinSide(right, left)
	left.materialize()
	right.materialize()
	merge := b.addNode(processorNode, "KTABLE-MERGE-", o)
	spec := &storeSpec{name: o.store, changelog: !o.loggingDisabled, timestamped: true, isOptional: true}
	if o.store == "" {
		spec.name = merge.name + "-STATE-STORE"
	}
	to := newTable[K, O](b, merge, left.keys, nil /* values */, spec)
	// If both sides derive from one table, a single update can change both.
	sharedUpstream := shareUpstreamTable(left.out.node, right.out.node, nil /* except */)
	leftDetour := &tableDetour[K, L]{name: merge.name + "-left", table: left}
	rightDetour := &tableDetour[K, R]{name: merge.name + "-right", table: right}
	// A supplier computes the joined row from both sides on each read. An unnamed or windowed
	// result has no store, and all readers use the supplier. A stored result may combine rows of
	// which one has expired. Stream-table joins and processors, which must not see that row, then
	// use the supplier, and the other readers use the store.
	supplier := joinedSupplier(leftDetour.supplier(), rightDetour.supplier(), left.keys, sharedUpstream, f)
	if left.supportsDetour() && right.supportsDetour() {
		supplier.replacedTimeOf = spec
	}
	if o.store == "" || supplier.windowed {
		to.supplier = supplier
	} else if supplier.combinesExpiringRows {
		to.lookupSupplier = supplier
	}
	if to.supplier != nil || to.lookupSupplier != nil {
		// This lets a stream-table join compute the row from earlier states of both sides.
		to.derivation = joinedDerivation(left, right, f)
		merge.hasDerivation = true
	}
	to.materializeIfNamed(o.store)
	// Both sides may change in one commit, so each must join the value that the other has last
	// emitted.
	left.trackEmittedValues()
	right.trackEmittedValues()
	if sharedUpstream {
		left.enableOldValues(true /* force */) // to distinguish a deleted row from an absent one
		right.enableOldValues(true /* force */)
	}
	for _, s := range left.backingStores() {
		if s.hasVariableWindows() && slices.Contains(right.backingStores(), s) {
			s.emitEach = true // each side must see the effect of the same update on the other
		}
	}
	// Downstream operators call these hooks if they need every update, or old values. force allows
	// a table to be materialized in order to get its old values.
	to.enableParentEmitEach = func() {
		left.enableEmitEach()
		right.enableEmitEach()
	}
	sendOldValues := false
	to.enableParentOldValues = func(force bool) bool {
		if !sendOldValues && left.enableOldValues(force) && right.enableOldValues(force) {
			sendOldValues = true
		}
		return sendOldValues
	}
	openOutput := func(t *taskrunner.Task) func(*Record[K, Change[O]]) {
		return taskrunner.Once(t, merge, func() func(*Record[K, Change[O]]) {
			return to.openForwarder(t, false /* skipNoOps */)
		})
	}
	leftSide := addTableJoinSide(leftDetour, rightDetour, to, b.generateName("KTABLE-JOINTHIS-"), needs.left,
		&sendOldValues, f, openOutput)
	rightSide := addTableJoinSide(rightDetour, leftDetour, to, b.generateName("KTABLE-JOINOTHER-"), needs.right,
		&sendOldValues, func(r Opt[R], l Opt[L]) Opt[O] { return f(l, r) }, openOutput)
	if !sharedUpstream {
		leftDetour.offerToBuild(leftSide, rightSide)
		rightDetour.offerToBuild(rightSide, leftSide)
	}
	return to
}

// validateJoinSide records a build error if joining side with other could produce wrong rows. A
// table delays its windows if it emits them late, as with EmitFinal or suppression.
func validateJoinSide[K, V, W any](side Table[K, V], other Table[K, W]) {
	// openFor is how long the store's windows are open, and 0 for other stores.
	hasDefaultWindowRetention := func(s *storeSpec) bool { return s.openFor > 0 && s.retention == 0 }
	if side.out.node.delaysWindows() && slices.ContainsFunc(other.backingStores(), hasDefaultWindowRetention) {
		side.b.addError("cannot join a table that delays its windows with one whose windows may have expired by " +
			"then: remove the delay and put SuppressUntilWindowCloses after the join, or set a " +
			"Retention on the other table that exceeds the longest pause between records")
	}
	if side.valueGetterSupplier().deletesWithoutTombstone {
		side.b.addError("cannot join an EmitFinal table that is filtered or has sessions, because the join would " +
			"keep open rows that are never emitted: remove EmitFinal and put SuppressUntilWindowCloses " +
			"after the join")
	}
}

// addTableJoinSide adds the node that turns each change of the table of ownDetour into a change of
// result, by looking up the table of otherDetour.
func addTableJoinSide[K, V, W, O any](
	ownDetour *tableDetour[K, V],
	otherDetour *tableDetour[K, W],
	result Table[K, O],
	name string,
	needsMatch bool,
	sendOldValues *bool,
	f func(Opt[V], Opt[W]) Opt[O],
	openOutput func(*taskrunner.Task) func(*Record[K, Change[O]]),
) *node {
	side := ownDetour.table
	otherSide := otherDetour.table
	merge := result.out.node
	n := side.b.addNamedNode(processorNode, name)
	connect(n, merge)
	sharedUpstream := shareUpstreamTable(side.out.node, otherSide.out.node, nil /* except */)
	side.out.addChild(n, func(t *taskrunner.Task) func(*Record[K, Change[V]]) {
		// If this is set, no old value means that the row was absent.
		exact := side.hasExactOldValues() && side.knowsEmittedRows(t)
		// The other side may have had a row that it lacks now: with a shared upstream, one update may
		// delete both rows.
		mayHaveMatched := sharedUpstream || otherSide.mayLackEmittedRows(t)
		rows := otherDetour.openReader(t)
		order := openJoinOrder(t, merge, n)
		oldTime := ownDetour.openReplacedTime(t)
		oldResultTime := taskReplacedTime(t, result.store)
		next := openOutput(t)
		out := new(Record[K, Change[O]])
		return func(r *Record[K, Change[V]]) {
			// A newer value in the other side's cache will arrive as a change of its own.
			other, otherTime, err := rows.get(r.Key, lastEmittedValue)
			if err != nil {
				t.Fail(name, err)
				return
			}
			order.checkChange(r.Timestamp, other.ok, otherTime)
			order.recordChange(r.Timestamp, r.Value.New.ok)
			switch {
			case other.ok: // the other side has the key, so every change counts
			case r.Value.New.ok:
				if needsMatch {
					return
				}
			case needsMatch && !mayHaveMatched:
				return
			case exact && !r.Value.Old.ok: // neither side had the row, so there is nothing to delete
				return
			}
			*out = Record[K, Change[O]]{Key: r.Key, Timestamp: r.Timestamp, Headers: r.Headers}
			if other.ok {
				out.Timestamp = max(r.Timestamp, otherTime)
			}
			out.Value.New = f(r.Value.New, other)
			if *sendOldValues {
				out.Value.Old = f(r.Value.Old, other)
				*oldResultTime = joinedTime(r.Value.Old.ok, *oldTime, other.ok, otherTime)
			}
			next(out)
		}
	})
	otherSide.connectReader(n) // gives n its stores, and requires co-partitioning
	return n
}
