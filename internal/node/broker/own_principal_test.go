package broker

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/moldau/moldau/internal/config"
)

const withAuthorizer = "authorizer.class.name=" + config.StandardAuthorizer

// The node's certificate has the subject CN=Node, which the settings of newTLSCluster map to User:node.
func TestVoterMustBeASuperUser(t *testing.T) {
	const (
		onlyAdmin  = "super.users=User:admin"
		noVoters   = "controller.quorum.voters="
		plainText  = "listener.security.protocol.map=CLIENT:SSL,CONTROLLER:PLAINTEXT"
		withSASL   = "listener.security.protocol.map=CLIENT:SSL,CONTROLLER:SASL_SSL"
		scramNode  = scramJAAS + `username="peer" password="secret";`
		mechanisms = "sasl.enabled.mechanisms="
	)
	for _, test := range []struct {
		name     string
		settings []string
		want     []string // parts of the error, or nil if the config is valid
	}{
		{name: "super user"},
		{
			name:     "another name",
			settings: []string{onlyAdmin, "allow.everyone.if.no.acl.found=true"},
			want:     []string{"as User:node,", "super.users=User:admin;User:node"},
		},
		{
			name:     "no mapping rule",
			settings: []string{"super.users=User:Node", "ssl.principal.mapping.rules=DEFAULT"},
			want:     []string{"as User:CN=Node,", "ssl.principal.mapping.rules=RULE:^CN=([^,]+)$/$1/,DEFAULT"},
		},
		{
			name:     "no rule matches",
			settings: []string{"ssl.principal.mapping.rules=RULE:^OU=(.*)$/$1/"},
			want:     []string{"would refuse this node's certificate", "ssl.principal.mapping.rules"},
		},
		{
			name:     "no client authentication",
			settings: []string{"ssl.client.auth=none"},
			want:     []string{"as User:ANONYMOUS,", "listener.name.controller.ssl.client.auth=required"},
		},
		{name: "optional client authentication", settings: []string{"ssl.client.auth=requested"}},
		{
			name:     "plain text",
			settings: []string{plainText},
			want:     []string{"as User:ANONYMOUS,", "leave authorizer.class.name empty"},
		},
		{name: "anonymous super user", settings: []string{plainText, "super.users=User:ANONYMOUS"}},
		{
			name:     "SCRAM",
			settings: []string{withSASL, mechanisms + "SCRAM-SHA-512", scramNode},
			want:     []string{"as User:peer,", "super.users=User:node;User:admin;User:peer"},
		},
		{
			name:     "PLAIN",
			settings: []string{withSASL, mechanisms + "PLAIN", plainJAAS + `username="peer" password="secret";`},
			want:     []string{"as User:peer,"},
		},
		{
			name:     "SCRAM as a super user",
			settings: []string{withSASL, mechanisms + "SCRAM-SHA-512", scramNode, "super.users=User:peer"},
		},
		{
			name: "the provider decides the name",
			settings: []string{
				withSASL, onlyAdmin, mechanisms + "OAUTHBEARER",
				"sasl.oauthbearer.expected.issuer=provider", "sasl.oauthbearer.expected.audience=moldau",
				"sasl.oauthbearer.jwks.endpoint.url=http://localhost:8080/keys",
				"sasl.oauthbearer.token.endpoint.url=file:///token",
			},
		},
		{
			name:     "bootstrap server",
			settings: []string{onlyAdmin, noVoters, bootstrapServers},
			want:     []string{"as User:node,"},
		},
		{
			name:     "controller that may not vote",
			settings: []string{onlyAdmin, noVoters, "controller.quorum.bootstrap.servers=10.0.0.2:9093,10.0.0.3:9093"},
		},
		{name: "only voter", settings: []string{onlyAdmin, "controller.quorum.voters=1@10.0.0.1:9093"}},
		{
			name:     "broker",
			settings: []string{onlyAdmin, "node.id=4", "process.roles=broker", "listeners=CLIENT://10.0.0.1:9092"},
		},
		{name: "no authorizer", settings: []string{onlyAdmin, "authorizer.class.name="}},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newTLSCluster(t, 3)
				c.configure(1, test.settings...)
				err := c.checkConfig()
				if test.want == nil {
					c.check(err)
					return
				}
				c.launch(1)
				expectErrorWith(t, err, test.want...)
				expectErrorWith(t, c.awaitExit(1), test.want...)
			})
		})
	}
}

// checkConfig calls CheckConfig for node 1, with stores on the real disk.
func (c *tlsCluster) checkConfig() error {
	keyStore := filepath.Join(c.t.TempDir(), "keystore")
	trustStore := filepath.Join(c.t.TempDir(), "truststore")
	c.check(os.WriteFile(keyStore, c.issue("Node", certificateValidity, c.node(1).host).KeyStore(), 0o600))
	c.check(os.WriteFile(trustStore, c.ca.CertPEM, 0o600))
	stores := []string{"ssl.keystore.location=" + keyStore, "ssl.truststore.location=" + trustStore}
	settings, err := config.Load(config.Sources{Flags: slices.Concat(c.node(1).config, stores)})
	c.check(err)
	return CheckConfig(settings)
}

func expectErrorWith(t *testing.T, err error, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if err == nil || !strings.Contains(err.Error(), part) {
			t.Errorf("got the error %v, want one with %q", err, part)
		}
	}
}

// Only the metadata log of such a node says that it is a voter.
func TestJoinedVoterMustBeASuperUser(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startGrownCluster(t)
		c.await("node 3 is a voter", func() bool { return c.broker(3).cluster.Quorum().IsVoter })
		c.createTopic("events", 1, 3)
		c.stop(3)
		c.configure(3, withAuthorizer, "super.users=User:admin")
		c.launch(3)
		expectErrorWith(t, c.awaitExit(3), "as User:ANONYMOUS,")

		c.configure(3, "authorizer.class.name=none")
		c.start(3)
		c.awaitISR("events", 0, 3)
	})
}
