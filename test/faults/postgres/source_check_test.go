package postgres

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/test/support/peers"
	"github.com/moldau/moldau/test/support/subject"
)

// check returns the SQL script of --check, and whether all preconditions hold.
func (r *sourceRig) check(tables string) (script string, isPassed bool) {
	r.t.Helper()
	script, _, code := subject.RunCommand(r.t, "pg", "source", r.name, "--check", "--tables", tables,
		"-b", r.bootstrap, "--dsn-file", r.dsnFile)
	return script, code == 0
}

func (r *sourceRig) checkFails(tables string, problems ...string) (script string) {
	r.t.Helper()
	script, isPassed := r.check(tables)
	for _, problem := range problems {
		if isPassed || !strings.Contains(script, problem) {
			r.t.Fatalf("want the problem %q:\n%s", problem, script)
		}
	}
	return script
}

func TestSourceCheckPrintsTheFixes(t *testing.T) {
	t.Parallel()
	r := withSource(newRig(t), `CREATE TABLE keyless (n int NOT NULL UNIQUE); INSERT INTO keyless VALUES (1);
		CREATE TABLE large (id int PRIMARY KEY, body text);
		CREATE UNLOGGED TABLE unlogged (id int PRIMARY KEY);
		CREATE TABLE nothing (id int PRIMARY KEY); ALTER TABLE nothing REPLICA IDENTITY NOTHING;
		CREATE TABLE hidden (id int PRIMARY KEY); INSERT INTO hidden VALUES (1);
		ALTER TABLE hidden ENABLE ROW LEVEL SECURITY;
		CREATE SCHEMA "Odd one"; CREATE TABLE "Odd one"."it's" ("a""b" int PRIMARY KEY)`)
	r.exec("CREATE ROLE " + r.name + " LOGIN")
	r.writeDSN(strings.Replace(r.server.URL(r.name), "postgres@", r.name+":s3cret@", 1))
	const tables = "keyless,large,unlogged,nothing,hidden,Odd one.it's"
	script := r.checkFails(tables, "no primary key", "is unlogged", "replica identity",
		"row-level security", "may not read", "may not create the publication", "not in the publication", "REPLICATION;")
	source := r.launch(tables)
	source.awaitStop("no primary key", "ALTER TABLE")
	if strings.Contains(script+source.output.String(), "s3cret") {
		t.Error("the password is shown")
	}
	r.exec("UPDATE keyless SET n = 2") // it would fail if the table were published

	r.exec(script)
	if script, isPassed := r.check(tables); !isPassed {
		t.Fatal(script)
	}
	r.stream(tables)
	r.exec("INSERT INTO hidden VALUES (2); UPDATE keyless SET n = 3; DELETE FROM nothing")
	r.awaitEqual("hidden")
	r.awaitEqual("keyless")
}

func TestSourceCheckKeepsUpdatesWorking(t *testing.T) {
	t.Parallel()
	r := withSource(newRig(t), "CREATE TABLE keyless (n int)")
	kind := r.query("SELECT CASE WHEN current_setting('server_version_num') < '18' THEN 'STORED' ELSE 'VIRTUAL' END")
	r.exec("CREATE TABLE a (id int PRIMARY KEY, n int, body text, g int GENERATED ALWAYS AS (n) " + kind + ")")
	r.exec("CREATE TABLE b (LIKE a INCLUDING ALL); ALTER TABLE b REPLICA IDENTITY FULL")
	r.exec("CREATE ROLE " + r.name + " LOGIN")
	r.writeDSN(strings.Replace(r.server.URL(r.name), "postgres@", r.name+"@", 1))
	r.exec(r.checkFails("a,b,keyless", "no primary key"))
	r.exec("UPDATE a SET n = 1; UPDATE b SET n = 1; UPDATE keyless SET n = 1")
	if script, isPassed := r.check("a,b"); !isPassed {
		t.Error(script)
	}
}

func TestSourceRejectsWhatSQLCannotFix(t *testing.T) {
	t.Parallel()
	// These names are too long to be escaped.
	schema := strings.Repeat("ä", 31)
	first, second := schema+"."+schema, schema+"."+strings.Repeat("ö", 31)
	r := withSource(newRig(t), plainTable+`CREATE TABLE swap (id int PRIMARY KEY DEFERRABLE);
		CREATE VIEW v AS SELECT 1; CREATE SCHEMA `+schema+`;
		CREATE TABLE `+first+` (id int PRIMARY KEY); CREATE TABLE `+second+` (id int PRIMARY KEY);
		CREATE TABLE p (id int PRIMARY KEY) PARTITION BY LIST (id); CREATE TABLE p1 PARTITION OF p DEFAULT`)
	r.moldau("topic", "create", r.topic("a"), "-c", "flush.messages=1000")
	if err := r.kafka.ProduceSync(t.Context(), &kgo.Record{Topic: r.topic("a")}).FirstErr(); err != nil {
		t.Fatal(err)
	}
	r.checkFails("a,swap,v,p1,absent,"+first+","+second, "deferrable", "public.v is not a table",
		"would share the topic",
		"public.p1 is a partition", "public.absent does not exist", "cleanup.policy=delete", "flush.messages=",
		"records of which the source knows nothing")
}

func TestSourceChecksTheServer(t *testing.T) {
	t.Parallel()
	server := peers.StartPostgres(t, "fsync=off", "wal_level=replica", "max_replication_slots=0",
		"synchronous_standby_names=*", "synchronous_commit=local")
	r := withSource(newRigOn(t, subject.Address(t), server), plainTable)
	r.checkFails("a", "ALTER SYSTEM SET wal_level = logical;", "max_replication_slots", "the synchronous standby")
}

func TestSourceWarnsOfASuperuser(t *testing.T) {
	t.Parallel()
	r := withSource(newRig(t), plainTable)
	const warning = "is a superuser"
	source := r.stream("*")
	if strings.Contains(source.output.String(), warning) {
		t.Error("got a warning although a superuser owns the table")
	}
	r.exec("CREATE ROLE " + r.name + "; ALTER TABLE a OWNER TO " + r.name)
	r.awaitStatus(0, warning, "CREATE ROLE")
	r.stopAndRelease(source)

	script, _ := r.check("*")
	r.exec(script)
	r.writeDSN(strings.Replace(r.server.URL(r.name), "postgres@", r.slot()+"@", 1))
	source = r.stream("*")
	r.exec("CREATE TABLE b (id int PRIMARY KEY); INSERT INTO b VALUES (1); ALTER TABLE b OWNER TO " + r.name)
	r.awaitEqual("b")
	if strings.Contains(source.output.String(), warning) {
		t.Error("got a warning for the plain role")
	}
}
