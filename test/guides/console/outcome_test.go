package console

import (
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/test/support/subject"
)

var withACLs = []string{
	"authorizer.class.name=" + config.StandardAuthorizer, "super.users=User:ANONYMOUS",
	"moldau.console.listener.name=PLAINTEXT", "moldau.http.login.listener.name=PLAINTEXT",
}

func denial(principal, group string) map[string]any {
	return map[string]any{
		"permission": "DENY", "principal": principal, "operation": "READ", "host": "*",
		"resourceType": "group", "pattern": "literal", "name": group,
	}
}

type credentialRequests struct{ atomic.Int32 }

func (c *credentialRequests) OnBrokerWrite(_ kgo.BrokerMetadata, key int16, _ int, _, _ time.Duration, _ error) {
	if kmsg.Key(key) == kmsg.AlterUserSCRAMCredentials {
		c.Add(1)
	}
}

func TestPasswordChangesInOneRequest(t *testing.T) {
	skipInSample(t)
	nodes := subject.StartCluster(t, 3, withACLs...)
	askAPI[any](t, nodes[0], "user/set", object{"name": "bob", "password": "old-secret", "create": true})
	var requests credentialRequests
	for _, n := range nodes { // some have to forward the request
		secret := func() (string, error) { return "new-secret", nil }
		_, err := admin.NewClient(connect(t, n.Address, kgo.WithHooks(&requests)).Client).
			SetPassword(t.Context(), "bob", secret, admin.PasswordOptions{})
		must(t, err)
	}
	if n := requests.Load(); n != 3 {
		t.Errorf("three changes of a password have taken %d requests", n)
	}
}

func TestFormsDoWhatTheyConfirm(t *testing.T) {
	skipInSample(t)
	node := subject.StartNode(t, append([]string{"moldau.schema.registry.listener=" + freeAddress(t)}, withACLs...)...)
	b := openTab(t, "http://"+node.HTTP)
	b.visit("/topics")
	b.click("Create topic")
	b.fill("name", "orders", "time", "48")
	b.click("Create")
	b.see("The retention time needs a unit, such as 48h")
	b.fill("time", "48h")
	b.click("Create")
	b.see("Retention 2 d")
	b.click("Partitions")
	b.click("Change replicas")
	b.click("Reassign")
	b.see("Nothing has changed: partition 0 already has these replicas")

	for _, c := range [][2]string{
		{"reader, shop", "would be the name of one principal"},
		{"read*", "would match only a literal *"},
		{"CN=reader,O=Shop", "Created 2 ACLs"},
		{"CN=reader,O=Shop", "Nothing has changed: these ACLs exist already"},
	} {
		b.visit("/acls")
		b.click("Create ACL")
		b.fill("principal", c[0], "preset", "single", "resourceType", "group", "name", "reader-a, reader-b", "permission", "DENY")
		b.click("Create")
		b.see(c[1])
	}

	runCommand(t, node, "queue create jobs")
	connect(t, node.Address, kgo.DefaultProduceTopic("jobs")).produce(kgo.StringRecord("hidden"), kgo.StringRecord("shown"))
	runCommand(t, node, "queue work jobs --max 2 --reject-status 1 -- false")
	b.visit("/queue?name=jobs&tab=dead&search=shown", "1 record")
	b.click("Redrive dead letters")
	b.click("Preview")
	b.see("cannot follow a search")

	member := connect(t, node.Address, kgo.ConsumerGroup("new"), kgo.ConsumeTopics("orders"))
	b.visit("/groups", "new Stable")
	member.Close()
	b.visit("/group?name=new", "No offsets")
	b.click("Reset offsets")
	b.await(`() => document.querySelector('[name=topic]').options.length > 0`)
	b.fill("topic", "orders")
	b.click("Preview")
	b.click("Apply")
	b.see("Reset the offsets of 1 partition")

	askAPI[any](t, node, "schema/register", map[string]any{"name": "..", "type": "AVRO", "text": `"int"`})
	b.visit("/schema?name=..", `"int"`)

	long := strings.Repeat("x", 249)
	connect(t, node.Address).createTopic(long, 1, 1)
	b.visit("/topics", "Largest lag")
	b.await(`() => { const s = document.querySelector('.scroll'); return s.innerText.includes('xxx') && s.scrollWidth <= s.clientWidth }`)
}

func TestAgesIgnoreTheClockOfTheBrowser(t *testing.T) {
	skipInSample(t)
	node := subject.StartNode(t)
	cl := connect(t, node.Address, kgo.TransactionalID("checkout"), kgo.TransactionTimeout(10*time.Minute))
	cl.createTopic("orders", 1, 1)
	must(t, cl.BeginTransaction())
	cl.produce(orders(1)...)
	b := openTab(t, "http://"+node.HTTP)
	b.page.MustEvalOnNewDocument(`{ const now = Date.now; Date.now = () => now() + 5 * 3600000 }`)
	for path, text := range map[string]string{"/transactions": "checkout", "/broker?id=1": "Uptime"} {
		b.visit(path, text)
		if shown := b.text(); strings.Contains(shown, "5 h") {
			t.Errorf("%s shows %s", path, shown)
		}
	}
}

func TestPageNoticesAnotherLogin(t *testing.T) {
	skipInSample(t)
	node := startSecured(t)
	b := openTab(t, "http://"+node.HTTP)
	b.visit("/users", "Log in")
	b.logIn("root", "root-secret")
	b.click("Create user")
	b.fill("name", "alice", "password", "alice-secret")
	b.click("Create")
	b.see("alice SCRAM")
	b.visit("/broker?id=1&tab=configs&q=sasl.enabled.mechanisms", "SCRAM")
	b.click("Edit")
	b.fill("value", "OAUTHBEARER")
	b.click("Save")
	b.see("nobody can log in as you have")
	b.visit("/topics", "Connectors")
	// That is what the login form of another tab sends.
	b.page.MustEval(`() => fetch('api/login', {method: 'POST', headers: {'X-Moldau-Console': '1'},
		body: JSON.stringify({mechanism: 'SCRAM-SHA-512', username: 'alice', password: 'alice-secret'})})`)
	b.await(`() => document.querySelector('.user strong')?.textContent === 'alice'`)
	b.awaitGone("Connectors")
	b.awaitGone("Mirrors")
}

func TestFrozenBrokerHidesOnlyItsOwnFigures(t *testing.T) {
	skipInSample(t)
	nodes := subject.StartCluster(t, 3, "broker.session.timeout.ms=120000")
	cl := connect(t, nodes[0].Address, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	create := kmsg.NewPtrCreateTopicsRequest()
	for topic, broker := range map[string]int32{"orders": 1, "frozen": 3} {
		create.Topics = append(create.Topics, kmsg.CreateTopicsRequestTopic{
			Topic:             topic,
			NumPartitions:     -1,
			ReplicationFactor: -1,
			ReplicaAssignment: []kmsg.CreateTopicsRequestTopicReplicaAssignment{{Replicas: []int32{broker}}},
		})
	}
	_, err := create.RequestWith(t.Context(), cl)
	must(t, err)
	cl.produce(orders(77)...)
	must(t, nodes[2].Freeze())
	b := openTab(t, "http://"+nodes[0].HTTP)
	b.visit("/topics", "orders In sync 1 1 77", "broker 3 has not reported its offsets")
}
