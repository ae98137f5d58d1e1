package console

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"

	"github.com/moldau/moldau/internal/security/pki"
)

func writeFile(t *testing.T, content []byte) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "file")
	must(t, os.WriteFile(path, content, 0o600))
	return path
}

func newCertificates(t *testing.T) (ca, node *pki.Certificate) {
	t.Helper()
	r := pki.Request{
		Name:      "node",
		Hosts:     []string{"127.0.0.1"},
		NotBefore: time.Now().Add(-time.Hour),
		NotAfter:  time.Now().Add(24 * time.Hour),
	}
	ca, err := pki.NewCA(pki.Request{Name: "ca", NotBefore: r.NotBefore, NotAfter: r.NotAfter})
	must(t, err)
	node, err = ca.Issue(r)
	must(t, err)
	return ca, node
}

// TestNodeCertificateIsNotUsed connects to a listener that asks for a certificate. The node's is that of
// a super user.
func TestNodeCertificateIsNotUsed(t *testing.T) {
	ca, node := newCertificates(t)
	tls := []string{
		"listeners=SSL://127.0.0.1:0", "inter.broker.listener.name=SSL", "ssl.keystore.type=PEM",
		"ssl.keystore.location=" + writeFile(t, node.KeyStore()),
	}
	b := startBroker(t, append(tls, "ssl.truststore.type=PEM",
		"ssl.truststore.location="+writeFile(t, ca.CertPEM), "ssl.client.auth=requested",
		authorizer, "super.users=User:CN=node", "moldau.console.listener.name=SSL")...)
	b.expect(200, "GET /api/topics", "")
	b.expect(403, "POST /api/topic/create", `{"name":"t"}`)

	startBroker(t, tls...).expect(200, "GET /api/topics", "") // without a trust store
}

// forwarded makes a request count as one from another machine.
func forwarded() []string { return []string{"X-Forwarded-For", "192.0.2.1"} }

func TestPortForMetricsHasNoOpenConsole(t *testing.T) {
	b := startBroker(t, "moldau.http.listener=:0")
	b.expect(200, "GET /api/topics", "")
	b.expect(200, "GET /metrics", "", forwarded()...)
	b.expect(200, "GET /readyz", "", forwarded()...)
	b.expect(403, "POST /api/topic/create", `{"name":"t"}`, forwarded()...)
	if text, _ := b.expect(403, "GET /", "", forwarded()...); !strings.Contains(text, "moldau.console.listener.name") {
		t.Errorf("the page does not name the remedy: %s", text)
	}

	b = startBroker(t, "moldau.http.listener=:0", "moldau.console.listener.name=PLAINTEXT")
	b.expect(200, "GET /api/topics", "", forwarded()...)
}

func TestNoPasswordInPlainTextBesideTLS(t *testing.T) {
	configs := []string{
		"moldau.http.listener=:0", "listeners=PLAINTEXT://127.0.0.1:0,SASL_SSL://127.0.0.1:0",
		"sasl.enabled.mechanisms=SCRAM-SHA-512", "ssl.keystore.type=PEM",
	}
	_, node := newCertificates(t)
	configs = append(configs, "ssl.keystore.location="+writeFile(t, node.KeyStore()))
	const login = `{"mechanism":"SCRAM-SHA-512","username":"alice","password":"wrong"}`
	withPassword := append(forwarded(), "Authorization", "Basic YTpi")

	b := startBroker(t, configs...)
	b.expect(401, "POST /api/login", login)
	b.expect(403, "POST /api/login", login, forwarded()...)
	b.expect(403, "GET /debug/", "", withPassword...)
	b.expect(200, "GET /metrics", "", forwarded()...)

	b = startBroker(t, append(configs, "moldau.http.security.protocol=PLAINTEXT")...)
	b.expect(401, "POST /api/login", login, forwarded()...)
	b.expect(401, "GET /debug/", "", withPassword...)
}

func TestTokenLogin(t *testing.T) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	must(t, err)
	keys, err := json.Marshal(jose.JSONWebKeySet{
		Keys: []jose.JSONWebKey{{Key: key.Public(), KeyID: "k", Algorithm: "ES256", Use: "sig"}},
	})
	must(t, err)
	signer, err := jose.NewSigner(jose.SigningKey{
		Algorithm: jose.ES256,
		Key:       jose.JSONWebKey{Key: key, KeyID: "k"},
	}, nil)
	must(t, err)
	login := func(validFor time.Duration) string {
		signed, err := signer.Sign(fmt.Appendf(nil, `{"sub":"alice","iss":"issuer","aud":"moldau","iat":0,"exp":%d}`,
			time.Now().Add(validFor).Unix()))
		must(t, err)
		token, err := signed.CompactSerialize()
		must(t, err)
		return fmt.Sprintf(`{"mechanism":"OAUTHBEARER","token":%q}`, token)
	}
	b := startBroker(t, "listeners=PLAINTEXT://127.0.0.1:0,SASL_PLAINTEXT://127.0.0.1:0",
		"sasl.enabled.mechanisms=OAUTHBEARER",
		"sasl.oauthbearer.jwks.endpoint.url=file://"+writeFile(t, keys),
		"sasl.oauthbearer.expected.issuer=issuer", "sasl.oauthbearer.expected.audience=moldau")
	b.expect(401, "POST /api/login", login(-time.Hour))
	b.expect(200, "POST /api/login", login(time.Hour))
	b.expect(200, "GET /api/topics", "")
	if text, _ := b.expect(200, "GET /api/session", ""); !strings.Contains(text, `"user":"alice"`) {
		t.Errorf("the session is %s", text)
	}
}
