package cli

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/moldau/moldau/internal/admin"
	"github.com/moldau/moldau/internal/kit/saslclient"
	"github.com/moldau/moldau/internal/proto/config"
	"github.com/moldau/moldau/internal/proto/tlsconfig"
)

// credentials holds the security flags, which a context can store. It names the files that hold
// secrets and contains none itself.
type credentials struct {
	CommandConfig string `json:"command_config,omitempty"` // a Kafka client properties file

	TLS          bool   `json:"tls,omitempty"`
	CA           string `json:"tls_ca,omitempty"`
	Cert         string `json:"tls_cert,omitempty"`
	Key          string `json:"tls_key,omitempty"`
	SkipHostname bool   `json:"tls_skip_hostname,omitempty"`

	Mechanism    string `json:"sasl_mechanism,omitempty"`
	Username     string `json:"sasl_username,omitempty"`
	PasswordFile string `json:"sasl_password_file,omitempty"`
	TokenFile    string `json:"sasl_token_file,omitempty"`
}

// credentialFlags names the flags that register adds.
var credentialFlags = []string{"command-config", "tls", "tls-ca", "tls-cert", "tls-key", "tls-skip-hostname",
	"sasl-mechanism", "sasl-username", "sasl-password-file", "sasl-token-file"}

func (s *credentials) register(root *cobra.Command) {
	f := root.PersistentFlags()
	f.StringVar(&s.CommandConfig, "command-config", "", "Kafka client properties file with TLS and SASL settings (env MOLDAU_COMMAND_CONFIG)")
	f.BoolVar(&s.TLS, "tls", false, "connect with TLS; implied by the other --tls flags")
	f.StringVar(&s.CA, "tls-ca", "", "file with the trusted certificate authorities (default: the system's)")
	f.StringVar(&s.Cert, "tls-cert", "", "PEM file with the client certificate, and its key unless --tls-key is given")
	f.StringVar(&s.Key, "tls-key", "", "PEM file with the client's private key (password: env MOLDAU_TLS_KEY_PASSWORD)")
	f.BoolVar(&s.SkipHostname, "tls-skip-hostname", false, "accept a trusted broker certificate that names another host")
	f.StringVar(&s.Mechanism, "sasl-mechanism", "", "PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 (the default for a user) or OAUTHBEARER")
	f.StringVar(&s.Username, "sasl-username", "", "user name for the SASL login")
	f.StringVar(&s.PasswordFile, "sasl-password-file", "", "file with the SASL password (or env MOLDAU_SASL_PASSWORD)")
	f.StringVar(&s.TokenFile, "sasl-token-file", "", "file with an OAUTHBEARER token")
}

// over returns s, with the values of base where s has none.
func (s credentials) over(base credentials) credentials {
	if s.Cert != "" {
		base.Key = ""
	}
	if s.Username != "" || s.TokenFile != "" { // another identity
		base.Username, base.PasswordFile, base.TokenFile = "", "", ""
	}
	return credentials{
		CommandConfig: cmp.Or(s.CommandConfig, base.CommandConfig),
		TLS:           s.TLS || base.TLS, SkipHostname: s.SkipHostname || base.SkipHostname,
		CA: cmp.Or(s.CA, base.CA), Cert: cmp.Or(s.Cert, base.Cert), Key: cmp.Or(s.Key, base.Key),
		Mechanism: cmp.Or(s.Mechanism, base.Mechanism), Username: cmp.Or(s.Username, base.Username),
		PasswordFile: cmp.Or(s.PasswordFile, base.PasswordFile), TokenFile: cmp.Or(s.TokenFile, base.TokenFile),
	}
}

// absolute returns s with absolute paths, so that a context works in every directory.
func (s credentials) absolute() (_ credentials, err error) {
	for _, path := range []*string{&s.CommandConfig, &s.CA, &s.Cert, &s.Key, &s.PasswordFile, &s.TokenFile} {
		if *path != "" && err == nil {
			if *path, err = filepath.Abs(*path); err == nil {
				_, err = os.Stat(*path)
			}
		}
	}
	return s, err
}

// readProperties returns the content of the client properties file, which is empty without one.
func (s credentials) readProperties(env environ) (map[string]string, error) {
	sources, err := (&configFlags{file: s.CommandConfig}).sources(env)
	if err != nil {
		return nil, fmt.Errorf("--command-config: %w", err)
	}
	return config.LoadClientProperties(sources)
}

// connector combines the flags with the properties of a Java or librdkafka client, which it changes.
// The flags take precedence, and add TLS or SASL to security.protocol.
func (s credentials) connector(properties map[string]string, env environ) (c admin.Connector, err error) {
	protocol := config.Security{Protocol: strings.ToUpper(cmp.Or(properties["security.protocol"], config.PLAINTEXT))}
	if protocol.Protocol != config.PLAINTEXT && !protocol.UsesTLS() && !protocol.UsesSASL() {
		return c, fmt.Errorf("%s: security.protocol=%.40q: use PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL", s.CommandConfig, protocol.Protocol)
	}
	if protocol.UsesTLS() || s.TLS || s.SkipHostname || s.CA+s.Cert+s.Key != "" {
		if c.TLS, err = s.tlsContext(properties, env); err != nil {
			return c, fmt.Errorf("invalid TLS settings: %w", err)
		}
	}
	if protocol.UsesSASL() || s.Mechanism+s.Username+s.PasswordFile+s.TokenFile != "" {
		if c.SASL, err = s.saslMechanism(properties, env); err != nil {
			return c, fmt.Errorf("invalid SASL settings: %w", err)
		}
	}
	return c, nil
}

func (s credentials) tlsContext(p map[string]string, env environ) (*tlsconfig.Context, error) {
	if strings.EqualFold(p["ssl.endpoint.identification.algorithm"], "none") || s.SkipHostname { // librdkafka writes none
		p["ssl.endpoint.identification.algorithm"] = ""
	}
	t, err := config.ResolveClientTLS(p)
	if err != nil {
		return nil, err
	}
	t.KeyPassword = cmp.Or(env.get("MOLDAU_TLS_KEY_PASSWORD"), t.KeyPassword)
	t.TrustedCertificates = cmp.Or(t.TrustedCertificates, p["ssl.ca.pem"])
	t.Key, t.CertificateChain = cmp.Or(t.Key, p["ssl.key.pem"]), cmp.Or(t.CertificateChain, p["ssl.certificate.pem"])
	if ca := cmp.Or(s.CA, p["ssl.ca.location"]); ca != "" && ca != "probe" { // librdkafka's word for the system's
		t.TrustStoreLocation, t.TrustedCertificates = ca, ""
	}
	cert, key := p["ssl.certificate.location"], cmp.Or(s.Key, p["ssl.key.location"])
	if s.Cert != "" {
		cert, key = s.Cert, s.Key
	}
	switch {
	case cert == "" && key != "":
		return nil, errors.New("a private key needs its certificate; add --tls-cert")
	case key != "":
		certPEM, certErr := readLimited(cert)
		keyPEM, keyErr := readLimited(key)
		if err := cmp.Or(certErr, keyErr); err != nil {
			return nil, err
		}
		t.KeyStoreLocation, t.CertificateChain, t.Key = "", string(certPEM), string(keyPEM)
	case cert != "":
		t.KeyStoreLocation, t.CertificateChain, t.Key = cert, "", ""
	}
	stores, err := tlsconfig.ReadStores(t, readLimited)
	if err != nil {
		return nil, err
	}
	ctx, err := tlsconfig.New(t, stores, time.Now)
	if err != nil {
		return nil, err
	}
	return ctx, ctx.CheckValidity()
}

func (s credentials) saslMechanism(p map[string]string, env environ) (saslclient.Mechanism, error) {
	mechanism := cmp.Or(p["sasl.mechanism"], p["sasl.mechanisms"])
	if s.TokenFile != "" {
		delete(p, "sasl.jaas.config")
		mechanism, p["sasl.oauthbearer.token.endpoint.url"] = config.OAuthBearer, "file:"+s.TokenFile
	}
	if line := p["sasl.jaas.config"]; line != "" && (s.Username != "" || s.PasswordFile != "") {
		jaas, _ := config.ParseJAAS(line) // the flags replace the line, so only its user name matters
		p["sasl.username"] = jaas.Options["username"]
		delete(p, "sasl.jaas.config")
	}
	if s.Username != "" {
		p["sasl.username"], p["sasl.password"] = s.Username, ""
	}
	p["sasl.password"] = cmp.Or(p["sasl.password"], env.get("MOLDAU_SASL_PASSWORD"))
	if s.PasswordFile != "" {
		content, err := readLimited(s.PasswordFile)
		if err != nil {
			return nil, err
		}
		line, _, _ := strings.Cut(string(content), "\n")
		p["sasl.password"] = strings.TrimSuffix(line, "\r")
	}
	if p["sasl.username"] != "" {
		mechanism = cmp.Or(mechanism, config.ScramSHA512)
	}
	p["sasl.mechanism"] = cmp.Or(s.Mechanism, mechanism)
	if p["sasl.jaas.config"] == "" && !strings.EqualFold(p["sasl.mechanism"], config.OAuthBearer) &&
		!strings.EqualFold(p["sasl.mechanism"], "GSSAPI") && (p["sasl.username"] == "" || p["sasl.password"] == "") {
		return nil, errors.New("a login needs --sasl-username, and a password in --sasl-password-file or MOLDAU_SASL_PASSWORD")
	}
	login, err := config.ReadSASLLogin(func(key string) string { return p[key] })
	if err != nil {
		return nil, err
	}
	return saslclient.New(saslclient.Config(login), nil)
}

// readLimited reads a file with a key, certificates or a password. It may be a pipe.
func readLimited(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(io.LimitReader(f, tlsconfig.StoreBytesMax))
}
