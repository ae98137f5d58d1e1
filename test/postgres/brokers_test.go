package postgres

import (
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau/internal/proto/mirrorctl"
	"github.com/moldau/moldau/test/peers"
	"github.com/moldau/moldau/test/subject"
)

func TestOnApacheKafka(t *testing.T) {
	if !isLongRun() {
		t.Skip("run make test-postgres")
	}
	t.Parallel()
	kafka := peers.Start(t, t.TempDir(), "group.initial.rebalance.delay.ms=0")
	for name, test := range map[string]func(*rig){
		"each kind of change": testEachKindOfChange,
		"altered topics":      testAlteredTopics,
		"frozen source":       testFrozenCopy,
		"committed records":   testCommittedRecords,
		"frozen sink":         testFrozenSink,
		"damaged sink":        func(r *rig) { testSinkDamage(r.t, r.bootstrap) },
	} {
		t.Run(name, func(t *testing.T) { test(newRigOn(t, kafka.Address, sharedServer(t))) })
	}
}

// Both connectors move to a mirror of their cluster, as docs/operate/disaster-recovery.md describes.
func TestConnectorsMoveToAMirror(t *testing.T) {
	if !isLongRun() {
		t.Skip("run make test-postgres")
	}
	t.Parallel()
	for _, command := range []string{"promote", "failover"} {
		t.Run(command, func(t *testing.T) {
			t.Parallel()
			testMoveToAMirror(t, command)
		})
	}
}

func testMoveToAMirror(t *testing.T, command string) {
	primary := subject.Start(t, t.TempDir(), quickBroker()...)
	properties := filepath.Join(t.TempDir(), "primary.properties")
	if err := os.WriteFile(properties, []byte("bootstrap.servers="+primary.Address), 0o600); err != nil {
		t.Fatal(err)
	}
	standby := subject.StartNode(t, append(quickBroker(), "moldau.mirror.prod.config="+properties)...)
	from := withSource(newRigOn(t, primary.Address, sharedServer(t)), plainTable)
	to := newRigOn(t, primary.Address, sharedServer(t))
	to.exec("CREATE TABLE a (id int PRIMARY KEY, n int)")
	startSink := func() *connector { return to.start("sink", to.name, "--topics", from.topic("a")) }
	source := from.stream("a")
	sink := startSink()
	to.await("TABLE a", "1|1")

	from.bootstrap = standby.Address
	from = withSource(from.rig, "")
	to.bootstrap = standby.Address
	from.moldau("mirror", "create", "prod", "--topics", ".*", "--groups", ".*")
	from.awaitEqual("a")
	if command == "failover" {
		patiently.Until(t, "the mirror has a snapshot", func() bool {
			var report mirrorctl.Report
			err := json.Unmarshal([]byte(from.moldau("mirror", "status", "prod", "-o", "json")), &report)
			return err == nil && !report.Snapshot.TakenAt.IsZero()
		})
	}
	from.exec("INSERT INTO a VALUES (2, 2)") // a failover loses this record, unless a snapshot follows at once
	to.await("SELECT count(*) FROM a", "2")
	sink.stop()
	from.stopAndRelease(source)
	if command == "failover" {
		primary.Kill()
		from.moldau("mirror", "failover", "prod", "--yes")
	} else {
		from.moldau("mirror", "promote", "prod")
	}
	from.exec("DELETE FROM a WHERE id = 2; INSERT INTO a VALUES (3, 3)")

	from.launch("a").awaitStop("moldau topic alter", "flush.messages=1") // a mirror does not copy this config
	for _, topic := range []string{"moldau-pg-source-" + from.name + ".position", from.topic("a")} {
		from.moldau("topic", "alter", topic, "-c", "flush.messages=1")
	}
	source = from.launch("a")
	source.awaitOutput("moldau pg resync " + from.name)
	source.awaitOutput("mirror")
	source.Terminate(time.Minute)
	from.resync()
	from.stream("a")
	from.awaitEqual("a")
	sink = startSink()
	sink.awaitStop("is in another cluster")
	condition := map[string]string{"promote": "If it is a mirror that was promoted", "failover": "If it has all rows"}
	to.exec(sink.remedy(condition[command]))
	startSink()
	to.await("TABLE a ORDER BY id", "1|1\n3|3")
}

// TestTableToTableWithACLs follows the first example of docs/develop/postgres.md, with the ACLs of that page.
func TestTableToTableWithACLs(t *testing.T) {
	t.Parallel()
	broker, saslAddress := subject.StartWithSASL(t, "super.users=User:ANONYMOUS", "sasl.enabled.mechanisms=SCRAM-SHA-512",
		"authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
		"group.initial.rebalance.delay.ms=0")
	const table = "CREATE TABLE invoices (id int PRIMARY KEY, cents int);"
	from := withSource(newRigOn(t, broker.Address, sharedServer(t)), table+"INSERT INTO invoices VALUES (1, 1)")
	to := newRigOn(t, saslAddress, sharedServer(t))
	to.exec(table)
	passwordFile := filepath.Join(t.TempDir(), "password")
	if err := os.WriteFile(passwordFile, []byte("a long password"), 0o600); err != nil {
		t.Fatal(err)
	}
	as := func(user string, args ...string) []string {
		return slices.Concat(args, []string{"--sasl-username", user, "--sasl-password-file", passwordFile})
	}
	from.moldau("user", "create", "source", "--password-file", passwordFile)
	from.moldau("user", "create", "sink", "--password-file", passwordFile)
	sinkArgs := as("sink", "sink", "archive", "--topics", "office.public.invoices")
	to.start(sinkArgs...).awaitStop("_moldau_pg_status")

	guide, err := os.ReadFile("../../docs/develop/postgres.md")
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(guide)) {
		if strings.HasPrefix(line, "moldau acl add") {
			from.moldau(strings.Fields(line)[1:]...)
		}
	}
	from.bootstrap = saslAddress
	source := from.start(as("source", "source", "office", "--tables", "public.invoices", "--verify-interval", "300ms")...)
	source.awaitOutput("streaming changes")
	sink := to.start(sinkArgs...)
	to.await("TABLE invoices", "1|1")
	from.exec("TRUNCATE invoices; INSERT INTO invoices VALUES (2, 2)")
	to.await("TABLE invoices", "2|2")
	sink.stop()
	source.stop()
	if output := source.output.String() + sink.output.String(); strings.Contains(output, "AUTHORIZATION_FAILED") {
		t.Error("a request was denied")
	}
}
