package streams

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/moldau/moldau/streams/internal/storequery"
	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// UntypedStores is for package queryhttp. Applications use QueryKeyValue and QueryWindows.
func (a *App) UntypedStores() storequery.Stores { return untypedStores{a} }

// untypedStores implements storequery.Stores.
type untypedStores struct{ app *App }

func (s untypedStores) Endpoint() string { return s.app.config.QueryEndpoint }

func (s untypedStores) List() []storequery.Store {
	specs := s.app.topology.queryableStores()
	var stores []storequery.Store
	for _, name := range slices.Sorted(maps.Keys(specs)) {
		stores = append(stores, specs[name].query.describe(specs[name]))
	}
	return stores
}

func (s untypedStores) Find(name string) (storequery.Store, error) {
	spec, err := s.app.topology.queryableStore(name)
	if err != nil {
		return storequery.Store{}, err
	}
	return spec.query.describe(spec), nil
}

func (s untypedStores) Prepare(name string, r storequery.Request) (storequery.Query, error) {
	spec, err := s.app.topology.queryableStore(name)
	if err != nil {
		return nil, err
	}
	q := &untypedQuery{
		// spec.query has the store's serdes, and bind returns a reader that uses them.
		store: spec.query.bind(s.app, spec, queryOptions{allowStale: r.AllowStale, partition: optOf(r.Partition)}),
		request: storeRequest{
			key:  optOf(r.Key),
			keys: keyRange[any]{low: optOf(r.Low), high: optOf(r.High), prefix: optOf(r.Prefix), reverse: r.Reverse},
			from: optOf(r.From),
			to:   optOf(r.To),
			asOf: optOf(r.AsOf),
		},
	}
	if q.selection, err = q.store.selection(q.request); err != nil {
		return nil, err
	}
	if q.instance, err = s.app.runningInstance(); err != nil {
		return nil, err
	}
	return q, nil
}

func optOf[T any](p *T) Opt[T] {
	if p == nil {
		return None[T]()
	}
	return Some(*p)
}

// untypedQuery implements storequery.Query.
type untypedQuery struct {
	store     *storeQuery
	instance  *taskrunner.Instance
	request   storeRequest
	selection taskrunner.Selection
}

func (q *untypedQuery) Partitions() ([]int32, error) {
	// ok is set if the request has a key or names a partition, and only then can there be an error.
	// Otherwise it reads all partitions of the store.
	partitions, ok, err := q.store.partitionsFor(q.instance, q.request)
	if ok {
		return partitions, err
	}
	n, err := q.instance.PartitionCount(q.store.spec.name)
	for partition := range n {
		partitions = append(partitions, partition)
	}
	return partitions, err
}

// Read yields the rows of a local partition. Unless bound is nil, it begins at that position in the
// store's order, or below it in a reverse scan. stale reports that the rows may be out of date.
func (q *untypedQuery) Read(partition int32, bound []byte, yield func(storequery.Row) bool) (stale bool, err error) {
	snapshot, err := q.instance.OpenSnapshot(q.store.spec.name, partition, q.store.allowStale)
	if err != nil {
		return false, err
	}
	defer func() { err = errors.Join(err, snapshot.Close()) }()
	selection := q.selection
	switch {
	case bound == nil:
	case !selection.Backward && string(bound) > string(selection.Start):
		selection.Start = bound
	case selection.Backward && (selection.End == nil || string(bound) < string(selection.End)):
		selection.End = bound
	}
	for row, err := range q.store.read(snapshot, q.request, selection) {
		if err != nil {
			return snapshot.Stale, err
		}
		if !yield(q.export(row)) {
			break
		}
	}
	return snapshot.Stale, nil
}

func (q *untypedQuery) export(row storeRow) storequery.Row {
	r := storequery.Row{Key: row.key, Value: row.value, Position: row.position}
	if q.store.window != nil { // a window or session store
		r.Start, r.End = &row.start, &row.end
	} else if row.end != latestEnd { // a later version has replaced it
		r.ValidTo = &row.end
	}
	if q.store.spec.timestamped {
		r.Timestamp = &row.timestamp
	}
	return r
}

// Locate returns the query endpoints of the instances that have a partition. It may use a cached
// assignment that is up to maxAge old.
func (q *untypedQuery) Locate(
	ctx context.Context, partition int32, maxAge time.Duration,
) (active string, standbys []string, err error) {
	location, err := q.instance.Locate(ctx, q.store.spec.name, partition, maxAge)
	return location.Active, location.Standbys, err
}
