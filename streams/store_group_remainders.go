package streams

import (
	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/saturate"
	"github.com/moldau/moldau/streams/serde"
)

const (
	remainderOverhead = 128 // estimated bytes of a groupRemainder besides its key and its aggregate
	// remainderSizeInterval is the number of uses after which an aggregate is encoded again to
	// estimate its size.
	remainderSizeInterval = 64
)

// groupRemainders caches, in one task, the aggregates of groups without their expired rows.
//
// The tombstone of a row can arrive long after its expiry. If each lookup subtracted all such rows from
// the stored aggregate, the lookups would take quadratic time. A lookup therefore continues from the
// remainder that the previous one has left, and each change of the group also updates that remainder.
type groupRemainders[K, V, A any] struct {
	members       *groupMembers[K, V]
	add, subtract func(K, V, Opt[A]) Opt[A]
	copyAggregate func(A) A
	aggregates    serde.Serde[A]
	byGroup       map[string]groupRemainder[A] // by the prefix of the group's byTimestamp entries
	size          int                          // estimated bytes
}

// groupRemaindersKey is the key under which a task holds the groupRemainders of a groupMembers store.
type groupRemaindersKey struct{ *storeSpec }

// groupRemainder is the aggregate of a group without the members that have expired by readTime.
type groupRemainder[A any] struct {
	aggregate Opt[A]
	expired   int // the number of those members; if it is 0, the stored aggregate applies instead
	readTime  moldau.Timestamp
	disorder  moldau.Timestamp // how far readTime trails the lookups
	uses      int              // the lookups and changes since it has had an aggregate
	size      int
}

// lookUp implements rowWithoutExpired for the current aggregate of a group.
func (g *groupRemainders[K, V, A]) lookUp(group K, stored A, now moldau.Timestamp) (Opt[A], error) {
	_, prefix, err := g.members.prefixes(group)
	if err != nil {
		return None[A](), err
	}
	now = max(now, 0) // no row expires earlier
	r, _ := g.take(prefix)
	if now < r.readTime {
		// The remainder starts again. Its disorder at least doubles, so that happens only a few times.
		observed := saturate.Add(r.disorder, r.readTime-now)
		r = groupRemainder[A]{disorder: saturate.Add(observed, observed)}
	}
	if r.expired == 0 {
		r.aggregate = Some(stored)
	}
	if err := g.advance(&r, group, prefix, now-r.disorder); err != nil {
		return None[A](), err
	}
	g.put(prefix, r)
	err = g.advance(&r, group, prefix, now)
	return r.aggregate, err
}

// keepReplaced keeps the remainders of a group for delayed lookups, before a change at ts. g and replaced
// may be nil.
func (g *groupRemainders[K, V, A]) keepReplaced(
	ts moldau.Timestamp, group *cacheEntry[K, A], replaced *replacedRows,
) error {
	if g == nil || !replaced.hasExpiringMembers() || !group.present {
		return nil
	}
	remainder := func(rest timeRange) (Opt[any], moldau.Timestamp, error) {
		row, err := g.lookUp(group.key, group.value, rest.from)
		if err != nil {
			return None[any](), 0, err
		}
		end, err := g.members.nextExpiry(group.key, rest)
		return Opt[any]{g.copyAggregate(row.value), row.ok}, end, err
	}
	return replaced.keepRemainders(group.rawKey, timeRange{group.time, ts}, int(group.size), remainder)
}

// lookUpEarlier implements expiredSubtraction. It cannot use a remainder, which includes later changes.
func (g *groupRemainders[K, V, A]) lookUpEarlier(
	group K, earlier A, now moldau.Timestamp, removed []string,
) (Opt[A], error) {
	_, prefix, err := g.members.prefixes(group)
	if err != nil {
		return None[A](), err
	}
	expired, err := g.members.expiredBetween(prefix, 0 /* after */, now)
	if err != nil {
		return None[A](), err
	}
	return g.subtractAll(group, Some(earlier), append(removed, expired...))
}

// advance subtracts the members that expire up to a time.
func (g *groupRemainders[K, V, A]) advance(r *groupRemainder[A], group K, prefix string, to moldau.Timestamp) error {
	if to <= r.readTime {
		return nil
	}
	expired, err := g.members.expiredBetween(prefix, r.readTime, to)
	if err != nil {
		return err
	}
	r.readTime = to
	r.expired += len(expired)
	r.aggregate, err = g.subtractAll(group, r.aggregate, expired)
	return err
}

// subtractAll subtracts encoded values from a copy of agg.
func (g *groupRemainders[K, V, A]) subtractAll(group K, agg Opt[A], values []string) (Opt[A], error) {
	if len(values) > 0 {
		agg.value = g.copyAggregate(agg.value)
	}
	for _, encoded := range values {
		if !agg.ok {
			break
		}
		value, err := g.members.values.Decode([]byte(encoded))
		if err != nil {
			return None[A](), g.members.cache.store.DecodeError(err)
		}
		agg = g.subtract(group, value, agg)
	}
	return agg, nil
}

// apply must be called for each change of a group. It updates the members and the remainder, and returns
// the member that the row has been so far. isNewAggregate says that the stored aggregate was absent
// before or during the change.
func (g *groupRemainders[K, V, A]) apply(
	change *Record[K, Change[V]], rowKey Opt[[]byte], isNewAggregate bool,
) (removed Opt[groupMember], err error) {
	_, prefix, err := g.members.prefixes(change.Key)
	if err != nil {
		return removed, err
	}
	r, isCached := g.take(prefix)
	if !rowKey.ok { // the change was sent before the topology had a lookup
		return removed, nil
	}
	removed, err = g.members.apply(string(rowKey.value), change)
	if err != nil {
		return removed, err
	}
	matchesMembers := change.Value.Old.ok == removed.ok // not so for an untracked row or a repeated change
	if isCached && matchesMembers && !isNewAggregate {
		g.update(prefix, r, change, removed)
	}
	return removed, nil
}

// update applies a change to a remainder that was taken, and puts that back. removed is the member that
// the change replaces.
func (g *groupRemainders[K, V, A]) update(
	prefix string, r groupRemainder[A], change *Record[K, Change[V]], removed Opt[groupMember],
) {
	old, added := change.Value.Old, change.Value.New
	addsExpiredRow := added.ok && g.members.ttl.expiryOf(change.Timestamp) <= r.readTime
	hasAggregate := r.expired > 0
	if addsExpiredRow && !hasAggregate { // only a lookup can start one, because that needs the stored aggregate
		return
	}
	if old.ok && removed.value.expiry <= r.readTime {
		r.expired--
	} else if old.ok && r.aggregate.ok {
		r.aggregate = g.subtract(change.Key, old.value, r.aggregate)
	}
	if addsExpiredRow {
		r.expired++
	} else if added.ok && hasAggregate {
		r.aggregate = g.add(change.Key, added.value, r.aggregate)
	}
	g.put(prefix, r)
}

// take removes a remainder until it is put back, so that a failure cannot leave it partly updated.
func (g *groupRemainders[K, V, A]) take(prefix string) (_ groupRemainder[A], ok bool) {
	r, ok := g.byGroup[prefix]
	delete(g.byGroup, prefix)
	g.addSize(-r.size)
	return r, ok
}

// put caches a remainder. It discards all of them if they exceed half of the store's cache.
func (g *groupRemainders[K, V, A]) put(prefix string, r groupRemainder[A]) {
	if r.expired == 0 || !r.aggregate.ok {
		r.aggregate = None[A]()
		r.uses = 0
		r.size = remainderOverhead + len(prefix)
	} else {
		if r.uses%remainderSizeInterval == 0 {
			encoded, _ := g.aggregates.Append(nil, r.aggregate.value) // a failure only lowers the estimate
			r.size = remainderOverhead + len(prefix) + len(encoded)
		}
		r.uses++
	}
	g.byGroup[prefix] = r
	g.addSize(r.size)
	if g.size > g.members.cache.store.CacheBytes()/2 {
		clear(g.byGroup)
		g.addSize(-g.size)
	}
}

// addSize also charges the members' cache, so that the remainders count toward Config.CacheBytes.
func (g *groupRemainders[K, V, A]) addSize(bytes int) {
	g.size += bytes
	g.members.cache.size += bytes
}
