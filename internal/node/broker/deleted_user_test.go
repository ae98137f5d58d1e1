package broker

import (
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/moldau/moldau/internal/core/metadata"
)

func TestDeletingAUserEndsItsConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3, tokenConfigs()...)
		c.setUser("alice", "first")
		admin := c.connect(1).mustLogin(scramLogin("admin", "admin-secret"))
		token := c.createToken(admin, "alice")
		c.createToken(admin, "admin")
		conns := []*rawConn{c.connect(1).mustLogin(tokenLogin(token))}
		for _, id := range c.ids() {
			conns = append(conns,
				c.connect(id).mustLogin(scramLogin("alice", "first")),
				c.connect(id).mustLogin(plainLogin("alice", "first")))
		}
		idle := c.connect(2).mustLogin(scramLogin("alice", "first"))

		c.setUser("alice", "second")
		time.Sleep(5 * time.Second)
		for i, conn := range conns {
			if !conn.isServed() {
				t.Fatalf("a new password has ended connection %d", i)
			}
		}

		// The connections belong to the deleted user, and not to a new one of that name.
		c.setUser("alice", "")
		c.setUser("alice", "third")
		renewed := c.connect(2).mustLogin(scramLogin("alice", "third"))
		for i, conn := range conns {
			if conn.isServed() {
				t.Errorf("connection %d has outlasted its user", i)
			}
		}
		if err := idle.SetReadDeadline(time.Now().Add(2 * time.Second)); err != nil {
			t.Fatal(err)
		}
		if _, err := idle.Read(make([]byte, 1)); err != io.EOF {
			t.Errorf("an idle connection is not closed: %v", err)
		}
		if !admin.isServed() || !renewed.isServed() {
			t.Error("the connection of another user has ended")
		}
		c.awaitImages("only the other user's token is left", func(im *metadata.Image) bool {
			return im.DelegationTokenCount() == 1 && im.DelegationToken(token.TokenID) == nil
		})
	})
}

// Each mechanism needs its own request, so the connection must last until the second response.
func TestUserDeletesItself(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3, saslConfigs()...)
		c.setUser("other", "secret")
		login := scram.Auth{User: "admin", Pass: "admin-secret"}.AsSha256Mechanism()
		conn := c.connect(c.otherThan(c.controller())[0]).mustLogin(login)
		for _, mechanism := range []kadm.ScramMechanism{kadm.ScramSha256, kadm.ScramSha512} {
			resp := mustRequest[*kmsg.AlterUserSCRAMCredentialsResponse](conn, &kmsg.AlterUserSCRAMCredentialsRequest{
				Deletions: []kmsg.AlterUserSCRAMCredentialsRequestDeletion{{Name: "admin", Mechanism: int8(mechanism)}},
			})
			if code := resp.Results[0].ErrorCode; code != 0 {
				t.Fatalf("the deletion fails with error %d", code)
			}
			time.Sleep(5 * time.Second)
		}
		if conn.isServed() {
			t.Error("the connection has outlasted its user")
		}
	})
}
