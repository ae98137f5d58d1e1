// Package tlsconfig turns Kafka's ssl.* settings into crypto/tls configurations, for brokers and
// for clients.
//
// [ReadStores] reads the files that the settings name, and [New] decodes them into an immutable
// [Context]. Reloading a certificate means replacing the Context. The package also derives Kafka
// principals from client certificates, and [Explain] rewords the errors of a handshake.
//
// Key stores and trust stores may be PEM, PKCS#12 or JKS. The format is detected from the content,
// as Java does for the last two.
package tlsconfig

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/moldau/moldau/internal/proto/config"
)

// Anonymous is the principal of a client that has not proved an identity (S-14).
const Anonymous = "User:ANONYMOUS"

// Context holds the decoded TLS settings of one listener or client. It is safe for concurrent use.
type Context struct {
	settings    config.TLS
	certificate *tls.Certificate    // nil if there is no key store
	chain       []*x509.Certificate // of certificate, leaf first
	trusted     []*x509.Certificate
	roots       *x509.CertPool // nil selects the system's
	rules       principalRules
	base        *tls.Config // the settings shared by clients and servers
	server      *tls.Config
	warnings    []string
}

// New decodes the stores and checks that the settings fit together. now supplies the time at which
// certificates must be valid. Errors name the key at fault and contain no secrets.
func New(settings config.TLS, stores Stores, now func() time.Time) (*Context, error) {
	c := &Context{settings: settings, base: &tls.Config{Time: now, DynamicRecordSizingDisabled: true}}
	var err error
	if c.certificate, c.chain, err = loadKeyStore(settings, stores.KeyStore); err != nil {
		return nil, err
	}
	if c.trusted, err = loadTrustStore(settings, stores.TrustStore); err != nil {
		return nil, err
	}
	if len(c.trusted) > 0 {
		c.roots = x509.NewCertPool()
		for _, cert := range c.trusted {
			c.roots.AddCert(cert)
		}
	}
	if c.rules, err = parsePrincipalRules(settings.PrincipalRules); err != nil {
		return nil, fmt.Errorf("ssl.principal.mapping.rules: %w", err)
	}
	if err := c.selectAlgorithms(); err != nil {
		return nil, err
	}
	c.server = c.base.Clone()
	if c.certificate != nil {
		c.server.Certificates = []tls.Certificate{*c.certificate}
	}
	// The system's roots never authenticate a client: anybody can get a certificate from them.
	switch c.server.ClientCAs = c.roots; {
	case settings.ClientAuth == config.ClientAuthRequired && c.roots == nil:
		return nil, errors.New("ssl.client.auth=required needs the certificate authorities of the clients; " +
			"set ssl.truststore.location or ssl.truststore.certificates")
	case settings.ClientAuth == config.ClientAuthRequired:
		c.server.ClientAuth = tls.RequireAndVerifyClientCert
	case settings.ClientAuth == config.ClientAuthRequested && c.roots != nil:
		c.server.ClientAuth = tls.VerifyClientCertIfGiven
	}
	return c, nil
}

// Settings returns the settings from which c was created.
func (c *Context) Settings() config.TLS { return c.settings }

// Chain returns the certificate of the key store followed by its issuers, or nil if there is no key
// store. The caller must not modify the result.
func (c *Context) Chain() []*x509.Certificate { return c.chain }

// Trusted returns the certificates of the trust store. The caller must not modify the result.
func (c *Context) Trusted() []*x509.Certificate { return c.trusted }

// Warnings describes the settings that cannot be applied exactly.
func (c *Context) Warnings() []string { return c.warnings }

// Server returns the configuration for accepting connections, which the caller must not modify.
func (c *Context) Server() *tls.Config { return c.server }

// Client returns the configuration for one connection to address (host:port).
func (c *Context) Client(address string) *tls.Config {
	cfg := c.base.Clone()
	cfg.ServerName, _, _ = net.SplitHostPort(address)
	// VerifyConnection replaces the built-in verification, which cannot skip only the host name.
	cfg.InsecureSkipVerify = true
	cfg.VerifyConnection = func(s tls.ConnectionState) error {
		chains, err := c.verify(s.PeerCertificates, x509.ExtKeyUsageServerAuth)
		if err == nil && c.settings.VerifyHostname {
			err = verifyHostname(chains[0], cfg.ServerName)
		}
		if err != nil {
			return &tls.CertificateVerificationError{UnverifiedCertificates: s.PeerCertificates, Err: err}
		}
		return nil
	}
	if c.certificate != nil {
		// By default, a certificate from an issuer that the server does not list is withheld, and the
		// server reports a missing certificate instead of an unknown issuer.
		cfg.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return c.certificate, nil }
	}
	return cfg
}

// verify checks that chain, leaf first, leads to a trusted certificate.
func (c *Context) verify(chain []*x509.Certificate, usage x509.ExtKeyUsage) ([][]*x509.Certificate, error) {
	opt := x509.VerifyOptions{
		Roots: c.roots, Intermediates: x509.NewCertPool(), CurrentTime: c.base.Time(), KeyUsages: []x509.ExtKeyUsage{usage},
	}
	for _, cert := range chain[1:] {
		opt.Intermediates.AddCert(cert)
	}
	return chain[0].Verify(opt)
}

// verifyHostname checks that the leaf of a verified chain belongs to host. Like Java, it accepts the
// common name of a certificate without DNS names, which is what Kafka's keytool recipe produces.
func verifyHostname(chain []*x509.Certificate, host string) error {
	leaf := *chain[0]
	constrained := slices.ContainsFunc(chain, func(c *x509.Certificate) bool {
		return len(c.PermittedDNSDomains)+len(c.ExcludedDNSDomains) > 0 // not checked against a common name
	})
	if len(leaf.DNSNames) == 0 && leaf.Subject.CommonName != "" && !constrained {
		leaf.DNSNames = []string{leaf.Subject.CommonName}
	}
	return leaf.VerifyHostname(host)
}

// NamesHost reports whether the key store has a certificate that belongs to host.
func (c *Context) NamesHost(host string) bool {
	return c.Chain() != nil && verifyHostname(c.Chain(), host) == nil
}

// CheckValidity returns an error if the key store's certificate has expired or is not valid yet.
func (c *Context) CheckValidity() error {
	if len(c.chain) == 0 {
		return nil
	}
	return checkValidity(c.chain[0], c.base.Time())
}

// CheckSelfTrust returns an error if two nodes with these settings would reject each other's
// certificate. It does not check host names.
func (c *Context) CheckSelfTrust() error {
	if len(c.chain) == 0 {
		return nil
	}
	_, err := c.verify(c.chain, x509.ExtKeyUsageServerAuth)
	if err == nil && c.server.ClientAuth != tls.NoClientCert {
		_, err = c.verify(c.chain, x509.ExtKeyUsageClientAuth)
	}
	return Explain(err)
}

// Principal returns the principal of a client that has completed a handshake with Server, such as
// "User:CN=alice". It fails if no rule of ssl.principal.mapping.rules matches the certificate.
func (c *Context) Principal(s *tls.ConnectionState) (string, error) {
	if len(s.VerifiedChains) == 0 {
		return Anonymous, nil
	}
	name, err := c.rules.apply(distinguishedName(s.PeerCertificates[0].RawSubject))
	if err != nil {
		return "", err
	}
	return "User:" + name, nil
}

// defaultSuites are the cipher suites of TLS 1.2 with forward secrecy and authenticated encryption.
var defaultSuites = []uint16{
	tls.TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256, tls.TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,
	tls.TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384, tls.TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384,
	tls.TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256, tls.TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256,
}

// selectAlgorithms applies ssl.enabled.protocols and ssl.cipher.suites. As in Java, a version is
// disabled if none of its cipher suites is listed.
func (c *Context) selectAlgorithms() error {
	versions := strings.Split(c.settings.Protocols, ",")
	tls12 := c.settings.Protocols == "" || slices.Contains(versions, "TLSv1.2")
	tls13 := c.settings.Protocols == "" || slices.Contains(versions, "TLSv1.3")
	if !tls12 && !tls13 {
		return fmt.Errorf("ssl.enabled.protocols=%s has no supported version; use TLSv1.2, TLSv1.3 or both", c.settings.Protocols)
	}
	c.base.CipherSuites = defaultSuites
	if c.settings.CipherSuites != "" {
		c.base.CipherSuites = nil
		names, listed13, unlisted13 := strings.Split(c.settings.CipherSuites, ","), false, false
		for _, suite := range tls.CipherSuites() {
			switch listed := slices.Contains(names, suite.Name); {
			case slices.Contains(suite.SupportedVersions, tls.VersionTLS13):
				listed13, unlisted13 = listed13 || listed, unlisted13 || !listed
			case listed:
				c.base.CipherSuites = append(c.base.CipherSuites, suite.ID)
			}
		}
		if tls12, tls13 = tls12 && len(c.base.CipherSuites) > 0, tls13 && listed13; !tls12 && !tls13 {
			return fmt.Errorf("ssl.cipher.suites=%s has no secure suite for the enabled TLS versions; remove the key to use the defaults",
				c.settings.CipherSuites)
		}
		if tls13 && unlisted13 {
			c.warnings = append(c.warnings, "ssl.cipher.suites lists only some suites of TLS 1.3, but all three are enabled")
		}
	}
	c.base.MinVersion, c.base.MaxVersion = tls.VersionTLS12, tls.VersionTLS13
	if !tls12 {
		c.base.MinVersion = tls.VersionTLS13
	}
	if !tls13 {
		c.base.MaxVersion = tls.VersionTLS12
	}
	return nil
}

// WithoutIdentity returns a context for a client that presents no certificate. Besides the servers
// that c trusts, it trusts the certificates of c's key store, because a listener without client
// authentication often has no trust store.
func (c *Context) WithoutIdentity() *Context {
	roots := c.roots
	if roots != nil {
		roots = roots.Clone()
	} else if roots, _ = x509.SystemCertPool(); roots == nil { // the system may have none
		roots = x509.NewCertPool()
	}
	for _, cert := range c.chain {
		roots.AddCert(cert)
	}
	return &Context{settings: config.TLS{VerifyHostname: c.settings.VerifyHostname}, roots: roots, base: c.base}
}
