package postgres

import (
	"fmt"
	"io"
	"net/http"
	"os/exec"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sr"

	"github.com/moldau/moldau/test/support/subject"
)

// A sinkRig has a topic with the rig's name, which goes to the table t.
type sinkRig struct {
	*rig
	kafka *kgo.Client
	admin *kadm.Client
}

func newSinkRig(t *testing.T, schema string) *sinkRig {
	t.Parallel()
	return newSinkRigOn(newRig(t), schema)
}

func newSinkRigOn(base *rig, schema string) *sinkRig {
	r := &sinkRig{rig: base}
	r.kafka = r.newProducer()
	r.admin = kadm.NewClient(r.kafka)
	r.createTopic()
	r.exec(schema)
	return r
}

func (r *sinkRig) newProducer(opts ...kgo.Opt) *kgo.Client {
	opts = append(opts, kgo.SeedBrokers(r.bootstrap), kgo.DefaultProduceTopic(r.name),
		kgo.RecordPartitioner(kgo.ManualPartitioner()))
	client, err := kgo.NewClient(opts...)
	r.noError(err)
	r.t.Cleanup(client.Close)
	return client
}

func (r *sinkRig) noError(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

func (r *sinkRig) createTopic() {
	_, err := r.admin.CreateTopic(r.t.Context(), 1, -1, nil, r.name)
	r.noError(err)
}

// produce writes records of the form "key=>value", "value" without a key, or "key=>" for a tombstone.
func (r *sinkRig) produce(records ...string) { r.produceWith(r.kafka, records...) }

func (r *sinkRig) produceWith(client *kgo.Client, records ...string) {
	r.t.Helper()
	var all []*kgo.Record
	for _, text := range records {
		record := kgo.StringRecord(text)
		if key, value, hasKey := strings.Cut(text, "=>"); hasKey {
			record = kgo.KeyStringRecord(key, value)
			if value == "" {
				record.Value = nil
			}
		}
		all = append(all, record)
	}
	r.noError(client.ProduceSync(r.t.Context(), all...).FirstErr())
}

func (r *sinkRig) startSink(flags ...string) *connector {
	return r.start(append([]string{"sink", r.name, "--topics", r.name + "=t"}, flags...)...)
}

// awaitWaiting waits until the status shows a table that waits, and the text.
func (r *rig) awaitWaiting(text string) {
	r.t.Helper()
	patiently.UntilNoError(r.t, "a table waits", func() error {
		output, code := r.run("status", r.name)
		if code != 1 || !strings.Contains(output, "waiting") || !strings.Contains(output, text) {
			return fmt.Errorf("want %q; exit code %d: %s", text, code, output)
		}
		return nil
	})
}

// fix runs --check, expects the problems, and runs the SQL that it prints.
func (r *sinkRig) fix(problems ...string) {
	r.t.Helper()
	output, code := r.run("sink", r.name, "--topics", r.name+"=t", "--dsn-file", r.dsnFile, "--check")
	for _, problem := range problems {
		if code != 1 || !strings.Contains(output, problem) {
			r.t.Fatalf("--check did not find %q; exit code %d:\n%s", problem, code, output)
		}
	}
	script, _, _ := strings.Cut(output, "moldau: ")
	r.exec(script)
}

const (
	keyedTable  = "CREATE TABLE t (id int PRIMARY KEY, v text)"
	appendTable = "CREATE TABLE t (id int, v text)"
	allRows     = "SELECT * FROM t ORDER BY 1"
)

// The same key twice in a batch: confluentinc/kafka-connect-jdbc#1081. A UUID in a deletion: #1084.
// A table that has only key columns: #667.
func TestSinkUpsertsAndDeletes(t *testing.T) {
	const id = "477cb591-fe50-430b-8420-7e2368013aa9"
	for name, c := range map[string]struct {
		schema  string
		records []string
		want    string
	}{
		"last record wins": {
			keyedTable,
			[]string{`{"id":1,"v":"a"}`, `{"id":"01","v":"b"}`, `2=>{"v":"c"}`, `{"id":2}=>`, `3=>`, `{"id":3}=>{"v":""}`},
			"1|b\n3|",
		},
		"only key columns": {
			"CREATE TABLE t (a uuid, b int, PRIMARY KEY (b, a))",
			[]string{`{"a":"` + id + `","b":1}`, `{"a":"` + id + `","b":2}`, `{"a":"` + id + `","b":1}=>`},
			id + "|2",
		},
		"replica identity": {
			`CREATE TABLE t (a int NOT NULL, b int NOT NULL); CREATE UNIQUE INDEX ab ON t (a, b);
			ALTER TABLE t REPLICA IDENTITY USING INDEX ab`,
			[]string{`{"a":1,"b":1}`, `{"a":1,"b":2}`, `{"a":1,"b":2}`, `{"a":1,"b":1}=>`},
			"1|2",
		},
		"replica identity besides a primary key": {
			"CREATE TABLE t (id int PRIMARY KEY, v text NOT NULL UNIQUE); ALTER TABLE t REPLICA IDENTITY USING INDEX t_v_key",
			[]string{`{"id":1,"v":"a"}`, `{"id":2,"v":"a"}`, `{"id":3,"v":"b"}`, `{"v":"b"}=>`},
			"2|a",
		},
		"equality of the key's type": {
			"CREATE SCHEMA x; CREATE EXTENSION citext SCHEMA x; CREATE TABLE t (id x.citext PRIMARY KEY)",
			[]string{`a=>{}`, `b=>{}`, `A=>`},
			"b",
		},
		"defaults and generated columns": {
			`CREATE TABLE t (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, "V v" text DEFAULT 'default',
				twice int GENERATED ALWAYS AS (2 * id) STORED, n int GENERATED ALWAYS AS IDENTITY (START 7 MINVALUE 7))`,
			[]string{`{"id":5,"V v":"a"}`, `{"id":5}`, `{"id":6,"V v":null}`},
			"5|default|10|8\n6|NULL|12|7",
		},
		"swapped unique values": {
			"CREATE TABLE t (id int PRIMARY KEY, v text UNIQUE); INSERT INTO t VALUES (1, 'x'), (2, 'y')",
			[]string{`{"id":1,"v":"temporary"}`, `{"id":2,"v":"x"}`, `{"id":1,"v":"y"}`},
			"1|y\n2|x",
		},
		"partitions, domains and a trigger": {
			`CREATE DOMAIN short AS varchar(3) NOT NULL; CREATE TABLE seen (id int);
			CREATE TABLE t (id int PRIMARY KEY, v short, a short[]) PARTITION BY HASH (id);
			CREATE TABLE t0 PARTITION OF t FOR VALUES WITH (MODULUS 1, REMAINDER 0);
			CREATE FUNCTION f() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO seen VALUES (1); RETURN NEW; END';
			CREATE TRIGGER f BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION f(); ALTER TABLE t ENABLE ALWAYS TRIGGER f`,
			[]string{`{"id":1,"v":"a","a":["\"","b"]}`, `2=>`},
			`1|a|{"\"",b}`,
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newSinkRig(t, c.schema)
			r.produce(c.records...)
			if strings.Contains(c.schema, "; INSERT") {
				r.fix("has rows, but no offsets")
			}
			r.startSink()
			r.await(allRows, c.want)
		})
	}
}

func TestSinkLagIncludesRecordsBehindATransaction(t *testing.T) {
	t.Parallel()
	r := newSinkRigOn(newRig(t), appendTable)
	sink := r.startSink("--metrics-address", "127.0.0.1:0")
	open := r.newProducer(kgo.TransactionalID(r.name), kgo.TransactionTimeout(10*time.Minute))
	r.noError(open.BeginTransaction())
	r.produceWith(open, `{"id":1,"v":"open"}`)
	r.produce(`{"id":2,"v":"a"}`, `{"id":3,"v":"b"}`)
	sink.awaitMetrics(`moldau_pg_sink_lag{.*} 3\n`)
	r.noError(open.EndTransaction(t.Context(), kgo.TryCommit))
	sink.awaitMetrics(`moldau_pg_sink_lag{.*} 0\n`)
}

func TestSinkAppendsOnlyCommittedRecords(t *testing.T) {
	t.Parallel()
	testCommittedRecords(newRig(t))
}

func testCommittedRecords(base *rig) {
	t := base.t
	r := newSinkRigOn(base, appendTable)
	sink := r.startSink("--metrics-address", "127.0.0.1:0")
	producer := r.newProducer(kgo.TransactionalID(r.name))
	for _, commit := range []kgo.TransactionEndTry{kgo.TryCommit, kgo.TryAbort, kgo.TryCommit, kgo.TryAbort} {
		r.noError(producer.BeginTransaction())
		r.produceWith(producer, fmt.Sprintf("\x00\xff=>{\"id\":1,\"v\":\"%v\"}", commit))
		r.noError(producer.EndTransaction(t.Context(), commit))
	}
	r.await("SELECT next_offset FROM moldau_offsets", "8")
	r.await(allRows, "1|true\n1|true")

	patiently.Until(t, "the status and the group show no lag", func() bool {
		output, code := r.run("status", r.name)
		offsets, _ := r.admin.FetchOffsets(t.Context(), "moldau-pg-sink-"+r.name)
		return code == 0 && regexp.MustCompile(`append +\d +0`).MatchString(output) && offsets[r.name][0].At == 8
	})
	response, err := http.Get(regexp.MustCompile(`http://\S+`).FindString(sink.output.String()))
	r.noError(err)
	defer response.Body.Close()
	metrics, _ := io.ReadAll(response.Body)
	for _, want := range []string{
		`moldau_pg_active{.*} 1\n`, `moldau_pg_running{.*} 1\n`, `moldau_pg_stopped_tables{.*} 0\n`,
		`moldau_pg_sink_records_total{.*} 2\n`, `moldau_pg_sink_dead_letters_total{.*} 0\n`,
	} {
		if !regexp.MustCompile(want).Match(metrics) {
			t.Errorf("no match for %s in:\n%s", want, metrics)
		}
	}

	sink.stop()
	if output, code := r.run("status", r.name); code != 1 || !strings.Contains(output, "down") {
		t.Errorf("exit code %d: %s", code, output)
	}
	r.run("forget", r.name)
	if output, _ := r.run("status"); strings.Contains(output, r.name+" ") {
		t.Errorf("the sink was not forgotten: %s", output)
	}
}

// A bad record that blocks a sink for good: confluentinc/kafka-connect-jdbc#920.
func TestSinkBadRecords(t *testing.T) {
	r := newSinkRig(t, `CREATE TABLE known (id int PRIMARY KEY);
		CREATE TABLE t (id int PRIMARY KEY, v varchar(3), n numeric(4,1), ns numeric(4,1)[], f real, d float8,
			day date, at timestamp, exact timestamptz(0), clock time, m money, c "char", b bytea, q tsquery,
			known int REFERENCES known DEFERRABLE INITIALLY DEFERRED, g int GENERATED ALWAYS AS (id) STORED)`)
	r.useOrdinaryRole() // so that the foreign key applies
	bad := []struct{ record, problem string }{
		{`1=>not JSON`, "not a JSON object"},
		{`1=>{}{}`, "text follows"},
		{`1=>{"v":"a","v":"b"}`, "duplicate"},
		{`1=>{"other":1}`, "no column for the field"},
		{`{"v":"a"}`, "neither the value nor the key"},
		{`1=>{"g":1}`, "GENERATED ALWAYS"},
		{`1=>{"v":"\u0000"}`, "U+0000"},
		{`1=>{"b":"?"}`, "base64"},
		{`1=>{"q":"a & &"}`, "syntax error"},
		{`1=>{"known":1}`, "foreign key"},
		{`{"id":1.5}`, "invalid input"},
		{`1=>{"at":20260102}`, "no unit"},
		{`1=>{"v":"abcd"}`, "round or cut"},
		{`1=>{"v":"abc "}`, "round or cut"},
		{`1=>{"n":1.25}`, "round or cut"},
		{`1=>{"ns":[1,1.25]}`, "round or cut"},
		{`1=>{"f":16777217}`, "round or cut"},
		{`1=>{"d":9007199254740993}`, "round or cut"},
		{`1=>{"day":"2026-01-02T03:04:05Z"}`, "round or cut"},
		{`1=>{"at":"2026-01-02T03:04:05+02:00"}`, "round or cut"},
		{`1=>{"at":"2026-01-02T03:04:05.1234567"}`, "round or cut"},
		{`1=>{"exact":"2026-01-02T03:04:05.5Z"}`, "round or cut"},
		{`1=>{"clock":"03:04:05+02"}`, "round or cut"},
		{`1=>{"m":1.005}`, "round or cut"},
		{`1=>{"c":"ab"}`, "round or cut"},
	}
	r.produce(`0=>{"n":1.50,"f":0.1,"d":0.10000000000000001,"day":"2026-01-02T00:00:00Z","at":"2026-01-02T03:04:05Z"}`)
	sink := r.startSink()
	r.await("SELECT id FROM t", "0")
	r.produce(bad[0].record)
	for _, text := range []string{"offset 1 of", `key "1"`, bad[0].problem, "--dead-letters"} {
		r.awaitWaiting(text)
	}
	sink.stop()

	for i, b := range bad[1:] {
		r.produce(b.record, fmt.Sprintf(`{"id":%d}`, 100+i))
	}
	sink = r.startSink("--dead-letters")
	r.await("SELECT count(*), count(*) FILTER (WHERE id = 1) FROM t", fmt.Sprint(len(bad), "|0"))
	problems := strings.Split(r.query("SELECT error FROM moldau_dead_letters ORDER BY record_offset"), "\n")
	if len(problems) != len(bad) {
		t.Fatalf("got the dead letters %q", problems)
	}
	for i, b := range bad {
		if !strings.Contains(problems[i], b.problem) {
			t.Errorf("%s: got %q, want %q", b.record, problems[i], b.problem)
		}
	}

	sink.stop()
	r.produce(`1=>{"n":1.25,"other":1}`)
	r.startSink("--allow-rounding", "--ignore-fields", "other")
	r.await("SELECT n FROM t WHERE id = 1", "1.3")
}

func TestSinkReadsSchemas(t *testing.T) {
	t.Parallel()
	broker, url, _ := subject.StartWithHTTPAPIs(t, quickBroker()...)
	r := newSinkRigOn(newRigOn(t, broker.Address, sharedServer(t)), "CREATE TABLE t (id int PRIMARY KEY, b bytea)")
	registry, err := sr.NewClient(sr.URLs(url))
	r.noError(err)
	framed := func(name string, kind sr.SchemaType, schema, payload string) string {
		created, err := registry.CreateSchema(t.Context(), name, sr.Schema{Schema: schema, Type: kind})
		r.noError(err)
		return string([]byte{0, 0, 0, 0, byte(created.ID)}) + payload
	}
	const avro = `{"type":"record","name":"r","fields":[{"name":"id","type":"int"},{"name":"b","type":["null","bytes"]}]}`
	r.produce(
		framed("a", sr.TypeAvro, avro, "\x02\x02\x02\xff"),
		framed("p", sr.TypeProtobuf, `syntax = "proto3"; message R { int64 id = 1; bytes b = 2; }`, "\x00\x12\x01\xfe"),
		`{"id":3}`,
		framed("k", sr.TypeAvro, `"int"`, "\x06")+"=>",
		"\x00\x00\x00\x10\x00unknown schema",
	)
	r.startSink("--dead-letters")
	r.await("SELECT record_offset FROM moldau_dead_letters", "4")
	r.await(allRows, `0|\xfe`+"\n"+`1|\xff`)
}

// Change events that became rows of nulls: StarRocks/starrocks-connector-for-kafka#17.
func TestSinkReadsDebeziumEvents(t *testing.T) {
	r := newSinkRig(t, `CREATE TABLE t (id int PRIMARY KEY, d date, a timestamp, b timestamp(3), c time, v text,
		z timestamptz[])`)
	r.produce(
		`{"before":null,"after":{"id":1,"d":-719163,"a":1767225600000001,"b":1767225600001,"c":3600000001},"op":"r"}`,
		`{"schema":{},"payload":{"after":{"id":2},"op":"c"}}`,
		`{"after":{"id":3},"op":"c"}`,
		`{"schema":{},"payload":{"id":2}}=>{"before":null,"after":null,"op":"d"}`,
		`{"id":2}=>`,
		`{"before":{"id":3,"v":""},"after":null,"op":"d"}`,
		`{"after":{"id":1,"v":"__debezium_unavailable_value"},"op":"u"}`,
		`{"after":{"id":1,"a":1767225600001},"op":"u"}`,
		`{"op":"t"}`,
		`{"after":{"id":4,"d":2146033979,"a":9223372036854775807,"b":-9223372036832400000},"op":"c"}`,
		`{"after":{"id":5,"z":["+12026-01-01T00:00:00Z","-0043-03-15T12:00:00Z","-infinity"]},"op":"c"}`,
	)
	sink := r.startSink()
	sink.awaitOutput("--envelope debezium")
	sink.stop()
	r.startSink("--envelope", "debezium", "--dead-letters").awaitStop("--time-units")
	r.startSink("--envelope", "debezium", "--dead-letters", "--time-units", "a=us,b=ms,c=us")
	r.await("SELECT record_offset FROM moldau_dead_letters ORDER BY 1", "6\n7\n8")
	r.await(allRows, `1|0001-12-31 BC|2026-01-01 00:00:00.000001|2026-01-01 00:00:00.001|01:00:00.000001|NULL|NULL
4|infinity|infinity|-infinity|NULL|NULL|NULL
5|NULL|NULL|NULL|NULL|NULL|{"12026-01-01 00:00:00+00","0044-03-15 12:00:00+00 BC",-infinity}`)
}

func TestSinkReadsTheEnvelopeOfTheSource(t *testing.T) {
	t.Parallel()
	const table = `CREATE TABLE t (id int PRIMARY KEY, a timestamp, b timestamp(3), c time, d time(0), e date,
		f interval)`
	from := withSource(newRig(t), table)
	from.exec(`ALTER TABLE t REPLICA IDENTITY FULL;
		INSERT INTO t VALUES (1, '2026-01-01 00:00:00.000001', '2026-01-01 00:00:00.001', '00:01', '00:01',
			'2026-01-01', '1 month')`)
	from.stream("t", "--envelope", "debezium")
	to := newRigOn(t, from.bootstrap, sharedServer(t))
	to.exec(table)
	sink := []string{"sink", to.name, "--topics", from.topic("t"), "--envelope", "debezium"}
	to.start(sink...).awaitStop("--time-units")
	to.start(append(sink, "--time-units", "a=us,b=ms,c=us,d=us,typo.d=ms")...).awaitStop("names typo.d")
	to.start(append(sink, "--time-units", "a=us,b=ms,c=us,d=ms")...)
	to.await(allRows, from.query(allRows))
}

// The unit of a number does not follow from the precision of its column.
func TestSinkReadsTimeUnitsFromSchemas(t *testing.T) {
	t.Parallel()
	broker, url, _ := subject.StartWithHTTPAPIs(t, quickBroker()...)
	const table = "CREATE TABLE t (id int PRIMARY KEY, a time(0), b time, c timestamp, d interval)"
	r := newSinkRigOn(newRigOn(t, broker.Address, sharedServer(t)), table)
	registry, err := sr.NewClient(sr.URLs(url))
	r.noError(err)
	const avro = `{"type":"record","name":"Envelope","fields":[
		{"name":"before","type":["null",{"type":"record","name":"Value","fields":[{"name":"id","type":"int"},
			{"name":"b","type":["null",{"type":"int","connect.name":"io.debezium.time.Time"}]}]}]},
		{"name":"after","type":["null","Value"]},{"name":"op","type":"string"}]}`
	created, err := registry.CreateSchema(t.Context(), "a", sr.Schema{Schema: avro})
	r.noError(err)
	r.produce(
		`{"schema":{"type":"struct","fields":[{"field":"after","type":"struct","fields":[
			{"field":"a","type":"int64","name":"io.debezium.time.MicroTime"},
			{"field":"c","type":"int64","name":"io.debezium.time.NanoTimestamp"},
			{"field":"d","type":"int64","name":"io.debezium.time.MicroTime"}]}]},
		"payload":{"after":{"id":1,"a":60000000,"c":1767225600000001000,"d":-3020399500000},"op":"c"}}`,
		string([]byte{0, 0, 0, 0, byte(created.ID)})+"\x00\x02\x04\x02\x0a\x02c", // id is 2, and b is 5
	)
	r.startSink("--envelope", "debezium")
	r.await(allRows, "1|00:01:00|NULL|2026-01-01 00:00:00.000001|-838:59:59.5\n2|NULL|00:00:00.005|NULL|NULL")
}

func TestSinkCheckPrintsFixes(t *testing.T) {
	r := newSinkRig(t, `CREATE UNLOGGED TABLE t (id int PRIMARY KEY, v text UNIQUE, parent int REFERENCES t);
		CREATE UNIQUE INDEX covering ON t (parent) INCLUDE (id);
		CREATE RULE nothing AS ON DELETE TO t DO INSTEAD NOTHING;
		ALTER TABLE t ENABLE ROW LEVEL SECURITY;
		REVOKE CREATE ON SCHEMA public FROM PUBLIC`)
	r.exec(fmt.Sprintf("CREATE ROLE %s LOGIN; REVOKE TEMPORARY ON DATABASE %[1]s FROM PUBLIC", r.name))
	r.writeDSN(strings.Replace(r.server.URL(r.name), "postgres@", r.name+"@", 1))
	_, err := r.admin.UpdatePartitions(t.Context(), 2, r.name)
	r.noError(err)
	r.startSink().awaitStop("unlogged")
	r.fix("unlogged", "right to DELETE", "row-level security", "the rule", "t_parent_fkey",
		"t_v_key can reject", "covering can reject", "temporary tables", "cannot create it")
	r.produce(`{"id":1}`)
	r.startSink()
	r.await("SELECT id FROM t", "1")
}

// Each case damages what the sink relies on while it runs. It must stop or wait, and the SQL of
// --check must make it continue.
func TestSinkStopsAfterDamage(t *testing.T) {
	t.Parallel()
	testSinkDamage(t, subject.Address(t))
}

func testSinkDamage(t *testing.T, bootstrap string) {
	sql := func(statement string) func(*sinkRig) { return func(r *sinkRig) { r.exec(statement) } }
	for name, c := range map[string]struct {
		damage  func(*sinkRig)
		problem string
		want    string // after the fix and a record with the ID 9
	}{
		"offsets truncated": {sql("TRUNCATE moldau_offsets"), "has rows, but no offsets", "1,1,9"},
		"offsets dropped":   {sql("DROP TABLE moldau_offsets"), "has rows, but no offsets", "1,1,9"},
		"table truncated":   {sql("TRUNCATE t"), "was truncated or replaced", "1,9"},
		"table replaced":    {sql("DROP TABLE t; " + appendTable), "was truncated or replaced", "1,9"},
		"log too short":     {sql("UPDATE moldau_offsets SET next_offset = 5"), "was truncated to offset 1", "1,9"},
		"partitions added": {func(r *sinkRig) {
			_, err := r.admin.UpdatePartitions(r.t.Context(), 2, r.name)
			r.noError(err)
		}, "partitions without stored offsets", "1,9"},
		"topic recreated": {func(r *sinkRig) {
			_, err := r.admin.DeleteTopic(r.t.Context(), r.name)
			r.noError(err)
			r.createTopic()
			r.kafka = r.newProducer()
			r.produce(`{"id":2}`, `{"id":3}`)
		}, "deleted and created again", "1,2,3,9"},
		"records deleted": {func(r *sinkRig) {
			var offsets kadm.Offsets
			offsets.AddOffset(r.name, 0, 1, -1)
			_, err := r.admin.DeleteRecords(r.t.Context(), offsets)
			r.noError(err)
			r.exec("UPDATE moldau_offsets SET next_offset = 0")
		}, "were deleted before", "1,9"},
	} {
		t.Run(name, func(t *testing.T) {
			const ids = "SELECT string_agg(id::text, ',' ORDER BY id) FROM t"
			t.Parallel()
			r := newSinkRigOn(newRigOn(t, bootstrap, sharedServer(t)), appendTable)
			r.produce(`{"id":1}`)
			sink := r.startSink()
			r.await(ids, "1")
			c.damage(r)
			onlyWaits := strings.HasPrefix(name, "table ")
			if onlyWaits {
				r.awaitWaiting(c.problem)
			} else {
				sink.awaitStop(c.problem)
			}
			r.fix(c.problem)
			if name == "topic recreated" { // only the operator knows what the new topic has
				r.exec(sink.remedy("If it has only new records"))
			}
			r.produce(`{"id":9}`)
			if !onlyWaits {
				r.startSink()
			}
			r.await(ids, c.want)
		})
	}
}

// A table that deletions have emptied lacks nothing, even if its file is then replaced.
func TestSinkTellsDeletionsFromTruncation(t *testing.T) {
	r := newSinkRig(t, keyedTable+" PARTITION BY LIST (id); CREATE TABLE t1 PARTITION OF t DEFAULT")
	r.startSink()
	r.produce(`1=>{}`)
	r.await("SELECT id FROM t", "1")
	r.produce(`1=>`)
	r.await("SELECT id FROM t", "")
	r.exec("VACUUM FULL t")
	r.produce(`2=>{}`)
	r.await("SELECT id FROM t", "2")
	r.exec("TRUNCATE t")
	r.awaitWaiting("was truncated or replaced")
}

// A dump has neither the files, the transactions nor the dropped columns of the original.
func TestSinkContinuesInARestoredDump(t *testing.T) {
	r := newSinkRig(t, "CREATE TABLE t (gone int, id int); ALTER TABLE t DROP gone")
	r.produce(`{"id":1}`)
	sink := r.startSink()
	r.await(allRows, "1")
	sink.stop()
	const restore = `dump=$("$1" --clean "$3") && printf '%s' "$dump" | "$2" -v ON_ERROR_STOP=1 "$3"`
	command := exec.Command("sh", "-c", restore, "sh", r.server.Program("pg_dump"), r.server.Program("psql"),
		r.server.URL(r.name))
	if output, err := command.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, output)
	}
	r.produce(`{"id":2}`)
	r.startSink()
	r.await(allRows, "1\n2")
}

func TestSinkRejectsAmbiguousKeys(t *testing.T) {
	r := newSinkRig(t, "CREATE EXTENSION citext; CREATE TABLE t (a citext, b text, c citext, PRIMARY KEY (a, b))")
	check := func() (columns string) {
		output, _ := r.run("sink", r.name, "--topics", r.name+"=t", "--dsn-file", r.dsnFile, "--check")
		for _, match := range regexp.MustCompile(`key column (\w+) .* different texts`).FindAllStringSubmatch(output, -1) {
			columns += match[1]
		}
		return columns
	}
	if got := check(); got != "" {
		t.Errorf("with one partition, the columns %s are rejected", got)
	}
	_, err := r.admin.UpdatePartitions(t.Context(), 2, r.name)
	r.noError(err)
	patiently.Until(t, "the column a is rejected", func() bool { return check() == "a" })
}

// The stored offset is inside the log, but the record before it was written by another leader.
func TestSinkStopsIfTheLogHasDiverged(t *testing.T) {
	t.Parallel()
	broker := subject.Start(t, t.TempDir(), quickBroker()...)
	r := newSinkRigOn(newRigOn(t, broker.Address, sharedServer(t)), appendTable)
	r.produce(`{"id":1}`)
	sink := r.startSink()
	r.await("SELECT id FROM t", "1")
	sink.stop()
	r.exec("UPDATE moldau_offsets SET next_offset = 2")
	broker.Kill()
	broker.Restart(t)
	r.produce(`{"id":2}`, `{"id":3}`)
	r.startSink().awaitStop("was truncated to offset 1")
}

// newLaggingSinkRig returns a rig whose sink has applied one record of a compacted topic, and has
// then been stopped for longer than delete.retention.ms.
func newLaggingSinkRig(t *testing.T) *sinkRig {
	t.Parallel()
	broker := subject.Start(t, t.TempDir(), append(quickBroker(), "log.cleaner.backoff.ms=100")...)
	r := newSinkRigOn(newRigOn(t, broker.Address, sharedServer(t)), keyedTable)
	r.setTopicConfig("cleanup.policy", "compact")
	r.produce(`1=>{}`)
	sink := r.startSink()
	r.await("SELECT id FROM t", "1")
	sink.stop()
	r.exec("UPDATE moldau_offsets SET caught_up_at = now() - interval '2 days'")
	return r
}

func (r *sinkRig) setTopicConfig(name, value string) {
	_, err := r.admin.AlterTopicConfigs(r.t.Context(), []kadm.AlterConfig{{Name: name, Value: &value}}, r.name)
	r.noError(err)
}

// firstOffsetFrom returns the offset of the first record from an offset on, which must exist.
func (r *sinkRig) firstOffsetFrom(offset int64) int64 {
	from := map[string]map[int32]kgo.Offset{r.name: {0: kgo.NewOffset().At(offset)}}
	consumer, err := kgo.NewClient(kgo.SeedBrokers(r.bootstrap), kgo.ConsumePartitions(from))
	r.noError(err)
	defer consumer.Close()
	fetches := consumer.PollRecords(r.t.Context(), 1)
	r.noError(fetches.Err())
	return fetches.Records()[0].Offset
}

// compactAway writes until compaction has removed the record at offset 1.
func (r *sinkRig) compactAway() {
	r.setTopicConfig("max.compaction.lag.ms", "1")
	r.setTopicConfig("min.cleanable.dirty.ratio", "0")
	r.setTopicConfig("delete.retention.ms", "1")
	patiently.Until(r.t, "compaction removes offset 1", func() bool {
		r.produce(`2=>{}`)
		return r.firstOffsetFrom(1) > 1
	})
}

func TestSinkStopsIfTombstonesMayBeGone(t *testing.T) {
	r := newLaggingSinkRig(t)
	r.produce(`1=>`)
	r.compactAway()
	r.setTopicConfig("delete.retention.ms", "2592000000") // brings no tombstone back
	r.startSink().awaitStop("compaction may have removed deletions")
}

func TestSinkPassesCompactedUpdatesAfterALongStop(t *testing.T) {
	r := newLaggingSinkRig(t)
	r.compactAway()
	r.startSink()
	r.await("SELECT count(*) FROM t", "2")
}

// Aborted records leave gaps in the offsets too, but hide no tombstone.
func TestSinkPassesAbortedRecordsAfterALongStop(t *testing.T) {
	r := newLaggingSinkRig(t)
	producer := r.newProducer(kgo.TransactionalID(r.name))
	for _, key := range []string{"2", "3"} {
		r.noError(producer.BeginTransaction())
		r.produceWith(producer, `1=>`, `4=>{}`)
		r.produce(key + `=>{}`)
		r.noError(producer.EndTransaction(t.Context(), kgo.TryAbort))
	}
	subject.AwaitMarkers(t, r.kafka, r.name)
	r.startSink()
	r.await("SELECT id FROM t ORDER BY 1", "1\n2\n3")
}

func TestSinkFollowsRestoredAndAlteredTables(t *testing.T) {
	r := newSinkRig(t, appendTable)
	r.produce(`{"id":1}`, `{"id":2}`)
	r.startSink()
	r.await("SELECT count(*) FROM t", "2")
	r.exec("VACUUM FULL t")
	r.exec("ALTER TABLE t ADD w int; DELETE FROM t WHERE id = 2; UPDATE moldau_offsets SET next_offset = 1")
	r.produce(`{"id":3,"w":4}`)
	r.await("SELECT id, w FROM t ORDER BY 1", "1|NULL\n2|NULL\n3|4")
}

// The table has a part of the source's primary key, so the rows of two tenants would become one.
func TestSinkRejectsANarrowerKey(t *testing.T) {
	r := newSinkRig(t, "CREATE TABLE t (id int PRIMARY KEY, tenant int)")
	r.produce(`{"tenant":1,"id":5}=>{"tenant":1,"id":5}`, `{"tenant":2,"id":5}=>{"tenant":2,"id":5}`)
	r.startSink("--dead-letters")
	r.awaitWaiting(`the fields ["tenant"]`)
	r.exec("ALTER TABLE t DROP CONSTRAINT t_pkey, ADD PRIMARY KEY (tenant, id)")
	r.await("SELECT * FROM t ORDER BY tenant", "5|1\n5|2")
}

// The primary key of a partitioned table must include the partition key, although id alone is unique.
func TestSinkIgnoresKeyFields(t *testing.T) {
	r := newSinkRig(t, "CREATE TABLE t (id int PRIMARY KEY, day int)")
	r.produce(`{"id":1,"day":7}=>{"id":1,"day":7}`, `{"id":2,"day":8}=>{"id":2,"day":8}`, `{"id":1,"day":7}=>`)
	sink := r.startSink()
	sink.awaitOutput("--ignore-key-fields day")
	sink.stop()
	r.startSink("--ignore-key-fields", "day")
	r.await("SELECT * FROM t", "2|8")
}

// A deadlock is no fault of the record. The sequence makes only the first attempt fail.
func TestSinkRetriesAfterADeadlock(t *testing.T) {
	r := newSinkRig(t, appendTable+`; CREATE SEQUENCE attempts; CREATE FUNCTION f() RETURNS trigger LANGUAGE plpgsql AS
		$$BEGIN IF nextval('attempts') = 1 THEN RAISE deadlock_detected; END IF; RETURN NEW; END$$;
		CREATE TRIGGER f BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION f(); ALTER TABLE t ENABLE ALWAYS TRIGGER f`)
	r.produce(`{"id":1}`)
	r.startSink("--dead-letters").awaitOutput("40P01")
	r.await("SELECT id FROM t", "1")
}

// The first copy freezes inside a transaction that has locked the offsets.
func TestSinkFrozenCopy(t *testing.T) {
	t.Parallel()
	testFrozenSink(newRig(t))
}

func testFrozenSink(base *rig) {
	r := newSinkRigOn(base, appendTable+`; CREATE TABLE gate (); CREATE FUNCTION f() RETURNS trigger LANGUAGE plpgsql AS
		'BEGIN WHILE NOT EXISTS (SELECT FROM gate) LOOP PERFORM pg_sleep(0.05); END LOOP; RETURN NEW; END';
		CREATE TRIGGER f BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION f(); ALTER TABLE t ENABLE ALWAYS TRIGGER f`)
	first := r.startSink()
	r.produce(`{"id":1}`)
	r.await("SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'PgSleep'", "1")
	first.freeze()
	r.exec("INSERT INTO gate DEFAULT VALUES")
	second := r.startSink()
	r.produce(`{"id":2}`)
	r.await("SELECT id FROM t ORDER BY 1", "1\n2")

	r.noError(first.Signal(syscall.SIGCONT))
	first.awaitOutput("no longer the active copy")
	second.stop()
	r.connectors = nil // the last one has exited on purpose
	r.produce(`{"id":3}`)
	r.await("SELECT id FROM t ORDER BY 1", "1\n2\n3")
}
