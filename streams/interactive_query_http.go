package streams

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/moldau/moldau/streams/internal/taskrunner"
)

const (
	queryTimeout       = 10 * time.Second // for retries during a rebalance or a restore
	queryRetryDelay    = 100 * time.Millisecond
	staleOwnerTimeout  = time.Second // before a query that allows stale results tries a standby
	maxQueryFanOut     = 8           // partitions that one request reads concurrently
	maxQueryBodyBytes  = 256 << 20   // of another instance's response
	queryForwardedName = "local"     // the parameter that keeps a request from being forwarded again
)

// QueryHandler returns a handler that serves interactive queries as JSON. Any instance answers for
// the whole application: it forwards a lookup to the instance that has the key, and merges a scan
// from all instances. Each instance must serve the handler at its Config.QueryEndpoint:
//
//	http.Handle("/query/", http.StripPrefix("/query", app.QueryHandler(nil)))
//
// The handler has these routes. docs/streams/queries.md describes the responses.
//
//	GET /stores                              the queryable stores
//	GET /stores/NAME?key=K                   the value of a key, or all its windows
//	GET /stores/NAME?key=K&from=T&to=T       the windows or sessions of a key
//	GET /stores/NAME?key=K&at=T              a version of a key
//	GET /stores/NAME?low=K&high=K&limit=N    a range of keys; without bounds, all entries
//
// With stale=true, standbys may answer. While a partition is unavailable, the handler retries for
// ten seconds and then responds with status 503.
//
// client sends the forwarded requests; nil means http.DefaultClient. The handler does not
// authenticate requests. Wrap it in your own middleware: it forwards the Authorization header.
func (a *App) QueryHandler(client *http.Client) http.Handler {
	h := &queryHandler{app: a, client: cmp.Or(client, http.DefaultClient)}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /stores", h.listStores)
	mux.HandleFunc("GET /stores/{store}", func(w http.ResponseWriter, r *http.Request) {
		if result, err := h.query(r); err != nil {
			writeQueryError(w, err)
		} else {
			writeJSON(w, http.StatusOK, result)
		}
	})
	return mux
}

type queryHandler struct {
	app    *App
	client *http.Client
}

// queryResult is the body of a successful response.
type queryResult struct {
	Rows  []jsonRow `json:"rows"`
	Stale bool      `json:"stale"`          // some rows, or their absence, may be out of date
	Next  string    `json:"next,omitempty"` // the parameter "after" for the next page
}

// queryErrorBody is the body of any other response.
type queryErrorBody struct {
	Error string `json:"error"`
}

// remoteQueryError is the error response of another instance.
type remoteQueryError struct {
	status int
	text   string
}

func (e *remoteQueryError) Error() string { return e.text }

// statusOf returns the HTTP status for an error of a query.
func statusOf(err error) int {
	var remote *remoteQueryError
	switch {
	case errors.Is(err, ErrStoreUnavailable):
		return http.StatusServiceUnavailable
	case errors.As(err, &remote):
		return remote.status
	case errors.Is(err, ErrNotOwner):
		return http.StatusMisdirectedRequest
	case errors.Is(err, errUnknownStore):
		return http.StatusNotFound
	case errors.Is(err, errInvalidQuery):
		return http.StatusBadRequest
	}
	return http.StatusInternalServerError
}

// isUnavailable reports whether another instance or a later attempt may succeed after err.
func isUnavailable(err error) bool {
	return err != nil && slices.Contains([]int{http.StatusMisdirectedRequest, http.StatusServiceUnavailable}, statusOf(err))
}

func writeQueryError(w http.ResponseWriter, err error) {
	status := statusOf(err)
	if status == http.StatusServiceUnavailable {
		w.Header().Set("Retry-After", "1")
	}
	writeJSON(w, status, queryErrorBody{err.Error()})
}

func writeJSON(w http.ResponseWriter, status int, body any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(body) // fails only if the client has gone
}

func (h *queryHandler) listStores(w http.ResponseWriter, _ *http.Request) {
	stores := h.app.topology.queryableStores()
	described := []storeDescription{}
	for _, name := range slices.Sorted(maps.Keys(stores)) {
		described = append(described, stores[name].query.describe(stores[name]))
	}
	writeJSON(w, http.StatusOK, map[string]any{"stores": described})
}

// query answers a request for rows.
func (h *queryHandler) query(r *http.Request) (result queryResult, err error) {
	spec, err := h.app.topology.queryableStore(r.PathValue("store"))
	if err != nil {
		return result, err
	}
	params, err := parseHTTPParams(r.URL.RawQuery)
	if err != nil {
		return result, err
	}
	q := &routedQuery{queryHandler: h, request: r, store: spec.name}
	if q.httpQuery, err = spec.query.parseHTTP(h.app, spec, params); err != nil {
		return result, err
	}
	if q.instance, err = h.app.runningInstance(); err != nil {
		return result, err
	}
	partitions, err := q.partitions(q.instance)
	if err != nil {
		return result, err
	}
	if params.forwarded {
		return q.readLocal(q.instance, partitions[0])
	}
	ctx, cancel := context.WithTimeout(r.Context(), queryTimeout)
	defer cancel()
	if result, err = q.readAll(ctx, partitions); len(result.Rows) > params.limit {
		result.Rows = result.Rows[:params.limit]
		result.Next = result.Rows[params.limit-1].Cursor
	}
	for n := range result.Rows {
		result.Rows[n].Cursor = ""
	}
	return result, err
}

// routedQuery is a request that is being answered from the instances that have its partitions.
type routedQuery struct {
	*queryHandler
	*httpQuery
	request  *http.Request
	instance *taskrunner.Instance
	store    string
}

// readAll returns the first rows of all partitions, one more than the limit if there are that many.
func (q *routedQuery) readAll(ctx context.Context, partitions []int32) (merged queryResult, failed error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	merged.Rows = []jsonRow{}
	var mu sync.Mutex
	var wg sync.WaitGroup
	slots := make(chan struct{}, maxQueryFanOut)
	for _, partition := range partitions {
		slots <- struct{}{}
		wg.Go(func() {
			defer func() { <-slots }()
			result, err := q.readWithRetries(ctx, partition)
			mu.Lock()
			defer mu.Unlock()
			if failed = cmp.Or(failed, err); failed != nil {
				cancel()
				return
			}
			merged.Rows, merged.Stale = append(merged.Rows, result.Rows...), merged.Stale || result.Stale
			slices.SortFunc(merged.Rows, func(a, b jsonRow) int { return strings.Compare(a.Cursor, b.Cursor) })
			merged.Rows = merged.Rows[:min(len(merged.Rows), q.params.limit+1)]
		})
	}
	wg.Wait()
	return merged, failed
}

// readWithRetries reads a partition from the instance that has it, until ctx is done.
func (q *routedQuery) readWithRetries(ctx context.Context, partition int32) (queryResult, error) {
	for maxAge := locationMaxAge; ; maxAge = queryRetryDelay {
		result, err := q.readAnywhere(ctx, partition, maxAge)
		if !isUnavailable(err) {
			return result, err
		}
		select {
		case <-time.After(queryRetryDelay):
		case <-ctx.Done():
			return result, &remoteQueryError{http.StatusServiceUnavailable, err.Error()}
		}
	}
}

// readAnywhere tries this instance, the active task's instance, and then the standbys if the query
// allows stale results.
func (q *routedQuery) readAnywhere(ctx context.Context, partition int32, maxAge time.Duration) (queryResult, error) {
	result, err := q.readLocal(q.instance, partition)
	if !isUnavailable(err) {
		return result, err
	}
	location, locateErr := q.instance.Locate(ctx, q.store, partition, maxAge)
	if locateErr != nil {
		return result, locateErr
	}
	endpoints := []string{location.Active}
	if q.params.allowStale {
		endpoints = append(endpoints, location.Standbys...)
	}
	if location.Active == "" && errors.Is(err, ErrNotOwner) {
		err = fmt.Errorf("%w: partition %d of store %s is moving, or its instance has no QueryEndpoint", ErrStoreUnavailable, partition, q.store)
	}
	for n, endpoint := range endpoints {
		if endpoint == "" || endpoint == q.app.config.QueryEndpoint {
			continue
		}
		timeout := queryTimeout
		if n < len(endpoints)-1 {
			timeout = staleOwnerTimeout
		}
		if result, err = q.forward(ctx, endpoint, partition, timeout); !isUnavailable(err) {
			break
		}
	}
	return result, err
}

// forward reads a partition from another instance.
func (q *routedQuery) forward(ctx context.Context, endpoint string, partition int32, timeout time.Duration) (result queryResult, err error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	values := maps.Clone(q.params.values)
	values.Set("partition", strconv.Itoa(int(partition)))
	values.Set(queryForwardedName, "true")
	target := strings.TrimSuffix(endpoint, "/") + "/stores/" + url.PathEscape(q.store) + "?" + values.Encode()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, target, nil)
	if err != nil {
		return result, fmt.Errorf("forward the query to %s: %w", endpoint, err)
	}
	request.Header["Authorization"] = q.request.Header["Authorization"]
	var body []byte
	response, err := q.client.Do(request)
	if err == nil {
		body, err = io.ReadAll(io.LimitReader(response.Body, maxQueryBodyBytes))
		err = errors.Join(err, response.Body.Close())
	}
	if err != nil {
		return result, fmt.Errorf("%w: forward the query to %s: %w", ErrStoreUnavailable, endpoint, err)
	}
	if response.StatusCode == http.StatusOK && json.Unmarshal(body, &result) == nil && result.Rows != nil {
		return result, nil
	}
	var failure queryErrorBody
	if json.Unmarshal(body, &failure) != nil || failure.Error == "" || response.StatusCode == http.StatusOK {
		status := http.StatusBadGateway
		if response.StatusCode > http.StatusInternalServerError { // from a proxy in front of the instance
			status = http.StatusServiceUnavailable
		}
		return result, &remoteQueryError{status, fmt.Sprintf("unexpected response from %s with status %q: check that it serves QueryHandler", endpoint, response.Status)}
	}
	return result, &remoteQueryError{response.StatusCode, endpoint + ": " + failure.Error}
}
