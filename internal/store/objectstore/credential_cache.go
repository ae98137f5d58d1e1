package objectstore

import (
	"context"
	"fmt"
	"net/http"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/moldau/moldau/internal/kit/env"
)

const (
	// staticRefreshInterval is how often credentials without an expiry time are read again, so that
	// a replaced credentials file takes effect.
	staticRefreshInterval = time.Minute
	// refreshBackoff is the pause after a failed refresh of credentials that are still valid.
	refreshBackoff = 30 * time.Second
	// refreshWaitMax is how long a request waits for a refresh of credentials that are still valid.
	refreshWaitMax = 500 * time.Millisecond
)

// credentialCache refreshes credentials after half of their lifetime, and keeps them if that fails.
// The clouds' own caches wait until the last minutes, so they do not bridge an outage of a login
// service.
type credentialCache[T any] struct {
	clock      env.Clock
	fetch      fetchFunc[T]
	refreshing *semaphore.Weighted
	current    atomic.Pointer[cachedCredentials[T]] // nil until fetch has succeeded
}

// A fetchFunc returns new credentials or a credentialError. expiry is zero if they do not expire.
type fetchFunc[T any] func(context.Context) (value T, expiry time.Time, err error)

type cachedCredentials[T any] struct {
	value             T
	expiry, refreshAt time.Time
}

func (c *cachedCredentials[T]) isValid(now time.Time) bool {
	return c != nil && (c.expiry.IsZero() || now.Before(c.expiry))
}

func (c *cachedCredentials[T]) isFresh(now time.Time) bool {
	return c.isValid(now) && now.Before(c.refreshAt)
}

func newCredentialCache[T any](clock env.Clock, fetch fetchFunc[T]) *credentialCache[T] {
	return &credentialCache[T]{clock: clock, fetch: fetch, refreshing: semaphore.NewWeighted(1)}
}

// get waits for a slow refresh only if there are no valid credentials. It must not rely on other
// callers passing it, because minio-go holds a lock during the call.
func (c *credentialCache[T]) get(ctx context.Context) (value T, err error) {
	old := c.current.Load()
	now := c.clock.Now()
	if !old.isValid(now.Add(refreshWaitMax)) {
		if err := c.refreshing.Acquire(ctx, 1); err != nil {
			return value, err
		}
		defer c.refreshing.Release(1)
		return c.refresh(ctx)
	}
	if !old.isFresh(now) && c.refreshing.TryAcquire(1) {
		c.refreshOnTimer(ctx)
	}
	return c.current.Load().value, nil
}

// refreshOnTimer waits for refreshWaitMax at most. Nobody waits for the rest of the refresh: it changes
// only the cache, and the timeouts of its login service end it.
func (c *credentialCache[T]) refreshOnTimer(ctx context.Context) {
	waiting, endWait := context.WithCancel(ctx)
	c.clock.AfterFunc(0, func() {
		defer endWait()
		defer c.refreshing.Release(1)
		_, _ = c.refresh(context.WithoutCancel(ctx)) // get tries again if the credentials have expired
	})
	_ = env.Sleep(waiting, c.clock, refreshWaitMax)
}

func (c *credentialCache[T]) refresh(ctx context.Context) (T, error) {
	old := c.current.Load()
	if old.isFresh(c.clock.Now()) { // another refresh has just ended
		return old.value, nil
	}
	value, expiry, err := c.fetch(ctx)
	now := c.clock.Now()
	pause := staticRefreshInterval
	switch {
	case err != nil && !old.isValid(now):
		return value, err
	case err != nil:
		value, expiry = old.value, old.expiry
		pause = refreshBackoff
	case !expiry.IsZero():
		pause = expiry.Sub(now) / 2
	}
	c.current.Store(&cachedCredentials[T]{value: value, expiry: expiry, refreshAt: now.Add(pause)})
	return value, nil
}

// credentialError is a failure to get credentials. It wraps ErrCredentials or ErrUnavailable.
type credentialError struct{ error }

func (e credentialError) Unwrap() error { return e.error }

func newCredentialError(cause error, isOutage bool, remedy string) error {
	if isOutage {
		return credentialError{fmt.Errorf("%w: cannot get credentials: %v", ErrUnavailable, cause)}
	}
	return credentialError{fmt.Errorf("%w: %v; %s", ErrCredentials, cause, remedy)}
}

// loginTransport records whether the last request to a login service met an outage. The libraries of
// Google and Azure reduce the cause of a failure to text.
type loginTransport struct {
	next   http.RoundTripper
	isDown atomic.Bool
}

func (t *loginTransport) RoundTrip(request *http.Request) (*http.Response, error) {
	response, err := t.next.RoundTrip(request)
	t.isDown.Store(err != nil || isTemporaryStatus(response.StatusCode))
	return response, err
}

func (t *loginTransport) client() *http.Client {
	return &http.Client{Transport: t, Timeout: defaultTimeout}
}
