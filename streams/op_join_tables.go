package streams

import (
	"slices"

	"github.com/moldau/moldau/streams/internal/run"
)

// JoinTables is a table of the keys that both have, with a value that f makes of theirs. It follows the changes of both. (S-77)
//
// Tables of windows are joined by key and start, so let them have the same windows: of different ones, those meet that begin together. Tables of sessions
// are joined by key, start and end, and not with windows. What is closed is there for the other table for as long as Retain says; that it goes then changes
// nothing in the join. Where both are made of one table of sessions or sliding windows, that sends on each change at once, as with EmitEach.
//
// SuppressUntilWindowCloses behind the join sends on each row once, when both sides have had their last word. With EmitFinal on the tables themselves a row may
// first come with what the other side has by then, and GroupTable does not take the join. Build refuses such a side if it is filtered or has sessions.
// What a side holds back, so or by suppressing, comes with a later record, however late that is: Build asks for Retain on the other side, and a pause
// that is longer than that loses the match.
func JoinTables[K, L, R, O any](left Table[K, L], right Table[K, R], f func(L, R) O, opts ...Option) Table[K, O] {
	return joinTables(left, right, [2]bool{true, true}, func(l Opt[L], r Opt[R]) Opt[O] {
		if !l.ok || !r.ok {
			return None[O]()
		}
		return Some(f(l.value, r.value))
	}, opts)
}

// LeftJoinTables is JoinTables for all keys of the first table.
func LeftJoinTables[K, L, R, O any](left Table[K, L], right Table[K, R], f func(L, Opt[R]) O, opts ...Option) Table[K, O] {
	left.enableOldValues(true)
	return joinTables(left, right, [2]bool{false, true}, func(l Opt[L], r Opt[R]) Opt[O] {
		if !l.ok {
			return None[O]()
		}
		return Some(f(l.value, r))
	}, opts)
}

// OuterJoinTables is JoinTables for all keys that one of the tables has.
func OuterJoinTables[K, L, R, O any](left Table[K, L], right Table[K, R], f func(Opt[L], Opt[R]) O, opts ...Option) Table[K, O] {
	left.enableOldValues(true)
	right.enableOldValues(true)
	return joinTables(left, right, [2]bool{}, func(l Opt[L], r Opt[R]) Opt[O] {
		if !l.ok && !r.ok {
			return None[O]()
		}
		return Some(f(l, r))
	}, opts)
}

// joinTables has a node for the changes of each table, which looks into the other one, and one where both come together. needs says for each
// side whether its changes are of interest only where the other has a row.
func joinTables[K, L, R, O any](left Table[K, L], right Table[K, R], needsMatch [2]bool, f func(Opt[L], Opt[R]) Opt[O], opts []Option) Table[K, O] {
	b := left.b
	o := b.parseOptions(optNamed|optMaterialized|optLogging, opts)
	if l, r := isSessionSerde(left.keys), isSessionSerde(right.keys); l.ok && r.ok && l != r {
		b.addError("a table of windows is joined with one of sessions, whose times are others: make the same windows or sessions of both")
	}
	validateJoinSide(left, right)
	validateJoinSide(right, left)
	left.materialize()
	right.materialize()
	merge := b.addNode(processorNode, "KTABLE-MERGE-", o)
	spec := &storeSpec{name: o.store, changelog: !o.loggingDisabled, timestamped: true}
	if o.store == "" {
		spec.name = merge.name + "-STATE-STORE"
	}
	to := newTable[K, O](b, merge, left.keys, nil, spec)
	sharedUpstream := shareUpstreamTable(left.out.node, right.out.node, nil)
	if supplier := joinedSupplier(left.supplierForChild(), right.supplierForChild(), left.keys, sharedUpstream, f); o.store == "" || supplier.windowed {
		to.supplier = supplier
	}
	to.materializeIfNamed(o.store)
	left.trackEmittedValues() // both sides may change in one commit, and each is joined with what the other has told
	right.trackEmittedValues()
	if sharedUpstream {
		left.enableOldValues(true) // to tell a row that goes from one that was not there
		right.enableOldValues(true)
	}
	for _, s := range left.backingStores() {
		if s.segmentInterval > 0 && slices.Contains(right.backingStores(), s) {
			s.emitEach = true // each side finds in the other what the same change has made of it
		}
	}
	to.enableParentEmitEach = func() {
		left.enableEmitEach()
		right.enableEmitEach()
	}
	sendOldValues := false // for what a change replaces
	to.enableParentOldValues = func(force bool) bool {
		if !sendOldValues && left.enableOldValues(force) && right.enableOldValues(force) {
			sendOldValues = true
		}
		return sendOldValues
	}
	openOutput := func(t *run.Task) func(*Record[K, Change[O]]) {
		return run.Once(t, merge, func() func(*Record[K, Change[O]]) { return to.openForwarder(t, false) })
	}
	addTableJoinSide(left, right, merge, b.generateName("KTABLE-JOINTHIS-"), needsMatch[0], &sendOldValues, f, openOutput)
	addTableJoinSide(right, left, merge, b.generateName("KTABLE-JOINOTHER-"), needsMatch[1], &sendOldValues, func(r Opt[R], l Opt[L]) Opt[O] { return f(l, r) }, openOutput)
	return to
}

// validateJoinSide refuses a side of a join that would leave it with wrong rows.
func validateJoinSide[K, V, W any](side Table[K, V], other Table[K, W]) {
	if side.out.node.delaysWindows() && slices.ContainsFunc(other.backingStores(), func(s *storeSpec) bool { return s.openFor > 0 && s.retention == 0 }) {
		side.b.addError("a table that holds windows back is joined with one that may have forgotten them when they come: hold nothing back before, " +
			"and put SuppressUntilClose behind the join; or have the other table Retain its windows beyond the longest pause between records")
	}
	if side.supplierForChild().mayVanish {
		side.b.addError("a table with EmitFinal cannot be joined if it is filtered or has sessions, since the join would keep open rows that are never sent on: " +
			"leave out EmitFinal, and put SuppressUntilClose behind the join")
	}
}

// addTableJoinSide makes changes of a join of those of one table, for which it reads the other one.
func addTableJoinSide[K, V, W, O any](side Table[K, V], otherSide Table[K, W], merge *node, name string, needsMatch bool, sendOldValues *bool, f func(Opt[V], Opt[W]) Opt[O],
	openOutput func(*run.Task) func(*Record[K, Change[O]])) {
	n := side.b.addNamedNode(processorNode, name)
	connect(n, merge)
	sharedUpstream, exact := shareUpstreamTable(side.out.node, otherSide.out.node, nil), side.hasExactOldValues()
	side.out.addChild(n, func(t *run.Task) func(*Record[K, Change[V]]) {
		rows, next, out := otherSide.openReader(t), openOutput(t), new(Record[K, Change[O]])
		return func(r *Record[K, Change[V]]) {
			other, otherTime, err := rows.get(r.Key, true)
			if err != nil {
				t.Fail(name, err)
				return
			}
			switch {
			case other.ok:
			case r.Value.New.ok:
				if needsMatch {
					return
				}
			case needsMatch && !sharedUpstream: // else the other row may have gone with the same change, and neither side would tell
				return
			case exact && !r.Value.Old.ok:
				return
			}
			*out = Record[K, Change[O]]{Key: r.Key, Timestamp: r.Timestamp, Headers: r.Headers}
			if other.ok {
				out.Timestamp = max(r.Timestamp, otherTime)
			}
			out.Value.New = f(r.Value.New, other)
			if *sendOldValues {
				out.Value.Old = f(r.Value.Old, other)
			}
			next(out)
		}
	})
	otherSide.connectReader(n)
}
