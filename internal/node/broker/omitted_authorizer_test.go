package broker

import (
	"slices"
	"testing"
	"testing/synctest"

	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/ident"
)

func (c *testCluster) omitAuthorizer(id ident.BrokerID) {
	n := c.node(id)
	n.config = slices.DeleteFunc(slices.Clone(n.config), func(s string) bool { return s == withAuthorizer })
}

func TestOmittedAuthorizerDoesNotOpenACluster(t *testing.T) {
	const refusal = "lacks authorizer.class.name"
	secure := map[string]func(*testing.T) aclCluster{
		"without ACLs": func(t *testing.T) aclCluster {
			c := startACLCluster(t, 3)
			c.awaitImages("the mark", (*metadata.Image).HasDeniedByDefault)
			return c
		},
		"open except for one ACL": func(t *testing.T) aclCluster {
			c := startACLCluster(t, 3, "allow.everyone.if.no.acl.found=true")
			c.addACL(access.Allow, "admin", access.Read, access.Topic, "orders", "*")
			return c
		},
	}
	for name, start := range secure {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := start(t)
				c.stop(3)
				c.omitAuthorizer(3)
				c.launch(3)
				expectErrorWith(t, c.awaitExit(3), refusal)

				c.wipe(3) // only the other nodes know now
				c.launch(3)
				expectErrorWith(t, c.awaitExit(3), refusal)

				c.configure(3, "authorizer.class.name=") // as from an unset variable
				c.launch(3)
				expectErrorWith(t, c.awaitExit(3), refusal)

				c.configure(3, "authorizer.class.name=none")
				c.start(3)
			})
		})
	}
}

func TestAuthorizerThatHasDeniedNothingCanBeRemoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startACLCluster(t, 1, "allow.everyone.if.no.acl.found=true")
		c.stop(1)
		c.omitAuthorizer(1)
		c.start(1)
		if c.broker(1).acls != nil {
			t.Error("the node still has an authorizer")
		}
	})
}
