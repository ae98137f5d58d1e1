package sasl

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"slices"
	"sync/atomic"
	"time"

	"github.com/go-jose/go-jose/v4"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/proto/config"
)

const (
	keySetBytesMax = 1 << 20
	// providerTimeout limits a request to the identity provider. It is shorter than the time that a
	// client has to log in.
	providerTimeout = 5 * time.Second
	// reloadIntervalMin is the shortest time between two requests for the key set.
	reloadIntervalMin = time.Second
)

// keySet caches the public keys of an identity provider. It implements oidc.KeySet.
//
// It replaces oidc.RemoteKeySet, which sends a request for every invalid signature and keeps trusting
// a withdrawn key until then. Here a login reloads the keys if they are older than the refresh
// interval or if its key is unknown, at most once per reloadIntervalMin. After a failed reload the
// previous keys stay in use.
type keySet struct {
	env     env.Env
	logger  *slog.Logger
	url     *url.URL
	refresh time.Duration
	client  *http.Client

	current   atomic.Pointer[loadedKeys]
	reloading chan struct{} // one slot, held during a reload
	triedAt   time.Time     // end of the last reload; guarded by reloading
}

type loadedKeys struct {
	keys     []jose.JSONWebKey
	loadedAt time.Time
}

// loadKeySet loads the keys for the first time. It retries, because the provider may be starting too.
func loadKeySet(ctx context.Context, e env.Env, logger *slog.Logger, c config.OAuth) (*keySet, error) {
	u, err := url.Parse(c.KeySetURL)
	if err != nil {
		return nil, err
	}
	k := &keySet{env: e, logger: logger, url: u, refresh: c.Refresh, client: NewHTTPClient(e), reloading: make(chan struct{}, 1)}
	deadline := e.Clock.Now().Add(c.RetryBackoffMax)
	for backoff := c.RetryBackoff; ; backoff *= 2 {
		if err = k.load(ctx); err == nil {
			return k, nil
		}
		if u.Scheme == "file" || backoff > deadline.Sub(e.Clock.Now()) || env.Sleep(ctx, e.Clock, backoff) != nil {
			return nil, fmt.Errorf("cannot load the key set from %s: %w", u.Redacted(), err)
		}
	}
}

// NewHTTPClient returns a client for requests to an identity provider. It keeps no connections open.
func NewHTTPClient(e env.Env) *http.Client {
	return &http.Client{Timeout: providerTimeout, Transport: &http.Transport{
		Proxy: http.ProxyFromEnvironment, DisableKeepAlives: true, TLSHandshakeTimeout: providerTimeout,
		DialContext: func(ctx context.Context, _, address string) (net.Conn, error) { return e.Net.Dial(ctx, address) },
	}}
}

// VerifySignature returns the payload of a token that one of the keys has signed.
func (k *keySet) VerifySignature(ctx context.Context, token string) ([]byte, error) {
	var algorithms []jose.SignatureAlgorithm
	for _, name := range signatureAlgorithms {
		algorithms = append(algorithms, jose.SignatureAlgorithm(name))
	}
	signed, err := jose.ParseSignedCompact(token, algorithms)
	if err != nil {
		return nil, err
	}
	header := signed.Signatures[0].Header
	matches := func(key jose.JSONWebKey) bool {
		return (header.KeyID == "" || key.KeyID == header.KeyID) && (key.Algorithm == "" || key.Algorithm == header.Algorithm)
	}
	loaded := k.current.Load()
	if known := slices.ContainsFunc(loaded.keys, matches); !known || k.env.Clock.Now().Sub(loaded.loadedAt) >= k.refresh {
		k.maybeReload(ctx, !known)
	}
	for _, key := range k.current.Load().keys {
		if !matches(key) {
			continue
		}
		if payload, err := signed.Verify(key); err == nil {
			return payload, nil
		}
	}
	return nil, errors.New("no key verifies the signature")
}

// maybeReload reloads the keys unless that was just done. With wait, it waits for a reload that
// another login has started.
func (k *keySet) maybeReload(ctx context.Context, wait bool) {
	select {
	case k.reloading <- struct{}{}:
	default:
		if !wait {
			return
		}
		select {
		case k.reloading <- struct{}{}:
		case <-ctx.Done():
			return
		}
	}
	defer func() { <-k.reloading }()
	if k.env.Clock.Now().Sub(k.triedAt) < reloadIntervalMin {
		return
	}
	if err := k.load(ctx); err != nil && ctx.Err() == nil {
		k.logger.Warn("failed to reload the OAuth key set; the previous keys stay in use", "url", k.url.Redacted(), "error", err)
	}
	k.triedAt = k.env.Clock.Now()
}

func (k *keySet) load(ctx context.Context) error {
	document, err := k.read(ctx)
	if err != nil {
		return err
	}
	var set struct{ Keys []json.RawMessage }
	if err := json.Unmarshal(document, &set); err != nil {
		return fmt.Errorf("not a JSON Web Key Set: %w", err)
	}
	loaded := &loadedKeys{loadedAt: k.env.Clock.Now()}
	for _, raw := range set.Keys {
		var key jose.JSONWebKey
		if json.Unmarshal(raw, &key) != nil || key.Use == "enc" { // providers also list keys for other purposes
			continue
		}
		if key = key.Public(); key.Valid() {
			loaded.keys = append(loaded.keys, key)
		}
	}
	if len(loaded.keys) == 0 {
		return errors.New("it contains no public key for signatures")
	}
	k.current.Store(loaded)
	return nil
}

func (k *keySet) read(ctx context.Context) ([]byte, error) {
	if k.url.Scheme == "file" {
		return env.ReadFile(k.env.FS, cmp.Or(k.url.Opaque, k.url.Path), keySetBytesMax)
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, k.url.String(), nil)
	if err != nil {
		return nil, err
	}
	resp, err := k.client.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return nil, errors.New("the provider responded with " + resp.Status)
	}
	return io.ReadAll(io.LimitReader(resp.Body, keySetBytesMax))
}
