// Package security has the commands that secure a cluster: security, user, token, acl and quota.
package security

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"time"

	"github.com/spf13/cobra"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/security/pki"
	"github.com/moldau/moldau/internal/security/tlsconfig"
)

// The files that `moldau security` writes. Each node and each client has a directory with a key store
// and a copy of the authority's certificate, so that it can be copied to its machine alone.
const (
	caCertFile   = "ca.pem"
	caKeyFile    = "ca-key.pem"
	keyStoreFile = "keystore.pem"
	serverFile   = "server.properties"
	clientFile   = "client.properties"
	adminName    = "admin"
)

const (
	caValidity = 10 * 365 * 24 * time.Hour
	// clockSkew backdates certificates for machines whose clocks are behind.
	clockSkew = time.Hour
)

// New returns the command `moldau security`.
func New(c *command.CLI) *cobra.Command {
	return command.NewParent("security", "Create certificates and the configuration of a secured cluster",
		`  moldau security init secure --nodes k1,k2,k3
  moldau security issue secure node-1`, newSecurityInit(c), newSecurityIssue(c))
}

// authority is a directory that `moldau security init` has created. It holds the certificate
// authority.
type authority struct {
	dir  string // absolute
	ca   *pki.Certificate
	now  time.Time
	days int // for which new certificates are valid
}

// issuedCertificate is the result of `moldau security issue`.
type issuedCertificate struct {
	Principal string    `json:"principal"`
	KeyStore  string    `json:"keystore"`
	Config    string    `json:"config"` // for serve --config, or for --command-config
	Expires   time.Time `json:"expires"`
}

func registerDays(cmd *cobra.Command, days *int) {
	cmd.Flags().IntVar(days, "days", 365, "validity of the certificates, in days")
}

func newAuthority(c *command.CLI, dir string, days int) (*authority, error) {
	if days < 1 || days > 3650 {
		return nil, command.Usagef("--days must be between 1 and 3650")
	}
	dir, err := filepath.Abs(dir)
	return &authority{dir: dir, now: c.Now(), days: days}, err
}

// issue writes a new key and certificate into the directory of name. The key store is replaced
// atomically, because a running node may be reading it.
func (a *authority) issue(name string, hosts []string) (issuedCertificate, error) {
	cert, err := a.ca.Issue(pki.Request{
		Name:      name,
		Hosts:     hosts,
		NotBefore: a.now.Add(-clockSkew),
		NotAfter:  a.now.AddDate(0, 0, a.days),
	})
	if err != nil {
		return issuedCertificate{}, err
	}
	dir := filepath.Join(a.dir, name)
	configFile := clientFile
	if len(hosts) > 0 { // only a node's certificate has host names
		configFile = serverFile
	}
	issued := issuedCertificate{
		Principal: "User:" + name,
		KeyStore:  filepath.Join(dir, keyStoreFile),
		Config:    filepath.Join(dir, configFile),
		Expires:   cert.Leaf.NotAfter,
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return issued, err
	}
	if _, err := os.Stat(filepath.Join(dir, caCertFile)); err != nil { // the operator may have added authorities
		if err := writePrivateFile(filepath.Join(dir, caCertFile), a.ca.CertPEM); err != nil {
			return issued, err
		}
	}
	return issued, writePrivateFile(issued.KeyStore, cert.KeyStore())
}

// writePrivateFile atomically replaces a file that only its owner can read.
func writePrivateFile(path string, content []byte) error {
	f, err := os.CreateTemp(filepath.Dir(path), filepath.Base(path)+".*.tmp")
	if err != nil {
		return err
	}
	_, err = f.Write(content)
	if err = errors.Join(err, f.Sync(), f.Close()); err == nil {
		err = os.Rename(f.Name(), path)
	}
	if err != nil {
		_ = os.Remove(f.Name()) // the first error is the cause
		return fmt.Errorf("write %s: %w", path, err)
	}
	return nil
}

// certificateName matches the names that are safe as a directory and as a principal.
var certificateName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._@-]{0,63}$`)

func newSecurityIssue(c *command.CLI) *cobra.Command {
	var days int
	var hosts []string
	cmd := &cobra.Command{
		Use:   "issue DIR NAME",
		Short: "Issue or renew a certificate",
		Long: `Sign a certificate for the principal User:NAME with the authority that 'moldau security init'
created in DIR, and write it to DIR/NAME/keystore.pem.

An existing certificate is renewed with a new key and the same host names. A running node loads
its new key store within a second. A new name without --hosts is a client, which also gets a
client.properties for the listener with mutual TLS.`,
		Example: `  moldau security issue secure node-1
  moldau security issue secure billing --days 90
  moldau security issue secure node-4 --hosts k4,10.0.0.4`,
		Args: command.ArgsBetween(2, 2),
		RunE: func(_ *cobra.Command, args []string) error {
			if !certificateName.MatchString(args[1]) {
				return command.Usagef("invalid name %q; use up to 64 letters, digits and the characters . _ @ -",
					args[1])
			}
			a, err := newAuthority(c, args[0], days)
			if err != nil {
				return err
			}
			issued, err := a.issueOrRenew(args[1], hosts, c.Env)
			if err != nil {
				return err
			}
			return c.Print(issued, func(w io.Writer) {
				fmt.Fprintf(w, "wrote %s for %s, valid until %s\n",
					issued.KeyStore, issued.Principal, issued.Expires.Format(time.DateOnly))
			})
		},
	}
	registerDays(cmd, &days)
	cmd.Flags().StringSliceVar(&hosts, "hosts", nil, "host names and IP addresses of a node")
	return cmd
}

func (a *authority) issueOrRenew(
	name string, hosts []string, env command.Environ,
) (issued issuedCertificate, err error) {
	certPEM, certErr := command.ReadLimited(filepath.Join(a.dir, caCertFile))
	keyPEM, keyErr := command.ReadLimited(filepath.Join(a.dir, caKeyFile))
	if err = errors.Join(certErr, keyErr); err == nil {
		a.ca, err = pki.ParseCA(certPEM, keyPEM)
	}
	if err != nil {
		return issued, &admin.Error{
			Message: fmt.Sprintf("cannot load the certificate authority in %s: %v", a.dir, err),
			Hint:    "create one with: moldau security init",
			Err:     err,
		}
	}
	if len(hosts) == 0 {
		if hosts, err = a.hostsOf(name); err != nil {
			return issued, err
		}
	}
	issued, err = a.issue(name, hosts)
	if err != nil {
		return issued, err
	}
	// For a new node, the operator creates issued.Config by copying another node's
	// server.properties.
	isNode := len(hosts) > 0
	if isNode {
		return issued, nil
	}
	if _, err := os.Stat(issued.Config); err == nil { // a renewal keeps the client's properties
		return issued, nil
	}
	// The new client gets the broker addresses from the administrator's client.properties.
	adminLogin := command.Credentials{CommandConfig: filepath.Join(a.dir, adminName, clientFile)}
	adminProperties, err := adminLogin.ReadProperties(env)
	if err != nil {
		return issued, fmt.Errorf("wrote the certificate, but found no broker addresses for its %s: %w",
			clientFile, err)
	}
	return issued, writePrivateFile(issued.Config, a.certificateClient(name, adminProperties["bootstrap.servers"]))
}

// hostsOf returns the host names in the current certificate of name, if there is one.
func (a *authority) hostsOf(name string) ([]string, error) {
	settings := config.TLS{KeyStoreLocation: filepath.Join(a.dir, name, keyStoreFile)}
	stores, err := tlsconfig.ReadStores(settings, command.ReadLimited)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	var current *tlsconfig.Context
	if err == nil {
		current, err = tlsconfig.New(settings, stores, time.Now)
	}
	if err != nil {
		return nil, fmt.Errorf("cannot read the host names of the current certificate; give them with --hosts: %w", err)
	}
	// The first certificate of the chain is the node's own. Its subject alternative names are the
	// hosts.
	return tlsconfig.AlternativeNames(current.Chain()[0]), nil
}
