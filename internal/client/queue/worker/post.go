package worker

import (
	"bytes"
	"context"
	"errors"
	"fmt"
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

// metadataBytesMax limits the key and the headers of a record in a request. Servers often refuse 8 KiB.
const metadataBytesMax = 4 << 10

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

// postInTurn sends a record once the endpoint and the limit of concurrent requests allow that.
func (r *runner) postInTurn(ctx context.Context, d *delivery) (kgo.AckStatus, error) {
	if status, ok := r.awaitTurn(ctx, d); !ok {
		return status, nil
	}
	r.requests <- struct{}{} // waits only if there are spare runners
	defer func() { <-r.requests }()
	return r.attempt(ctx, d, r.post)
}

// awaitTurn waits until a record may be sent. If it returns false, status is the record's acknowledgement.
func (r *runner) awaitTurn(ctx context.Context, d *delivery) (status kgo.AckStatus, ok bool) {
	for {
		maySend, postponement := r.health.admit(d.id(), time.Now())
		switch {
		case maySend:
			return noAck, true
		case postponement > 0:
			return d.postpone(postponement), false
		case r.sleep(ctx, probeIntervalMin): // and soon notice that a probe has succeeded
		case ctx.Err() != nil:
			return r.afterStop(ctx, d), false
		default: // the worker is interrupted
			return d.postpone(0), false
		}
	}
}

// post sends a record, and returns the acknowledgement as process does.
func (r *runner) post(ctx context.Context, d *delivery) (kgo.AckStatus, error) {
	var isConnected atomic.Bool
	trace := &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { isConnected.Store(true) }}
	sent := time.Now()
	response, err := r.http.Do(r.newRequest(httptrace.WithClientTrace(ctx, trace), d)) //nolint:bodyclose // outcomeOf
	if failed, ok := errors.AsType[*url.Error](err); ok {
		err = failed.Err // the URL may be a secret
	}
	o := outcome{meaning: mayPass}
	switch {
	case err == nil:
		o = outcomeOf(response)
	case ctx.Err() != nil && !errors.Is(context.Cause(ctx), errTimeout):
		return r.afterStop(ctx, d), nil
	case !isConnected.Load():
		o = outcome{meaning: endpointIsBusy, text: fmt.Sprintf("cannot reach %s: %v", r.Post.URL.Host, err)}
	case ctx.Err() != nil:
		o.text = "no response within --command-timeout"
	default:
		o.text = "the request has failed: " + err.Error()
	}
	if o.meaning != isAccepted {
		return r.judge(d, o)
	}
	if r.health.noteSuccess(d.id(), sent) {
		r.warnf("the endpoint accepts records again")
	}
	return kgo.AckAccept, nil
}

// judge returns what a failed request means for its record.
func (r *runner) judge(d *delivery, o outcome) (kgo.AckStatus, error) {
	v := verdict{isURLWrong: true}
	if o.meaning != settingsAreWrong {
		v = r.health.noteFailure(d.id(), o, time.Now())
	}
	if v.isURLWrong {
		return d.postpone(v.postponement), fmt.Errorf("the URL or its credentials are wrong (%s), so %s stays in "+
			"the queue; redirects are not followed", o.text, describe(d))
	}
	if v.beginsOutage {
		r.warnf("the endpoint is failing (%s); slowing down until it accepts a record", o.text)
	}
	d.failure = o.text
	switch {
	case !v.counts:
		return d.postpone(v.postponement), nil
	case o.isFinal():
		r.health.forget(d.id())
		return kgo.AckReject, nil
	}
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

// awaitPause returns once the endpoint wants requests again, or the worker takes no more records.
func (w *worker) awaitPause() {
	for {
		left := w.health.pauseLeft(time.Now())
		if left <= 0 || !w.sleep(w.polling, left) {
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
