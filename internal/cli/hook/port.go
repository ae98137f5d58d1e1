package hook

import (
	"cmp"
	"log/slog"
	"net"

	"github.com/spf13/pflag"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/connector/hook"
)

// Port has the flags of the port on which hooks are served.
type Port struct {
	address, certificate, privateKey string
	isBehindProxy                    bool
}

// Add defines the flags.
func (p *Port) Add(set *pflag.FlagSet) {
	set.StringVar(&p.address, "address", "127.0.0.1:8090", "host:port on which to serve hooks")
	set.StringVar(&p.certificate, "certificate", "", "PEM file with the chain of certificates for HTTPS")
	set.StringVar(&p.privateKey, "private-key", "", "PEM file with its key (default: the same file)")
	set.BoolVar(&p.isBehindProxy, "behind-proxy", false, "serve plain HTTP to other machines, because a proxy has TLS")
	command.MarkField(set, "hooksAddress", "address")
	command.MarkPath(set, "certificate", "private-key")
}

// Check refuses plain text on the network, where anybody could read the events and repeat them.
func (p *Port) Check() error {
	host, _, err := net.SplitHostPort(p.address)
	isLocal := host == "localhost" || net.ParseIP(host).IsLoopback()
	switch {
	case err != nil:
		return command.Usagef("--address needs host:port, such as :8443")
	case p.certificate == "" && p.privateKey != "":
		return command.Usagef("--private-key needs --certificate")
	case p.certificate == "" && !isLocal && !p.isBehindProxy:
		return command.Usagef("--address reaches other machines, so add --certificate, or --behind-proxy")
	}
	return nil
}

// Listen opens the port.
func (p *Port) Listen(log *slog.Logger) (_ *hook.Server, err error) {
	if err := p.Check(); err != nil {
		return nil, err
	}
	var certificate *hook.Certificate
	if p.certificate != "" {
		if certificate, err = hook.LoadCertificate(p.certificate, cmp.Or(p.privateKey, p.certificate)); err != nil {
			return nil, err
		}
	}
	return hook.Listen(p.address, certificate, log)
}
