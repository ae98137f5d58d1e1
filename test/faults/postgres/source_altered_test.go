package postgres

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sr"

	"github.com/moldau/moldau/test/support/peers"
	"github.com/moldau/moldau/test/support/subject"
)

// An alteration is applied to its own table, for which @ stands. The statements run one by one. The source
// must go on, and warn with the cause. If that is empty, the topic must become equal to the table.
type alteration struct{ setup, statements, cause string }

const (
	ordinary    = "CREATE TABLE @ (id int PRIMARY KEY, n int);"
	partitioned = `CREATE TABLE @ (id int PRIMARY KEY, n int) PARTITION BY RANGE (id);
		CREATE TABLE @_1 PARTITION OF @ FOR VALUES FROM (0) TO (10);
		CREATE TABLE @_9 PARTITION OF @ FOR VALUES FROM (90) TO (100);`
	// The column has an array of a domain over a table's row type, which has a composite type with a range.
	nested = `CREATE TYPE @_e AS ENUM ('x'); CREATE TYPE @_range AS RANGE (subtype = @_e);
		CREATE TYPE @_c AS (a int, r @_range); CREATE TABLE @_row (c @_c); CREATE DOMAIN @_d AS @_row;
		CREATE TABLE @ (id int PRIMARY KEY, n int, v @_d[]); ALTER TABLE @ REPLICA IDENTITY FULL;`
	enum   = "CREATE TYPE @_e AS ENUM ('x'); CREATE TABLE @ (id int PRIMARY KEY, n int, e @_e DEFAULT 'x');"
	full   = ordinary + "ALTER TABLE @ REPLICA IDENTITY FULL;"
	typed  = "CREATE TABLE @ (id int PRIMARY KEY, n int, s varchar(20) DEFAULT 's', price numeric(8,2) DEFAULT 1);"
	large  = "(SELECT string_agg(md5(g::text), '') FROM generate_series(1, 300) g)"
	like   = "CREATE TABLE @_2 (LIKE @);"
	attach = "ALTER TABLE @ ATTACH PARTITION @_2 FOR VALUES FROM (10) TO (20)"
	create = "CREATE TABLE @_2 PARTITION OF @ FOR VALUES FROM (10) TO (20)"
)

var alterations = []alteration{
	{ordinary, "ALTER TABLE @ ADD x int; UPDATE @ SET x = 1; ALTER TABLE @ ALTER x SET DEFAULT 0, ALTER x SET NOT NULL", ""},
	{ordinary, "VACUUM FULL @; ANALYZE @; CREATE INDEX ON @ (n); REINDEX TABLE @; UPDATE @ SET n = 2", ""},
	{ordinary + "ALTER TABLE @ ADD x int DEFAULT 0;", "VACUUM FULL @", ""},
	{ordinary, "ALTER TABLE @ REPLICA IDENTITY FULL; UPDATE @ SET id = 2", ""},
	{ordinary, "ALTER TABLE @ ADD body text; UPDATE @ SET body = " + large + "; UPDATE @ SET n = 2", ""},
	{typed, "ALTER TABLE @ ALTER s TYPE varchar(200), ALTER price TYPE numeric(12,2)", ""},
	{typed, "ALTER TABLE @ ALTER s TYPE text", ""},
	{enum, "ALTER TYPE @_e ADD VALUE 'y'; UPDATE @ SET e = 'y'", ""},
	{ordinary, "CREATE TYPE @_e AS ENUM ('y');ALTER TABLE @ ADD e @_e[];UPDATE @ SET e = '{y}'", ""},
	{ordinary, "ALTER TABLE @ RENAME TO @_old;UPDATE @_old SET n = 2;ALTER TABLE @_old RENAME TO @", ""},
	{ordinary, "ALTER TABLE @ DROP CONSTRAINT @_pkey;INSERT INTO @ VALUES (2);ALTER TABLE @ ADD PRIMARY KEY (id)", ""},
	{partitioned, create + ";INSERT INTO @ VALUES (11, 1); UPDATE @ SET id = 12 WHERE id = 1", ""},
	{partitioned, "CREATE TABLE @_2 (n int, id int NOT NULL); " + attach, ""},
	{partitioned, "TRUNCATE @; INSERT INTO @ VALUES (2, 2)", ""},

	// The source copies these tables again.
	{ordinary, "DROP TABLE @;" + ordinary + "INSERT INTO @ VALUES (2, 2)", ""},
	{ordinary, "ALTER TABLE @ RENAME TO @_old;" + ordinary + "INSERT INTO @_old VALUES (2, 2)", ""},
	{ordinary, "ALTER TABLE @ DROP CONSTRAINT @_pkey, ADD PRIMARY KEY (n, id);INSERT INTO @ VALUES (1, 2)", ""},
	{full, "ALTER TABLE @ DROP CONSTRAINT @_pkey, ADD PRIMARY KEY (n, id);INSERT INTO @ VALUES (1, 2)", ""},
	{full, "ALTER TABLE @ RENAME id TO code; UPDATE @ SET n = 2", ""},
	{ordinary, "ALTER TABLE @ ALTER id TYPE text", ""},
	{ordinary, "ALTER TABLE @ ALTER id TYPE int USING id + 1", ""},
	{ordinary, "ALTER PUBLICATION $ DROP TABLE @;UPDATE @ SET n = 2;ALTER PUBLICATION $ ADD TABLE @", ""},
	{
		setup: "CREATE TABLE @ (id int PRIMARY KEY, n int NOT NULL UNIQUE);",
		statements: "ALTER TABLE @ REPLICA IDENTITY USING INDEX @_n_key;UPDATE @ SET id = 2;" +
			"ALTER TABLE @ REPLICA IDENTITY DEFAULT",
	},

	{ordinary, "ALTER TABLE @ ADD x int NOT NULL DEFAULT 5", "column x was added"},
	{ordinary, "ALTER TABLE @ ADD x float8 DEFAULT random()", "column x was added"},
	{ordinary, "ALTER TABLE @ ALTER id TYPE bigint", "column id was converted"},
	{ordinary, "ALTER TABLE @ ALTER n TYPE int USING n + 1", "column n was converted"},
	{ordinary, "UPDATE @ SET n = 2; ALTER TABLE @ DROP n, ADD n int", "column n was dropped"},
	{ordinary, "UPDATE @ SET n = 2; ALTER TABLE @ RENAME n TO m", "column n was renamed to m"},
	{
		setup:      "CREATE TABLE @ (id int PRIMARY KEY, n int, g int GENERATED ALWAYS AS (n) STORED);",
		statements: "ALTER TABLE @ ALTER g DROP EXPRESSION",
		cause:      "column g was added",
	},
	{enum, "UPDATE @ SET n = 2;DROP TYPE @_e CASCADE", "column e was dropped"},
	{nested, "ALTER TYPE @_e RENAME VALUE 'x' TO 'y'", "value x of the column v was renamed"},
	{nested, "ALTER TYPE @_c ADD ATTRIBUTE b int", "composite type in the column v"},
	{partitioned, like + "INSERT INTO @_2 VALUES (11, 1);" + attach, "was attached"},
	{partitioned, "ALTER TABLE @ DETACH PARTITION @_1", "detached or dropped"},
	{partitioned, "UPDATE @ SET n = 2; DROP TABLE @_1", "detached or dropped"},
	{partitioned, "TRUNCATE @_1", "truncated or rewritten"},
}

// Each alteration is made once while the source runs, and once while it is down.
func TestSourceFollowsAlteredTables(t *testing.T) {
	t.Parallel()
	for _, isDown := range []bool{false, true} {
		t.Run(fmt.Sprintf("down=%t", isDown), func(t *testing.T) {
			t.Parallel()
			r := withSource(newRig(t), "")
			var tables []string
			for i, a := range alterations {
				tables = append(tables, fmt.Sprintf("t%d", i))
				r.exec(strings.ReplaceAll(a.setup+"INSERT INTO @ VALUES (1, 1)", "@", tables[i]))
			}
			source := r.stream(strings.Join(tables, ","), "--verify-interval", "1s")
			if isDown {
				source.stop()
			}
			for i, a := range alterations {
				// Statements that are separated by only a semicolon share a transaction.
				for sql := range strings.SplitSeq(a.statements, "; ") {
					r.exec(strings.NewReplacer("@", tables[i], "$", r.slot()).Replace(sql))
				}
			}
			if isDown {
				source = r.stream(strings.Join(tables, ","), "--verify-interval", "1s")
			}
			for _, table := range tables {
				r.exec("INSERT INTO " + table + " VALUES (99, 99)")
			}
			for i, a := range slices.Backward(alterations) { // the last warning shows that all have been compared
				if a.cause != "" {
					r.awaitWarning(source, tables[i], a.cause)
					r.awaitTopic(tables[i], hasKey(`{"id":99}`))
					continue
				}
				r.awaitEqual(tables[i])
				if strings.Contains(a.statements, "ALTER id TYPE") { // a converted key is both copied and reported
					r.awaitWarning(source, tables[i], "column id was converted")
				} else if line := loggedWarning(source, tables[i]); line != "" {
					t.Errorf("%s: got a needless warning: %s", a.statements, line)
				}
			}
			r.awaitStatus(1, "older records may differ")
		})
	}
}

// A deployment restarts the source and runs a migration. A copy could not bring back the events.
func TestSourceDeliversAnOutboxAcrossAMigration(t *testing.T) {
	t.Parallel()
	r := withSource(newRig(t), "CREATE TABLE outbox (id serial PRIMARY KEY)")
	r.exec("ALTER TABLE outbox REPLICA IDENTITY FULL")
	events := strings.Repeat("BEGIN; INSERT INTO outbox DEFAULT VALUES; DELETE FROM outbox; COMMIT;", 50)
	r.stream("outbox").stop()
	r.exec(events + "ALTER TABLE outbox ADD version int NOT NULL DEFAULT 1")
	r.resync()
	r.stream("outbox").stop()
	r.exec(events + "ALTER TABLE outbox RENAME id TO event; INSERT INTO outbox DEFAULT VALUES")
	r.stream("outbox")
	if counts := r.awaitEqual("outbox"); counts["c"] != 101 {
		t.Errorf("got %v", counts)
	}
}

func hasKey(key string) func([]sourceRecord) error {
	return func(records []sourceRecord) error {
		if !slices.ContainsFunc(records, func(r sourceRecord) bool { return r.key == key }) {
			return fmt.Errorf("no record has the key %s", key)
		}
		return nil
	}
}

func TestSinkKeepsRowsWhoseKeysChange(t *testing.T) {
	t.Parallel()
	r := withSource(newRig(t), "CREATE TABLE a (id numeric(10, 0) PRIMARY KEY); INSERT INTO a VALUES (1), (2)")
	r.stream("a")
	r.exec("ALTER TABLE a ALTER id TYPE numeric(10, 2); DELETE FROM a WHERE id = 2")
	r.awaitTopic("a", hasKey(`{"id":1.00}`))
	if counts := r.awaitEqual("a"); counts["k"] != 2 {
		t.Errorf("got %v", counts)
	}
	r.exec("INSERT INTO a VALUES (3)")
	to := newRig(t)
	to.exec("CREATE TABLE a (id numeric(10, 2) PRIMARY KEY)")
	to.start("sink", to.name, "--topics", r.topic("a"))
	to.await("TABLE a ORDER BY id", "1.00\n3.00")
}

func TestSourceStreamsWhileAResyncWaits(t *testing.T) {
	t.Parallel()
	server := peers.StartPostgres(t, "fsync=off") // the open transaction would delay the slots of other tests
	r := withSource(newRigOn(t, subject.Address(t), server), strings.ReplaceAll(partitioned, "@", "a")+
		"INSERT INTO a VALUES (1, 1), (90, 1); CREATE TABLE b (id int PRIMARY KEY)")
	r.stream("a,b").stop()
	r.exec("DROP TABLE a_1")
	open := r.connect()
	open("BEGIN; DELETE FROM a WHERE false")
	if output, code := r.run("resync", r.name, "--tables", "c", "--yes"); code == 0 {
		t.Errorf("a misspelled table is accepted: %s", output)
	}
	r.resync("--tables", "a")
	r.launch("a,b").awaitOutput("the copy waits for open transactions")
	r.exec("UPDATE a SET n = 2; INSERT INTO b VALUES (1)")
	r.awaitEqual("b")
	want := []string{`r {"id":1} {"id":1,"n":1}`, `r {"id":90} {"id":90,"n":1}`, `u {"id":90} {"id":90,"n":2}`}
	r.awaitRecords("a", want...)
	open("COMMIT")
	r.awaitRecords("a", append(want, `t {"id":1}`)...)
}

func TestSourceReplacesKeysWithAnotherSchemaID(t *testing.T) {
	subject.SkipIfExternal(t)
	t.Parallel()
	broker, registry, _ := subject.StartWithHTTPAPIs(t, quickBroker()...)
	r := withSource(newRigOn(t, broker.Address, sharedServer(t)), plainTable)
	flags := []string{"--format", "avro", "--registry", registry, "--partitions", "2"}
	r.stream("a", flags...).stop()

	client, err := sr.NewClient(sr.URLs(registry))
	if err != nil {
		t.Fatal(err)
	}
	for _, how := range []sr.DeleteHow{sr.SoftDelete, sr.HardDelete} {
		if _, err := client.DeleteSubject(t.Context(), r.topic("a")+"-key", how); err != nil {
			t.Fatal(err)
		}
	}
	r.exec("UPDATE a SET n = 2")
	r.launch("a", flags...).awaitOutput("rows=1 tombstones=1")
}

func TestSourceReportsTablesWhoseChangesAreNotSent(t *testing.T) {
	t.Parallel()
	r := withSource(newRig(t), plainTable+"CREATE TABLE b (id int PRIMARY KEY)")
	r.stream("a,b").stop()
	source := r.stream("a")
	r.exec("INSERT INTO b VALUES (1); UPDATE a SET n = 0")
	r.awaitEqual("a")
	source.stop()
	const tables = "a,b,later"
	source = r.stream(tables)
	r.awaitEqual("b")

	source.awaitOutput("public.later does not exist")
	r.exec("CREATE TABLE later (id int); INSERT INTO later VALUES (1)")
	r.exec("ALTER PUBLICATION " + r.slot() + " DROP TABLE b; DELETE FROM b")
	r.awaitStatus(1, "public.later has no primary key", "public.b is not in the publication")
	r.exec("UPDATE later SET id = 2; ALTER TABLE later ADD PRIMARY KEY (id)")
	r.awaitEqual("later")

	r.exec(fmt.Sprintf("ALTER PUBLICATION %s SET (publish = 'insert'); UPDATE a SET n = 2", r.slot()))
	source.awaitOutput("leaves out changes")
	r.exec(r.checkFails(tables, "leaves out changes"))
	r.awaitEqual("a")
	r.awaitEqual("b")

	r.exec("DROP TABLE later; ALTER TABLE b RENAME TO c; INSERT INTO c VALUES (5)")
	r.awaitTopic("b", hasKey(`{"id":5}`))
	r.awaitStatus(0, "public.later no longer exists", "was renamed to public.c")

	source.stop()
	r.exec("DROP PUBLICATION " + r.slot() + "; UPDATE a SET n = 3")
	r.exec(r.checkFails("a", "is not in the publication"))
	r.resync() // before PostgreSQL 18, the slot cannot pass a change without its publication
	r.launch("a")
	r.awaitEqual("a")
}

func TestSourceLeavesOutColumns(t *testing.T) {
	t.Parallel()
	const users = "CREATE TABLE @ (id int PRIMARY KEY, secret text, n int); INSERT INTO @ VALUES (1, 'x', 1);"
	r := withSource(newRig(t), strings.ReplaceAll(users, "@", "a")+strings.ReplaceAll(users, "@", "b"))
	r.exec("INSERT INTO b VALUES (9); CREATE PUBLICATION " + r.slot() + " FOR TABLE b (id, n) WHERE (id < 5)")
	r.launch("a", "--exclude-columns", "a.secrt").awaitStop("has no column secrt")
	r.stream("a,b", "--exclude-columns", "a.secret").stop()
	r.exec("UPDATE a SET n = 2; ALTER TABLE a RENAME secret TO hash; UPDATE a SET n = 3; UPDATE b SET n = 2")
	source := r.stream("a,b", "--exclude-columns", "a.secret")
	want := []string{`r {"id":1} {"id":1,"n":1}`, `u {"id":1} {"id":1,"n":2}`}
	r.awaitRecords("a", append(want, `u {"id":1} {"id":1,"n":3}`)...)
	r.exec("DROP TABLE b;" + strings.ReplaceAll(users, "@", "b"))
	source.awaitOutput("add it again with its column list")
	r.awaitRecords("b", want...)

	// A deployment drops the column and its flag, while a change with the column is still to be read.
	source.stop()
	r.exec("UPDATE a SET n = 4; ALTER TABLE a DROP hash")
	r.stream("a")
	r.awaitEqual("a")
}

func TestSourceUsesAWiderPublication(t *testing.T) {
	t.Parallel()
	for _, scope := range []string{"ALL TABLES", "TABLES IN SCHEMA public"} {
		r := withSource(newRig(t), plainTable)
		r.exec("CREATE PUBLICATION " + r.slot() + " FOR " + scope)
		r.stream("a,b")
		r.exec("CREATE TABLE b (id int PRIMARY KEY); INSERT INTO b VALUES (1); DELETE FROM b; UPDATE a SET n = 2")
		r.awaitRecords("b", `c {"id":1} {"id":1}`, `d {"id":1}`)
		r.awaitEqual("a")
		r.await("SELECT count(*) FROM pg_publication_rel", "0")
	}
}

func TestSourceNoticesAlteredTopics(t *testing.T) {
	t.Parallel()
	testAlteredTopics(newRig(t))
}

func testAlteredTopics(base *rig) {
	tables := []string{"a", "recreated", "grown", "trimmed", "written", "written_while_down"}
	r := withSource(base, "")
	t, ctx := r.t, r.t.Context()
	for _, table := range tables {
		r.exec(strings.ReplaceAll(ordinary+"INSERT INTO @ VALUES (1, 1)", "@", table))
	}
	list := strings.Join(tables, ",")
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	write := func(table string) {
		must(r.kafka.ProduceSync(ctx, &kgo.Record{Topic: r.topic(table), Key: []byte(`{"id":1}`)}).First())
	}
	source := r.stream(list)
	must(r.kadm.DeleteTopic(ctx, r.topic("recreated")))
	source.awaitOutput("its topic was deleted")
	must(r.kadm.UpdatePartitions(ctx, 2, r.topic("grown")))
	source.awaitOutput("added to the topic stay empty")
	write("written")
	r.awaitWarning(source, "written", "another producer")

	r.moldau("topic", "alter", r.topic("trimmed"), "-c", "cleanup.policy=delete", "-c", "flush.messages=2")
	source.awaitStop("flush.messages=2", " topic alter ")
	var offsets kadm.Offsets
	offsets.AddOffset(r.topic("trimmed"), 0 /* partition */, 1 /* offset */, -1 /* epoch */)
	must(r.kadm.DeleteRecords(ctx, offsets))
	r.moldau("topic", "alter", r.topic("trimmed"), "-c", "cleanup.policy=compact", "-c", "flush.messages=1")
	write("written_while_down")
	source = r.stream(list)
	r.awaitWarning(source, "trimmed", "records were deleted")
	r.awaitWarning(source, "written_while_down", "another producer")
	r.awaitStatus(0, "records were deleted", "another producer")

	r.resync("--tables", "trimmed,written")
	for _, table := range []string{"a", "recreated", "grown", "trimmed", "written"} {
		r.exec("INSERT INTO " + table + " VALUES (2, 2)")
		r.awaitEqual(table)
	}
}

func TestSourceIgnoresStatementsThatConcernNoOldRows(t *testing.T) {
	t.Parallel()
	r := withSource(newRig(t), "")
	r.exec(strings.ReplaceAll(partitioned+"INSERT INTO @ VALUES (1, 1)", "@", "vacuumed"))
	r.exec(strings.ReplaceAll(ordinary, "@", "empty"))
	r.exec(strings.ReplaceAll(partitioned+"INSERT INTO @ VALUES (1, 1)", "@", "refilled"))
	source := r.stream("vacuumed,empty,refilled", "--verify-interval", "1s")
	r.awaitEqual("vacuumed")
	r.exec("VACUUM FULL vacuumed_1")
	r.exec("ALTER TABLE empty ADD x int NOT NULL DEFAULT 0")
	r.exec("TRUNCATE refilled_1; INSERT INTO refilled VALUES (2, 2)")
	r.awaitWarning(source, "refilled", "truncated or rewritten")
	for _, table := range []string{"vacuumed", "empty"} {
		if line := loggedWarning(source, table); line != "" {
			t.Errorf("got a needless warning: %s", line)
		}
	}
}
