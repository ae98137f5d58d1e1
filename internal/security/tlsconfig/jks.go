package tlsconfig

import (
	"cmp"
	"crypto/sha1"
	"fmt"
	"strings"
	"unicode"

	keystore "github.com/pavlo-v-chernykh/keystore-go/v4"
)

// decodeJKS decodes a JKS store. Of a trust store, it returns the trusted entries and, like Java,
// the leaf of each private key entry. open has the passwords of the store and of its keys, and its
// wantKey is set for a key store. store.skipped collects the reasons why entries cannot be used.
func decodeJKS(file string, open secrets) (store contents, err error) {
	if strings.ContainsFunc(open.store+open.key, func(r rune) bool { return r > unicode.MaxLatin1 }) {
		// This error tells the operator how to convert the store with keytool.
		return store, needsConversion("JKS", "the passwords of a JKS store are limited to Latin-1 characters")
	}
	ks := keystore.New(keystore.WithOrderedAliases())
	// The password only protects the integrity, which Java does not check if there is no password.
	if open.store == "" && !open.wantKey {
		file = withDigestOfNoPassword(file)
	}
	switch err := ks.Load(strings.NewReader(file), jksPassword(open.store)); {
	case err != nil && strings.Contains(err.Error(), "invalid digest"):
		return store, errStorePassword
	case err != nil:
		return store, fmt.Errorf("invalid JKS file: %w", err)
	}
	for _, alias := range ks.Aliases() {
		switch isKey := ks.IsPrivateKeyEntry(alias); {
		case isKey && open.wantKey:
			entry, err := ks.GetPrivateKeyEntry(alias, jksPassword(cmp.Or(open.key, open.store)))
			if err != nil {
				store.skipped = append(store.skipped, errKeyPassword)
				continue
			}
			store.addKey(parseKey(entry.PrivateKey))
			for _, cert := range entry.CertificateChain {
				store.addCertificate(cert.Content)
			}
		case isKey:
			chain, err := ks.GetPrivateKeyEntryCertificateChain(alias)
			if err != nil {
				return store, err
			}
			if len(chain) > 0 {
				store.addCertificate(chain[0].Content)
			}
		case !open.wantKey:
			entry, err := ks.GetTrustedCertificateEntry(alias)
			if err != nil {
				return store, err
			}
			store.addCertificate(entry.Certificate.Content)
		}
	}
	return store, nil
}

// withDigestOfNoPassword replaces the digest at the end of a store, which the library always checks.
func withDigestOfNoPassword(file string) string {
	body := file[:max(len(file)-sha1.Size, 0)]
	digest := sha1.Sum([]byte("Mighty Aphrodite" + body)) // the format puts this text after the password
	return body + string(digest[:])
}

// jksPassword encodes a password in Latin-1, because the library takes each byte for a character.
func jksPassword(password string) []byte {
	var encoded []byte
	for _, r := range password {
		encoded = append(encoded, byte(r))
	}
	return encoded
}
