package differential

import (
	"crypto/tls"
	"errors"
	"testing"
)

// onlySuite makes a client use TLS 1.2 with one cipher suite.
func onlySuite(suite uint16) func(*tls.Config) {
	return func(client *tls.Config) {
		client.MaxVersion = tls.VersionTLS12
		client.CipherSuites = []uint16{suite}
	}
}

// insistOnSuite makes a client offer all cipher suites, and abort if the server selects another one.
func insistOnSuite(suite uint16) func(*tls.Config) {
	return func(client *tls.Config) {
		client.VerifyConnection = func(s tls.ConnectionState) error {
			if s.CipherSuite != suite {
				return errors.New("the server has selected " + tls.CipherSuiteName(s.CipherSuite))
			}
			return nil
		}
	}
}

// unreadable returns the case of a store that Moldau reads only after keytool has converted it.
func unreadable(as func(file string) []string, file, reason, difference string) tlsCase {
	return tlsCase{
		name:         file,
		settings:     as(file),
		reason:       reason,
		difference:   difference,
		converted:    func() []string { return as("new.p12") },
		replacements: []string{"OLD", file + " -srcstorepass secret", "NEW", "new.p12 -deststorepass secret"},
	}
}

func TestKeyStores(t *testing.T) {
	kafka := startWithFiles(t)
	inline := func(key, password string) []string {
		return []string{
			"ssl.keystore.location=",
			"ssl.keystore.key=" + readFile(t, key),
			"ssl.keystore.certificate.chain=" + readFile(t, "rsa.pem"),
			"ssl.key.password=" + password,
		}
	}
	const (
		cipher  = "A store with RC4, or with a MAC other than SHA-1, SHA-256 and SHA-512"
		keyForm = "A PEM key in PKCS#1 or SEC 1 form, or encrypted with scrypt"
	)
	cases := []tlsCase{
		{name: "3DES key", settings: inline("3des.key", "secret")},
		{name: "RC2 key", settings: inline("rc2.key", "secret")},
		{name: "wrong key password", settings: inline("3des.key", "wrong"), want: noStart, reason: "ssl.key.password"},
		{name: "PBES2 key", settings: inline("pbes2.key", "secret")},
		{name: "scrypt key", settings: inline("scrypt.key", "secret"), want: noStart, difference: keyForm},
		{name: "PKCS#1 key", settings: inline("pkcs1.key", ""), want: noStart, difference: keyForm},
		{
			name:     "wrong store password",
			settings: append(keyStore("chain-plain.p12"), "ssl.keystore.password=wrong", "ssl.key.password=secret"),
			want:     noStart,
			reason:   "password of the store",
		},
		{
			name:       "Ed448 key", // the client does not support it either
			settings:   keyStore("ed448.p12"),
			want:       refused,
			reason:     "type of the private key",
			difference: "The only key has a type that the client does not support either",
		},
		{
			name:       "Cyrillic password",
			settings:   append(keyStore("cyrillic.jks"), "ssl.keystore.password=пароль"),
			reason:     "Latin-1",
			difference: "A JKS password has characters outside Latin-1",
			converted:  func() []string { return keyStore("new.p12") },
			replacements: []string{
				"OLD", "cyrillic.jks -srcstorepass пароль", "NEW", "new.p12 -deststorepass secret",
			},
		},
		unreadable(keyStore, "rc4.p12", "encryption algorithm", cipher),
		unreadable(keyStore, "sha384-mac.p12", "MAC algorithm", cipher),
		unreadable(keyStore, "ber.p12", "BER", "A PKCS#12 store in BER encoding"),
		unreadable(keyStore, "server.jceks", "JCEKS", "A JCEKS store"),
	}
	for _, key := range []string{"md5.key", "rc4.key"} {
		cases = append(cases, tlsCase{
			name:         key,
			settings:     inline(key, "secret"),
			reason:       "encryption algorithm",
			difference:   "A PEM key that is encrypted with DES or RC4",
			converted:    func() []string { return inline("new.key", "secret") },
			replacements: []string{"OLD", key + " -passin pass:secret", "NEW", "new.key -passout pass:secret"},
		})
	}
	for _, file := range []string{
		"chain.p12", "chain-legacy.p12", "chain-plain.p12", "chain.jks", "no-mac.p12", "aes128.p12", "trailing.p12",
		"ed25519.p12", "with-ed448.p12", "chain-and-trusted.p12", "chain-legacy-and-trusted.p12",
		"no-mac-legacy.p12",
	} {
		cases = append(cases, tlsCase{name: file, settings: keyStore(file)})
	}
	for _, file := range []string{"two.p12", "two-legacy.p12", "two.jks"} {
		for _, suite := range []uint16{
			tls.TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256, tls.TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,
		} {
			name := file + " with " + tls.CipherSuiteName(suite)
			cases = append(cases, tlsCase{name: name, settings: keyStore(file), tune: onlySuite(suite)})
		}
	}
	runTLSCases(t, kafka, "Key stores", cases)
}

func TestTrustStores(t *testing.T) {
	kafka := startWithFiles(t)
	mixedLegacy := unreadable(trustStore, "chain-legacy-and-trusted.p12", "which of the certificates are trusted",
		"A PKCS#12 store with RC2 or 3DES that has both keys and trusted entries")
	mixedLegacy.client = "stranger"
	cases := []tlsCase{
		mixedLegacy,
		unreadable(trustStore, "trust.jceks", "JCEKS", "A JCEKS store"),
		{name: "JKS without a password", settings: append(trustStore("trust.jks"), "ssl.truststore.password=")},
		{
			name:     "not encrypted, no password",
			settings: append(trustStore("trust-plain.p12"), "ssl.truststore.password="),
		},
		{name: "PKCS#12 as type JKS", settings: append(trustStore("trust.p12"), "ssl.truststore.type=JKS")},
		{name: "wrong password", settings: append(trustStore("trust.p12"), "ssl.truststore.password=x"), want: noStart},
		{
			name:       "PEM as type JKS",
			settings:   []string{"ssl.truststore.type=JKS"},
			want:       noStart,
			difference: "The store's type is not the configured one",
		},
		{
			name:       "no trusted entry",
			settings:   trustStore("unmarked.p12"),
			want:       refused,
			reason:     "marked as trusted",
			difference: "A store without a trusted entry",
		},
		{
			name:       "no trust store",
			settings:   []string{"ssl.truststore.location=", "ssl.truststore.type="},
			want:       refused,
			difference: "`ssl.client.auth=required` without a trust store",
		},
	}
	for _, file := range []string{"empty-password.p12", "empty-password-legacy.p12", "trust.p12"} {
		cases = append(cases, tlsCase{
			name:       file + " without a password",
			settings:   append(trustStore(file), "ssl.truststore.password="),
			want:       refused,
			reason:     "not trusted without ssl.truststore.password",
			difference: "A PKCS#12 store with encrypted certificates, without `ssl.truststore.password`",
		})
	}
	for _, file := range []string{"empty-password.p12", "empty-password-legacy.p12"} {
		settings := append(trustStore(file), "ssl.truststore.password="+emptyValue)
		cases = append(cases, tlsCase{name: file + " with the empty password", settings: settings})
	}
	for _, c := range []struct {
		file              string
		admitted, refused []string
	}{
		{"ca.pem", []string{"alice", "bob"}, []string{"stranger", "self-signed", "nobody"}},
		{"trust.jks", []string{"alice"}, []string{"stranger"}},
		{"trust.p12", []string{"alice"}, []string{"stranger"}},
		{"trust-legacy.p12", []string{"alice"}, nil},
		{"trust-plain.p12", []string{"alice"}, nil},
		{"trust-sha384.p12", []string{"alice"}, nil},
		{"with-secret.p12", []string{"alice"}, nil},
		{"with-brainpool.pem", []string{"alice"}, nil},
		{"sub.pem", []string{"bob"}, []string{"alice"}},
		{"alice.pem", []string{"alice"}, []string{"bob", "under-leaf"}},
		{"self-signed.pem", []string{"self-signed"}, []string{"under-self-signed"}},
		{"for-key-agreement.pem", []string{"for-key-agreement"}, nil},
		{"odd-ca.pem", []string{"under-odd-ca"}, nil},
		{"sha1-ca.pem", []string{"under-sha1-ca"}, nil},
		{"chain.jks", []string{"server"}, []string{"alice"}},
		{"chain.p12", []string{"server"}, []string{"alice", "stranger"}},
		{"chain-legacy.p12", []string{"server"}, []string{"alice", "stranger"}},
		{"chain-plain.p12", []string{"server"}, []string{"alice", "stranger"}},
		{"chain-and-trusted.p12", []string{"server", "stranger"}, []string{"alice"}},
		{"server-and-trusted.p12", []string{"server", "alice"}, []string{"stranger"}},
		{"two.p12", []string{"server", "rsa"}, []string{"alice"}},
		{"ca.p12", []string{"alice"}, nil},
	} {
		for want, clients := range map[string][]string{"": c.admitted, refused: c.refused} {
			for _, client := range clients {
				name := client + " with " + c.file
				cases = append(cases, tlsCase{name: name, client: client, settings: trustStore(c.file), want: want})
			}
		}
	}
	runTLSCases(t, kafka, "Trust stores", cases)
}
