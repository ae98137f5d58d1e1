package broker

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/ident"
)

// expectNotes checks that the cluster is healthy and may restart, and has one note with each part.
func (c *testCluster) expectNotes(client *kgo.Client, parts ...string) {
	c.t.Helper()
	offset := c.activeController().cluster.Committed().Offset()
	c.awaitImages("all nodes have the last change", func(im *metadata.Image) bool { return im.Offset() >= offset })
	health, err := admin.NewClient(client).Health(c.context())
	isQuiet := health.Healthy && len(health.Warnings) == 0
	if err != nil || !isQuiet || !slices.EqualFunc(health.Notes, parts, strings.Contains) {
		c.t.Fatalf("got %+v and %v, want only notes with %q", health, err, parts)
	}
	if check, err := admin.NewClient(client).CheckRestart(c.context(), 1); !check.Safe {
		c.t.Fatalf("got %+v and %v", check, err)
	}
}

func TestHealthNamesWaysAroundTheACLs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTLSCluster(t, 3)
		for _, id := range c.ids() {
			c.configure(id, "delegation.token.secret.key=key", "delegation.token.expiry.time.ms=600000")
		}
		c.start(c.ids()...)
		c.awaitBrokers(3)
		client := c.clientOf("admin", 1)
		adm := kadm.NewClient(client)
		createUser := func(name string) {
			user := kadm.UpsertSCRAM{User: name, Mechanism: kadm.ScramSha256, Iterations: 4096, Password: "secret"}
			altered, err := adm.AlterUserSCRAMs(c.context(), nil, []kadm.UpsertSCRAM{user})
			c.check(errors.Join(err, altered.Error()))
		}
		createToken := func(owner string) {
			_, err := adm.CreateDelegationToken(c.context(), kadm.CreateDelegationToken{
				Owner: &kadm.Principal{Name: owner},
			})
			c.check(err)
		}
		alterConfig := func(op kadm.IncrementalOp, name, value string) {
			altered, err := adm.AlterBrokerConfigs(c.context(), []kadm.AlterConfig{{Op: op, Name: name, Value: &value}}, 2)
			c.check(err)
			c.check(altered[0].Err)
		}

		// These are ordinary in a secured cluster.
		createUser("admin")
		createToken("alice")
		alterConfig(kadm.SetConfig, "listener.name.client.ssl.keystore.location", "/keystore")
		c.expectNotes(client)

		const trustStore = "listener.name.client.ssl.truststore.location"
		createToken("admin")
		createToken("admin")
		createUser("node")
		alterConfig(kadm.SetConfig, trustStore, "/truststore")
		alterConfig(kadm.SetConfig, config.MappedListenersKey, "CLIENT://10.0.0.2:9092")
		c.expectNotes(client, "User:admin owns 2 delegation tokens", "moldau user delete node",
			"node 2 decide who can log in or where clients connect: "+trustStore+", "+config.MappedListenersKey+";")

		_, err := adm.AlterUserSCRAMs(c.context(), []kadm.DeleteSCRAM{{User: "node", Mechanism: kadm.ScramSha256}}, nil)
		c.check(err)
		alterConfig(kadm.DeleteConfig, trustStore, "")
		alterConfig(kadm.DeleteConfig, config.MappedListenersKey, "")
		<-time.After(11 * time.Minute) // the tokens have expired, but are still stored
		c.expectNotes(client)
	})
}

func TestStoredUserOfNodesGetsNoNote(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3, saslConfigs(withAuthorizer, "super.users=User:node;User:admin")...)
		c.awaitBrokers(3)
		c.setUser("node", "node-secret")
		c.expectNotes(c.client(kgo.SASL(scramLogin("admin", "admin-secret"))))
	})
}

// restartWith restarts a node with more settings, and waits until the cluster is healthy.
func (c *testCluster) restartWith(id ident.BrokerID, settings ...string) {
	c.stop(id)
	c.configure(id, settings...)
	c.start(id)
	client := c.client()
	c.await("the cluster is healthy", func() bool {
		health, _ := admin.NewClient(client).Health(c.context())
		return health.Healthy
	})
}

// expectLockout checks which nodes may not restart, and that health warns if there are any.
func (c *testCluster) expectLockout(refused ...ident.BrokerID) {
	c.t.Helper()
	const setting = "allow.everyone.if.no.acl.found=true"
	client := admin.NewClient(c.client())
	health, err := client.Health(c.context())
	warnings := fmt.Sprint(health.Warnings)
	isNamed := strings.Contains(warnings, setting) && strings.Contains(warnings, "moldau acl create")
	if err != nil || !health.Healthy || isNamed != (len(refused) > 0) {
		c.t.Errorf("got %+v and %v", health, err)
	}
	for _, id := range c.ids() {
		check, err := client.CheckRestart(c.context(), int32(id))
		isRefused := slices.Contains(refused, id)
		if err != nil || check.Safe == isRefused || strings.Contains(check.Remedy, setting) != isRefused {
			c.t.Errorf("got %+v and %v", check, err)
		}
	}
}

func TestOmittedAllowEveryoneStopsTheRollingRestart(t *testing.T) {
	denying := []string{withAuthorizer, "super.users=User:ANONYMOUS"}
	t.Run("the setting is added", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			c := startCluster(t, 3)
			c.awaitBrokers(3)
			c.expectLockout()
			c.restartWith(1, denying...)
			c.expectLockout(2, 3)
			c.restartWith(1, "allow.everyone.if.no.acl.found=true")
			c.expectLockout()
		})
	})
	t.Run("an ACL is created", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			c := startCluster(t, 3)
			c.restartWith(1, denying...)
			c.restartWith(2, denying...)
			c.restartWith(3, "authorizer.class.name=none") // the active controller is now one with an authorizer
			c.expectLockout(3)
			acl := kadm.NewACLs().Topics("orders").ResourcePatternType(kadm.ACLPatternLiteral).
				Allow("User:shop").Operations(kadm.OpWrite)
			created, err := kadm.NewClient(c.client()).CreateACLs(c.context(), acl)
			if err != nil || created[0].Err != nil {
				t.Fatal(created, err)
			}
			c.expectLockout()
		})
	})
	t.Run("dedicated controllers", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			c := startDedicatedControllers(t)
			c.restartWith(1, denying...)
			c.expectLockout(2, 3, 4, 5, 6)
		})
	})
	t.Run("secured from the start", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			c := startCluster(t, 3, denying...)
			c.awaitBrokers(3)
			c.expectLockout()
		})
	})
}

func TestFirstClusterACLCannotLockOutNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, saslConfigs(withAuthorizer, "allow.everyone.if.no.acl.found=true")...)
		for _, id := range c.ids() {
			c.configure(id, fmt.Sprintf(scramJAAS+`username="n%d" password="p" user_n1="p" user_n2="p" user_n3="p";`, id),
				"super.users=User:admin;User:n1;User:n2;User:n3")
		}
		c.start(c.ids()...)
		for _, id := range c.ids() {
			c.stop(id)
			c.configure(id, fmt.Sprint("super.users=User:admin;User:n", id))
			c.start(id)
			c.awaitBrokers(3)
		}
		client := kadm.NewClient(c.client(kgo.SASL(scramLogin("admin", "admin-secret"))))
		create := func(acls *kadm.ACLBuilder) string {
			results, err := client.CreateACLs(c.context(), acls.ResourcePatternType(kadm.ACLPatternLiteral).
				Operations(kadm.OpAll))
			if err != nil {
				t.Fatal(err)
			}
			return results[0].ErrMessage
		}
		if refusal := create(kadm.NewACLs().Clusters().Allow("User:ops")); !strings.Contains(refusal, "lock it out") {
			t.Errorf("the first ACL on the cluster gets %q", refusal)
		}
		refusals := create(kadm.NewACLs().Topics("t").Allow("User:ops")) +
			create(kadm.NewACLs().Clusters().Allow("User:ops", "User:n1", "User:n2", "User:n3"))
		if refusals != "" {
			t.Errorf("ACLs that lock out no node get %q", refusals)
		}
	})
}
