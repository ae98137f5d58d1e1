package console

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/test/subject"
)

func (tb *tab) logIn(user, password string) {
	tb.t.Helper()
	tb.fill("username", user, "password", password)
	tb.click("Log in")
}

// TestLogin has a listener on which anonymous clients, and the node itself, are super users. The
// console must not use it.
func TestLogin(t *testing.T) {
	node := subject.StartNode(t, "listeners=PLAINTEXT://<address>,CLIENT://127.0.0.1:0",
		"listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CLIENT:SASL_PLAINTEXT",
		"sasl.enabled.mechanisms=SCRAM-SHA-512,SCRAM-SHA-256",
		"moldau.sasl.initial.users=root:root-secret", "super.users=User:ANONYMOUS;User:root",
		"authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer")
	cl := connect(t, node.Address)
	for _, topic := range []string{"orders", "salaries"} {
		cl.createTopic(topic, 1, 1)
		cl.produce(&kgo.Record{Topic: topic, Value: []byte("a record of " + topic)})
	}
	b := openTab(t, "http://"+node.HTTP)
	b.visit("/users", "Log in")
	b.logIn("root", "wrong")
	b.see("The credentials are not valid")
	b.screenshot("login")
	b.logIn("root", "root-secret")
	b.click("Create user")
	b.fill("name", "alice", "password", "alice-secret")
	b.click("Create")
	b.see("alice SCRAM")
	b.screenshot("users")
	b.click("ACLs")
	b.click("Create ACL")
	b.fill("principal", "User:alice", "name", "ord", "pattern", "prefixed", "operation", "READ")
	b.screenshot("create-acl")
	b.click("Create")
	b.see("User:alice ALLOW READ topic")
	b.screenshot("acls")
	b.click("Log out")

	b.logIn("alice", "alice-secret")
	b.see("Not authorized")
	b.visitAll("alice-", "|Topics 1|health of the cluster is unknown",
		"topic?name=salaries|Not authorized", "topics|orders")
	b.awaitCount("tbody tr", 1)
	b.click("orders")
	b.see("a record of orders")
	b.click("Produce record")
	b.click("Produce")
	b.see("AUTHORIZATION_FAILED")
	if !runsAllFlows() {
		return
	}
	b.visit("/quotas")
	b.click("Log out")
	b.logIn("root", "root-secret")
	b.click("Set quota")
	b.fill("name", "alice", "value", "1000000")
	b.click("Set")
	b.see("user alice producer_byte_rate 1,000,000")
	b.screenshot("quotas")
	b.click("Remove")
	b.click("Remove quota")
	b.see("No quotas")
	b.click("ACLs")
	b.click("Delete")
	b.click("Delete ACL")
	b.see("No ACLs")
	b.click("Users")
	b.click("Change password")
	b.fill("password", "new-secret")
	b.click("Change password")
	b.see("Saved user alice")
	b.click("Delete")
	b.fill("confirmation", "alice")
	b.click("Delete user")
	b.awaitCount("tbody tr", 1)
}
