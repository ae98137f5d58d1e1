package streams

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"math"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/storequery"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

// A boxedSerde is a serde whose values have the type any. Binding a serde tells it its topic, for
// example to choose a schema subject. The key of a window or session ends in a time suffix:
// windowLayout parses a window's start and sequence number, and sessionLayout a session's end
// and start.

// queryFormat describes the entries of a store that interactive queries can read.
type queryFormat struct {
	keys   boxedSerde // without the window
	values boxedSerde
	// window returns the bounds in a key's time suffix. It is nil for a key-value store.
	window   func(suffix []byte) (start, end moldau.Timestamp)
	sessions bool // the suffix begins with the end instead of the start
}

func keyValueFormat[K, V any](keys serde.Serde[K], values serde.Serde[V]) *queryFormat {
	return &queryFormat{keys: boxSerde(keys), values: boxSerde(values)}
}

// windowFormat returns the format of a store of windows, whose ends follow from their starts.
func windowFormat[K, V any](
	keys serde.Serde[K], values serde.Serde[V], endOf func(start moldau.Timestamp) moldau.Timestamp,
) *queryFormat {
	return &queryFormat{
		keys:   boxSerde(keys),
		values: boxSerde(values),
		window: func(suffix []byte) (start, end moldau.Timestamp) {
			start, _, _ = windowLayout.parse(suffix)
			return start, endOf(start)
		},
	}
}

func sessionFormat[K, V any](keys serde.Serde[K], values serde.Serde[V]) *queryFormat {
	return &queryFormat{
		keys:     boxSerde(keys),
		values:   boxSerde(values),
		sessions: true,
		window: func(suffix []byte) (start, end moldau.Timestamp) {
			start, end, _ = sessionLayout.parse(suffix)
			return start, end
		},
	}
}

// The kinds of queryable stores.
const (
	kindKeyValue  = "key-value"
	kindVersioned = "versioned"
	kindWindow    = "window"
	kindSession   = "session"
)

func (f *queryFormat) describe(spec *storeSpec) storequery.Store {
	d := storequery.Store{
		Name:      spec.name,
		Kind:      kindKeyValue,
		KeyType:   f.keys.valueType(),
		ValueType: f.values.valueType(),
	}
	switch {
	case f.sessions:
		d.Kind = kindSession
	case f.window != nil:
		d.Kind = kindWindow
	case spec.history != nil: // the second store, with the earlier versions
		d.Kind = kindVersioned
	}
	return d
}

// queryableStores returns the stores that queries can read, by name.
func (t *Topology) queryableStores() map[string]*storeSpec {
	stores := make(map[string]*storeSpec)
	for _, nodes := range t.subs {
		for _, n := range nodes {
			for _, s := range n.stores {
				if s.query != nil {
					stores[s.name] = s
				}
			}
		}
	}
	return stores
}

func (t *Topology) queryableStore(name string) (*storeSpec, error) {
	stores := t.queryableStores()
	if stores[name] == nil {
		return nil, fmt.Errorf("%w %q: the topology has the queryable stores %q; "+
			"name the store of a table with Materialized",
			storequery.ErrUnknownStore, name, slices.Sorted(maps.Keys(stores)))
	}
	return stores[name], nil
}

// storeQuery reads a store of an App.
type storeQuery struct {
	queryFormat // with bound serdes
	queryOptions
	app       *App
	spec      *storeSpec
	versions  serde.Serde[Opt[any]] // of the history; nil unless the store is versioned
	sources   []*node               // those by which a key is located; empty if it may be in any partition
	isChecked bool                  // the store has a writeCheck
	global    bool                  // the store belongs to a GlobalTable
}

// bind returns a query for the store spec of app, with the serdes bound to the store's changelog.
func (f *queryFormat) bind(app *App, spec *storeSpec, o queryOptions) *storeQuery {
	q := &storeQuery{queryFormat: *f, queryOptions: o, app: app, spec: spec}
	contextOf := func(s *storeSpec, key bool) serde.Context {
		return serde.Context{
			Topic: taskrunner.ChangelogName(app.config.ApplicationID, s.name),
			Key:   key,
			Usage: serde.Store,
		}
	}
	q.keys = f.keys.bind(contextOf(spec, true /* key */))
	q.values = f.values.bind(contextOf(spec, false /* key */))
	if spec.history != nil {
		q.versions = optSerde{f.values.bind(contextOf(spec.history, false /* key */))}
	}
	for _, n := range app.topology.nodes {
		if sources, isWriter := n.querySources[spec]; isWriter {
			q.global = n.global
			q.sources = sources
			q.isChecked = slices.Contains(n.checkedStores, spec)
		}
	}
	return q
}

// storeRequest selects rows of a store. Absent fields select everything.
type storeRequest struct {
	key      Opt[any]
	keys     keyRange[any]         // key-value stores only
	from, to Opt[moldau.Timestamp] // window and session stores only
	asOf     Opt[moldau.Timestamp] // versioned stores only; needs key
}

// storeRow is a decoded entry.
type storeRow struct {
	key, value any
	start, end moldau.Timestamp // of a window, or the validity of a version
	timestamp  moldau.Timestamp
	position   []byte // its place in the store's order; valid until the iteration continues
}

// partitionOf returns the partition that holds key. It repeats what the producers of the source
// topic do, whose encoding of the key may differ from the store's.
func (q *storeQuery) partitionOf(i *taskrunner.Instance, key any) (int32, error) {
	switch {
	case q.partition.ok:
		return q.partition.value, q.checkPartition(i)
	case q.global:
		return 0, nil
	}
	tasks, err := i.PartitionCount(q.spec.name)
	if err != nil || tasks == 1 {
		return 0, err
	}
	n, err := q.keyPartitionCount(i, tasks)
	if err != nil {
		return 0, err
	}
	if err := q.findMisplacedKey(i); err != nil {
		return 0, fmt.Errorf("look up a key in store %s: %w", q.spec.name, err)
	}
	if n == 1 {
		return 0, nil
	}
	source := q.sources[0]
	partition, err := newKeyLocator[any](source, q.app.config.ApplicationID, i.Shared()).partitionOf(key, n)
	if errors.Is(err, serde.ErrUnknownEncoding) || errors.Is(err, serde.ErrTemporary) {
		err = fmt.Errorf("%w: %w", ErrStoreUnavailable, err) // the producers may not have started yet
	}
	if err != nil {
		topic := taskrunner.TopicName(q.app.config.ApplicationID, source.topic, source.hasInternalTopic)
		return 0, fmt.Errorf("compute the key's partition in topic %s: %w", topic, err)
	}
	return partition, nil
}

// findMisplacedKey returns an error if a task has found a key of the store in another partition than
// the computed one. A lookup could then miss its key.
func (q *storeQuery) findMisplacedKey(i *taskrunner.Instance) error {
	// A misplaced input key also fails the writeCheck, but this error has the cause and the remedy.
	if err, ok := i.Shared().Load(misplacedStore{q.spec.name}); ok {
		return err.(error)
	}
	if !q.isChecked {
		return nil
	}
	return findMisplacedWrite(i, q.spec.name, q.sources[0])
}

// keyPartitionCount returns the number of partitions over which the store's keys are spread. It returns
// an error unless all sources would place a key in the same one.
func (q *storeQuery) keyPartitionCount(i *taskrunner.Instance, tasks int32) (int32, error) {
	refuse := func(cause string) error {
		return fmt.Errorf("%w: the keys of store %s %s, so the query must name the partition",
			storequery.ErrInvalid, q.spec.name, cause)
	}
	if len(q.sources) == 0 {
		return 0, refuse("are not those by which an input topic is partitioned")
	}
	countOf := func(source *node) int32 {
		return cmp.Or(i.SourcePartitionCount(source.asRunnerSource()), tasks) // a pattern may have lost its topics
	}
	first := q.sources[0]
	n := countOf(first)
	for _, other := range q.sources[1:] {
		if countOf(other) != n || !other.partitioner.equal(first.partitioner) {
			return 0, refuse(fmt.Sprintf("come from topics %s and %s, which are not co-partitioned",
				first.topic, other.topic))
		}
	}
	return n, nil
}

// checkPartition validates the InPartition option.
func (q *storeQuery) checkPartition(i *taskrunner.Instance) error {
	n, err := i.PartitionCount(q.spec.name)
	if p := q.partition.value; err == nil && (p < 0 || p >= n) {
		return fmt.Errorf("%w: store %s has %d partitions, so there is no partition %d",
			storequery.ErrInvalid, q.spec.name, n, p)
	}
	return err
}

// partitionsFor returns the partitions that r reads. ok is false, and err is nil, if the request
// does not limit them.
func (q *storeQuery) partitionsFor(i *taskrunner.Instance, r storeRequest) (partitions []int32, ok bool, err error) {
	if !r.key.ok && !q.partition.ok { // neither a key nor InPartition was given
		return nil, false, nil
	}
	partition, err := q.partitionOf(i, r.key.value)
	return []int32{partition}, true, err
}

func (q *storeQuery) locate(ctx context.Context, key any) (KeyLocation, error) {
	i, err := q.app.runningInstance()
	if err != nil {
		return KeyLocation{}, err
	}
	partition, err := q.partitionOf(i, key)
	if err != nil {
		return KeyLocation{}, err
	}
	l, err := i.Locate(ctx, q.spec.name, partition, storequery.LocationMaxAge)
	return KeyLocation{partition, l.Active, l.Standbys}, err
}

// selection validates r and converts it to a selection of entries.
func (q *storeQuery) selection(r storeRequest) (s taskrunner.Selection, err error) {
	var problem string
	hasRange := r.keys.hasBounds()
	switch {
	case (hasRange || r.keys.reverse) && (q.window != nil || r.key.ok):
		problem = "a key range, prefix or reverse scan needs a key-value store, and excludes a key"
	case r.keys.prefix.ok && (r.keys.low.ok || r.keys.high.ok):
		problem = "a prefix excludes a key range"
	case hasRange && !serde.KeepsOrder[any](q.keys):
		problem = fmt.Sprintf("serde %T does not preserve the order of keys; for integers use serde.SortedInt64",
			q.keys.unwrap())
	case (r.from.ok || r.to.ok) && q.window == nil:
		problem = "a time range needs a window or session store"
	case r.asOf.ok && (q.versions == nil || !r.key.ok):
		problem = "a lookup by time needs a key and a versioned store"
	}
	if problem != "" {
		return s, fmt.Errorf("%w of store %s: %s", storequery.ErrInvalid, q.spec.name, problem)
	}
	keys, err := r.keys.encode(q.keys)
	// Start and End limit the keys. First and Last limit the first timestamp of the time suffix.
	s = taskrunner.Selection{
		Start:    keys.low,
		End:      keys.high,
		First:    r.from.value,
		Last:     math.MaxInt64,
		Backward: keys.reverse,
	}
	if r.key.ok && err == nil {
		s.Key, err = q.keys.Append([]byte{}, r.key.value)
	}
	// The suffix of a session begins with its end, which may be after r.to although they overlap.
	if r.to.ok && !q.sessions {
		s.Last = r.to.value
	}
	if err != nil {
		err = fmt.Errorf("%w of store %s: %w", storequery.ErrInvalid, q.spec.name, err)
	}
	return s, err
}

// scan iterates over the rows that r selects in this instance's partitions.
func (q *storeQuery) scan(r storeRequest) iter.Seq2[storeRow, error] {
	return func(yield func(storeRow, error) bool) {
		more := true // false once yield has stopped the iteration
		err := q.mergePartitions(r, func(row storeRow) bool {
			more = yield(row, nil)
			return more
		})
		if err != nil && more {
			yield(storeRow{}, err)
		}
	}
}

// mergePartitions takes a snapshot of each partition, and then yields their rows by position.
func (q *storeQuery) mergePartitions(r storeRequest, yield func(storeRow) bool) (err error) {
	selection, err := q.selection(r)
	if err != nil {
		return err
	}
	i, err := q.app.runningInstance()
	if err != nil {
		return err
	}
	partitions, ok, err := q.partitionsFor(i, r)
	if !ok {
		partitions, err = i.LocalPartitions(q.spec.name)
	}
	if err != nil {
		return err
	}
	var inputs []iter.Seq2[storeRow, error]
	for _, partition := range partitions {
		snapshot, openErr := i.OpenSnapshot(q.spec.name, partition, q.allowStale)
		if openErr != nil {
			return openErr
		}
		defer func() { err = errors.Join(err, snapshot.Close()) }()
		inputs = append(inputs, q.read(snapshot, r, selection))
	}
	for row, err := range mergeRows(inputs, r.keys.reverse) {
		if err != nil {
			return err
		}
		if !yield(row) {
			return nil
		}
	}
	return nil
}

// mergeRows merges sequences that are sorted by position, in descending order if reverse is set.
func mergeRows(inputs []iter.Seq2[storeRow, error], reverse bool) iter.Seq2[storeRow, error] {
	if len(inputs) == 1 {
		return inputs[0]
	}
	return func(yield func(storeRow, error) bool) {
		if len(inputs) == 0 {
			return
		}
		// Merge each half recursively, and then merge the two results.
		next, stop := iter.Pull2(mergeRows(inputs[len(inputs)/2:], reverse))
		defer stop()
		right, rightErr, more := next()
		for left, err := range mergeRows(inputs[:len(inputs)/2], reverse) {
			rightIsNext := func() bool {
				return more && (rightErr != nil || comesBefore(right.position, left.position, reverse))
			}
			for err == nil && rightIsNext() {
				if !yield(right, rightErr) {
					return
				}
				right, rightErr, more = next()
			}
			if !yield(left, err) {
				return
			}
		}
		for more && yield(right, rightErr) {
			right, rightErr, more = next()
		}
	}
}

// read iterates over the rows that r selects in one partition. The caller stops after an error.
func (q *storeQuery) read(
	snapshot *taskrunner.Snapshot, r storeRequest, selection taskrunner.Selection,
) iter.Seq2[storeRow, error] {
	return func(yield func(storeRow, error) bool) {
		for e, err := range snapshot.Scan(q.spec.name, selection) {
			// latestEnd is the end of a row that no later version has replaced.
			row := storeRow{position: e.Position, timestamp: e.Timestamp, start: e.Timestamp, end: latestEnd}
			if err == nil && q.window != nil {
				row.start, row.end = q.window(e.Suffix)
			}
			afterRange := r.to.ok && row.start > r.to.value
			afterAsOf := r.asOf.ok && row.start > r.asOf.value
			if err == nil && (afterRange || afterAsOf) {
				continue
			}
			if err == nil {
				row.key, err = q.keys.Decode(e.Key)
			}
			if err == nil {
				row.value, err = q.values.Decode(e.Value)
			}
			if !yield(row, q.wrapReadError(err)) || r.asOf.ok {
				return
			}
		}
		// The latest version is too new or absent, so look among the earlier ones.
		if r.asOf.ok {
			q.readHistory(snapshot, r, selection.Key, yield)
		}
	}
}

// readHistory yields the earlier version that r asks for, if there is one. The history is ordered
// by the end of each version's validity, so only the first one that ends after that time can match.
func (q *storeQuery) readHistory(
	snapshot *taskrunner.Snapshot, r storeRequest, key []byte, yield func(storeRow, error) bool,
) {
	for e, err := range snapshot.Scan(q.spec.history.name, taskrunner.Selection{
		Key:   key,
		First: min(r.asOf.value, maxEventTime) + 1, // no version is later; the limit avoids an overflow
		Last:  math.MaxInt64,
	}) {
		row := storeRow{key: r.key.value}
		value := None[any]()
		if err == nil {
			row.start, row.end, _ = sessionLayout.parse(e.Suffix)
			value, err = q.versions.Decode(e.Value)
		}
		row.value = value.value
		row.timestamp = row.start
		if err != nil || (value.ok && row.start <= r.asOf.value) {
			yield(row, q.wrapReadError(err))
		}
		return
	}
}

func (q *storeQuery) wrapReadError(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("read store %s: %w", q.spec.name, err)
}
