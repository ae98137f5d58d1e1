package postgres

import (
	"encoding/binary"
	"fmt"
	"math"
	"os/exec"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sr"

	"github.com/moldau/moldau/test/support/subject"
)

// change writes a record as a source does. The headers have the form name=value.
func (r *sinkRig) change(key, value string, headers ...string) {
	r.t.Helper()
	record := &kgo.Record{Key: []byte(key)}
	if value != "" {
		record.Value = []byte(value)
		headers = append([]string{"pg.op=u"}, headers...)
	}
	for _, header := range headers {
		name, text, _ := strings.Cut(header, "=")
		record.Headers = append(record.Headers, kgo.RecordHeader{Key: name, Value: []byte(text)})
	}
	r.noError(r.kafka.ProduceSync(r.t.Context(), record).FirstErr())
}

// useOrdinaryRole makes the connectors log in as a role that may write the tables, but owns none.
func (r *rig) useOrdinaryRole() {
	r.exec(fmt.Sprintf(`CREATE ROLE %s LOGIN; GRANT ALL ON SCHEMA public TO %[1]s;
		GRANT ALL ON ALL TABLES IN SCHEMA public TO %[1]s`, r.name))
	r.writeDSN(strings.Replace(r.server.URL(r.name), "postgres@", r.name+"@", 1))
}

// dumpSchema returns a new database with the schema of the source.
func (r *sourceRig) dumpSchema() *rig {
	to := newRig(r.t)
	const restore = `"$1" --schema-only --no-publications "$3" | "$2" -v ON_ERROR_STOP=1 "$4"`
	command := exec.Command("sh", "-c", restore, "sh", to.server.Program("pg_dump"), to.server.Program("psql"),
		r.server.URL(r.name), to.server.URL(to.name))
	if output, err := command.CombinedOutput(); err != nil {
		r.t.Fatalf("%v: %s", err, output)
	}
	return to
}

const columnTypes = `SELECT string_agg(format_type(atttypid, atttypmod), ', ' ORDER BY attnum)
	FROM pg_attribute WHERE attrelid = 't'::regclass AND attnum > 0`

func TestSinkWithTheDumpedSchemaOfTheSource(t *testing.T) {
	t.Parallel()
	from := withSource(newRig(t), `
		CREATE TABLE member (id int PRIMARY KEY, n int, touched timestamptz, card int GENERATED ALWAYS AS IDENTITY UNIQUE,
			twice int GENERATED ALWAYS AS (2 * n) STORED);
		CREATE TABLE fee (id int PRIMARY KEY, n int, touched timestamptz, member int) PARTITION BY LIST (id);
		CREATE TABLE fee1 PARTITION OF fee (FOREIGN KEY (member) REFERENCES member) DEFAULT;
		CREATE FUNCTION f() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.touched = now(); RETURN NEW; END';
		CREATE TRIGGER touch BEFORE UPDATE ON member FOR EACH ROW EXECUTE FUNCTION f();
		CREATE TRIGGER touch BEFORE UPDATE ON fee1 FOR EACH ROW EXECUTE FUNCTION f();
		ALTER TABLE member ALTER card RESTART 7; INSERT INTO member VALUES (1); INSERT INTO fee VALUES (1, 0, NULL, 1)`)
	from.stream("member,fee")
	from.exec("ALTER TABLE member ADD consent bool; ALTER TABLE member ALTER consent SET DEFAULT true")
	to := from.dumpSchema()
	to.useOrdinaryRole()
	sink := []string{"sink", to.name, "--topics", from.topic("fee") + "," + from.topic("member")}
	output, _ := to.run(append(sink, "--dsn-file", to.dsnFile, "--check")...)
	for _, want := range []string{"touch of member", "touch of fee1", "fee1_member_fkey of fee1", "\nGRANT SET"} {
		if !strings.Contains(output, want) {
			t.Fatalf("--check does not print %q:\n%s", want, output)
		}
	}
	script, _, _ := strings.Cut(output, "moldau: ")
	to.exec(script)
	to.start(sink...)
	const both = "SELECT * FROM member, fee"
	to.await(both, from.query(both))
	from.exec("UPDATE member SET n = 5; UPDATE fee SET n = 5")
	to.await(both, from.query(both))
}

func TestSinkTableWaitsWhileOthersContinue(t *testing.T) {
	r := newSinkRig(t, appendTable+"; CREATE TABLE other (id int)")
	other := r.name + "_other"
	_, err := r.admin.CreateTopic(t.Context(), 1, -1, nil, other)
	r.noError(err)
	r.change("", `{"id":1}`)
	r.change("", `{"id":2,"w":5}`, `pg.types={"w":"smallint"}`)
	r.change("", `{"id":3,"w":5}`)
	r.startSink("--topics", other+"=other", "--dead-letters")
	const remedy = `ALTER TABLE public.t ADD "w" smallint;`
	r.awaitWaiting(remedy)
	r.change("", `{"id":4,"w":5}`)
	r.noError(r.kafka.ProduceSync(t.Context(), &kgo.Record{Topic: other, Value: []byte(`{"id":9}`)}).FirstErr())
	r.await("SELECT t.id, other.id FROM t, other", "1|9")
	r.exec(remedy)
	r.await("SELECT id, w FROM t ORDER BY 1", "1|NULL\n2|5\n3|5\n4|5")
	patiently.Until(t, "the status is good", func() bool {
		_, code := r.run("status", r.name)
		return code == 0
	})

	r.exec("ALTER TABLE t SET UNLOGGED")
	r.awaitWaiting("ALTER TABLE t SET LOGGED;")
	r.change("", `{"id":5}`)
	r.exec("ALTER TABLE t SET LOGGED")
	r.await("SELECT count(*) FROM t", "5")
}

func TestSinkContinuesWithoutATopicOrATable(t *testing.T) {
	r := newSinkRig(t, appendTable+"; CREATE TABLE other (id int)")
	other := r.name + "_other"
	produceBoth := func() {
		r.noError(r.kafka.ProduceSync(t.Context(), &kgo.Record{Topic: other, Value: []byte(`{}`)}).FirstErr())
		r.produce(`{}`)
	}
	const counts = "SELECT count(*), (SELECT count(*) FROM other) FROM t"
	r.produce(`{}`)
	sink := r.startSink("--topics", other+"=other")
	r.await(counts, "1|0")
	r.awaitWaiting(other + " does not exist")
	_, err := r.admin.CreateTopic(t.Context(), 1, -1, nil, other)
	r.noError(err)
	produceBoth()
	r.await(counts, "2|1")

	sink.stop()
	r.exec("ALTER TABLE other RENAME TO renamed")
	produceBoth()
	r.startSink("--topics", other+"=other")
	r.await("SELECT count(*) FROM t", "3")
	r.awaitWaiting("there is no table other")
	r.exec("ALTER TABLE renamed RENAME TO other")
	r.await(counts, "3|2")

	r.exec("TRUNCATE other")
	produceBoth()
	r.awaitWaiting("SET witness = DEFAULT")
	r.await(counts, "4|0")
	r.exec("UPDATE moldau_offsets SET witness = DEFAULT")
	r.await(counts, "4|1")
}

func TestSinkFollowsColumnsAddedWithDefaults(t *testing.T) {
	t.Parallel()
	from := withSource(newRig(t), keyedTable+"; INSERT INTO t VALUES (1), (2), (3)")
	source := from.stream("t")
	to := from.dumpSchema()
	to.start("sink", to.name, "--topics", from.topic("t"))
	to.await(allRows, from.query(allRows))

	const sinkFirst = `ALTER TABLE t ADD a varchar(9) DEFAULT 'a "b"', ADD b bool NOT NULL DEFAULT true,
		ADD tags text[] DEFAULT '{x,y}', ADD settings jsonb NOT NULL DEFAULT '{}', ADD bytes bytea DEFAULT 'a'`
	to.exec(sinkFirst)
	from.exec("UPDATE t SET v = 'x' WHERE id = 2; INSERT INTO t VALUES (4)")
	from.exec(sinkFirst + "; INSERT INTO t (id, a) VALUES (5, NULL)")
	to.await(allRows, from.query(allRows))

	const sourceFirst = "ALTER TABLE t ADD c bigint DEFAULT 7, ADD d numeric(4,2) NOT NULL DEFAULT 8"
	from.exec(sourceFirst + "; UPDATE t SET c = NULL WHERE id = 3; INSERT INTO t VALUES (6)")
	to.awaitWaiting(`ADD "c"`)
	to.exec(sourceFirst)
	to.await(allRows, from.query(allRows))

	// A dump does not tell whether a nullable column has had its default from the start.
	later := from.dumpSchema()
	later.start("sink", later.name, "--topics", from.topic("t")).awaitOutput("resync the table")
	const required = "SELECT id, b, settings, d FROM t ORDER BY 1"
	later.await(required, from.query(required))
	source.awaitOutput("older records may differ")
	from.resync("--tables", "public.t")
	later.await(allRows, from.query(allRows))
}

func TestSinkFillsColumnsThatARowLacks(t *testing.T) {
	r := newSinkRig(t, `CREATE TABLE t (id int PRIMARY KEY, v text, loaded timestamp DEFAULT now(),
		day date DEFAULT CURRENT_DATE, converted bigint DEFAULT 1, bounded varchar(3) DEFAULT 'a')`)
	r.change("1", `{"v":"a"}`)
	r.startSink()
	r.await("SELECT num_nulls(loaded, day), converted, bounded FROM t", "0|NULL|NULL")
	r.exec("ALTER TABLE t ADD filled int; UPDATE t SET filled = 7; ALTER TABLE t ALTER filled SET NOT NULL")
	r.change("1", `{"v":"b"}`)
	r.change("2", `{"v":"c"}`)
	r.awaitWaiting(`"filled" DROP NOT NULL`)
	r.await("SELECT v, filled FROM t", "b|7")
}

// The rows of a resync have the unique values of older rows, whose tombstones follow.
func TestSinkNamesTheIndexThatBlocksAResync(t *testing.T) {
	r := newSinkRig(t, "CREATE TABLE t (id int PRIMARY KEY, v text UNIQUE); CREATE UNIQUE INDEX folded ON t (lower(v))")
	r.change("1", `{"v":"a"}`)
	r.startSink("--dead-letters")
	r.await(allRows, "1|a")
	r.change("2", `{"v":"a"}`, "pg.op=r")
	r.awaitWaiting("duplicate key")
	r.change("1", "", "pg.op=t")
	for _, remedy := range []string{"ALTER TABLE t DROP CONSTRAINT t_v_key;", "DROP INDEX folded;"} {
		r.awaitWaiting(remedy)
		r.exec(remedy)
	}
	r.await(allRows, "2|a")
}

func TestSinkAltersItsTable(t *testing.T) {
	r := newSinkRig(t, "CREATE TABLE t (id int PRIMARY KEY, v varchar(1), gone int NOT NULL)")
	r.change("1", `{"v":"a","day":null}`, `pg.types={"id":"bigint","v":"character varying(3)","day":"date"}`)
	sink := r.startSink("--alter-tables", "--dead-letters")
	r.await(allRows, "1|a|NULL|NULL")
	sink.stop() // the next process must still know the types

	r.change("5000000000", `{"v":"abc"}`)
	r.change("2", `{"v":"too long"}`)
	r.change("3", `{"a\"; --":1,"b":"x","c":null}`, `pg.types={"b":"int, DROP v"}`)
	r.change("4", `{"m":"good"}`, `pg.types={"m":"public.mood"}`)
	r.startSink("--alter-tables", "--dead-letters")
	r.awaitWaiting(`"public.mood" does not exist`)
	r.exec("CREATE TYPE mood AS ENUM ('good')")
	r.await("SELECT id FROM t ORDER BY 1", "1\n3\n4\n5000000000")
	r.await(columnTypes, "bigint, character varying(3), integer, date, numeric, text, mood")

	r.change("5", `{"at":"never"}`, `pg.types={"at":"time(7) without time zone"}`)
	r.awaitWaiting("never")
}

// The sink's table is migrated before the last records of the old form arrive.
func TestSinkFollowsMigrationsOfItsTable(t *testing.T) {
	r := newSinkRig(t, "CREATE TABLE t (id int PRIMARY KEY, v text, gone int)")
	r.change("1", `{"v":"a","gone":1}`)
	r.startSink()
	r.await(allRows, "1|a|1")
	r.exec(`ALTER TABLE t ALTER id TYPE bigint, DROP gone; ALTER TABLE t RENAME v TO w;
		ALTER TABLE t ADD a int DEFAULT 7, ADD b int NOT NULL DEFAULT 8, ADD c int;
		ALTER TABLE t ALTER b DROP DEFAULT, ALTER c SET DEFAULT 9`)
	r.change("2", `{"v":"b","gone":2}`)
	r.await(allRows, "1|a|7|8|NULL\n2|b|7|8|NULL")
	r.change("3", `{"w":"c"}`)
	r.await("SELECT w FROM t WHERE id = 3", "c")

	r.change("4", `{"w":"d","gone":4}`) // a new column with the old name
	r.awaitWaiting(`ADD "gone"`)
	r.exec("ALTER TABLE t ADD gone int")
	r.await("SELECT gone FROM t WHERE id = 4", "4")
}

func TestSinkKeepsOmittedValuesAndRekeyedRows(t *testing.T) {
	const omitted = `pg.omitted=["large"]`
	r := newSinkRig(t, "CREATE TABLE t (id int PRIMARY KEY, n int, large jsonb NOT NULL)")
	r.change("1", `{"n":1,"large":"[1]"}`)
	r.change("1", `{"n":2}`, omitted)
	r.change("2", `{"n":2}`, omitted)
	r.startSink()
	r.await(allRows, "1|2|[1]")
	r.change("1", `{"n":3,"large":null}`, omitted)
	r.change(`{"id":1,"old":1}`, "", "pg.op=k")
	r.change("3", `{"n":3,"large":"[3]"}`)
	r.await(allRows, "1|3|[1]\n3|3|[3]")
}

func TestSinkReadsAvroLogicalTypes(t *testing.T) {
	t.Parallel()
	broker, url, _ := subject.StartWithHTTPAPIs(t, quickBroker()...)
	r := newSinkRigOn(newRigOn(t, broker.Address, sharedServer(t)), "CREATE TABLE t (d date PRIMARY KEY, c time)")
	registry, err := sr.NewClient(sr.URLs(url))
	r.noError(err)
	created, err := registry.CreateSchema(t.Context(), "a", sr.Schema{Schema: `{"type":"record","name":"r","fields":[
		{"name":"d","type":{"type":"int","logicalType":"date"}},
		{"name":"c","type":{"type":"long","logicalType":"time-micros"}},
		{"name":"z","type":["null",{"type":"long","logicalType":"timestamp-micros"}],"pg.type":"timestamp with time zone"}]}`})
	r.noError(err)
	row := func(date, clock, instant int64) string {
		data := []byte{0, 0, 0, 0, byte(created.ID)}
		for _, n := range []int64{date, clock, 1 /* branch */, instant} {
			data = binary.AppendVarint(data, n)
		}
		return string(data)
	}
	const day = 86400e6
	r.change("", row(math.MinInt32, day, 2932897*day))
	r.change("", row(-719163, 1, -719163*day))
	r.change("", row(math.MaxInt32, 0, 0), `pg.exact={"z":"infinity"}`)
	r.startSink("--alter-tables")
	r.await(allRows, `-infinity|24:00:00|10000-01-01 00:00:00+00
0001-12-31 BC|00:00:00.000001|0001-12-31 00:00:00+00 BC
infinity|00:00:00|infinity`)
}

func TestResyncFreesSinksWithMigratedTables(t *testing.T) {
	t.Parallel()
	for name, migration := range map[string]string{
		"converted": "ALTER TABLE t ALTER a TYPE int USING a * 100",
		"replaced": `ALTER TABLE t ADD b int; UPDATE t SET b = a * 100;
			ALTER TABLE t DROP a; ALTER TABLE t RENAME b TO a`,
		"wider key":   "ALTER TABLE t ADD tenant int DEFAULT 1, DROP CONSTRAINT t_pkey, ADD PRIMARY KEY (tenant, id)",
		"renamed key": "ALTER TABLE t RENAME id TO k",
		"emptied":     "DELETE FROM t; ALTER TABLE t DROP a",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			from := withSource(newRig(t), `CREATE TABLE t (id int PRIMARY KEY, a numeric);
				INSERT INTO t VALUES (1, 1.5), (2, 2.5), (3, 3.5)`)
			from.stream("t")
			paused := from.dumpSchema()
			sink := paused.start("sink", paused.name, "--topics", from.topic("t"))
			paused.await(allRows, from.query(allRows))
			sink.stop()
			from.exec("UPDATE t SET a = a + 1; DELETE FROM t WHERE id = 2")
			from.exec(migration)
			paused.exec(migration)
			sinks := []*rig{paused, from.dumpSchema()}
			for _, to := range sinks {
				to.start("sink", to.name, "--topics", from.topic("t"))
			}
			if name == "converted" {
				paused.awaitWaiting("pg resync " + from.name + " --tables public.t")
			}
			if name != "emptied" {
				from.resync("--tables", "public.t")
			}
			from.exec("INSERT INTO t VALUES (4)")
			for _, to := range sinks {
				to.await(allRows, from.query(allRows))
			}
		})
	}
}

func TestSinkSkipsNeitherTheLastCopyNorADeletion(t *testing.T) {
	r := newSinkRig(t, keyedTable)
	r.change("1", `{"v":"a"}`, "pg.op=r", "pg.position=0/1:0")
	r.change("2", `{"old":"b"}`, "pg.op=r", "pg.position=0/1:1")
	r.change("3", `{"v":"c"}`, "pg.op=r", "pg.position=0/2:0")
	r.startSink()
	r.awaitWaiting("pg resync")
	r.change(`{"id":1,"old":1}`, `{}`, "pg.position=0/3:0")
	r.change(`{"old":1}`, "", "pg.op=d", "pg.position=0/3:1")
	r.change("3", `{"v":"c"}`, "pg.op=r", "pg.position=0/4:0", "pg.since=5")
	r.awaitWaiting("truncate the table")
	r.await(allRows, "1|a")
}

func TestSinkMatchesAvroNames(t *testing.T) {
	r := newSinkRig(t, `CREATE TABLE t ("2fa" int PRIMARY KEY, "größe" int, a_b int, "a b" int)`)
	r.change(`{"_2fa":1}`, `{"gr__e":2,"a_b":3}`)
	r.startSink()
	r.await(allRows, "1|2|3|NULL")
}
