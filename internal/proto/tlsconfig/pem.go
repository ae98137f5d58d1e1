package tlsconfig

import (
	"cmp"
	"crypto"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"regexp"
	"strings"

	"github.com/youmark/pkcs8"
)

// pemBoundary matches the first and the last line of a PEM block, with the surrounding white space.
var pemBoundary = regexp.MustCompile(`\s*(-----(?:BEGIN|END) [A-Z0-9 ]+-----)\s*`)

// decodePEM decodes certificates and a private key. The line continuations of a properties file
// turn the line breaks of an inline value into spaces or remove them, so those are not required.
func decodePEM(text string, open secrets) (store contents, err error) {
	rest := []byte(strings.ReplaceAll(pemBoundary.ReplaceAllString(text, "\n$1\n"), "-----\n\n", "-----\n"))
	// pem.Decode skips a damaged block. A file that is half written must not yield half a trust store.
	for range strings.Count(text, "-----BEGIN ") {
		var block *pem.Block
		if block, rest = pem.Decode(rest); block == nil {
			return store, errors.New("a PEM block is incomplete or corrupt")
		}
		switch {
		case block.Type == "CERTIFICATE":
			cert, err := x509.ParseCertificate(block.Bytes)
			if err != nil {
				return store, err
			}
			store.certs = append(store.certs, cert)
		case !open.wantKey || !strings.HasSuffix(block.Type, "PRIVATE KEY"):
		case store.key != nil:
			return store, errors.New("there is more than one private key in it")
		default:
			if store.key, err = decodePEMKey(block, cmp.Or(open.key, open.store)); err != nil {
				return store, err
			}
		}
	}
	return store, nil
}

// decodePEMKey decodes a key in PKCS#8, PKCS#1 or SEC 1 form, which may be encrypted.
func decodePEMKey(block *pem.Block, password string) (key crypto.PrivateKey, err error) {
	der := block.Bytes
	if x509.IsEncryptedPEMBlock(block) { //nolint:staticcheck // OpenSSL's traditional format, from a local file
		if der, err = x509.DecryptPEMBlock(block, []byte(password)); err != nil { //nolint:staticcheck // as above
			return nil, errKeyPassword
		}
	}
	switch block.Type {
	case "RSA PRIVATE KEY":
		return x509.ParsePKCS1PrivateKey(der)
	case "EC PRIVATE KEY":
		return x509.ParseECPrivateKey(der)
	case "ENCRYPTED PRIVATE KEY":
		key, err = pkcs8.ParsePKCS8PrivateKey(der, []byte(password))
		if password == "" || err != nil && strings.Contains(err.Error(), "incorrect password") {
			return nil, errKeyPassword
		}
		if err != nil {
			return nil, fmt.Errorf("cannot decrypt the private key: %w; encrypt it with: openssl pkcs8 -topk8 -v2 aes256", err)
		}
		return key, nil
	}
	return x509.ParsePKCS8PrivateKey(der)
}
