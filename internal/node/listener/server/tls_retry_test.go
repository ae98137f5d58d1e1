package server

import (
	"crypto/tls"
	"testing"
	"time"

	"github.com/moldau/moldau/internal/security/tlsconfig"
)

// The client offers all suites, and has no key share for the listener's only group.
func TestHelloRetryRequestWithOnlySomeSuitesListed(t *testing.T) {
	l, client := mutualTLS(t)
	settings := l.TLS().Settings()
	settings.CipherSuites = "TLS_AES_256_GCM_SHA384"
	restricted, err := tlsconfig.New(settings, tlsconfig.Stores{}, time.Now)
	if err != nil {
		t.Fatal(err)
	}
	restricted.Server().CurvePreferences = []tls.CurveID{tls.CurveP521}
	l.TLS = func() *tlsconfig.Context { return restricted }
	nc := tls.Client(listenOverTCP(t, l, routes{}, nil).dial(), client)
	if err := nc.Handshake(); err != nil {
		t.Fatal(err)
	}
	state := nc.ConnectionState()
	if !state.HelloRetryRequest || state.CipherSuite != tls.TLS_AES_256_GCM_SHA384 {
		t.Errorf("retried: %v; suite: %s", state.HelloRetryRequest, tls.CipherSuiteName(state.CipherSuite))
	}
}
