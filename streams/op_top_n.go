package streams

import (
	"encoding/binary"
	"fmt"
	"math"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

// Score is a number by which TopN ranks rows.
type Score interface {
	~int | ~int32 | ~int64 | ~float32 | ~float64
}

// TopN returns a table with the n rows of each group that have the highest scores, the highest
// first. rank returns a row's group and its score. Return one group for all rows to rank the whole
// table, and a negated score to get the lowest rows. Rows with equal scores are ordered by their
// serialized keys, and NaN is the lowest score.
//
// The result follows updates and deletions of t: when a row leaves the top, the next one moves up.
// The operator therefore keeps every row of t in a second store, whose name ends in "-ranking". A
// group without rows is deleted.
//
// The operator finds a stored row by ranking its previous value again. Reset the application if you
// change rank, or a function that computes t and whose result is not Materialized. Otherwise outdated
// rows stay in the top. The operator logs a warning when it misses a row's previous value.
//
// G needs a default serde. The result needs one from WithValueSerde or Builder.UseJSON. It needs
// WithValueSerde if K or V has an interface and its serde is not JSON, because JSON loses dynamic types.
func TopN[K, V any, G comparable, S Score](
	t Table[K, V], n int, rank func(K, V) (G, S), opts ...TopNOption,
) Table[G, []KeyValue[K, V]] {
	if t.isWindowed() {
		t.b.addError("TopN would keep the rows of a windowed table forever: use TopNWindows")
	}
	rank = isolatePair(rank) // rank receives and returns copies
	grouped := GroupTable(t, func(key K, value V) (G, KeyValue[K, V]) {
		group, _ := rank(key, value)
		return group, KeyValue[K, V]{key, value}
	})
	top := newTopN(grouped, t.keys, *t.values, n, rank, parseOptions(opts))
	if t.expires() { // its rows have a time to live
		top.hideExpiredRows(grouped)
	}
	return top.result
}

// TopNWindows is like TopN within each window of t, which must have time windows that are aggregated
// in this topology. rank receives the key without its window.
//
// The result emits each change at once; add SuppressUntilWindowCloses for one final list per group
// and window. Its state is deleted, without tombstones, when a window has been closed for as long as
// it was open, or after its Retention if that is longer.
func TopNWindows[K, V any, G comparable, S Score](
	t Table[Windowed[K], V], n int, rank func(K, V) (G, S), opts ...TopNWindowsOption,
) Table[Windowed[G], []KeyValue[K, V]] {
	b := t.b
	keys, hasTimeWindows := t.keys.(timeWindowedSerde[K])
	// open is how long the windows stay open. grace is negative if there are none or they never
	// close.
	grace, open := t.out.node.upstreamGrace()
	if !hasTimeWindows || grace == noWindows {
		b.addError("TopNWindows requires time windows that are aggregated in this topology; sessions differ " +
			"from key to key, so they cannot be ranked")
	}
	rank = isolatePair(rank)
	grouped := GroupTable(t, func(key Windowed[K], value V) (Windowed[G], KeyValue[K, V]) {
		group, _ := rank(key.Key, value)
		return Windowed[G]{Key: group, Start: key.Start, End: key.End}, KeyValue[K, V]{key.Key, value}
	})
	grouped.keys = TimeWindowedSerde(requireSerde[G](b, nil /* use the default */, "groups"), keys.windows)
	o := parseOptions(opts)
	o.emitEach = true // a cache would emit the windows out of order, and tombstones when they expire
	top := newTopN(grouped, keys.keys, *t.values, n, rank, o)
	result := top.result.out.node
	// The result has the windows of t, which a downstream SuppressUntilWindowCloses must know.
	result.windowGrace = &grace
	result.openFor = open
	result.windowsFrom = t.out.node
	// Windows that close are deleted later, which needs an index of the rows by timestamp.
	if grace >= 0 {
		top.retention = max(2*open, milliseconds(o.retention))
		result.deletesExpiredRows = true
		top.result.store.indexesTimestamps = true
		top.ranking.indexesTimestamps = true
		top.hideExpiredWindows()
	}
	return top.result
}

// hideExpiredWindows makes lookups ignore the windows whose retention has ended by their timestamp.
func (t *topN[G, K, V]) hideExpiredWindows() {
	// Each lookup first sets the task's read time to its own timestamp.
	t.result.lookupSupplier = &readerSupplier[G, []KeyValue[K, V]]{
		prepare: func(rowValue) {}, // a new reader needs nothing from Build
		open: func(task *taskrunner.Task) tableReader[G, []KeyValue[K, V]] {
			readTime := taskReadTime(task)
			hasExpired := func(window G) bool { return windowStart(window)+t.retention <= *readTime }
			// The metrics count a read as late if a window that was alive at its read time may be
			// deleted already. A get can tell whether the deletions have reached its own window. A
			// scan may miss any.
			deletions := taskRowDeletions(task, t.windowLifetime())
			reader := newRetentionReader(t.result.openCache(task), hasExpired)
			reader.countLateGet = func(window G) {
				lastAlive := windowStart(window) + t.retention - 1
				if !hasExpired(window) && deletions.mayAffect(lastAlive) {
					deletions.countIfLateRead(*readTime)
				}
			}
			reader.countLateScan = func(_, _ moldau.Timestamp) { deletions.countIfLateRead(*readTime) }
			return reader
		},
	}
}

// windowLifetime returns the time to live of the rows of a TopNWindows.
func (t *topN[G, K, V]) windowLifetime() timeToLive {
	return timeToLive{length: t.retention, store: t.result.store}
}

// topN is a TopN or TopNWindows operator. G is the key type of its result.
type topN[G, K, V any] struct {
	n           int
	result      Table[G, []KeyValue[K, V]]
	ranking     *storeSpec // has every row, under a key that sorts by group and score
	rows        rowSerde[K, V]
	appendScore func([]byte, KeyValue[K, V]) []byte // appends a row's score so that the highest sorts first
	retention   moldau.Timestamp                    // of a window, from its start; 0 if nothing expires
}

func newTopN[G, K, V, L any, S Score](
	grouped GroupedTable[G, KeyValue[K, V]],
	keys serde.Serde[K],
	values serde.Serde[V],
	n int,
	rank func(K, V) (L, S),
	o *options,
) *topN[G, K, V] {
	b := grouped.b
	if n < 1 {
		b.addError("the top %d rows: the number must be at least 1", n)
	}
	top := &topN[G, K, V]{n: n}
	top.rows = rowSerde[K, V]{requireSerde(b, keys, "keys"), requireSerde(b, values, "values")}
	top.appendScore = func(dst []byte, row KeyValue[K, V]) []byte {
		_, score := rank(row.Key, row.Value)
		return binary.BigEndian.AppendUint64(dst, ^sortableScore(score))
	}
	name := o.store
	if name == "" {
		name = b.generateName("KTABLE-TOPN-STATE-STORE-")
	}
	changes, groups := grouped.WithValueSerde(top.rows).repartition(name)
	node := b.addNode(processorNode, "KTABLE-TOPN-", o)
	spec := &storeSpec{name: name, changelog: !o.loggingDisabled, timestamped: true}
	top.result = newTable[G, []KeyValue[K, V]](b, node, groups, nil /* values */, spec)
	top.rejectLossyDefaultSerde(name)
	top.result.materialize()
	node.learnsExpiryFromTombstones = true // if the ranked table has a time to live
	node.regroupsRows = true
	top.ranking = &storeSpec{name: name + "-ranking", changelog: !o.loggingDisabled, timestamped: true}
	b.addStore(node, setStoreFormat(top.ranking, rankingLayoutName, serde.String, top.rows))
	changes.addChild(node, func(task *taskrunner.Task) func(*Record[G, Change[KeyValue[K, V]]]) {
		return failOnError(task, node, top.open(task, o).process)
	})
	return top
}

// rejectLossyDefaultSerde makes Build fail if the stored top would lose dynamic types that the serdes of
// its rows keep, unless the user has chosen its serde.
func (t *topN[G, K, V]) rejectLossyDefaultSerde(store string) {
	defaultsToJSON := *t.result.values != nil
	needsTypes := keepsDynamicTypes(t.rows.keys) || keepsDynamicTypes(t.rows.values)
	if !defaultsToJSON || !needsTypes {
		return
	}
	*t.result.values = nil
	b := t.result.b
	b.deferUntilBuild(func() {
		if *t.result.values == nil {
			b.addError("JSON would lose the dynamic types of the rows in store %s: rank a table whose keys and "+
				"values have no interfaces, or call WithValueSerde on the top", store)
		}
	})
}

// hideExpiredRows makes lookups read the top from the ranking, whose entries have the timestamps of the
// ranked rows.
func (t *topN[G, K, V]) hideExpiredRows(ranked GroupedTable[G, KeyValue[K, V]]) {
	n := t.result.out.node
	n.derivedFrom = []*node{ranked.table} // tells Build whose rows expire, across the repartition topic
	// Build calls this if an operator looks up the result. isLookedUp delays the tombstones of
	// expired rows by the Grace of their TimeToLive, so that out-of-order lookups still find the
	// rows. Unlike an aggregation, a TopN needs no further store, because the ranking has each
	// row's timestamp.
	n.trackExpiry = func() { *ranked.isLookedUp = true }
	t.ranking.timeToLive = ranked.ttl
	openCurrentTop := func(task *taskrunner.Task) rowWithoutExpired[G, []KeyValue[K, V]] {
		heads := t.openHeads(task)
		groups := bindForInProcessUse(t.result.keys)
		return func(group G, _ []KeyValue[K, V], now moldau.Timestamp) (Opt[[]KeyValue[K, V]], error) {
			prefix, err := groupPrefix(groups, group)
			if err != nil {
				return None[[]KeyValue[K, V]](), err
			}
			top, _, err := heads.lookUpTop(prefix, now)
			return Opt[[]KeyValue[K, V]]{top, len(top) > 0}, err
		}
	}
	t.result.lookupSupplier = withoutExpired(t.result, openCurrentTop)
}

func (t *topN[G, K, V]) openRanking(task *taskrunner.Task) *entryCache[string, KeyValue[K, V]] {
	return openEntryCache(task, t.ranking, serde.String, t.rows, t.result.out.node /* owner */)
}

type rankingHeadsKey struct{ ranking *storeSpec }

// openHeads returns the heads that the operator shares with the lookups in its result.
func (t *topN[G, K, V]) openHeads(task *taskrunner.Task) *rankingHeads[KeyValue[K, V]] {
	return taskrunner.Once(task, rankingHeadsKey{t.ranking}, func() *rankingHeads[KeyValue[K, V]] {
		return newRankingHeads(t.openRanking(task), t.n)
	})
}

// groupPrefix returns what the keys of a group's rows in the ranking start with: the group's length
// and bytes.
func groupPrefix[G any](groups serde.Serde[G], group G) ([]byte, error) {
	encoded, err := groups.Append(nil, group)
	return append(binary.AppendUvarint(nil, uint64(len(encoded))), encoded...), err
}

// sortableScore returns an unsigned number that has the order of score. Non-negative scores get the
// top bit. The bits of a negative float are inverted, because they grow with its magnitude.
func sortableScore[S Score](score S) uint64 {
	const signBit = 1 << 63
	isInteger := S(1)/2 == 0
	f := float64(score)
	switch {
	case isInteger:
		return uint64(int64(score)) ^ signBit
	case math.IsNaN(f):
		return 0
	case f < 0:
		return ^math.Float64bits(f)
	}
	return math.Float64bits(f) | signBit // also for negative zero
}

// ranker runs a topN in one task.
//
// A rank key is the group with its length, the inverted score, and the row's key. The top of a group
// is therefore the start of a prefix scan.
type ranker[G, K, V any] struct {
	*topN[G, K, V]
	top     *tableWriter[G, []KeyValue[K, V]]   // the result
	all     *entryCache[string, KeyValue[K, V]] // the ranking
	heads   *rankingHeads[KeyValue[K, V]]       // the first keys of its groups
	groups  serde.Serde[G]
	keys    serde.Serde[K]
	dropped *taskrunner.DropCounters

	// These are nil unless there is a retention.
	clock     *taskrunner.Clock // the event time that the input has reached
	topExpiry *rowExpiry[G, []KeyValue[K, V]]
	allExpiry *rowExpiry[string, KeyValue[K, V]]
}

func (t *topN[G, K, V]) open(task *taskrunner.Task, o *options) *ranker[G, K, V] {
	n := t.result.out.node
	// Groups and keys are only parts of a rank key. Bound for in-process use, a schema registry
	// serde encodes them without a schema ID, which could change.
	r := &ranker[G, K, V]{
		topN:    t,
		top:     t.result.openWriter(task, o),
		all:     t.openRanking(task),
		heads:   t.openHeads(task),
		groups:  bindForInProcessUse(t.result.keys),
		keys:    bindForInProcessUse(t.rows.keys),
		dropped: task.DropCounters(n.name),
	}
	if t.retention > 0 {
		ttl := t.windowLifetime()
		r.clock = task.Clock(n.name, t.result.store.name, 0 /* lag */)
		// Both expiries share the clock's backlog, so one may overwrite that of the other. That is
		// harmless, because their removals emit nothing.
		r.topExpiry = openRowExpiry(task, n, r.top.cache, ttl, r.clock, r.top.cache.remove)
		r.allExpiry = openRowExpiry(task, n, r.all, ttl, r.clock, r.removeRow)
		r.clock.OnAdvance(r.removeExpired)
	}
	return r
}

func (r *ranker[G, K, V]) removeExpired() error {
	if err := r.topExpiry.removeDue(); err != nil {
		return err
	}
	return r.allExpiry.removeDue()
}

func (r *ranker[G, K, V]) removeRow(entry *cacheEntry[string, KeyValue[K, V]]) {
	r.all.remove(entry)
	r.heads.recordWrite(headKey{raw: entry.rawKey}, false /* isPresent */)
}

func (r *ranker[G, K, V]) process(in *Record[G, Change[KeyValue[K, V]]]) error {
	headers, internal := cutInternalHeaders(in.Headers)
	// Lookups for times before a deleted row's expiry miss that row. The metrics count them as
	// late.
	recordDeletedExpiry(r.top.task, r.result.store, internal.deletedRowExpiry)
	if r.retention > 0 {
		now := r.clock.Observe(in.Timestamp)
		if err := r.removeExpired(); err != nil {
			return err
		}
		if windowStart(in.Key)+r.retention <= now { // other rows of the window may have been removed
			r.dropped.Late()
			return nil
		}
	}
	prefix, err := groupPrefix(r.groups, in.Key)
	if err != nil {
		return err
	}
	oldKey, err := r.rankKey(prefix, in.Value.Old)
	if err != nil {
		return err
	}
	newKey, err := r.rankKey(prefix, in.Value.New)
	if err != nil {
		return err
	}
	entry := r.top.beginUpdate(in.Key)
	if entry == nil { // the task has failed
		return nil
	}
	ts := groupChangeTime(r.top, entry, in.Timestamp, internal.deletedRowExpiry.ok)
	if err := r.keepReplacedTops(ts, entry, prefix); err != nil {
		return err
	}
	if err := r.write(oldKey, None[KeyValue[K, V]](), in.Timestamp); err != nil {
		return err
	}
	if err := r.write(newKey, in.Value.New, in.Timestamp); err != nil {
		return err
	}
	return r.updateTop(entry, ts, headers, prefix, oldKey, newKey)
}

// keepReplacedTops keeps the tops of a group for delayed lookups, before a change at ts.
func (r *ranker[G, K, V]) keepReplacedTops(
	ts moldau.Timestamp, group *cacheEntry[G, []KeyValue[K, V]], prefix []byte,
) error {
	if !r.top.cache.replaced.hasExpiringMembers() || !group.present {
		return nil
	}
	remainder := func(rest timeRange) (Opt[any], moldau.Timestamp, error) {
		top, firstExpiry, err := r.heads.lookUpTop(prefix, rest.from)
		return Opt[any]{top, len(top) > 0}, min(firstExpiry, rest.end), err
	}
	return r.top.cache.replaced.keepRemainders(group.rawKey, timeRange{group.time, ts}, int(group.size), remainder)
}

// rankKey returns the key of a row in the ranking, or "" for None.
func (r *ranker[G, K, V]) rankKey(prefix []byte, row Opt[KeyValue[K, V]]) (string, error) {
	if !row.ok {
		return "", nil
	}
	key, err := r.keys.Append(r.appendScore(prefix, row.value), row.value.Key)
	return string(key), err
}

// write sets or deletes an entry of the ranking.
func (r *ranker[G, K, V]) write(rankKey string, row Opt[KeyValue[K, V]], ts moldau.Timestamp) error {
	if rankKey == "" {
		return nil
	}
	entry, err := r.all.find(rankKey)
	if err != nil {
		return err
	}
	if !row.ok && !entry.present {
		r.warnOfMissingRow(rankKey)
	}
	if r.allExpiry != nil && row.ok {
		r.allExpiry.beforeWrite(entry, ts) // schedules the entry's removal
	}
	r.all.markDirty(entry)
	entry.value, entry.present = row.Get()
	entry.time = ts
	r.heads.recordWrite(headKey{raw: rankKey, time: ts}, row.ok)
	return nil
}

// warnOfMissingRow reports that the ranking lacks the old value of a change. The row may be stored
// with another score, or in a group of another task. Removing it would not repair the ranking, whose
// other rows have outdated scores too.
func (r *ranker[G, K, V]) warnOfMissingRow(rankKey string) {
	r.all.store.Warn("store "+r.ranking.name+" lacks the previous value of a row, so its top may stay wrong; "+
		"reset the application if rank or a function before it has changed, or if the operator was added later",
		fmt.Errorf("no entry has the key %.100q", rankKey))
}

// updateTop reads the top of a group again, unless both rank keys of the change are below it.
func (r *ranker[G, K, V]) updateTop(
	entry *cacheEntry[G, []KeyValue[K, V]], ts moldau.Timestamp, headers []Header, prefix []byte, oldKey, newKey string,
) error {
	// A lookup sees a row below the top when another one has expired, so it needs the time of that row's change.
	showsLowerRows := r.top.cache.order != nil && r.top.node.hasExpiringInput()
	if len(entry.value) == r.n && !showsLowerRows {
		last, err := r.rankKey(prefix, Some(entry.value[r.n-1]))
		if err != nil {
			return err
		}
		isBelowTop := func(key string) bool { return key == "" || key > last }
		if isBelowTop(oldKey) && isBelowTop(newKey) {
			r.top.cache.recordDecision(entry, ts)
			return nil
		}
	}
	// Read expired rows too, because the stored top keeps a row until its tombstone arrives.
	top, err := r.heads.readTop(prefix)
	if err != nil {
		return err
	}
	if len(top) == 0 {
		r.top.cache.recordDecision(entry, ts)
	}
	if len(top) == 0 && !entry.present {
		return nil
	}
	if r.topExpiry != nil && len(top) > 0 {
		r.topExpiry.beforeWrite(entry, ts)
	}
	r.top.set(entry, Opt[[]KeyValue[K, V]]{top, len(top) > 0}, ts, headers)
	return nil
}
