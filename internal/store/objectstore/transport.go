package objectstore

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"sync"
	"time"

	"github.com/moldau/moldau/internal/kit/env"
)

const (
	// maxIdleConnections exceeds the number of parallel reads, so that each finds a connection.
	maxIdleConnections = 256
	maxCABundleBytes   = 16 << 20
)

var errStalled = errors.New("timeout: the server has stopped responding")

// newTransport returns a pool of HTTP/1.1 connections. HTTP/2 would send all parallel requests over
// one connection. caBundle, if not empty, names a PEM file that replaces the trusted authorities.
func newTransport(e env.Env, caBundle string, timeout time.Duration) (*http.Transport, error) {
	config := &tls.Config{MinVersion: tls.VersionTLS12}
	if caBundle != "" {
		pem, err := env.ReadFile(e.FS, caBundle, maxCABundleBytes)
		if err != nil {
			return nil, fmt.Errorf("read AWS_CA_BUNDLE: %w", err)
		}
		config.RootCAs = x509.NewCertPool()
		if !config.RootCAs.AppendCertsFromPEM(pem) {
			return nil, fmt.Errorf("read AWS_CA_BUNDLE: %s contains no PEM certificate", caBundle)
		}
	}
	return &http.Transport{
		Proxy: selectProxy,
		DialContext: func(ctx context.Context, _, address string) (net.Conn, error) {
			ctx, cancel := env.WithTimeout(ctx, e.Clock, timeout) // a dial outlives its request
			defer cancel()
			return e.Net.Dial(ctx, address)
		},
		TLSClientConfig:     config,
		TLSHandshakeTimeout: timeout,
		MaxIdleConnsPerHost: maxIdleConnections,
		IdleConnTimeout:     time.Minute,
		DisableCompression:  true,
	}, nil
}

func selectProxy(r *http.Request) (*url.URL, error) {
	if net.ParseIP(r.URL.Hostname()).IsLinkLocalUnicast() { // a credential service
		return nil, nil
	}
	return http.ProxyFromEnvironment(r)
}

// stallTransport fails requests that make no progress for some time. A limit on the whole
// request would not suit both a listing and an upload of gigabytes. The time in which the caller
// produces the request body or does not read the response does not count.
type stallTransport struct {
	next    http.RoundTripper
	clock   env.Clock
	timeout time.Duration
	writes  writeTimeout // the factor for the timeout of a write, which doubles whenever one times out
}

func (t *stallTransport) RoundTrip(request *http.Request) (*http.Response, error) {
	if request.Method != http.MethodPut && request.Method != http.MethodPost {
		return t.send(request, 1 /* factor */)
	}
	start := t.clock.Now()
	factor := t.writes.factor(start)
	response, err := t.send(request, factor)
	now := t.clock.Now()
	if errors.Is(err, errStalled) {
		t.writes.require(2*factor, now) // later writes get twice the time
	} else if err == nil && now.Sub(start) > t.timeout {
		t.writes.require(factor, now) // the raised timeout was needed, so it stays
	}
	return response, err
}

// send sends a request whose timeouts are multiplied by factor.
func (t *stallTransport) send(request *http.Request, factor int) (*http.Response, error) {
	timeout := t.timeout * time.Duration(factor)
	ctx, cancel := context.WithCancelCause(request.Context())
	timer := t.clock.AfterFunc(timeout, func() { cancel(errStalled) })
	defer timer.Stop()
	request = request.WithContext(ctx)
	if request.ContentLength > 0 {
		// The server may sync the object to its disk before it responds.
		syncTime := time.Duration(request.ContentLength/slowSyncBytesPerSecond) * time.Second
		body := &requestBody{
			ReadCloser:      request.Body,
			timer:           timer,
			size:            request.ContentLength,
			timeout:         timeout,
			responseTimeout: timeout + syncTime*time.Duration(factor),
		}
		defer body.detach()
		request.Body = body
		request.GetBody = nil // net/http would repeat the request with a body that has no timer
	}
	response, err := t.next.RoundTrip(request)
	if err != nil {
		cancel(nil)
		return nil, err
	}
	response.Body = &responseBody{
		ReadCloser: response.Body,
		timer:      timer,
		timeout:    timeout,
		cancel:     cancel,
	}
	return response, nil
}

// requestBody restarts the timer whenever the connection has accepted more bytes.
type requestBody struct {
	io.ReadCloser
	timer           env.Timer
	size            int64
	timeout         time.Duration
	responseTimeout time.Duration // after the last byte
	mu              struct {
		sync.Mutex
		read     int64 // bytes that the connection has taken
		detached bool
	}
}

func (b *requestBody) Read(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.mu.read == b.size { // net/http checks for excess bytes, possibly after the response
		return 0, io.EOF
	} else if b.mu.detached {
		return 0, http.ErrBodyReadAfterClose
	}
	b.timer.Stop()
	n, err := b.ReadCloser.Read(p)
	b.mu.read += int64(n)
	if b.mu.read == b.size {
		b.timer.Reset(b.responseTimeout)
	} else {
		b.timer.Reset(b.timeout)
	}
	return n, err
}

// detach ends the use of the body. net/http may still be reading it after an early response, while
// the client rewinds it for the next attempt or the caller of Put releases it.
func (b *requestBody) detach() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.mu.detached = true
}

// responseBody runs the timer during each read.
type responseBody struct {
	io.ReadCloser
	timer   env.Timer
	timeout time.Duration
	cancel  context.CancelCauseFunc
}

func (b *responseBody) Read(p []byte) (int, error) {
	b.timer.Reset(b.timeout)
	defer b.timer.Stop()
	return b.ReadCloser.Read(p)
}

func (b *responseBody) Close() error {
	defer b.cancel(nil)
	return b.ReadCloser.Close()
}
