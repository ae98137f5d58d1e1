package logins

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

const (
	plainMechanism = "PLAIN"
	scramSHA256    = "SCRAM-SHA-256"
)

// target holds the addresses of a node, and the directory with its key store and trust store.
type target struct{ Kafka, Controller, HTTP, Dir string }

func (t target) keyStore() string   { return filepath.Join(t.Dir, "keystore.pem") }
func (t target) trustStore() string { return filepath.Join(t.Dir, "ca.pem") }

// client logs in to a node. Every login has a new connection and a full TLS handshake.
type client struct {
	target
	anonymous, identified tls.Dialer // without and with a certificate
	browser               http.Client
}

func newClient(t target) (*client, error) {
	authority, err := os.ReadFile(t.trustStore())
	if err != nil {
		return nil, err
	}
	certificate, err := tls.LoadX509KeyPair(t.keyStore(), t.keyStore())
	if err != nil {
		return nil, err
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(authority)
	c := &client{target: t}
	c.anonymous.Config = &tls.Config{RootCAs: roots}
	c.identified.Config = &tls.Config{RootCAs: roots, Certificates: []tls.Certificate{certificate}}
	c.browser.Transport = &http.Transport{TLSClientConfig: c.anonymous.Config.Clone(), DisableKeepAlives: true}
	return c, nil
}

func (c *client) logInWithSASL(ctx context.Context, mechanism, password string) error {
	conn, err := c.dialSASL(ctx, mechanism, password)
	if err != nil {
		return err
	}
	return conn.Close()
}

func (c *client) dialSASL(ctx context.Context, mechanism, password string) (net.Conn, error) {
	conn, err := c.anonymous.DialContext(ctx, "tcp", c.Kafka)
	if err != nil {
		return nil, err
	}
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	if err := authenticate(ctx, conn, mechanism, password); err != nil {
		_ = conn.Close() // the login error is the cause
		return nil, err
	}
	return conn, nil
}

// authenticate logs in as the benchmark's only user, with the mechanism of the given name.
func authenticate(ctx context.Context, conn net.Conn, name, password string) error {
	mechanism := plain.Auth{User: user, Pass: password}.AsMechanism()
	if name == scramSHA256 {
		mechanism = scram.Auth{User: user, Pass: password}.AsSha256Mechanism()
	}
	// With version 1, the exchange continues in SaslAuthenticate requests instead of raw tokens.
	if _, err := request(conn, &kmsg.SASLHandshakeRequest{Version: 1, Mechanism: name}); err != nil {
		return err
	}
	session, token, err := mechanism.Authenticate(ctx, "")
	for done := false; err == nil && !done; {
		r, requestErr := request(conn, &kmsg.SASLAuthenticateRequest{Version: 1, SASLAuthBytes: token})
		if requestErr != nil {
			return requestErr
		}
		resp := r.(*kmsg.SASLAuthenticateResponse)
		if resp.ErrorCode != 0 {
			return kerr.ErrorForCode(resp.ErrorCode)
		}
		done, token, err = session.Challenge(resp.SASLAuthBytes)
	}
	return err
}

// logInWithTLS connects to the controller listener. In TLS 1.3, only a response shows that the node has
// accepted the certificate.
func (c *client) logInWithTLS(ctx context.Context, hasCertificate bool) error {
	dialer := &c.anonymous
	if hasCertificate {
		dialer = &c.identified
	}
	conn, err := dialer.DialContext(ctx, "tcp", c.Controller)
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	_, err = request(conn, &kmsg.ApiVersionsRequest{})
	return err
}

// request sends req, in a version without tagged fields, and returns the response.
func request(conn net.Conn, req kmsg.Request) (kmsg.Response, error) {
	if _, err := conn.Write(kmsg.NewRequestFormatter().AppendRequest(nil, req, 0 /* correlationID */)); err != nil {
		return nil, err
	}
	var header [8]byte // the size and the correlation ID
	if _, err := io.ReadFull(conn, header[:]); err != nil {
		return nil, err
	}
	body := make([]byte, binary.BigEndian.Uint32(header[:])-4)
	if _, err := io.ReadFull(conn, body); err != nil {
		return nil, err
	}
	resp := req.ResponseKind()
	return resp, resp.ReadFrom(body)
}

// logInToConsole logs in to the node's web console.
func (c *client) logInToConsole(ctx context.Context, mechanism, password string) error {
	body := fmt.Sprintf(`{"mechanism":%q,"username":%q,"password":%q}`, mechanism, user, password)
	return c.browse(ctx, http.MethodPost, "/api/login", body)
}

func (c *client) probe(ctx context.Context) error {
	return c.browse(ctx, http.MethodGet, "/healthz", "")
}

func (c *client) browse(ctx context.Context, method, path, body string) error {
	req, err := http.NewRequestWithContext(ctx, method, "https://"+c.HTTP+path, strings.NewReader(body))
	if err != nil {
		return err
	}
	req.Header.Set("X-Moldau-Console", "1") // the console requires it, against cross-site requests
	resp, err := c.browser.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s", resp.Status, text)
	}
	return err
}
