package worker

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/client/recordjson"
	"github.com/moldau/moldau/internal/kit/env"
)

const (
	// metadataBytesMax limits the key and the headers of a record in a request. Servers often refuse 8 KiB.
	metadataBytesMax = 4 << 10
	// responseBytesMax is how much of a response is read, so that its connection can be used again.
	responseBytesMax = 64 << 10
	retryAfterMax    = time.Hour
	refusedInARowMax = 5
)

// Endpoint is a URL to which records are posted.
type Endpoint struct {
	URL    *url.URL
	Header http.Header // for each request; it replaces the defaults
}

func newHTTPClient(concurrency int) *http.Client {
	transport := http.DefaultTransport.(*http.Transport).Clone()
	transport.MaxIdleConns = concurrency
	transport.MaxIdleConnsPerHost = concurrency
	transport.DisableCompression = true
	return &http.Client{
		Transport:     transport,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
}

// post sends a record, and returns the acknowledgement as process does. While no connection can be made, it
// tries again, so that an outage of the endpoint does not use up the attempts of one record after another.
func (r *runner) post(ctx context.Context, d *delivery) (kgo.AckStatus, error) {
	var response *http.Response
	var err error
	r.retryWhileUnavailable(ctx, func() error {
		var isConnected atomic.Bool
		trace := &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { isConnected.Store(true) }}
		response, err = r.http.Do(r.newRequest(httptrace.WithClientTrace(ctx, trace), d)) //nolint:bodyclose // below
		if failed, ok := errors.AsType[*url.Error](err); ok {
			err = failed.Err // the URL may be a secret
		}
		if err == nil || isConnected.Load() {
			return nil
		}
		return fmt.Errorf("cannot reach %s: %w", r.Post.URL.Host, err)
	})
	switch {
	case err == nil:
		return r.judge(ctx, d, response)
	case ctx.Err() != nil || r.interrupted.Err() != nil:
		status := r.afterStop(ctx, d)
		if status == kgo.AckRelease {
			d.failure = "no response within --command-timeout"
		}
		return status, nil
	}
	d.failure = "the request has failed: " + err.Error()
	return kgo.AckRelease, nil
}

// newRequest escapes all that comes from the record, which therefore cannot add a header.
func (r *runner) newRequest(ctx context.Context, d *delivery) *http.Request {
	// This cannot fail, because the URL has been parsed.
	request, _ := http.NewRequestWithContext(ctx, http.MethodPost, r.Post.URL.String(), bytes.NewReader(d.Value))
	h := request.Header
	timestamp := strconv.FormatInt(d.Timestamp.UnixMilli(), 10)
	h.Set("Content-Type", contentType(d.Value))
	h.Set("User-Agent", "moldau")
	h.Set("Idempotency-Key", fmt.Sprintf("%s.%d.%d.%s", d.Topic, d.Partition, d.Offset, timestamp))
	h.Set("Moldau-Topic", d.Topic)
	h.Set("Moldau-Partition", strconv.Itoa(int(d.Partition)))
	h.Set("Moldau-Offset", strconv.FormatInt(d.Offset, 10))
	h.Set("Moldau-Timestamp", timestamp)
	h.Set("Moldau-Attempt", strconv.Itoa(int(d.attempt)))
	if d.Value == nil {
		h.Set("Moldau-Null-Value", "true")
	}
	room := metadataBytesMax
	add := func(name string, value []byte) {
		escaped := url.PathEscape(string(value))
		if size := len(name) + len(escaped); size <= room {
			room -= size
			h.Add(name, escaped)
		} else {
			h.Set("Moldau-Omitted", "true")
		}
	}
	if d.Key != nil {
		add("Moldau-Key", d.Key)
	}
	for _, header := range d.Headers {
		add("Moldau-Header-"+url.QueryEscape(header.Key), header.Value)
	}
	maps.Copy(h, r.Post.Header)
	request.Host = h.Get("Host")
	return request
}

func contentType(value []byte) string {
	switch recordjson.Detect(value).Format {
	case recordjson.JSON:
		return "application/json"
	case recordjson.Text:
		return "text/plain; charset=utf-8"
	default:
		return "application/octet-stream"
	}
}

// judge closes a response, and returns what it means for the record.
func (r *runner) judge(ctx context.Context, d *delivery, response *http.Response) (kgo.AckStatus, error) {
	body, _ := io.ReadAll(io.LimitReader(response.Body, responseBytesMax)) // the status alone decides
	_ = response.Body.Close()
	status := response.StatusCode
	if status/100 == 2 {
		r.refusedInARow.Store(0)
		return kgo.AckAccept, nil
	}
	outcome := fmt.Sprintf("HTTP %d", status)
	if len(body) > 0 {
		outcome += fmt.Sprintf(" %.200q", bytes.TrimSpace(body))
	}
	// These two may concern the record, or the URL and its credentials.
	isRefused := status == http.StatusForbidden || status == http.StatusNotFound
	mayBeWrongURL := isRefused && d.attempt == 1 && r.refusedInARow.Add(1) >= refusedInARowMax
	switch {
	// These would make a dead letter of every record.
	case status/100 == 3, status == http.StatusUnauthorized, status == http.StatusProxyAuthRequired,
		status == http.StatusMethodNotAllowed, mayBeWrongURL:
		return noAck, fmt.Errorf("the URL or its credentials are wrong (%s), so %s stays in the queue; "+
			"redirects are not followed", outcome, describe(d))
	case status/100 == 5, status == http.StatusRequestTimeout, status == http.StatusTooEarly,
		status == http.StatusTooManyRequests, isRefused:
		d.failure = outcome
		// The record stays locked meanwhile, so that no other worker sends it too early.
		r.pauseFor(parseRetryAfter(response.Header.Get("Retry-After")))
		r.awaitPause(ctx)
		return kgo.AckRelease, nil
	}
	d.failure = outcome
	return kgo.AckReject, nil
}

// parseRetryAfter returns 0 for a header that is missing or invalid.
func parseRetryAfter(text string) time.Duration {
	if seconds, err := strconv.ParseUint(text, 10, 32); err == nil {
		return min(time.Duration(seconds)*time.Second, retryAfterMax)
	}
	if at, err := http.ParseTime(text); err == nil {
		return min(time.Until(at), retryAfterMax)
	}
	return 0
}

// pauseFor keeps all runners from sending requests.
func (w *worker) pauseFor(d time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if end := time.Now().Add(d); end.After(w.mu.pausedUntil) {
		w.mu.pausedUntil = end
	}
}

// awaitPause reports whether the pause is over. It gives up if ctx ends or the worker is interrupted.
func (w *worker) awaitPause(ctx context.Context) bool {
	for {
		w.mu.Lock()
		left := time.Until(w.mu.pausedUntil)
		w.mu.Unlock()
		if left <= 0 {
			return true
		}
		if !w.sleep(ctx, left) {
			return false
		}
	}
}

// retryWhileUnavailable calls try until it returns nil, ctx ends or the worker is interrupted.
func (w *worker) retryWhileUnavailable(ctx context.Context, try func() error) {
	const backoffMin, backoffMax = 100 * time.Millisecond, 5 * time.Second
	for backoff := backoffMin; ; backoff = min(2*backoff, backoffMax) {
		err := try()
		if err == nil || ctx.Err() != nil {
			return
		}
		w.warnUnlessRepeated(err)
		if !w.sleep(ctx, backoff) {
			return
		}
	}
}

// sleep returns false at once if ctx ends or the worker is interrupted.
func (w *worker) sleep(ctx context.Context, d time.Duration) bool {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(w.interrupted, cancel)()
	return env.Sleep(ctx, env.RealClock{}, d) == nil
}
