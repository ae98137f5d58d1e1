package streams

import (
	"errors"
	"maps"
	"slices"
	"strings"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

// replacedRows keeps the earlier rows of a table for delayed lookups, in one task. A timer, a final
// window and a left join all wait for the watermark, while the table applies later updates. Their
// lookups find the row as of their own timestamp here. See docs/adr/0099.
//
// Each row is a span from its timestamp to that of the update that has replaced it, exclusive. It
// expires when the watermark of the delayed lookups has passed that end. If a row was not kept, the
// lookup reads the current one, and lookupOrder counts it as late.
//
// Some rows also change without an update, when a member of a group expires or a suppressed change
// becomes due. Their spans have what lookups see, and not what was stored. See docs/adr/0104.
type replacedRows struct {
	spec  *replacedRowsSpec
	task  *taskrunner.Task
	spans *spanCache[string, any] // by the serialized keys of the table
	clock *taskrunner.Clock       // the watermark of the delayed lookups

	// gapEnd is the highest timestamp of an update that the spans do not reflect. From then on, a key
	// without a span had no earlier row. It is committed.
	gapEnd *moldau.Timestamp

	size         int // estimated bytes
	segmentSizes map[taskrunner.Segment]int
	firstSegment taskrunner.Segment

	// deletedKeys is sorted, and has at least the keys with a span that the table no longer has.
	// It is empty unless a reader can scan the table.
	deletedKeys []deletedKey
}

type deletedKey struct {
	rawKey string
	time   moldau.Timestamp
}

const (
	replacedRowsCacheShares = 4       // the limit of the size, in multiples of a store's cache
	replacedRowsMinLimit    = 1 << 20 // in bytes
)

// openReplacedRows returns nil if the table of cache, whose store is table, has no delayed lookups.
func openReplacedRows[K, V any](
	task *taskrunner.Task, table *storeSpec, cache *entryCache[K, V], values serde.Serde[V],
) *replacedRows {
	spec := table.replacedRows
	if spec == nil {
		return nil
	}
	store := task.Store(spec.name)
	r := &replacedRows{
		spec:         spec,
		task:         task,
		clock:        task.Clock(spec.name, spec.name, 0 /* lag */),
		gapEnd:       task.CommittedTime(spec.name),
		segmentSizes: make(map[taskrunner.Segment]int),
	}
	r.spans = &spanCache[string, any]{
		task:      task,
		store:     store,
		keys:      serde.String,
		values:    boxSerde(bindForStoreValues(store, values)),
		layout:    sessionLayout,
		closeTime: r.clock,
	}
	r.spans.register(task, spec.table)
	err := errors.Join(r.loadSizesAndKeys(), r.findInitialGap(cache.store))
	if err != nil {
		task.Fail("store "+spec.name, err)
	}
	return r
}

func (r *replacedRows) loadSizesAndKeys() error {
	lastEnds := make(map[string]moldau.Timestamp)
	err := r.spans.store.Each(nil /* low */, nil /* high */, func(key, value []byte, _ moldau.Timestamp) (bool, error) {
		rawKey := key[:len(key)-sessionLayout.suffixSize]
		_, end, _ := sessionLayout.parse(key[len(rawKey):])
		r.addSize(end, indexOverhead+len(key)+len(value))
		if r.spec.isScanned {
			lastEnds[string(rawKey)] = max(lastEnds[string(rawKey)], end)
		}
		return true, nil
	})
	for _, rawKey := range slices.Sorted(maps.Keys(lastEnds)) {
		r.deletedKeys = append(r.deletedKeys, deletedKey{rawKey: rawKey, time: lastEnds[rawKey]})
	}
	return err
}

// findInitialGap accounts for the updates of the table while the application did not have this store,
// and for those whose rows the store has lost.
func (r *replacedRows) findInitialGap(table *taskrunner.Store) error {
	if !r.lacksEarlierRows() {
		return nil
	}
	r.extendGap(r.task.CommittedStreamTime()) // the table does not show its deletions
	r.extendGap(r.clock.High())               // unlike the stream time, this outlasts a seek
	return table.Each(nil /* low */, nil /* high */, func(_, _ []byte, ts moldau.Timestamp) (bool, error) {
		r.extendGap(ts)
		return true, nil
	})
}

// lacksEarlierRows reports whether the store is new or has just lost rows.
func (r *replacedRows) lacksEarlierRows() bool {
	return r.clock.IsNew() || r.task.IsNewlyIncomplete(r.spec.name)
}

func (r *replacedRows) extendGap(end moldau.Timestamp) { *r.gapEnd = max(*r.gapEnd, end) }

// admit must be called for each update of the table. It reports whether to add the row that the
// update replaces, if there is one.
func (r *replacedRows) admit(ts moldau.Timestamp) bool {
	watermark := r.clock.Observe(ts)
	if ts <= watermark {
		return false
	}
	r.forgetExpired()
	mayBeLookedUp := r.spec.runsAhead || r.task.MayHaveHeldRecordBefore(r.clock, ts)
	isNeeded := mayBeLookedUp && r.task.KeepsTimestampOrder()
	if isNeeded && ts <= maxEventTime && r.hasRoom() {
		return true
	}
	r.extendGap(ts)
	return false
}

// hasRoom logs a warning if the store has reached its limit.
func (r *replacedRows) hasRoom() bool {
	limit := max(replacedRowsMinLimit, replacedRowsCacheShares*r.spans.store.CacheBytes())
	if r.spec.isUnlimited || r.size < limit {
		return true
	}
	r.spans.store.Warn("a table has too many updates to keep its earlier rows, so delayed lookups may be late",
		errTooManyReplacedRows)
	return false
}

var errTooManyReplacedRows = errors.New("if late_records_total grows, raise Config.CacheBytes, make the table " +
	"Versioned (and use GetAsOf in a processor), or call Builder.SortInputs")

// add keeps a row that was valid in the given range, which must follow all spans of its key.
func (r *replacedRows) add(rawKey string, valid timeRange, value any, size int) error {
	ks, err := r.spans.spansFor(rawKey, valid.end, valid.end)
	if err != nil {
		return err
	}
	sp := &span[string, any]{start: max(0, valid.from), end: valid.end, time: valid.end, value: value}
	r.spans.insert(ks, sp)
	r.spans.markDirty(sp)
	r.addSize(valid.end, size)
	return nil
}

func (r *replacedRows) addSize(end moldau.Timestamp, size int) {
	r.segmentSizes[r.spans.store.Segment(end)] += size
	r.size += size
}

// forgetExpired removes what has expired from the size and from deletedKeys.
func (r *replacedRows) forgetExpired() {
	first := r.spans.store.Segment(r.clock.Now())
	if first == r.firstSegment {
		return
	}
	r.firstSegment = first
	for segment, size := range r.segmentSizes {
		if segment < first {
			r.size -= size
			delete(r.segmentSizes, segment)
		}
	}
	r.deletedKeys = slices.DeleteFunc(r.deletedKeys, func(k deletedKey) bool { return k.time < r.clock.Now() })
}

func (r *replacedRows) recordDeletion(rawKey string, ts moldau.Timestamp) {
	if !r.spec.isScanned {
		return
	}
	i, found := r.searchDeleted(rawKey)
	if !found {
		r.deletedKeys = slices.Insert(r.deletedKeys, i, deletedKey{rawKey: rawKey})
	}
	r.deletedKeys[i].time = max(r.deletedKeys[i].time, ts)
}

func (r *replacedRows) searchDeleted(rawKey string) (i int, found bool) {
	compare := func(k deletedKey, rawKey string) int { return strings.Compare(k.rawKey, rawKey) }
	return slices.BinarySearchFunc(r.deletedKeys, rawKey, compare)
}

// deletedAfter returns the keys in a range that may have been deleted after ts.
func (r *replacedRows) deletedAfter(ts moldau.Timestamp, keys rawRange) (rawKeys []string) {
	from, _ := r.searchDeleted(string(keys.low))
	end := len(r.deletedKeys)
	if keys.high != nil {
		end, _ = r.searchDeleted(string(keys.high))
	}
	for _, k := range r.deletedKeys[from:end] {
		if k.time > ts {
			rawKeys = append(rawKeys, k.rawKey)
		}
	}
	return rawKeys
}

// discardAfter removes the rows of a key that do not reflect an update at ts which is out of order.
func (r *replacedRows) discardAfter(rawKey string, ts moldau.Timestamp) error {
	ks, err := r.spans.lookupRaw(rawKey, rawKey, ts+1, latestEnd)
	if ks == nil || err != nil {
		return err
	}
	first := ks.searchEnd(ts + 1)
	for _, sp := range ks.list[first:] {
		r.extendGap(sp.end)
		r.spans.markDirty(sp)
		sp.removed = true
		r.spans.releaseSize(sp)
	}
	ks.remove(first, len(ks.list))
	return nil
}

// find returns the row that a key had at ts, or nil.
func (r *replacedRows) find(rawKey string, ts moldau.Timestamp) (*span[string, any], error) {
	sp, err := r.firstEndingAfter(rawKey, ts)
	if sp == nil || sp.start > ts {
		return nil, err
	}
	return sp, nil
}

// firstEndingAfter returns the first row of a key that was replaced after ts, or nil.
func (r *replacedRows) firstEndingAfter(rawKey string, ts moldau.Timestamp) (*span[string, any], error) {
	ks, err := r.spans.lookupRaw(rawKey, rawKey, ts, ts)
	if ks == nil || err != nil {
		return nil, err
	}
	if err := r.spans.loadFirstEndingAfter(ks, ts); err != nil {
		return nil, err
	}
	i := ks.searchEnd(ts + 1)
	if i == len(ks.list) {
		return nil, nil
	}
	return ks.list[i], nil
}

// serves reports whether a lookup is delayed. r may be nil.
func (r *replacedRows) serves(lookup activeLookup) bool {
	if r == nil || !slices.Contains(r.spec.readers, lookup.reader) {
		return false
	}
	isInTimer := r.task.In == nil
	return (lookup.reader.hasDelayedInput || isInTimer) && r.task.IsLookupOrderDefined()
}

// covers reports whether a lookup is delayed, and r has all rows that were replaced after its time.
func (r *replacedRows) covers(lookup activeLookup) bool {
	return r.serves(lookup) && lookup.time >= max(*r.gapEnd, r.clock.Now())
}

// keepReplacedRow must be called before an update at ts changes entry. value is that of entry, as it
// was before any function has modified it in place.
func (c *entryCache[K, V]) keepReplacedRow(entry *cacheEntry[K, V], value V, deletes bool, ts moldau.Timestamp) error {
	r := c.replaced
	if r == nil {
		return nil
	}
	isAdmitted := r.admit(ts)
	if !isAdmitted || !entry.present {
		return nil
	}
	if deletes {
		r.recordDeletion(entry.rawKey, ts)
	}
	if r.hasExpiringMembers() || entry.time >= ts {
		return nil
	}
	return r.add(entry.rawKey, timeRange{entry.time, ts}, value, int(entry.size))
}

// hasExpiringMembers reports whether the table's rows are groups of expiring rows. Its operator then keeps
// them with keepRemainders. r may be nil.
func (r *replacedRows) hasExpiringMembers() bool { return r != nil && r.spec.table.hasExpiringInput() }

// remainderAt returns a copy of what lookups find for a group at the start of a range. end is the time
// at which an expiry changes that, or the end of the range.
type remainderAt = func(timeRange) (row Opt[any], end moldau.Timestamp, err error)

// keepRemainders keeps the rows that lookups find between two changes of a group whose members expire.
// It must be called before the second one modifies anything.
func (r *replacedRows) keepRemainders(rawKey string, rest timeRange, size int, remainder remainderAt) error {
	rest.from = max(rest.from, r.clock.Now())
	for rest.from < rest.end && r.admit(rest.end) {
		row, end, err := remainder(rest)
		if err != nil || !row.ok {
			return err
		}
		if err := r.addUnlessKept(rawKey, timeRange{rest.from, end}, row.value, size); err != nil {
			return err
		}
		rest.from = end
	}
	return nil
}

// addUnlessKept is like add, but the key may have spans that end after the start of the range. If one
// ends with the range, it stays. Otherwise the update is out of order, or an earlier one has failed.
func (r *replacedRows) addUnlessKept(rawKey string, valid timeRange, value any, size int) error {
	kept, err := r.firstEndingAfter(rawKey, valid.from)
	if err != nil {
		return err
	}
	if kept == nil {
		return r.add(rawKey, valid, value, size)
	}
	if kept.end != valid.end {
		r.extendGap(max(kept.end, valid.end))
	}
	return nil
}

// discardOutdatedRows must be called for the timestamp of each record that affects entry.
func (c *entryCache[K, V]) discardOutdatedRows(entry *cacheEntry[K, V], ts moldau.Timestamp) {
	r := c.replaced
	if r == nil {
		return
	}
	lastChange := r.clock.High() // the table may have forgotten a deletion
	if entry.present {
		lastChange = entry.time
	}
	if ts >= lastChange {
		return
	}
	if entry.present {
		r.extendGap(entry.time)
	}
	if err := r.discardAfter(entry.rawKey, ts); err != nil {
		r.task.Fail("store "+r.spec.name, err)
	}
}

// replacedRow returns the row that a key had at ts, and its timestamp, if that row has been kept.
func (c *entryCache[K, V]) replacedRow(rawKey string, ts moldau.Timestamp) (Opt[V], moldau.Timestamp, error) {
	sp, err := c.replaced.find(rawKey, ts)
	if sp == nil {
		return None[V](), 0, err
	}
	return Some(unbox[V](sp.value)), sp.start, nil
}
