package broker

import (
	"fmt"
	"slices"
	"strings"

	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/node/listener/certs"
	"github.com/moldau/moldau/internal/security/tlsconfig"
)

// checkVoterPrincipal returns an error if a voter among several would be no super user to voters with
// its own settings. A starting node admits only super users, so ACLs cannot make up for that: the
// cluster would work for a while, and then be unable to form its quorum again.
func checkVoterPrincipal(c *config.Broker, sasl config.SASL, stores *certs.Manager) error {
	if !c.Authorization.Enabled {
		return nil
	}
	s := c.ControllerSecurity()
	principal, err := ownPrincipal(s, sasl, stores)
	if err != nil {
		return fmt.Errorf("listener %s: the other voters would refuse this node's certificate: %w", s.Listener, err)
	}
	if principal == "" || slices.Contains(c.Authorization.SuperUsers, principal) {
		return nil
	}
	return fmt.Errorf("this node connects to the other voters as %s, which is not in super.users, so the metadata "+
		"quorum could not form; %s", principal, superUserRemedy(principal, s, c.Authorization.SuperUsers))
}

// superUserRemedy says how to make a super user of a node that has the principal on the listener s.
func superUserRemedy(principal string, s config.Security, superUsers []string) string {
	commonName, isSubject := strings.CutPrefix(principal, "User:CN=")
	lacksRule := isSubject && s.TLS.PrincipalRules == "DEFAULT" && slices.Contains(superUsers, "User:"+commonName)
	switch {
	// As a super user, the anonymous principal would admit everybody.
	case principal == tlsconfig.Anonymous && s.UsesTLS():
		return fmt.Sprintf("make the nodes present their certificates, with this line on every node: "+
			"listener.name.%s.ssl.client.auth=required", strings.ToLower(s.Listener))
	case principal == tlsconfig.Anonymous:
		return fmt.Sprintf("leave authorizer.class.name empty until the nodes have moved from %s to a listener "+
			"that requires a certificate or a login", s.Listener)
	case lacksRule:
		return "use the certificate's common name, with this line on every node: " +
			"ssl.principal.mapping.rules=RULE:^CN=([^,]+)$/$1/,DEFAULT"
	}
	return "list the principals of all nodes on every node; this line adds this one: super.users=" +
		strings.Join(append(slices.Clone(superUsers), principal), ";")
}

// ownPrincipal returns the principal that a node with the same settings gives this one on the listener
// s. It returns "" if the settings do not decide that, as with Kerberos and OAuth.
func ownPrincipal(s config.Security, sasl config.SASL, stores *certs.Manager) (string, error) {
	if s.UsesSASL() {
		if user := sasl.Logins[s.Listener].Username; user != "" {
			return "User:" + user, nil
		}
		return "", nil
	}
	if !s.UsesTLS() || s.TLS.ClientAuth == config.ClientAuthNone {
		return tlsconfig.Anonymous, nil
	}
	current := stores.Source(s.Listener)()
	if current.HasSeveralClientCertificates() {
		return "", nil
	}
	return current.OwnPrincipal()
}
