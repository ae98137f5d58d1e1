package subject

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"os"
	"path/filepath"
	"time"

	"github.com/moldau/moldau/internal/security/pki"
)

// TrustStore returns the file with the CA certificate of the brokers that were started under dir with TLS.
func TrustStore(dir, name string) string { return filepath.Join(dir, name, trustStoreName) }

const trustStoreName = "ca.pem"

// prepareTLS writes a key store and a trust store into dir, if o.TLS is set. It adds the settings that turn a
// broker's listener into one with TLS, and a function that connects to it.
func (o *Options) prepareTLS(dir string) error {
	if !o.TLS {
		return nil
	}
	r := pki.Request{
		Name:      "ca",
		Hosts:     []string{"127.0.0.1"},
		NotBefore: time.Now().Add(-time.Hour),
		NotAfter:  time.Now().AddDate(0, 0, 7),
	}
	ca, err := pki.NewCA(r)
	if err != nil {
		return err
	}
	r.Name = "broker"
	cert, err := ca.Issue(r)
	if err != nil {
		return err
	}
	keyStore := filepath.Join(dir, "keystore.pem")
	trustStore := filepath.Join(dir, trustStoreName)
	err = errors.Join(os.MkdirAll(dir, 0o755), os.WriteFile(keyStore, cert.KeyStore(), 0o600),
		os.WriteFile(trustStore, ca.CertPEM, 0o600))
	// By default, crypto/tls begins with small records. Java and OpenSSL, as most clients, do not.
	dialer := tls.Dialer{Config: &tls.Config{RootCAs: x509.NewCertPool(), DynamicRecordSizingDisabled: true}}
	dialer.Config.RootCAs.AddCert(ca.Leaf)
	settings := []string{
		// The listener keeps the name PLAINTEXT, and only its protocol changes.
		"listener.security.protocol.map=PLAINTEXT:SSL,CONTROLLER:PLAINTEXT", "inter.broker.listener.name=PLAINTEXT",
		"ssl.keystore.type=PEM", "ssl.keystore.location=" + keyStore, "ssl.truststore.type=PEM",
		"ssl.truststore.location=" + trustStore,
		"ssl.cipher.suites=TLS_AES_128_GCM_SHA256", // Moldau's choice; Kafka would choose the slower AES-256
	}
	o.Settings = append(settings, o.Settings...)
	o.dial = func(ctx context.Context, address string) (net.Conn, error) {
		return dialer.DialContext(ctx, "tcp", address)
	}
	return err
}
