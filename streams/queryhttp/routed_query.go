package queryhttp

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

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/internal/storequery"
)

const (
	queryTimeout      = 10 * time.Second // for retries during a rebalance or a restore
	retryDelay        = 100 * time.Millisecond
	staleOwnerTimeout = time.Second // before a query that allows stale results tries a standby
	maxFanOut         = 8           // partitions that one request reads concurrently
	maxBodyBytes      = 256 << 20   // of another instance's response
)

// routedQuery is a request that is being answered from the instances that have its partitions.
type routedQuery struct {
	*handler
	store         storequery.Store
	params        params
	prepared      storequery.Query
	authorization []string // the request's header
}

// readAll returns the first rows of all partitions, one more than the limit if there are that many.
// The extra row tells the caller that there is another page.
func (q *routedQuery) readAll(ctx context.Context, partitions []int32) (merged page, failed error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	merged.Rows = []jsonRow{}
	var mu sync.Mutex
	var wg sync.WaitGroup
	slots := make(chan struct{}, maxFanOut)
	for _, partition := range partitions {
		slots <- struct{}{}
		wg.Go(func() {
			defer func() { <-slots }()
			result, err := q.readWithRetries(ctx, partition)
			mu.Lock()
			defer mu.Unlock()
			failed = cmp.Or(failed, err)
			if failed != nil {
				cancel()
				return
			}
			merged.Stale = merged.Stale || result.Stale
			merged.Rows = append(merged.Rows, result.Rows...)
			// A row's cursor is its place in the order across all partitions.
			slices.SortFunc(merged.Rows, func(a, b jsonRow) int { return strings.Compare(a.Cursor, b.Cursor) })
			if q.params.request.Reverse {
				slices.Reverse(merged.Rows)
			}
			merged.Rows = merged.Rows[:min(len(merged.Rows), q.params.limit+1)]
		})
	}
	wg.Wait()
	return merged, failed
}

// readWithRetries reads a partition from the instance that has it, until ctx is done.
func (q *routedQuery) readWithRetries(ctx context.Context, partition int32) (page, error) {
	// maxAge is how old the cached location of the partition may be. A retry needs a recent one.
	for maxAge := storequery.LocationMaxAge; ; maxAge = retryDelay {
		result, err := q.readAnywhere(ctx, partition, maxAge)
		if !isUnavailable(err) {
			return result, err
		}
		select {
		case <-time.After(retryDelay):
		case <-ctx.Done():
			return result, &remoteError{http.StatusServiceUnavailable, err.Error()}
		}
	}
}

// readAnywhere tries this instance, the active task's instance, and then the standbys if the query
// allows stale results.
func (q *routedQuery) readAnywhere(ctx context.Context, partition int32, maxAge time.Duration) (page, error) {
	result, err := q.readLocal(partition)
	if !isUnavailable(err) {
		return result, err
	}
	active, standbys, locateErr := q.prepared.Locate(ctx, partition, maxAge)
	if locateErr != nil {
		return result, locateErr
	}
	endpoints := []string{active}
	if q.params.request.AllowStale {
		endpoints = append(endpoints, standbys...)
	}
	if active == "" && errors.Is(err, streams.ErrNotOwner) {
		err = fmt.Errorf("%w: partition %d of store %s is moving, or its instance has no QueryEndpoint",
			streams.ErrStoreUnavailable, partition, q.store.Name)
	}
	endpoints = slices.DeleteFunc(endpoints, func(endpoint string) bool {
		return endpoint == "" || endpoint == q.stores.Endpoint()
	})
	for n, endpoint := range endpoints {
		timeout := queryTimeout
		if n < len(endpoints)-1 {
			timeout = staleOwnerTimeout
		}
		result, err = q.forward(ctx, endpoint, partition, timeout)
		if !isUnavailable(err) {
			break
		}
	}
	return result, err
}

// readLocal returns the first rows of a local partition, one more than the limit if there are that
// many.
func (q *routedQuery) readLocal(partition int32) (result page, err error) {
	defer func() {
		p := recover() // net/http does not recover in the goroutines of a fan-out
		if p != nil {
			err = fmt.Errorf("read store %s: a serde or JSON encoder panicked: %v", q.store.Name, p)
		}
	}()
	var bound []byte
	if q.params.after != nil {
		// Continue behind the last row of the previous page.
		bound = q.params.after.bound(partition, q.params.request.Reverse)
	}
	result.Rows = []jsonRow{}
	var encodeErr error
	result.Stale, err = q.prepared.Read(partition, bound, func(row storequery.Row) bool {
		var encoded jsonRow
		encoded, encodeErr = encodeRow(q.store, partition, row)
		result.Rows = append(result.Rows, encoded)
		return encodeErr == nil && len(result.Rows) <= q.params.limit
	})
	return result, errors.Join(err, encodeErr)
}

// forward reads a partition from another instance.
func (q *routedQuery) forward(
	ctx context.Context, endpoint string, partition int32, timeout time.Duration,
) (page, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	values := maps.Clone(q.params.values)
	values.Set("partition", strconv.Itoa(int(partition)))
	values.Set(forwardedParam, "true") // the other instance must not forward the request again
	target := strings.TrimSuffix(endpoint, "/") + "/stores/" + url.PathEscape(q.store.Name) + "?" + values.Encode()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, target, nil)
	if err != nil {
		return page{}, fmt.Errorf("forward the query to %s: %w", endpoint, err)
	}
	request.Header["Authorization"] = q.authorization
	var body []byte
	response, err := q.client.Do(request)
	if err == nil {
		// A longer body is cut off, so parseResponse rejects it as an unexpected response.
		body, err = io.ReadAll(io.LimitReader(response.Body, maxBodyBytes))
		err = errors.Join(err, response.Body.Close())
	}
	if err != nil {
		return page{}, fmt.Errorf("%w: forward the query to %s: %w", streams.ErrStoreUnavailable, endpoint, err)
	}
	return parseResponse(endpoint, response, body)
}

// parseResponse returns the page or the error in another instance's response.
func parseResponse(endpoint string, response *http.Response, body []byte) (page, error) {
	var parsed struct {
		page
		errorBody
	}
	err := json.Unmarshal(body, &parsed)
	succeeded := response.StatusCode == http.StatusOK
	switch {
	case err == nil && succeeded && parsed.Rows != nil:
		return parsed.page, nil
	case err == nil && !succeeded && parsed.Error != "":
		return page{}, &remoteError{response.StatusCode, endpoint + ": " + parsed.Error}
	}
	status := http.StatusBadGateway
	if response.StatusCode > http.StatusInternalServerError { // from a proxy in front of the instance
		status = http.StatusServiceUnavailable
	}
	const format = "unexpected response from %s with status %q: check that it serves queryhttp.Handler"
	return page{}, &remoteError{status, fmt.Sprintf(format, endpoint, response.Status)}
}
