package broker

import (
	"crypto/pbkdf2"
	"crypto/sha512"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl"

	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/wire"
)

// tryUser is like setUser, but sends the request to one broker and returns the result.
func (c *testCluster) tryUser(via ident.BrokerID, user, password string) error {
	c.t.Helper()
	req := kmsg.NewPtrAlterUserSCRAMCredentialsRequest()
	if password == "" {
		req.Deletions = []kmsg.AlterUserSCRAMCredentialsRequestDeletion{{Name: user, Mechanism: int8(kadm.ScramSha512)}}
	} else {
		req.Upsertions = append(req.Upsertions, upsertion(c.t, user, password))
	}
	conn := c.connect(via).mustLogin(scramLogin("admin", "admin-secret"))
	resp := mustRequest[*kmsg.AlterUserSCRAMCredentialsResponse](conn, req)
	time.Sleep(time.Second) // until every node has the change
	return kerr.ErrorForCode(resp.Results[0].ErrorCode)
}

func upsertion(t *testing.T, user, password string) kmsg.AlterUserSCRAMCredentialsRequestUpsertion {
	u := kmsg.AlterUserSCRAMCredentialsRequestUpsertion{
		Name:       user,
		Mechanism:  int8(kadm.ScramSha512),
		Iterations: 4096,
		Salt:       []byte("salt"),
	}
	salted, err := pbkdf2.Key(sha512.New, password, u.Salt, int(u.Iterations), sha512.Size)
	if err != nil {
		t.Fatal(err)
	}
	u.SaltedPassword = salted
	return u
}

func (c *testCluster) expectLogin(id ident.BrokerID, m sasl.Mechanism, want bool) {
	c.t.Helper()
	conn := c.connect(id)
	_, err := conn.login(1, m)
	if got := err == nil && conn.isServed(); got != want {
		c.t.Errorf("%s on node %d: served is %t, want %t; error %v", m.Name(), id, got, want, err)
	}
}

// Only one node has bob and carol. It is not the active controller and gets none of the refused requests.
func TestChangeThatLeavesAStaticPasswordFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3, saslConfigs()...)
		other := c.otherThan(c.controller())
		via, holder := other[0], other[1]
		c.stop(holder)
		c.node(holder).config = append(c.node(holder).config,
			scramJAAS+`username="node" password="node-secret" user_bob="static";`,
			"listener.name.plaintext.plain."+plainJAAS+`user_carol="static";`)
		c.start(holder)
		for i, step := range []struct {
			via            ident.BrokerID
			user, password string
			want           error
		}{
			{via, "node", "new", kerr.PolicyViolation},
			{via, "node", "node-secret", nil},
			{via, "node", "new", kerr.PolicyViolation},
			{via, "node", "", kerr.PolicyViolation},
			{via, "bob", "new", kerr.PolicyViolation},
			{holder, "bob", "static", nil},
			{via, "bob", "", kerr.PolicyViolation},
			{via, "carol", "first", nil},
			{via, "carol", "second", kerr.PolicyViolation},
			{via, "carol", "", kerr.PolicyViolation},
		} {
			if err := c.tryUser(step.via, step.user, step.password); !errors.Is(err, step.want) {
				t.Errorf("step %d: got %v, want %v", i, err, step.want)
			}
		}
		c.expectLogin(holder, scramLogin("node", "node-secret"), true)
	})
}

func TestNodeConfirmsOnlyItsOwnPlainUsers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3, saslConfigs()...)
		c.setUser("alice", "old")
		restartWith := func(id ident.BrokerID, users string) {
			c.stop(id)
			c.node(id).config = append(c.node(id).config, "listener.name.plaintext.plain."+plainJAAS+users)
			c.start(id)
		}
		restartWith(1, `user_alice="new";`)
		restartWith(2, `user_alice="old";`)
		if err := c.tryUser(1, "alice", "new"); !errors.Is(err, kerr.PolicyViolation) {
			t.Errorf("got %v while node 2 accepts the old password", err)
		}
		restartWith(2, `user_bob="other";`)
		if err := c.tryUser(1, "alice", "new"); err != nil {
			t.Error(err)
		}
		for _, id := range c.ids() {
			c.expectLogin(id, plainLogin("alice", "old"), false)
			c.expectLogin(id, scramLogin("alice", "old"), false)
		}
	})
}

// The steps are those of docs/secure/sasl/nodes.md.
func TestStoredNodeUserIsReplacedByASecondOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3, saslConfigs()...)
		c.setUser("node", "node-secret")
		req := kmsg.NewPtrAlterUserSCRAMCredentialsRequest()
		req.Upsertions = append(req.Upsertions, upsertion(t, "node", "new"))
		conn := c.connect(1).mustLogin(scramLogin("admin", "admin-secret"))
		message := mustRequest[*kmsg.AlterUserSCRAMCredentialsResponse](conn, req).Results[0].ErrorMessage
		if message == nil || !strings.Contains(*message, "second user") {
			t.Error("the error does not name the procedure")
		}

		c.setUser("second", "new")
		for _, id := range c.ids() {
			c.stop(id)
			c.node(id).config = append(c.node(id).config, scramJAAS+`username="second" password="new";`)
			c.start(id)
		}
		if err := c.tryUser(1, "node", ""); err != nil {
			t.Fatal(err)
		}
		for _, id := range c.ids() {
			c.expectLogin(id, scramLogin("node", "node-secret"), false)
		}
	})
}

func TestStoredUserReplacesAStaticOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3, saslConfigs()...)
		c.setUser("bob", "new")
		for _, id := range c.ids() {
			c.kill(id)
		}
		c.node(1).config = append(c.node(1).config, scramJAAS+`username="node" password="node-secret" user_bob="old";`)
		c.launch(1)
		time.Sleep(time.Second)
		early := c.connect(1).mustLogin(scramLogin("bob", "old")) // the node has no metadata yet
		c.start(2, 3)
		c.start(1)
		if early.isServed() {
			t.Error("a login from before the metadata was loaded is still served")
		}
		for password, want := range map[string]bool{"old": false, "new": true} {
			c.expectLogin(1, scramLogin("bob", password), want)
		}
		if !strings.Contains(c.node(1).log.String(), "the stored user has another") {
			t.Error("the node does not report the conflict")
		}
	})
}

// startSecuredControllers starts the dedicated controllers 1 to 3 and the broker 4.
func startSecuredControllers(t *testing.T) *testCluster {
	c := newCluster(t, 3, saslConfigs("process.roles=controller", "inter.broker.listener.name=")...)
	for _, id := range c.ids() {
		c.configure(id, fmt.Sprintf("listeners=CONTROLLER://10.0.0.%d:9093", id))
	}
	c.addNode(saslConfigs("node.id=4", "process.roles=broker", "controller.listener.names=CONTROLLER",
		bootstrapServers, "moldau.sasl.initial.users=")...)
	c.start(c.ids()...)
	c.awaitBrokers(1)
	return c
}

func TestStandbyControllerPreventsAChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startSecuredControllers(t)
		standby := c.otherThan(c.controller())[0]
		restartWith := func(users string) {
			c.configure(standby, "listener.name.controller.plain."+plainJAAS+users)
			c.start(standby)
		}
		expect := func(when, password string, want error) {
			t.Helper()
			if err := c.tryUser(4, "carol", password); !errors.Is(err, want) {
				t.Errorf("%s, password %q: got %v, want %v", when, password, err, want)
			}
		}
		expect("a new user", "old", nil)
		c.stop(standby)
		restartWith(`user_carol="old";`)
		expect("while it runs", "new", kerr.PolicyViolation)
		expect("while it runs", "", kerr.PolicyViolation)
		c.stop(standby)
		expect("while it is down", "", kerr.PolicyViolation)
		restartWith(`user_dave="other";`)
		expect("without the user", "", nil)
	})
}

func TestLaterStaticUserCannotRestoreARevokedPassword(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 1, saslConfigs()...)
		for _, user := range []string{"changed", "deleted", "other", "restored"} {
			c.setUser(user, "old")
		}
		c.setUser("changed", "new")
		c.setUser("changed", "newer")
		c.setUser("deleted", "")
		c.setUser("other", "")
		c.setUser("restored", "")
		c.setUser("restored", "old")
		const users = `user_changed="old" user_deleted="old" user_other="fresh" user_restored="old";`
		for line, login := range map[string]func(user, password string) sasl.Mechanism{
			"listener.name.plaintext.plain." + plainJAAS:          plainLogin,
			scramJAAS + `username="node" password="node-secret" `: scramLogin,
		} {
			c.stop(1)
			c.configure(1, line+users)
			c.start(1)
			c.expectLogin(1, login("changed", "old"), false)
			c.expectLogin(1, login("deleted", "old"), false)
			c.expectLogin(1, login("other", "fresh"), true)
			c.expectLogin(1, login("restored", "old"), true)
		}
		if !strings.Contains(c.node(1).log.String(), "was changed or deleted") {
			t.Error("the node does not report the revoked password")
		}
	})
}

func TestOnlyNodesUseTheLoginOfNodes(t *testing.T) {
	const login = `username="node" password="node-secret";`
	for _, tt := range []struct {
		mechanisms, line string
		login            sasl.Mechanism
	}{
		{"SCRAM-SHA-512", scramJAAS + login, scramLogin("node", "node-secret")},
		{"PLAIN,SCRAM-SHA-512", plainJAAS + login, plainLogin("node", "node-secret")},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := startCluster(t, 2, saslConfigs("sasl.enabled.mechanisms="+tt.mechanisms, tt.line)...)
			_, err := c.connect(1).login(1, tt.login)
			if !strings.Contains(fmt.Sprint(err), "only nodes") {
				t.Errorf("%s: a client got %v", tt.login.Name(), err)
			}
			disguised := c.connect(1)
			disguised.clientID = wire.NodeClientIDPrefix + "2"
			if disguised.mustLogin(tt.login).isServed() {
				t.Errorf("%s: a client with the ID of a node is served", tt.login.Name())
			}
			foreign := c.connect(1)
			foreign.clientID = disguised.clientID
			hello := wire.HelloMessage{Identity: wire.Identity{ClusterID: "another"}}
			foreign.mustLogin(tt.login)
			if _, err := (userConn{Conn: foreign.Conn}).exchange(wire.Hello, 0, hello.AppendTo(nil)); err != nil {
				t.Fatal(err)
			}
			if foreign.isServed() {
				t.Errorf("%s: a client whose Hello was not accepted is served", tt.login.Name())
			}
			c.setUser("node", "node-secret")
			c.expectLogin(1, tt.login, true)
		})
	}
}

func TestPlainFollowsAChangeOfOneMechanism(t *testing.T) {
	for mechanisms, acceptsNew := range map[string]bool{
		"SCRAM-SHA-512,PLAIN":               true,
		"SCRAM-SHA-512,SCRAM-SHA-256,PLAIN": false,
	} {
		synctest.Test(t, func(t *testing.T) {
			c := startCluster(t, 1, saslConfigs("sasl.enabled.mechanisms="+mechanisms)...)
			c.setUser("admin", "new")
			c.expectLogin(1, plainLogin("admin", "admin-secret"), false)
			c.expectLogin(1, plainLogin("admin", "new"), acceptsNew)
		})
	}
}

func TestDeletionEndsAnExchangeInProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 1, saslConfigs()...)
		c.setUser("alice", "secret")
		alice := scramLogin("alice", "secret")
		r := c.connect(1) // the deletion would close a connection that has logged in
		mustRequest[kmsg.Response](r, &kmsg.SASLHandshakeRequest{Version: 1, Mechanism: alice.Name()})
		send := func(token []byte) *kmsg.SASLAuthenticateResponse {
			req := &kmsg.SASLAuthenticateRequest{Version: 2, SASLAuthBytes: token}
			return mustRequest[*kmsg.SASLAuthenticateResponse](r, req)
		}
		session, first, err := alice.Authenticate(t.Context(), "")
		if err != nil {
			t.Fatal(err)
		}
		_, proof, err := session.Challenge(send(first).SASLAuthBytes)
		if err != nil {
			t.Fatal(err)
		}
		c.setUser("alice", "")
		if send(proof).ErrorCode == 0 && r.isServed() {
			t.Error("a deleted user has logged in")
		}
	})
}

func TestListenerWithoutUsersWarns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 1, saslConfigs("moldau.sasl.initial.users=", "sasl.jaas.config=")...)
		if !strings.Contains(c.node(1).log.String(), "nobody can log in yet") {
			t.Error("the node does not say that it has no users")
		}
	})
}
