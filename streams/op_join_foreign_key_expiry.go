package streams

import (
	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

// A lookup in a foreign-key join must not find a row that has expired by its timestamp, although
// the tombstone may be in transit. The left row is in the same task, so the lookup can check it
// directly. The right row is in another task, which sends it in a message called a response. Each
// response therefore has the row's timestamp in a header, and the store j.rightTimes keeps that by
// the key of the result.

// rowTimeHeader is a header of such a response. Its value is the right row's timestamp, in eight bytes.
var rowTimeHeader = []byte("__fkt")

// offerExpiryTracking lets Build prepare the result for lookups, if either table has a time to live.
func (j *foreignKeyJoin[K, L, F, R, O]) offerExpiryTracking(result *Table[K, O]) {
	if !j.left.expires() && !j.right.expires() {
		return
	}
	n := result.out.node
	n.derivedFrom = []*node{j.left.out.node, j.right.out.node}
	// Build calls this if an operator looks up the result.
	n.trackExpiry = func() {
		j.isLookedUp = true
		if !j.right.expires() || j.rightTimes != nil {
			return
		}
		// An expired right row is kept until the subscriptions have passed its expiry in event
		// time.
		j.responder.holdsBackExpiry = true
		// An auxiliary store starts empty again after a version of the topology has run without it.
		j.rightTimes = newAuxiliaryStore(result.store.name+"-expiry", n)
		j.left.b.addStore(n, j.rightTimes)
	}
	result.lookupSupplier = withoutExpired(*result, func(t *taskrunner.Task) rowWithoutExpired[K, O] {
		// The view, if the join has one, hides the left table's updates that are later than the
		// lookup.
		leftRow := j.leftView.openLookup(t, j.left.openRowLookup(t))
		rightTimes := j.openRightTimes(t, n)
		results := result.openCache(t)
		mayLackEntries := rightTimes != nil && t.IsIncomplete(j.rightTimes.name)
		return func(key K, stored O, now moldau.Timestamp) (Opt[O], error) {
			left, err := leftRow(key, now)
			if err != nil || !left.ok {
				return None[O](), err
			}
			if rightTimes == nil {
				return Some(stored), nil
			}
			right, rightTime, err := rightTimes.get(key, currentValue)
			if err == nil && !right.ok && mayLackEntries {
				// The result may be older than the store. Its own timestamp is at least that of its
				// right row, which has thus expired at the latest when a row of that age would.
				_, rightTime, err = results.get(key, currentValue)
			}
			if err != nil {
				return None[O](), err
			}
			mayHaveRightRow := right.ok || mayLackEntries
			if mayHaveRightRow && j.right.store.timeToLive.hasExpired(rightTime, now) {
				return j.join(left.value, None[R]()), nil
			}
			return Some(stored), nil
		}
	})
}

// openRightTimes returns the store that has an entry with the timestamp of the right row of each
// result, or nil if no lookup needs it. An entry's value is unused. n is the node of the result.
func (j *foreignKeyJoin[K, L, F, R, O]) openRightTimes(t *taskrunner.Task, n *node) *entryCache[K, bool] {
	if j.rightTimes == nil {
		return nil
	}
	return openEntryCache(t, j.rightTimes, j.left.keys, serde.Bool, n /* owner */)
}

// openRightDeletions returns how far a task has deleted the right rows, or nil if no lookup depends on that.
func (j *foreignKeyJoin[K, L, F, R, O]) openRightDeletions(t *taskrunner.Task) *rowDeletions {
	if j.rightTimes == nil {
		return nil
	}
	return taskRowDeletions(t, j.right.store.timeToLive)
}

// countIfRowMayBeDeleted counts a subscription as a late record in the metrics if the right row at
// its timestamp may have been deleted. row is what it has found instead. The left task cannot count
// this. It learns of an expiry only from the row's tombstone, which went to the subscribers that
// the row had before this one.
func (res *responder[F, R]) countIfRowMayBeDeleted(r *Record[F, subscription], row Opt[R], rowTime moldau.Timestamp) {
	// A plain unsubscribe gets no response, and so does not get here.
	needsRow := r.Value.instruction != unsubscribeAndRespond
	hasFoundRow := row.ok && rowTime <= r.Timestamp
	if needsRow && !hasFoundRow {
		res.deletions.countIfLateRead(r.Timestamp)
	}
}
