package tlsconfig

import (
	"bytes"
	"cmp"
	"crypto"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"strings"

	keystore "github.com/pavlo-v-chernykh/keystore-go/v4"
	"software.sslmate.com/src/go-pkcs12"

	"github.com/moldau/moldau/internal/proto/config"
)

// StoreBytesMax is the size limit that callers of ReadStores should apply to a file. The bundle of
// all public certificate authorities has about 250 KB.
const StoreBytesMax = 4 << 20

// Stores holds the contents of the key store and trust store files. It is comparable.
type Stores struct{ KeyStore, TrustStore string }

// ReadStores reads the files that settings names, if any.
func ReadStores(settings config.TLS, readFile func(path string) ([]byte, error)) (Stores, error) {
	read := func(key, path string) (string, error) {
		if path == "" {
			return "", nil
		}
		content, err := readFile(path)
		if err != nil {
			return "", fmt.Errorf("%s: %w", key, err)
		}
		return string(content), nil
	}
	keyStore, keyErr := read("ssl.keystore.location", settings.KeyStoreLocation)
	trustStore, trustErr := read("ssl.truststore.location", settings.TrustStoreLocation)
	return Stores{keyStore, trustStore}, cmp.Or(keyErr, trustErr)
}

// contents is a decoded store.
type contents struct {
	key   crypto.PrivateKey // nil if the store has none, or it was not asked for
	certs []*x509.Certificate
}

// secrets opens a store.
type secrets struct {
	store, key string
	wantKey    bool // false for a trust store
}

var (
	errStorePassword = errors.New("the password of the store is wrong or missing, or the file is corrupt")
	errKeyPassword   = errors.New("cannot decrypt the private key: ssl.key.password is wrong or missing")
)

// loadKeyStore returns the certificate that settings select and its parsed chain, or nil.
func loadKeyStore(settings config.TLS, file string) (*tls.Certificate, []*x509.Certificate, error) {
	source, inline := "ssl.keystore.location "+settings.KeyStoreLocation, settings.Key != "" || settings.CertificateChain != ""
	switch {
	case inline && settings.KeyStoreLocation != "":
		return nil, nil, errors.New("ssl.keystore.location and ssl.keystore.key or ssl.keystore.certificate.chain are both set; " +
			"use either the file or the inline values")
	case inline:
		source, file = "ssl.keystore.key and ssl.keystore.certificate.chain", settings.Key+"\n"+settings.CertificateChain
	case settings.KeyStoreLocation == "":
		return nil, nil, nil
	}
	store, err := decode(settings.KeyStoreType, file, secrets{settings.KeyStorePassword, settings.KeyPassword, true})
	var chain []*x509.Certificate
	if err == nil {
		chain, err = store.chain()
	}
	if err != nil {
		return nil, nil, fmt.Errorf("%s: %w", source, err)
	}
	certificate := &tls.Certificate{PrivateKey: store.key, Leaf: chain[0]}
	for _, cert := range chain {
		certificate.Certificate = append(certificate.Certificate, cert.Raw)
	}
	return certificate, chain, nil
}

// loadTrustStore returns the trusted certificates, or nil if settings name none.
func loadTrustStore(settings config.TLS, file string) ([]*x509.Certificate, error) {
	source := "ssl.truststore.location " + settings.TrustStoreLocation
	switch {
	case !settings.HasTrustStore():
		return nil, nil
	case settings.TrustStoreLocation == "":
		source, file = "ssl.truststore.certificates", settings.TrustedCertificates
	case settings.TrustedCertificates != "":
		return nil, errors.New("ssl.truststore.location and ssl.truststore.certificates are both set; keep one")
	}
	store, err := decode(settings.TrustStoreType, file, secrets{store: settings.TrustStorePassword})
	if err == nil && len(store.certs) == 0 {
		err = errors.New("there is no certificate in it")
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", source, err)
	}
	return store.certs, nil
}

// chain returns the certificate of the private key, followed by its issuers. keytool stores other
// certificates next to them, in the order in which they were imported.
func (s contents) chain() ([]*x509.Certificate, error) {
	signer, ok := s.key.(crypto.Signer)
	if !ok {
		return nil, errors.New("there is no private key in it; a PEM key store holds the key and the certificate chain")
	}
	public, ok := signer.Public().(interface{ Equal(crypto.PublicKey) bool })
	at := slices.IndexFunc(s.certs, func(c *x509.Certificate) bool { return ok && public.Equal(c.PublicKey) })
	if at < 0 {
		return nil, fmt.Errorf("none of its %d certificates matches the private key", len(s.certs))
	}
	var chain []*x509.Certificate
	for at >= 0 {
		last := s.certs[at]
		chain = append(chain, last)
		at = slices.IndexFunc(s.certs, func(c *x509.Certificate) bool {
			return bytes.Equal(c.RawSubject, last.RawIssuer) && !slices.ContainsFunc(chain, c.Equal)
		})
	}
	return chain, nil
}

// decode decodes a store in any of the supported formats.
func decode(storeType, file string, open secrets) (store contents, err error) {
	if !slices.Contains([]string{"", "JKS", "PKCS12", "PEM"}, strings.ToUpper(storeType)) {
		return store, fmt.Errorf("the store type %q is not supported; use PEM, PKCS12 or JKS", storeType)
	}
	// A running broker decodes files that are being replaced. Block ciphers panic on a partial block.
	defer func() {
		if recover() != nil {
			err = errors.New("the store is corrupt")
		}
	}()
	const jksMagic, asn1Sequence = "\xfe\xed\xfe\xed", "\x30"
	switch {
	case strings.HasPrefix(file, jksMagic):
		return decodeJKS(file, open)
	case strings.Contains(file, "-----BEGIN "):
		return decodePEM(file, open)
	case strings.HasPrefix(file, asn1Sequence):
		return decodePKCS12([]byte(file), open)
	case file == "":
		return store, errors.New("the file is empty")
	}
	return store, errors.New("the format is none of PEM, PKCS#12 and JKS")
}

func decodePKCS12(file []byte, open secrets) (store contents, err error) {
	if !open.wantKey {
		if store.certs, err = pkcs12.DecodeTrustStore(file, open.store); err == nil {
			return store, nil
		}
	}
	key, first, others, err := pkcs12.DecodeChain(file, open.store) // a key store may serve as a trust store
	switch {
	case errors.Is(err, pkcs12.ErrIncorrectPassword):
		return store, errStorePassword
	case err != nil && !open.wantKey:
		return store, fmt.Errorf("%w; create a PKCS#12 trust store with keytool -importcert or openssl pkcs12 -jdktrust, or use PEM", err)
	case err != nil:
		return store, fmt.Errorf("%w; a PKCS#12 key store must have exactly one key, protected by the store's password", err)
	}
	return contents{key, append([]*x509.Certificate{first}, others...)}, nil
}

// decodeJKS returns the first private key entry of a key store, by alias. Of a trust store, it
// returns the trusted entries and, like Java, the leaf of each private key entry.
func decodeJKS(file string, open secrets) (store contents, err error) {
	ks := keystore.New(keystore.WithOrderedAliases())
	// The password only protects the integrity, which Java does not check if there is no password.
	switch err := ks.Load(strings.NewReader(file), jksPassword(open.store)); {
	case err != nil && !strings.Contains(err.Error(), "invalid digest"):
		return store, fmt.Errorf("invalid JKS file: %w", err)
	case err != nil && (open.store != "" || open.wantKey):
		return store, errStorePassword
	}
	var encoded []keystore.Certificate
	for _, alias := range ks.Aliases() {
		if open.wantKey && ks.IsPrivateKeyEntry(alias) {
			entry, err := ks.GetPrivateKeyEntry(alias, jksPassword(cmp.Or(open.key, open.store)))
			if err != nil {
				return store, errKeyPassword
			}
			if store.key, err = x509.ParsePKCS8PrivateKey(entry.PrivateKey); err != nil {
				return store, fmt.Errorf("the key %q is not an RSA, EC or Ed25519 key: %w", alias, err)
			}
			encoded = entry.CertificateChain
			break
		}
		if entry, err := ks.GetTrustedCertificateEntry(alias); err == nil {
			encoded = append(encoded, entry.Certificate)
		} else if chain, _ := ks.GetPrivateKeyEntryCertificateChain(alias); len(chain) > 0 {
			encoded = append(encoded, chain[0])
		}
	}
	for _, c := range encoded {
		cert, err := x509.ParseCertificate(c.Content)
		if err != nil {
			return store, err
		}
		store.certs = append(store.certs, cert)
	}
	return store, nil
}

// jksPassword encodes a password in Latin-1, because the library takes each byte for a character.
func jksPassword(password string) []byte {
	var encoded []byte
	for _, r := range password {
		encoded = append(encoded, byte(r))
	}
	return encoded
}
