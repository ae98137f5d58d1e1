package postgres

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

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
