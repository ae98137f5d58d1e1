package admin

import (
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/resolver"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/security/tlsconfig"
)

const (
	handshakeTimeout = 10 * time.Second
	// responseBytesMax limits a response to Request, which is for small exchanges.
	responseBytesMax = 1 << 20
)

// Dialer opens connections with a client's security settings. The zero value is PLAINTEXT.
type Dialer struct {
	TLS  *tlsconfig.Context // nil: no TLS
	SASL sasl.Mechanism     // nil: no SASL
	// Redirect, if not nil, returns the address to dial for an advertised address. TLS still verifies
	// the advertised host.
	Redirect func(address string) string
	// Seeds are the addresses that the user has given and that have responded. If there are any, the
	// error of a connection to another address points to the cluster and its advertised.listeners.
	Seeds []string
	// FirstResponseTimeout limits how long a client with these Options waits for a new connection and
	// its first response. With 0, only the context of the request does.
	FirstResponseTimeout time.Duration
	// Resolver, if not nil, bridges slow DNS. A lookup then does not count as the silence of a broker.
	Resolver *resolver.Resolver
	// LookupTimeout limits the wait for the Resolver. With 0, only the context does.
	LookupTimeout time.Duration
}

// Options returns the options that make a franz-go client connect in this way.
//
// The client retries if a broker closes a connection before its first response, as one that dies
// does. Missing TLS or SASL settings look the same, so the caller should check those first.
func (d Dialer) Options() []kgo.Opt {
	// DialResponsive is Dial with FirstResponseTimeout.
	opts := []kgo.Opt{kgo.Dialer(d.DialResponsive), kgo.AlwaysRetryEOF()}
	if d.SASL != nil {
		opts = append(opts, kgo.SASL(d.SASL))
	}
	return opts
}

// Dial opens a connection and completes the TLS handshake, if there is one. It does not log in.
func (d Dialer) Dial(ctx context.Context, network, address string) (net.Conn, error) {
	to, err := d.resolve(ctx, address)
	if err != nil {
		return nil, err
	}
	return d.dialRoute(ctx, network, to)
}

// dialRoute is Dial after the lookup.
func (d Dialer) dialRoute(ctx context.Context, network string, to route) (net.Conn, error) {
	conn, err := to.Dial(ctx, func(ctx context.Context, address string) (net.Conn, error) {
		return openSocket(ctx, network, address)
	})
	if err != nil {
		return nil, d.newDialError(to.target, err)
	}
	if d.TLS == nil {
		return conn, nil
	}
	ctx, cancel := context.WithTimeout(ctx, handshakeTimeout)
	defer cancel()
	encrypted := tls.Client(conn, d.TLS.Client(to.address))
	if err := encrypted.HandshakeContext(ctx); err != nil {
		_ = conn.Close() // it may be closed already
		// ExplainDial and Explain reword the errors of crypto/tls for an operator.
		return nil, TLSError(to.address, tlsconfig.ExplainDial(err))
	}
	return encrypted, nil
}

// DialAndLogin returns a connection that is ready for any request.
func (d Dialer) DialAndLogin(ctx context.Context, address string) (net.Conn, error) {
	conn, err := d.Dial(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	if err := d.Login(ctx, conn, address); err != nil {
		_ = conn.Close() // the login error is the cause
		return nil, err
	}
	return conn, nil
}

// TLSError describes a failed TLS handshake with address.
func TLSError(address string, err error) error {
	e := &Error{Message: fmt.Sprintf("TLS handshake with %s failed: %v", address, tlsconfig.Explain(err)), Err: err}
	_, rejectedHere := errors.AsType[*tls.CertificateVerificationError](err)
	switch {
	case errors.Is(err, tlsconfig.ErrNotTLS):
		e.Hint = "connect to an SSL or SASL_SSL listener, or turn TLS off (security.protocol, --tls)"
	case rejectedHere:
		e.Hint = "the broker's certificate must be valid, name the host, " +
			"and be signed by an authority in --tls-ca or ssl.truststore.location"
	case tlsconfig.IsRejection(err): // one side has rejected the other's certificate or algorithms
		e.Hint = "specify a client certificate that the broker trusts with --tls-cert and --tls-key, " +
			"or ssl.keystore.location"
	default:
		e.Hint = "check that this port belongs to a listener with TLS"
	}
	return e
}

// Login performs the SASL exchange, if there is one, on a new connection to address.
func (d Dialer) Login(ctx context.Context, conn net.Conn, address string) error {
	if d.SASL == nil {
		return nil
	}
	code, enabled, err := Handshake(ctx, conn, d.SASL.Name())
	switch {
	case err != nil:
		return fmt.Errorf("SASL handshake with %s: %w", address, err)
	case code == errcode.IllegalSaslState:
		return &Error{
			Message: fmt.Sprintf("%s does not use SASL, but credentials are configured", address),
			Hint:    "connect to a SASL listener, or remove the SASL settings (security.protocol, --sasl-*)",
		}
	case code != errcode.None:
		return &Error{
			Message: fmt.Sprintf("%s does not accept the SASL mechanism %s, only %s",
				address, d.SASL.Name(), strings.Join(enabled, ", ")),
			Hint: "choose one with --sasl-mechanism or sasl.mechanism",
			Err:  kerr.ErrorForCode(int16(code)),
		}
	}
	if err := d.authenticate(ctx, conn, address); err != nil {
		return &Error{
			Message: fmt.Sprintf("login at %s failed: %v", address, err),
			Hint:    d.loginHint(err),
			Err:     err,
		}
	}
	return nil
}

func (d Dialer) loginHint(err error) string {
	switch {
	case d.SASL.Name() == "OAUTHBEARER" && env.ClosedByPeer(err):
		return "the broker may not have the identity provider's keys yet; see: moldau cluster health"
	case d.SASL.Name() != "GSSAPI":
		return "check the user name and the password or token; the broker's log has the reason"
	case errors.Is(err, kerr.SaslAuthenticationFailed):
		return "the broker has refused the Kerberos ticket; its log has the reason"
	}
	return "check krb5.conf and the keytab or ticket cache: kinit and then kvno SERVICE/HOST must succeed here"
}

func (d Dialer) authenticate(ctx context.Context, conn net.Conn, address string) error {
	session, message, err := d.SASL.Authenticate(ctx, address)
	// A mechanism may be done although it still has a last message to send.
	for done := false; err == nil && (!done || len(message) > 0); {
		r, requestErr := Request(ctx, conn, &kmsg.SASLAuthenticateRequest{Version: 1, SASLAuthBytes: message})
		if requestErr != nil {
			return requestErr
		}
		resp := r.(*kmsg.SASLAuthenticateResponse)
		switch cause := kerr.ErrorForCode(resp.ErrorCode); {
		case cause != nil && resp.ErrorMessage != nil:
			return &Error{Message: *resp.ErrorMessage, Err: cause}
		case cause != nil:
			return cause
		case done:
			return nil
		}
		done, message, err = session.Challenge(resp.SASLAuthBytes)
	}
	return err
}

// Handshake proposes a SASL mechanism and returns the broker's response: its error code and the
// mechanisms that it accepts.
func Handshake(ctx context.Context, conn net.Conn, mechanism string) (code errcode.Code, enabled []string, err error) {
	// With version 1, the exchange continues in SaslAuthenticate requests instead of raw tokens.
	r, err := Request(ctx, conn, &kmsg.SASLHandshakeRequest{Version: 1, Mechanism: mechanism})
	if err != nil {
		return 0, nil, err
	}
	resp := r.(*kmsg.SASLHandshakeResponse)
	return errcode.Code(resp.ErrorCode), resp.SupportedMechanisms, nil
}

// Request sends req, in a version without tagged fields, on an idle connection and returns the
// response. If ctx ends first, the connection becomes unusable.
func Request(ctx context.Context, conn net.Conn, req kmsg.Request) (kmsg.Response, error) {
	// A deadline in the past interrupts the write or read below.
	defer context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Unix(1, 0)) })()
	// The correlation ID is 0, because no other request is in flight.
	_, err := conn.Write(kmsg.NewRequestFormatter(kmsg.FormatterClientID("moldau-cli")).AppendRequest(nil, req, 0))
	if err != nil {
		return nil, tlsconfig.Explain(err)
	}
	var header [8]byte // the size and the correlation ID
	if _, err := io.ReadFull(conn, header[:]); err != nil {
		return nil, tlsconfig.Explain(err)
	}
	size := binary.BigEndian.Uint32(header[:]) - 4 // the size includes the correlation ID
	if size > responseBytesMax {
		return nil, fmt.Errorf("unexpected response of %d bytes", size)
	}
	body := make([]byte, size)
	if _, err := io.ReadFull(conn, body); err != nil {
		return nil, err
	}
	resp := req.ResponseKind()
	return resp, resp.ReadFrom(body)
}
