package postgres

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sr"

	"github.com/moldau/moldau/test/peers"
	"github.com/moldau/moldau/test/subject"
)

// An alteration is applied to its own table, for which @ stands. The statements run one by one. If cause
// is empty, the source must follow it.
type alteration struct{ setup, statements, cause string }

const (
	ordinary    = "CREATE TABLE @ (id int PRIMARY KEY, n int);"
	partitioned = `CREATE TABLE @ (id int PRIMARY KEY, n int) PARTITION BY RANGE (id);
		CREATE TABLE @_1 PARTITION OF @ FOR VALUES FROM (0) TO (10);`
	// The column has an array of a domain over a table's row type, which has a composite type with a range.
	nested = `CREATE TYPE @_e AS ENUM ('x'); CREATE TYPE @_range AS RANGE (subtype = @_e);
		CREATE TYPE @_c AS (a int, r @_range); CREATE TABLE @_row (c @_c); CREATE DOMAIN @_d AS @_row;
		CREATE TABLE @ (id int PRIMARY KEY, n int, v @_d[]); ALTER TABLE @ REPLICA IDENTITY FULL;`
	enum = "CREATE TYPE @_e AS ENUM ('x'); CREATE TABLE @ (id int PRIMARY KEY, n int, e @_e DEFAULT 'x');"
	// nestedY uses the label y in a column of the table nested.
	nestedY = "UPDATE @ SET v = ARRAY[NULL, ROW(ROW(1, @_range('x', 'y')))::@_row::@_d]"
	// The table has no column of its composite type yet.
	composite    = ordinary + "ALTER TABLE @ REPLICA IDENTITY FULL; CREATE TYPE @_c AS (a int, b int);"
	newComposite = "CREATE TYPE @_n AS (a int, b int);ALTER TABLE @ ADD v @_n;UPDATE @ SET v = (1, 2);"
	addY         = "ALTER TYPE @_e ADD VALUE 'y'; "
	renameY      = "ALTER TYPE @_e RENAME VALUE 'y' TO 'z'"
	like         = "CREATE TABLE @_2 (LIKE @);"
	attach       = "ALTER TABLE @ ATTACH PARTITION @_2 FOR VALUES FROM (10) TO (20)"
	create       = "CREATE TABLE @_2 PARTITION OF @ FOR VALUES FROM (10) TO (20)"
)

var alterations = []alteration{
	{ordinary, "ALTER TABLE @ ADD x int; UPDATE @ SET x = 1; ALTER TABLE @ ALTER x SET NOT NULL", ""},
	{ordinary, "VACUUM FULL @; ANALYZE @; CREATE INDEX ON @ (n); REINDEX TABLE @; UPDATE @ SET n = 2", ""},
	{ordinary, "ALTER TABLE @ REPLICA IDENTITY FULL; UPDATE @ SET id = 2", ""},
	{ordinary, "ALTER TABLE @ ADD x int DEFAULT 5", "column x was added"},
	{ordinary, "ALTER TABLE @ ADD x int DEFAULT 5; ALTER TABLE @ ALTER x DROP DEFAULT", "column x was added"},
	{ordinary, "ALTER TABLE @ ADD x float8 DEFAULT random()", "column x was added"},
	{ordinary, "ALTER TABLE @ ALTER n TYPE bigint", "type of the column n"},
	{ordinary, "ALTER TABLE @ ALTER n TYPE int USING n + 1", "table was rewritten"},
	{ordinary, "ALTER TABLE @ DROP n, ADD n int", "column n was dropped"},
	{ordinary, "ALTER TABLE @ RENAME n TO m;UPDATE @ SET m = 2;ALTER TABLE @ RENAME m TO n", "column m was dropped"},
	{ordinary, "ALTER TABLE @ DROP CONSTRAINT @_pkey, ADD PRIMARY KEY (id)", "primary key"},
	{ordinary, "ALTER TABLE @ DROP CONSTRAINT @_pkey, ADD PRIMARY KEY (id, n)", "primary key"},
	{ordinary, "ALTER TABLE @ RENAME TO @_old", "dropped or renamed"},
	{ordinary, "DROP TABLE @;" + ordinary, "replaced by another table"},
	{ordinary, "ALTER PUBLICATION $ DROP TABLE @;UPDATE @ SET n = 2;ALTER PUBLICATION $ ADD TABLE @", "publication"},
	{ordinary, "ALTER PUBLICATION $ DROP TABLE @;ALTER PUBLICATION $ ADD TABLE @ WHERE (id > 5)", "publication"},
	{ordinary, "ALTER PUBLICATION $ DROP TABLE @;ALTER PUBLICATION $ ADD TABLE @ (id)", "publication"},
	{ordinary, "ALTER PUBLICATION $ DROP TABLE @;ALTER TABLE @ SET UNLOGGED", "publication"},
	{
		setup: "CREATE TABLE @ (id int PRIMARY KEY, n int NOT NULL UNIQUE);",
		statements: "ALTER TABLE @ REPLICA IDENTITY USING INDEX @_n_key;UPDATE @ SET id = 2;" +
			"ALTER TABLE @ REPLICA IDENTITY DEFAULT",
		cause: "replica identity",
	},
	{
		setup:      "CREATE TABLE @ (id int PRIMARY KEY, n int, g int GENERATED ALWAYS AS (n) STORED);",
		statements: "ALTER TABLE @ ALTER g DROP EXPRESSION",
		cause:      "column g was added",
	},
	{
		setup:      "CREATE TYPE @_e AS ENUM ('x'); CREATE TABLE @ (id int PRIMARY KEY, n int, e @_e DEFAULT 'x');",
		statements: "ALTER TYPE @_e ADD VALUE 'y'; UPDATE @ SET e = 'y'",
	},
	{
		setup:      "CREATE TYPE @_e AS ENUM ('x'); CREATE TABLE @ (id int PRIMARY KEY, n int, e @_e DEFAULT 'x');",
		statements: "ALTER TYPE @_e RENAME VALUE 'x' TO 'y'",
		cause:      "value x of the column e was renamed",
	},
	{
		setup:      "CREATE TYPE @_e AS ENUM ('x'); CREATE TABLE @ (id int PRIMARY KEY, n int, e @_e DEFAULT 'x');",
		statements: "ALTER TYPE @_e RENAME VALUE 'x' TO 'y';UPDATE @ SET n = 2;ALTER TYPE @_e RENAME VALUE 'y' TO 'x'",
		cause:      "value x of the column e was renamed",
	},
	// These alter something that the source has not seen before, or undo what they have altered.
	{enum, addY + "UPDATE @ SET e = 'y'; " + renameY, "renamed"},
	{enum, addY + "UPDATE @ SET e = 'y'; " + renameY + ";ALTER TYPE @_e ADD VALUE 'y'", "renamed"},
	{
		setup: enum,
		statements: addY + "ALTER TYPE @_e ADD VALUE 'w'; UPDATE @ SET e = 'y'; " + renameY +
			";ALTER TYPE @_e RENAME VALUE 'w' TO 'y';ALTER TYPE @_e RENAME VALUE 'z' TO 'w'",
		cause: "renamed",
	},
	{nested, addY + nestedY, ""},
	{nested, addY + nestedY + "; " + renameY, "renamed"},
	{
		setup:      ordinary,
		statements: "SAVEPOINT s;CREATE TYPE @_e AS ENUM ('y');RELEASE s;ALTER TABLE @ ADD e @_e;UPDATE @ SET e = 'y'",
	},
	{ordinary, "CREATE TYPE @_e AS ENUM ('y');ALTER TABLE @ ADD e @_e;UPDATE @ SET e = 'y';" + renameY, "renamed"},
	{
		setup:      composite,
		statements: "ALTER TABLE @ ADD v @_c;UPDATE @ SET v = (1, 2);ALTER TYPE @_c DROP ATTRIBUTE b, ADD ATTRIBUTE b int",
		cause:      "composite type in the column v",
	},
	{
		setup: ordinary,
		statements: "CREATE TYPE @_e AS ENUM ('y', 'w');ALTER TABLE @ ADD e @_e;UPDATE @ SET e = 'y';" + renameY +
			";ALTER TYPE @_e RENAME VALUE 'w' TO 'y'",
		cause: "may have been renamed",
	},
	{composite, newComposite + "UPDATE @ SET v = NULL WHERE v = (1, 2)::@_n", ""},
	{composite, newComposite + "ALTER TYPE @_n DROP ATTRIBUTE b, ADD ATTRIBUTE b int", "composite type in the column v"},
	{ordinary, "ALTER TABLE @ ADD x int;UPDATE @ SET x = 1;ALTER TABLE @ DROP x", "column x was dropped"},
	{ordinary, "ALTER TABLE @ ADD x int;UPDATE @ SET x = 1;ALTER TABLE @ DROP x, ADD x int", "added and dropped"},
	{ordinary, "ALTER TABLE @ ADD x int;UPDATE @ SET x = 1;ALTER TABLE @ RENAME x TO y;ALTER TABLE @ ADD x int", "column x"},
	{ordinary, "ALTER TABLE @ ALTER n TYPE bool USING false;ALTER TABLE @ ALTER n TYPE int USING 0", "table was rewritten"},
	{ordinary, "ALTER TABLE @ RENAME TO @_old;UPDATE @_old SET n = 2;ALTER TABLE @_old RENAME TO @", ""},
	{
		setup: ordinary + "CREATE TABLE @_p (LIKE @) PARTITION BY LIST (id);",
		statements: "ALTER TABLE @_p ATTACH PARTITION @ DEFAULT;TRUNCATE @;" +
			"ALTER TABLE @_p DETACH PARTITION @",
		cause: "attached as a partition and detached",
	},
	{
		setup: partitioned,
		statements: create + "; INSERT INTO @ VALUES (11, 1); ALTER TABLE @ DETACH PARTITION @_2;DELETE FROM @_2;" +
			attach,
		cause: "detached",
	},

	{nested, "ALTER TYPE @_c RENAME ATTRIBUTE a TO z; ALTER TYPE @_e ADD VALUE 'y'", ""},
	{nested, "ALTER TYPE @_c ADD ATTRIBUTE b int", "composite type in the column v"},
	{nested, "ALTER TYPE @_c DROP ATTRIBUTE a, ADD ATTRIBUTE a int", "composite type in the column v"},
	{nested, "ALTER TYPE @_c ADD ATTRIBUTE b int;ALTER TYPE @_c DROP ATTRIBUTE b", "composite type in the column v"},
	{nested, "ALTER TABLE @_row ADD b int", "composite type in the column v"},
	{nested, "ALTER TYPE @_e RENAME VALUE 'x' TO 'y'", "value x of the column v was renamed"},
	{partitioned, create + ";SAVEPOINT s;INSERT INTO @ VALUES (11, 1);INSERT INTO @_2 VALUES (12, 1)", ""},
	{partitioned, like + "SAVEPOINT s;INSERT INTO @_2 VALUES (11, 1);RELEASE s;" + attach, "was attached"},
	{
		setup: partitioned,
		statements: like + "SAVEPOINT s;INSERT INTO @_2 VALUES (11, 1);RELEASE s;" + attach +
			";SAVEPOINT s;DELETE FROM @_2;ROLLBACK TO s",
		cause: "was attached",
	},
	{partitioned, like + "INSERT INTO @_2 VALUES (11, 1); ALTER TABLE @_2 OWNER TO pg_monitor;" + attach, "was attached"},
	{
		setup: partitioned,
		statements: "CREATE TABLE @_2 (LIKE @) PARTITION BY LIST (id);CREATE TABLE @_3 PARTITION OF @_2 DEFAULT; " +
			"INSERT INTO @_2 VALUES (11, 1); " + attach,
		cause: "was attached",
	},
	{partitioned, create + "; INSERT INTO @ VALUES (11, 1); UPDATE @ SET id = 12 WHERE id = 1", ""},
	{partitioned, "CREATE TABLE @_2 (n int, id int NOT NULL);" + attach + "; INSERT INTO @ VALUES (11, 2)", ""},
	{partitioned, "TRUNCATE @; INSERT INTO @ VALUES (2, 2)", ""},
	{partitioned, "CREATE TABLE @_2 (LIKE @); INSERT INTO @_2 VALUES (11, 1); " + attach, "was attached"},
	{partitioned, "CREATE TABLE @_2 (LIKE @);INSERT INTO @_2 VALUES (11, 1);" + attach, "was attached"},
	{partitioned, "ALTER TABLE @ DETACH PARTITION @_1", "detached or dropped"},
	{partitioned, "DROP TABLE @_1", "detached or dropped"},
	{partitioned, create + ";INSERT INTO @ VALUES (11, 1);DROP TABLE @_2", "detached or dropped"},
	{
		setup: partitioned,
		statements: "ALTER TABLE @ DETACH PARTITION @_1;DELETE FROM @_1;" +
			"ALTER TABLE @ ATTACH PARTITION @_1 FOR VALUES FROM (0) TO (10)",
		cause: "detached or dropped",
	},
	{partitioned, "TRUNCATE @_1", "truncated or rewritten"},
	{partitioned, create + "; INSERT INTO @ VALUES (11, 1); TRUNCATE @_2", "truncated or rewritten"},
	{partitioned, create + ";INSERT INTO @ VALUES (11, 1);TRUNCATE @_2", "may have been truncated"},
	{
		setup:      partitioned,
		statements: create + ";INSERT INTO @ VALUES (11, 1);TRUNCATE @_2;INSERT INTO @ VALUES (12, 1)",
		cause:      "may have been truncated",
	},
	{partitioned, "ALTER TABLE @_1 SET UNLOGGED", "unlogged"},
	{partitioned, "ALTER TABLE @_1 SET UNLOGGED;UPDATE @ SET n = 2;ALTER TABLE @_1 SET LOGGED", "rewritten"},
}

// Each alteration is made once while the source runs, and once while it is down.
func TestSourceFollowsOrStopsAlteredTables(t *testing.T) {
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
					if strings.Contains(sql, "SAVEPOINT") {
						sql = "BEGIN;" + sql + ";COMMIT"
					}
					r.exec(strings.NewReplacer("@", tables[i], "$", r.slot()).Replace(sql))
				}
			}
			if isDown {
				source = r.stream(strings.Join(tables, ","), "--verify-interval", "1s")
			}
			for i, a := range alterations {
				if a.cause != "" {
					r.awaitStopped(source, tables[i], a.cause)
				}
			}
			for i, a := range alterations {
				if a.cause != "" {
					continue
				}
				const clone = `INSERT INTO @ SELECT (jsonb_populate_record(t, '{"id": 9}')).* FROM @ t LIMIT 1`
				r.exec(strings.ReplaceAll(clone, "@", tables[i]))
				if a.setup == nested { // to_json has another form for composite values
					r.awaitTopic(tables[i], hasKey(`{"id":9}`))
				} else {
					r.awaitEqual(tables[i])
				}
			}
		})
	}
}

// The catalog cannot tell these statements from harmless ones, so the source warns and continues.
func TestSourceReportsDoubts(t *testing.T) {
	t.Parallel()
	setups := map[string]string{
		"swapped":  enum,
		"altered":  composite,
		"refilled": partitioned,
		"harmless": enum,
		"named":    "CREATE TABLE @ (id int PRIMARY KEY, n int, c regclass);",
	}
	r := withSource(newRig(t), "")
	on := func(table, sql string) string { return strings.ReplaceAll(sql, "@", table) }
	for table, setup := range setups {
		r.exec(on(table, setup+"INSERT INTO @ VALUES (1, 1)"))
	}
	tables := strings.Join(slices.Sorted(maps.Keys(setups)), ",")
	const objectNames = "the column c of public.named shows the names of database objects"
	if script, isPassed := r.check(tables); !isPassed || !strings.Contains(script, objectNames) {
		t.Errorf("want only a warning:\n%s", script)
	}
	r.stream(tables).stop()

	r.exec("ALTER TYPE swapped_e ADD VALUE 'y'; ALTER TYPE swapped_e ADD VALUE 'w'")
	older := r.connect()
	older("BEGIN; SELECT pg_current_xact_id()")
	r.exec("UPDATE swapped SET e = 'y'")
	r.exec("ALTER TABLE altered ADD v altered_c; UPDATE altered SET v = (1, 2)")
	older(on("swapped", renameY+"; ALTER TYPE @_e RENAME VALUE 'w' TO 'y'"))
	older("ALTER TYPE altered_c DROP ATTRIBUTE b, ADD ATTRIBUTE b int; COMMIT")
	r.exec(on("refilled", create+";INSERT INTO @ VALUES (11, 1), (12, 1);TRUNCATE @_2;INSERT INTO @ VALUES (11, 1)"))
	r.exec(on("harmless", addY))
	r.exec("UPDATE harmless SET e = 'y'")

	source := r.stream(tables)
	r.awaitEqual("harmless")
	source.awaitOutput(objectNames)
	source.awaitOutput(`table=public.swapped doubt="an enum value in the column e`)
	source.awaitOutput(`table=public.altered doubt="a composite type in the column v`)
	source.awaitOutput(`table=public.refilled doubt="the transaction that created the partition`)
	if output := source.output.String(); strings.Contains(output, "table=public.harmless doubt=") {
		t.Error("one new enum value is no cause for doubt")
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

// A sink that applied the tombstone of a row's old key after the row with its new key would delete it.
func TestSourceKeepsKeysInTheirPartitions(t *testing.T) {
	t.Parallel()
	r := withSource(newRig(t), plainTable)
	r.stream("a", "--partitions", "2").stop()
	r.exec("ALTER TABLE a ALTER id TYPE bigint") // JSON has the same text for it
	r.resync()
	r.stream("a").stop()
	r.exec("ALTER TABLE a ALTER id TYPE text, REPLICA IDENTITY FULL")
	r.resync()
	r.launch("a").awaitStop("from json (id integer) to json (id text)", "delete the topic")
	r.moldau("topic", "delete", r.topic("a"), "--yes")
	r.stream("a", "--partitions", "2")
	r.awaitEqual("a")
}

// The scale is changed after the first check, while the snapshot waits for the transaction.
func TestSourceChecksKeysAfterTheSnapshot(t *testing.T) {
	t.Parallel()
	server := peers.StartPostgres(t, "fsync=off") // the open transaction would delay the snapshots of other tests
	r := withSource(newRigOn(t, subject.Address(t), server), `CREATE TABLE a (id numeric(10, 0) PRIMARY KEY);
		ALTER TABLE a REPLICA IDENTITY FULL; INSERT INTO a VALUES (1)`)
	r.stream("a", "--partitions", "2").stop()
	open := r.connect()
	open("BEGIN; SELECT pg_current_xact_id()")
	r.resync("--tables", "a")
	source := r.launch("a")
	source.awaitOutput("taking a snapshot")
	open("ALTER TABLE a ALTER id TYPE numeric(10, 2); COMMIT")
	source.awaitStop("from json (id numeric with scale 0) to json (id numeric with scale 2)", "delete the topic")
}

func TestSourceRejectsAnotherKeySchemaID(t *testing.T) {
	subject.SkipIfExternal(t)
	t.Parallel()
	broker, registry, _ := subject.StartWithHTTPAPIs(t, quickBroker()...)
	r := withSource(newRigOn(t, broker.Address, sharedServer(t)), plainTable)
	flags := []string{"--format", "avro", "--registry", registry, "--partitions", "2"}
	r.stream("a", flags...).stop()
	r.resync()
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
	r.resync()
	r.launch("a", flags...).awaitStop("another schema ID", "delete the topic")
}

func TestSourceKeepsATableStoppedUntilResync(t *testing.T) {
	t.Parallel()
	r := withSource(newRig(t), plainTable+"CREATE TABLE b (id int PRIMARY KEY)")
	r.stream("a,b").stop()
	r.stream("a").stop()
	source := r.stream("a,b")
	r.awaitStopped(source, "b", "left out of --tables")

	r.exec(fmt.Sprintf("ALTER PUBLICATION %s SET (publish = 'insert')", r.slot()))
	r.exec("UPDATE a SET n = 2")
	r.awaitStopped(source, "a", "publication was altered")
	patiently.Until(t, "the status shows the table", func() bool {
		output, code := r.run("status", r.name)
		return code == 1 && strings.Contains(output, "publication was altered")
	})
	r.resync("--tables", "a")
	source.awaitStop("leaves out changes", "ALTER PUBLICATION")
	fixes, _ := r.check("a,b")
	r.exec(fixes)
	source = r.stream("a,b")
	r.awaitEqual("a")

	r.exec("DROP PUBLICATION " + r.slot() + "; UPDATE a SET n = 3")
	source.awaitOutput("pg resync")
	source.Terminate(time.Minute)
	r.resync()
	r.stream("a,b")
	r.awaitEqual("a")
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
	r.awaitStopped(source, "recreated", "was deleted")
	must(r.kadm.UpdatePartitions(ctx, 2, r.topic("grown")))
	r.awaitStopped(source, "grown", "partitions were added")
	write("written")
	r.awaitStopped(source, "written", "another producer")

	r.moldau("topic", "alter", r.topic("trimmed"), "-c", "cleanup.policy=delete")
	source.awaitStop("cleanup.policy=delete", " topic alter ")
	var offsets kadm.Offsets
	offsets.AddOffset(r.topic("trimmed"), 0 /* partition */, 1 /* offset */, -1 /* epoch */)
	must(r.kadm.DeleteRecords(ctx, offsets))
	r.moldau("topic", "alter", r.topic("trimmed"), "-c", "cleanup.policy=compact")
	write("written_while_down")
	source = r.stream(list)
	r.awaitStopped(source, "trimmed", "records were deleted")
	r.awaitStopped(source, "written_while_down", "another producer")

	r.resync("--tables", "recreated,trimmed,written")
	for _, table := range []string{"a", "recreated", "trimmed", "written"} {
		r.exec("INSERT INTO " + table + " VALUES (2, 2)")
		r.awaitEqual(table)
	}
	r.resync("--tables", "grown")
	source.awaitStop("more partitions than before", "delete the topic")
}
