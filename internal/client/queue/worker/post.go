package worker

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/oauth2"

	"github.com/moldau/moldau/internal/kit/env"
)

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
	if r.Post.Skips(d.Record) {
		return kgo.AckAccept, nil
	}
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
		case maySend && r.awaitRate(ctx):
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
	sent := time.Now()
	o := r.send(ctx, d)
	if o.status == http.StatusUnauthorized && o.hadOldToken {
		o = r.send(ctx, d)
	}
	status := kgo.AckAccept
	endsOutage := false
	switch {
	case o.status == 0 && ctx.Err() != nil && !errors.Is(context.Cause(ctx), errTimeout):
		return r.afterStop(ctx, d), nil
	case o.meaning == isAccepted:
		endsOutage = r.health.noteSuccess(d.id(), sent)
	case o.meaning == isAbsent:
		endsOutage = r.health.noteAbsence(d.id())
	case o.meaning == mayBeAbsent:
		endsOutage = r.health.noteAbsence(d.id())
		status = r.judgeDeletion(d, o)
	default:
		return r.judge(d, o)
	}
	if endsOutage {
		r.warnf("the endpoint accepts records again")
	}
	return status, nil
}

// judgeDeletion returns the acknowledgement for a deletion whose object the endpoint has not found.
func (r *runner) judgeDeletion(d *delivery, o outcome) kgo.AckStatus {
	if r.health.confirmAbsence(d.id(), time.Now()) {
		return kgo.AckAccept
	}
	if r.health.hasSucceeded() { // it is then too common for the log, and the next success may be near
		return d.postpone(probeIntervalMin)
	}
	d.failure = o.text + " for a deletion, which waits until another request shows that the URL is right"
	return d.postpone(postponementMin)
}

func (r *runner) send(ctx context.Context, d *delivery) outcome {
	var isConnected atomic.Bool
	trace := &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { isConnected.Store(true) }}
	request, err := r.Post.NewRequest(httptrace.WithClientTrace(ctx, trace), d.Record, int(d.attempt))
	if err != nil {
		return outcome{meaning: isRefused, status: statusUnsendable, text: err.Error()}
	}
	var token *oauth2.Token
	isNewToken := false
	if r.Post.OAuth != nil {
		if token, isNewToken, err = r.tokens.get(ctx, r.Post.OAuth, r.http); err != nil {
			return outcomeOfLogin(err)
		}
		token.SetAuthHeader(request)
	}
	response, err := r.http.Do(request) //nolint:bodyclose // outcomeOf closes it
	switch {
	case err == nil:
	case !isConnected.Load():
		text := fmt.Sprintf("cannot reach %s: %v", r.Post.Address.Host(), withoutURL(err))
		return outcome{meaning: endpointIsBusy, text: text}
	case ctx.Err() != nil:
		return outcome{meaning: mayPass, text: "no response within --command-timeout"}
	default:
		return outcome{meaning: mayPass, text: "the request has failed: " + withoutURL(err).Error()}
	}
	o := outcomeOf(response, r.Post.meaningOf(request.Method, response.StatusCode))
	if o.status == http.StatusUnauthorized && token != nil {
		r.tokens.drop(token)
		o.hadOldToken = !isNewToken
	}
	return o
}

// withoutURL removes what may be a secret from an error of an http.Client.
func withoutURL(err error) error {
	if failed, ok := errors.AsType[*url.Error](err); ok {
		return failed.Err
	}
	return err
}

// ErrWrongSettings is wrapped by the error with which a worker gives up on its endpoint.
var ErrWrongSettings = errors.New("the URL or its credentials are wrong")

func wrongSettings(o outcome) error {
	remark := ""
	switch {
	case o.meaning == isRefused:
		remark = "; or else the endpoint refuses just these records, which a later good one would show"
	case o.status/100 == 3:
		remark = "; redirects are not followed"
	}
	return fmt.Errorf("%w (%s), so each record stays in the queue%s", ErrWrongSettings, o.text, remark)
}

// judge returns what a failed request means for its record.
func (r *runner) judge(d *delivery, o outcome) (kgo.AckStatus, error) {
	v := verdict{isURLWrong: true}
	if o.meaning != settingsAreWrong {
		v = r.health.noteFailure(d.id(), o, time.Now())
	}
	if v.isURLWrong {
		return d.postpone(v.postponement), wrongSettings(o)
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
