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
// SuppressUntilClose behind the join sends on each row once, when both sides have had their last word. With EmitFinal on the tables themselves a row may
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
	left.askOlds(true)
	return joinTables(left, right, [2]bool{false, true}, func(l Opt[L], r Opt[R]) Opt[O] {
		if !l.ok {
			return None[O]()
		}
		return Some(f(l.value, r))
	}, opts)
}

// OuterJoinTables is JoinTables for all keys that one of the tables has.
func OuterJoinTables[K, L, R, O any](left Table[K, L], right Table[K, R], f func(Opt[L], Opt[R]) O, opts ...Option) Table[K, O] {
	left.askOlds(true)
	right.askOlds(true)
	return joinTables(left, right, [2]bool{}, func(l Opt[L], r Opt[R]) Opt[O] {
		if !l.ok && !r.ok {
			return None[O]()
		}
		return Some(f(l, r))
	}, opts)
}

// joinTables has a node for the changes of each table, which looks into the other one, and one where both come together. needs says for each
// side whether its changes are of interest only where the other has a row.
func joinTables[K, L, R, O any](left Table[K, L], right Table[K, R], needs [2]bool, f func(Opt[L], Opt[R]) Opt[O], opts []Option) Table[K, O] {
	b := left.b
	o := b.read(naming|storing|logging, opts)
	if l, r := hasSessions(left.keys), hasSessions(right.keys); l.ok && r.ok && l != r {
		b.fail("a table of windows is joined with one of sessions, whose times are others: make the same windows or sessions of both")
	}
	checkSide(left, right)
	checkSide(right, left)
	left.keep()
	right.keep()
	merge := b.add(processorNode, "KTABLE-MERGE-", o)
	kept := &store{name: o.store, changelog: !o.noLog, timed: true}
	if o.store == "" {
		kept.name = merge.name + "-STATE-STORE"
	}
	to := newTable[K, O](b, merge, left.keys, nil, kept)
	together := related(left.out.node, right.out.node, nil)
	if of := joined(left.derive(), right.derive(), left.keys, together, f); o.store == "" || of.windows {
		to.derivation = of
	}
	to.named(o.store)
	left.askSent() // both sides may change in one commit, and each is joined with what the other has told
	right.askSent()
	if together {
		left.askOlds(true) // to tell a row that goes from one that was not there
		right.askOlds(true)
	}
	for _, s := range left.readStores() {
		if s.segment > 0 && slices.Contains(right.readStores(), s) {
			s.each = true // each side finds in the other what the same change has made of it
		}
	}
	to.prompt = func() {
		left.askPrompt()
		right.askPrompt()
	}
	asked := false // for what a change replaces
	to.olds = func(force bool) bool {
		if !asked && left.askOlds(force) && right.askOlds(force) {
			asked = true
		}
		return asked
	}
	send := func(t *run.Task) func(*Record[K, Change[O]]) {
		return run.Once(t, merge, func() func(*Record[K, Change[O]]) { return to.relay(t, false) })
	}
	joinSide(left, right, merge, b.number("KTABLE-JOINTHIS-"), needs[0], &asked, f, send)
	joinSide(right, left, merge, b.number("KTABLE-JOINOTHER-"), needs[1], &asked, func(r Opt[R], l Opt[L]) Opt[O] { return f(l, r) }, send)
	return to
}

// checkSide refuses a side of a join that would leave it with wrong rows.
func checkSide[K, V, W any](of Table[K, V], other Table[K, W]) {
	if of.out.node.delayed() && slices.ContainsFunc(other.readStores(), func(s *store) bool { return s.open > 0 && s.retain == 0 }) {
		of.b.fail("a table that holds windows back is joined with one that may have forgotten them when they come: hold nothing back before, " +
			"and put SuppressUntilClose behind the join; or have the other table Retain its windows beyond the longest pause between records")
	}
	if of.derive().fleeting {
		of.b.fail("a table with EmitFinal cannot be joined if it is filtered or has sessions, since the join would keep open rows that are never sent on: " +
			"leave out EmitFinal, and put SuppressUntilClose behind the join")
	}
}

// joinSide makes changes of a join of those of one table, for which it reads the other one.
func joinSide[K, V, W, O any](of Table[K, V], in Table[K, W], merge *node, name string, needs bool, asked *bool, f func(Opt[V], Opt[W]) Opt[O],
	send func(*run.Task) func(*Record[K, Change[O]])) {
	n := of.b.addNamed(processorNode, name)
	connect(n, merge)
	together, exact := related(of.out.node, in.out.node, nil), of.exactOlds()
	of.out.to(n, func(t *run.Task) func(*Record[K, Change[V]]) {
		rows, next, out := in.reader(t), send(t), new(Record[K, Change[O]])
		return func(r *Record[K, Change[V]]) {
			other, at, err := rows.get(r.Key, true)
			if err != nil {
				t.Fail(name, err)
				return
			}
			switch {
			case other.ok:
			case r.Value.New.ok:
				if needs {
					return
				}
			case needs && !together: // else the other row may have gone with the same change, and neither side would tell
				return
			case exact && !r.Value.Old.ok:
				return
			}
			*out = Record[K, Change[O]]{Key: r.Key, Timestamp: r.Timestamp, Headers: r.Headers}
			if other.ok {
				out.Timestamp = max(r.Timestamp, at)
			}
			out.Value.New = f(r.Value.New, other)
			if *asked {
				out.Value.Old = f(r.Value.Old, other)
			}
			next(out)
		}
	})
	in.readBy(n)
}
