package streams

import (
	"context"
	"fmt"
	"iter"
	"reflect"
	"time"

	"github.com/moldau/moldau/streams/internal/storequery"
	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// The typed queries in this file wrap a storeQuery, which works on keys and values of type any. Its
// scan yields the rows that a storeRequest selects, and unbox converts a key or value back to its
// type. The start and end of a row are the bounds of its window, or of a version's validity.

// Errors of interactive queries. Test for them with errors.Is.
var (
	// ErrNotOwner means that another instance has the partition. Locate finds that instance.
	ErrNotOwner = taskrunner.ErrNotOwner
	// ErrStoreUnavailable means that the instance cannot serve the partition now, for example
	// because it is starting or restoring the store. Retry the query.
	ErrStoreUnavailable = taskrunner.ErrStoreUnavailable
)

// QueryOption configures QueryKeyValue and QueryWindows.
type QueryOption struct{ set func(*queryOptions) }

type queryOptions struct {
	allowStale bool
	partition  Opt[int32]
}

// AllowStale also reads the stores of standby tasks, and those of an instance that is catching up
// or has lost contact with the group (KIP-535). The results are committed, but may be out of date.
func AllowStale() QueryOption { return QueryOption{func(o *queryOptions) { o.allowStale = true }} }

// InPartition reads only one partition of the store. A lookup by key needs it, and fails without it,
// if the key does not determine the partition. That is so if a processor stores keys of other
// partitions, or if the inputs of a table are not co-partitioned.
func InPartition(partition int32) QueryOption {
	return QueryOption{func(o *queryOptions) { o.partition = Some(partition) }}
}

// KeyLocation says where a key is stored, like KeyQueryMetadata. Instances are identified by their
// Config.QueryEndpoint; those without one are omitted.
type KeyLocation struct {
	Partition int32
	Active    string // empty while the task moves between instances
	Standbys  []string
}

// KeyValueQuery reads the committed state of a key-value store from outside the topology (KIP-67).
// It is safe for concurrent use, and remains valid across rebalances and calls of Run.
//
// A query reads a snapshot of each partition and does not delay processing. Its methods return
// ErrNotOwner or ErrStoreUnavailable rather than an incomplete result.
type KeyValueQuery[K, V any] struct{ q *storeQuery }

// QueryKeyValue returns a query for the store of a Table or GlobalTable, a KeyValueStore or a
// VersionedStore. Name the store of a table with Materialized. QueryKeyValue returns an error if
// the topology has no such store with keys of type K and values of type V.
func QueryKeyValue[K, V any](app *App, store string, opts ...QueryOption) (KeyValueQuery[K, V], error) {
	q, err := findStoreQuery[K, V](app, store, false /* windowed */, opts)
	return KeyValueQuery[K, V]{q}, err
}

// Get returns the value of key. ok is false if the key is absent.
func (q KeyValueQuery[K, V]) Get(key K) (value V, ok bool, err error) {
	for row, err := range q.q.scan(storeRequest{key: Some[any](key)}) {
		return unbox[V](row.value), err == nil, err
	}
	return value, false, nil
}

// GetAsOf returns the version of key that was valid at the given time (KIP-960). The store must be
// versioned. For a time that is older than the history retention, it may find only the latest
// version.
func (q KeyValueQuery[K, V]) GetAsOf(key K, at time.Time) (v Version[V], ok bool, err error) {
	for row, err := range q.q.scan(storeRequest{key: Some[any](key), asOf: Some(timestamp(at))}) {
		// export converts to the public Version. The value was just decoded, so it needs no copy.
		found := version[V]{value: Opt[V]{unbox[V](row.value), err == nil}, start: row.start, end: row.end}
		return found.export(func(v V) V { return v }), err == nil, err
	}
	return v, false, nil
}

// All iterates over the entries in the partitions that are assigned to this instance, in serialized
// key order. Iteration stops after the first error. Run waits for iterations before it returns.
// Package queryhttp reads the partitions of all instances.
func (q KeyValueQuery[K, V]) All(opts ...ScanOption) iter.Seq2[KeyValue[K, V], error] {
	return keyValues[V](q.q.scan(storeRequest{keys: allKeys[any](opts)}), plainKey[K])
}

// Range is like All for the keys in [low, high). The key serde must preserve order, as
// serde.SortedInt64 does and serde.Int64 does not; otherwise Range yields an error (ST-D5).
func (q KeyValueQuery[K, V]) Range(low, high K, opts ...ScanOption) iter.Seq2[KeyValue[K, V], error] {
	return keyValues[V](q.q.scan(storeRequest{keys: keysBetween[any](low, high, opts)}), plainKey[K])
}

// Prefix is like Range for the keys whose encoding starts with that of prefix (KIP-614).
func (q KeyValueQuery[K, V]) Prefix(prefix K, opts ...ScanOption) iter.Seq2[KeyValue[K, V], error] {
	return keyValues[V](q.q.scan(storeRequest{keys: keysWithPrefix[any](prefix, opts)}), plainKey[K])
}

// Locate returns the instances that hold key. The result may be one second old, or older during a
// rebalance.
func (q KeyValueQuery[K, V]) Locate(ctx context.Context, key K) (KeyLocation, error) {
	return q.q.locate(ctx, key)
}

// WindowQuery is like KeyValueQuery for a store of windows or sessions. A closed window is deleted
// at once by default; see Retention. An expired window may remain visible for a while.
type WindowQuery[K, V any] struct{ q *storeQuery }

// QueryWindows returns a query for the store of a windowed or session aggregation, a WindowStore or
// a SessionStore. K is the key type without Windowed. QueryWindows returns an error if the topology
// has no such store with keys of type K and values of type V.
func QueryWindows[K, V any](app *App, store string, opts ...QueryOption) (WindowQuery[K, V], error) {
	q, err := findStoreQuery[K, V](app, store, true /* windowed */, opts)
	return WindowQuery[K, V]{q}, err
}

// Fetch iterates over the windows of key that start in [from, to], or its sessions that overlap
// that range, ordered by end. Iteration stops after the first error.
func (q WindowQuery[K, V]) Fetch(
	key K, from, to time.Time, opts ...ScanOption,
) iter.Seq2[KeyValue[Windowed[K], V], error] {
	request := storeRequest{key: Some[any](key), from: Some(timestamp(from)), to: Some(timestamp(to))}
	// inScanOrder reverses the rows if opts has Reverse.
	return inScanOrder(keyValues[V](q.q.scan(request), keyWithWindow[K]), opts)
}

// FetchAll is like Fetch for all keys in the partitions that are assigned to this instance. The
// windows of a key are ordered by end; the order of keys is unspecified.
func (q WindowQuery[K, V]) FetchAll(from, to time.Time) iter.Seq2[KeyValue[Windowed[K], V], error] {
	return keyValues[V](q.q.scan(storeRequest{from: Some(timestamp(from)), to: Some(timestamp(to))}), keyWithWindow[K])
}

// Locate is like KeyValueQuery.Locate.
func (q WindowQuery[K, V]) Locate(ctx context.Context, key K) (KeyLocation, error) {
	return q.q.locate(ctx, key)
}

// keyValues converts rows to the entries that the public API yields.
func keyValues[V, K any](rows iter.Seq2[storeRow, error], keyOf func(storeRow) K) iter.Seq2[KeyValue[K, V], error] {
	return func(yield func(KeyValue[K, V], error) bool) {
		for row, err := range rows {
			if !yield(KeyValue[K, V]{keyOf(row), unbox[V](row.value)}, err) {
				return
			}
		}
	}
}

func plainKey[K any](r storeRow) K { return unbox[K](r.key) }

func keyWithWindow[K any](r storeRow) Windowed[K] {
	return newWindowed(unbox[K](r.key), r.start, r.end)
}

func findStoreQuery[K, V any](app *App, name string, windowed bool, opts []QueryOption) (*storeQuery, error) {
	spec, err := app.topology.queryableStore(name)
	if err != nil {
		return nil, err
	}
	format := spec.query // the store's serdes and, if it has windows, how to parse their bounds
	sameTypes := format.keys.valueType() == reflect.TypeFor[K]() && format.values.valueType() == reflect.TypeFor[V]()
	have := format.describe(spec)
	sameKind := windowed == (format.window != nil)
	if !sameTypes || !sameKind {
		function := "QueryKeyValue"
		if have.Kind == kindWindow || have.Kind == kindSession {
			function = "QueryWindows"
		}
		return nil, fmt.Errorf("%w: %s is a %s store: use %s[%s, %s]",
			storequery.ErrInvalid, name, have.Kind, function, have.KeyType, have.ValueType)
	}
	var o queryOptions
	for _, opt := range opts {
		if opt.set != nil {
			opt.set(&o)
		}
	}
	return format.bind(app, spec, o), nil
}

// runningInstance returns the instance, or ErrStoreUnavailable unless Run is in progress.
func (a *App) runningInstance() (*taskrunner.Instance, error) {
	if i := a.instance.Load(); i != nil {
		return i, nil
	}
	return nil, fmt.Errorf("%w: the application is not running", ErrStoreUnavailable)
}
