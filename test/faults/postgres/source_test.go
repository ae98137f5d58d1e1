package postgres

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/moldau/moldau/internal/testkit/poll"
	"github.com/moldau/moldau/internal/testkit/process"
	"github.com/moldau/moldau/test/support/long"
	"github.com/moldau/moldau/test/support/peers"
	"github.com/moldau/moldau/test/support/subject"
)

const plainTable = "CREATE TABLE a (id int PRIMARY KEY, n int); INSERT INTO a VALUES (1, 1);"

func TestSourceWritesEachKindOfChange(t *testing.T) {
	t.Parallel()
	testEachKindOfChange(newRig(t))
}

func testEachKindOfChange(base *rig) {
	r := withSource(base, `CREATE TABLE a (id int PRIMARY KEY, twice int GENERATED ALWAYS AS (2 * n) STORED, n int);
		CREATE TABLE heir () INHERITS (a); INSERT INTO heir (id) VALUES (7); INSERT INTO a (id, n) VALUES (1, 1);
		CREATE TABLE b (id int PRIMARY KEY); INSERT INTO b VALUES (1)`)
	source := r.stream("a")
	source.awaitOutput("inherit from it, such as public.heir")
	r.exec("BEGIN; INSERT INTO a (id) VALUES (9); ROLLBACK; UPDATE heir SET n = 1")
	r.exec("INSERT INTO a (id) VALUES (2); UPDATE ONLY a SET n = 5 WHERE id = 2; UPDATE a SET id = 3 WHERE id = 2")
	r.exec("DELETE FROM a WHERE id = 1; TRUNCATE ONLY a; INSERT INTO a (id, n) VALUES (4, 4)")
	want := []string{
		`r {"id":1} {"id":1,"n":1}`,
		`c {"id":2} {"id":2,"n":null}`,
		`u {"id":2} {"id":2,"n":5}`,
		`d {"id":2}`,
		`c {"id":3} {"id":3,"n":5}`,
		`d {"id":1}`,
		`t {"id":3}`,
		`c {"id":4} {"id":4,"n":4}`,
	}
	r.awaitRecords("a", want...)

	// A table is added later, and the other one misses nothing meanwhile.
	source.stop()
	r.exec("ALTER TABLE a ADD note int; UPDATE ONLY a SET note = 1")
	r.stream("a,b")
	r.exec("INSERT INTO b VALUES (2)")
	r.awaitRecords("b", `r {"id":1} {"id":1}`, `c {"id":2} {"id":2}`)
	want = append(want, `u {"id":4} {"id":4,"n":4,"note":1}`)
	r.awaitRecords("a", want...)

	r.resync("--tables", "a")
	r.awaitRecords("a", append(want, `r {"id":4} {"id":4,"n":4,"note":1}`)...)
}

// An update omits a large value that it does not change, also in the transaction of the insert
// (bruin-data/ingestr#805).
func TestSourceKeepsLargeValues(t *testing.T) {
	t.Parallel()
	r := withSource(newRig(t), `CREATE TABLE a (id int PRIMARY KEY, n int, body text);
		ALTER TABLE a REPLICA IDENTITY FULL, ALTER body SET STORAGE EXTERNAL`)
	source := r.stream("a")
	r.exec("INSERT INTO a VALUES (1, 1, repeat('x', 2000000)); UPDATE a SET n = 2; UPDATE a SET id = 2")
	r.awaitEqual("a")

	r.exec("INSERT INTO a VALUES (3, 3, repeat('y', 9000000))")
	r.awaitStatus(1, "retrying", `the row {"id":3} of public.a needs 9000`, "max.message.bytes")
	source.awaitOutput("retained_wal_bytes=")
	r.moldau("topic", "alter", r.topic("a"), "-c", "max.message.bytes=10000000")
	r.awaitEqual("a")
	r.awaitStatus(0)
}

func TestSourceCopiesTheOtherTablesIfARowIsTooLarge(t *testing.T) {
	t.Parallel()
	r := withSource(newRig(t), plainTable+`CREATE TABLE b (id int PRIMARY KEY, body text);
		INSERT INTO b VALUES (1, repeat('y', 9000000))`)
	r.stream("b,a").awaitOutput("max.message.bytes")
	r.awaitEqual("a")
	r.moldau("topic", "alter", r.topic("b"), "-c", "max.message.bytes=10000000")
	r.awaitEqual("b")
}

func TestSourceReadsOmittedValues(t *testing.T) {
	t.Parallel()
	r := withSource(newRig(t), `CREATE EXTENSION ltree; CREATE TABLE a (body text, id ltree PRIMARY KEY, old text);
		ALTER TABLE a ALTER body SET STORAGE EXTERNAL, ALTER old SET STORAGE EXTERNAL`)
	r.stream("a").stop()
	value := strings.Repeat("x", 3000)
	fill := func(text string) string { return strings.ReplaceAll(text, "@", value) }
	r.exec(fill(`INSERT INTO a VALUES ('@', 'a', NULL); UPDATE a SET id = id; DELETE FROM a;
		INSERT INTO a VALUES ('@', 'b', '@'); UPDATE a SET id = 'c'; ALTER TABLE a DROP old`))
	r.stream("a")
	r.awaitRecords("a",
		fill(`c {"id":"a"} {"body":"@","id":"a","old":null}`),
		`u {"id":"a"} {"id":"a","old":null} ["body"]`,
		`d {"id":"a"}`,
		fill(`c {"id":"b"} {"body":"@","id":"b","old":"@"}`),
		`d {"id":"b"}`,
		fill(`c {"id":"c"} {"body":"@","id":"c"} ["old"]`))
}

// The rows of one COPY share an LSN, and interleaved transactions have descending ones. The source is
// interrupted within a transaction that needs several Kafka transactions.
// See debezium/debezium#7531 and #4357, and electric-sql/electric#1548.
func TestSourceResumesWithinATransaction(t *testing.T) {
	t.Parallel()
	r := withSource(newRig(t), `CREATE TABLE a (id int PRIMARY KEY, body text); ALTER TABLE a REPLICA IDENTITY FULL;
		CREATE TABLE b (id int PRIMARY KEY)`)
	source := r.stream("a,b", "--partitions", "3")
	run := r.connect()
	run("BEGIN; INSERT INTO a VALUES (0)")
	r.exec("INSERT INTO a VALUES (-1)")
	run(`INSERT INTO b VALUES (1); TRUNCATE b; COPY a (id) FROM PROGRAM 'seq 1 100'; TRUNCATE b;
		COPY a (id) FROM PROGRAM 'seq 101 200'; INSERT INTO a VALUES (201, repeat('x', 9000000)); COMMIT`)
	source.awaitOutput("max.message.bytes")
	r.moldau("topic", "alter", r.topic("a"), "-c", "max.message.bytes=10000000")
	if counts := r.awaitEqual("a"); counts["c"] != 203 {
		t.Errorf("got %v", counts)
	}
	r.awaitRecords("b", `c {"id":1} {"id":1}`, `t {"id":1}`)
}

// Writers that run while tables are published and copied, one of them with an open transaction.
// A copy that was older than the slot: Hornetlabs/synchdb#256.
func TestSourceCopiesUnderLoad(t *testing.T) {
	t.Parallel()
	r := withSource(newRig(t), "CREATE TABLE a (id serial PRIMARY KEY); CREATE TABLE b (id serial PRIMARY KEY)")
	stop, stopped := make(chan struct{}), make(chan error)
	go func() {
		for {
			_, err := querySQL(t.Context(), r.server.URL(r.name),
				"INSERT INTO a DEFAULT VALUES; INSERT INTO b DEFAULT VALUES; SELECT pg_sleep(0.02)")
			select {
			case <-stop:
			default:
				if err == nil {
					continue
				}
			}
			stopped <- err
			return
		}
	}()
	r.stream("a").stop()
	r.stream("a,b")
	close(stop)
	if err := <-stopped; err != nil {
		t.Fatal(err)
	}
	for _, table := range []string{"a", "b"} {
		counts := r.awaitEqual(table)
		if got, want := fmt.Sprint(counts["r"]+counts["c"]), r.query("SELECT count(*) FROM "+table); got != want {
			t.Errorf("%s has %s rows, and its topic %v", table, want, counts)
		}
	}
}

// The copied row of a counter must equal the update before it. Overlapping transactions must not
// keep the copies from ending.
func TestSourceCopiesAtThePositionOfTheStream(t *testing.T) {
	t.Parallel()
	r := withSource(newRig(t), plainTable)
	source := r.stream("a")
	update := r.connect()
	others := []func(string){r.connect(), r.connect()}
	updates := 0
	for copies := 2; copies <= 4; copies++ {
		r.resync("--tables", "a")
		poll.Every(5*time.Millisecond).For(2*time.Minute).Until(t, "the table is copied again", func() bool {
			update("UPDATE a SET n = n + 1")
			updates++
			if updates%5 == 0 {
				others[updates%2]("COMMIT; BEGIN; SELECT pg_current_xact_id()")
			}
			return strings.Count(source.output.String(), "copied the table") == copies
		})
	}
	for _, run := range others {
		run("COMMIT")
	}
	if counts := r.awaitEqual("a"); counts["u"] != updates {
		t.Errorf("got %v for %d updates", counts, updates)
	}
	r.awaitTopic("a", func(records []sourceRecord) error {
		for i, record := range records[1:] {
			if record.op == "r" && record.value != records[i].value {
				t.Errorf("the copy has %s after %s", record.value, records[i].value)
			}
		}
		return nil
	})
}

// Writes to other tables must not make the slot retain WAL, and the slot never passes the position.
// Unconfirmed keepalives that filled a disk: rocicorp/mono#3463.
func TestSourceReleasesWALWhileIdle(t *testing.T) {
	t.Parallel()
	r := withSource(newRig(t), plainTable)
	source := r.stream("a", "--metrics-address", "127.0.0.1:0", "--verify-interval", "1h")
	r.exec("CREATE TABLE other AS SELECT generate_series(1, 1000)")
	written := r.query("SELECT pg_current_wal_lsn()")
	slot := fmt.Sprintf("FROM pg_replication_slots WHERE slot_name = '%s'", r.slot())
	r.await(fmt.Sprintf("SELECT confirmed_flush_lsn >= '%s' %s", written, slot), "t")

	source.awaitMetrics(`(?s)moldau_pg_retained_wal_bytes\{.*moldau_pg_source_records_total\{\S+ 1\n`)
	source.stop()
	r.stream("a") // it would stop if the slot were ahead
}

func TestSourceFencesAFrozenCopy(t *testing.T) {
	t.Parallel()
	testFrozenCopy(newRig(t))
}

func testFrozenCopy(base *rig) {
	r := withSource(base, plainTable)
	frozen := r.stream("a")
	successor := r.launch("a")
	successor.awaitOutput("standing by")
	frozen.freeze()
	r.exec("UPDATE a SET n = 2") // it waits in the frozen copy's socket
	successor.awaitOutput("streaming changes")
	r.exec("UPDATE a SET n = 3")
	r.awaitEqual("a")
	frozen.Signal(syscall.SIGCONT)
	frozen.awaitOutput("no longer the active copy")
	r.exec("UPDATE a SET n = 4")
	r.awaitRecords("a", `r {"id":1} {"id":1,"n":1}`, `u {"id":1} {"id":1,"n":2}`, `u {"id":1} {"id":1,"n":3}`,
		`u {"id":1} {"id":1,"n":4}`)
}

// The first copy freezes after it has decided to create the slot, while it waits to create the publication.
func TestSourceFrozenCopyLeavesTheSlotAlone(t *testing.T) {
	t.Parallel()
	r := withSource(newRig(t), plainTable)
	blocker := r.connect()
	blocker("BEGIN; LOCK pg_publication IN SHARE MODE")
	frozen := r.launch("a")
	const waiting = "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'relation'"
	r.await(waiting, "1")
	frozen.freeze()
	blocker("COMMIT")
	r.stream("a")
	frozen.Signal(syscall.SIGCONT)
	frozen.awaitOutput("no longer the active copy")
	if strings.Contains(frozen.output.String(), "creating the replication slot") {
		t.Error("the frozen copy has replaced the slot")
	}
	r.exec("UPDATE a SET n = 2")
	r.awaitRecords("a", `r {"id":1} {"id":1,"n":1}`, `u {"id":1} {"id":1,"n":2}`)
}

// The source registers its schemas between reading the definition and the rows, so a proxy of the
// registry can rewrite the table at that moment.
func TestSourceCopiesAgainAfterARewrite(t *testing.T) {
	subject.SkipIfExternal(t)
	t.Parallel()
	broker, registry, _ := subject.StartWithHTTPAPIs(t, quickBroker()...)
	r := withSource(newRigOn(t, broker.Address, sharedServer(t)), plainTable)
	target, err := url.Parse(registry)
	if err != nil {
		t.Fatal(err)
	}
	rewrite := sync.OnceFunc(func() {
		if _, err := querySQL(t.Context(), r.server.URL(r.name), "ALTER TABLE a ALTER n TYPE int USING 7"); err != nil {
			t.Error(err)
		}
	})
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, request *http.Request) {
		if request.Method == http.MethodPost {
			rewrite()
		}
		httputil.NewSingleHostReverseProxy(target).ServeHTTP(w, request)
	}))
	defer proxy.Close()
	r.stream("a", "--format", "avro", "--registry", proxy.URL).awaitOutput("the column n was converted")
	got := r.moldau("consume", r.topic("a"), "--registry", registry, "--max", "1", "--decode", "-f", "%v")
	if want := `{"id":1,"n":7}`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestSourceWritesAvro(t *testing.T) {
	subject.SkipIfExternal(t)
	t.Parallel()
	broker, registry, _ := subject.StartWithHTTPAPIs(t, quickBroker()...)
	r := withSource(newRigOn(t, broker.Address, sharedServer(t)), `CREATE TABLE a (id bigint PRIMARY KEY, "is ok" bool,
			f float4, d float8, n numeric, b bytea, at timestamptz, list int[]); ALTER TABLE a REPLICA IDENTITY FULL;
		INSERT INTO a VALUES (-1, true, 1.5, -2.25, 1.10, 'ab', '2026-01-02 03:04:05.6Z', '{1,2}')`)
	source := r.stream("a", "--format", "avro", "--registry", registry)
	r.exec("ALTER TABLE a ADD note text; INSERT INTO a (id, note) VALUES (2, 'é')")
	got := r.moldau("consume", r.topic("a"), "--registry", registry, "--max", "2", "--decode",
		"-f", `%k %v\n`)
	const want = `{"id":-1} {"id":-1,"is_0x20_ok":true,"f":1.5,"d":-2.25,"n":"1.10",` +
		`"b":"YWI=","at":"2026-01-02T03:04:05.600000Z","list":"{1,2}"}
{"id":2} {"id":2,"is_0x20_ok":null,"f":null,"d":null,"n":null,"b":null,"at":null,"list":null,"note":"é"}
`
	if got != want {
		t.Errorf("got:\n%swant:\n%s", got, want)
	}
	r.exec("ALTER TABLE a ALTER f TYPE text; INSERT INTO a (id, at) VALUES (3, 'infinity')")
	r.awaitTopic("a", func(records []sourceRecord) error {
		if exact := records[len(records)-1].exact; exact != `{"at":"infinity"}` {
			return fmt.Errorf("got the header %q", exact)
		}
		return nil
	})

	// An operator's compatibility level holds the changes back, and loses none.
	r.moldau("schema", "config", r.topic("a")+"-value", "--compatibility", "BACKWARD", "--registry", registry)
	r.exec("ALTER TABLE a ALTER d TYPE text; INSERT INTO a (id, d) VALUES (4, 'four')")
	source.awaitOutput("--compatibility NONE")
	r.moldau("schema", "config", r.topic("a")+"-value", "--compatibility", "NONE", "--registry", registry)
	got = r.moldau("consume", r.topic("a"), "--registry", registry, "--max", "4", "--decode", "-f", "%v")
	if !strings.Contains(got, `"at":"9999-12-31T23:59:59.999999Z"`) || !strings.Contains(got, `"d":"four"`) {
		t.Errorf("got %s", got)
	}
	source.stop()
	r.launch("a").awaitStop("has the encoding avro, not json", "pg resync")
}

func TestSourceNeedsLittleMemory(t *testing.T) {
	if !long.IsOn() {
		t.Skip("run make test-long")
	}
	const rows = 5_000_000
	server := peers.StartPostgres(t, "fsync=off", "max_wal_size=4GB") // its transaction would delay other tests
	r := withSource(newRigOn(t, subject.Address(t), server), "CREATE TABLE a (id int PRIMARY KEY, n bigint)")
	source := r.stream("a")
	awaitCount := func(op string) {
		end := r.query("SELECT pg_current_wal_lsn()")
		patiently.For(10*time.Minute).Until(t, "the source catches up", func() bool {
			return r.query(fmt.Sprintf("SELECT confirmed_flush_lsn >= '%s' FROM pg_replication_slots", end)) == "t"
		})
		subject.AwaitMarkers(t, r.kafka, r.topic("a")) // a commit returns before they are written
		count := 0
		err := r.visit(r.topic("a"), func(record sourceRecord) { count += strings.Count(record.op, op) })
		peak, peakErr := process.Memory(source.PID(), process.PeakResident)
		t.Logf("%d records of %q with at most %d MiB", count, op, peak>>20)
		if err != nil || peakErr != nil || count != rows || peak > 100<<20 {
			t.Fatal("want all rows in 100 MiB", err, peakErr)
		}
	}
	r.exec(fmt.Sprintf("INSERT INTO a SELECT i, i FROM generate_series(1, %d) i", rows))
	awaitCount("c")
	r.exec("TRUNCATE a")
	awaitCount("t")
}
