package postgres

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
)

func TestSourceCopiesMigratedTablesOfAPattern(t *testing.T) {
	t.Parallel()
	migrations := []struct {
		statements string
		isCopied   bool
	}{
		{"ALTER TABLE @ ADD x int NOT NULL DEFAULT 5", true},
		{"ALTER TABLE @ RENAME n TO m", true},
		{"ALTER TABLE @ ALTER n TYPE text", false},
		{"ALTER TABLE @ ALTER n TYPE text, ADD note text", false},
		{"ALTER TABLE @ DROP n, ADD x int DEFAULT 5", true},
		{"ALTER TABLE @ DROP n, ADD n int", true},
		{"ALTER TABLE @ ADD x int; UPDATE @ SET x = 1; ALTER TABLE @ RENAME x TO y", true},
		{"ALTER TABLE @ ADD x int; UPDATE @ SET x = 1", false},
		{"ALTER TABLE @ ALTER id TYPE bigint, ALTER s TYPE text, ALTER price TYPE numeric(12,4)", false},
		{"UPDATE @ SET n = 2; ALTER TABLE @ DROP n", false},
	}
	r := withSource(newRig(t), "CREATE TABLE big (id int PRIMARY KEY); INSERT INTO big VALUES (1), (2), (3); ANALYZE big")
	name := func(i int) string { return fmt.Sprint("t", i) }
	all := "ALTER TABLE big ADD x int DEFAULT 5"
	for i, m := range migrations {
		r.exec(strings.ReplaceAll(typed+"INSERT INTO @ VALUES (1, 1)", "@", name(i)))
		all += ";" + strings.ReplaceAll(m.statements, "@", name(i))
	}
	source := r.stream("*", "--auto-resync-max-rows", "2")
	r.exec(all)
	r.awaitWarning(source, "big", "exceeds --auto-resync-max-rows")
	for i, m := range migrations {
		if m.isCopied {
			r.awaitEqual(name(i))
		}
		request := regexp.MustCompile("will be copied again.* table=public." + name(i) + " ")
		if got := request.MatchString(source.output.String()); got != m.isCopied {
			t.Errorf("%s: got a copy: %t", m.statements, got)
		}
	}
	last := name(len(migrations) - 1)
	r.exec("ALTER TABLE " + last + " ADD n int") // its records have the values of the dropped column
	r.awaitEqual(last)
}

// A sink's database may get the same migration after the copy, and would then convert the values again.
func TestConversionWarnsUntilARequestedResync(t *testing.T) {
	t.Parallel()
	r := withSource(newRig(t), plainTable)
	source := r.stream("*")
	r.exec("ALTER TABLE a ALTER n TYPE numeric USING n * 100; ALTER TABLE a RENAME n TO cents")
	r.awaitWarning(source, "a", "column cents was converted")
	r.awaitEqual("a")
	source.stop()
	r.stream("*")
	r.awaitStatus(1, "column cents was converted")
	r.resync("--tables", "public.a")
	patiently.Until(r.t, "the warning ends", func() bool {
		output, code := r.run("status", r.name)
		return code == 0 && strings.Contains(output, "streaming") && !strings.Contains(output, "converted")
	})
}

func TestSourceCopiesOnceAfterABurstOfMigrations(t *testing.T) {
	t.Parallel()
	r := withSource(newRig(t), plainTable)
	source := r.stream("*", "--auto-resync-max-rows", "0")
	r.exec("ALTER TABLE a ADD x int DEFAULT 1")
	r.awaitWarning(source, "a", "column x was added")
	r.exec("UPDATE a SET n = 2") // the new definition is committed with it at the latest
	r.awaitEqual("a")
	source.stop()

	r.exec("ALTER TABLE a ADD y int DEFAULT 2")
	source = r.launch("*", "--verify-interval", "1h")
	r.awaitStatus(0, "is copied again, because the column y was added")
	r.exec("ALTER TABLE a RENAME y TO z; INSERT INTO a VALUES (2)")
	r.awaitTopic("a", hasKey(`{"id":2}`))
	source.stop()
	r.stream("*")
	if counts := r.awaitEqual("a"); counts["r"] != 1+2 {
		t.Errorf("got %v", counts)
	}
}

func TestSourceMakesNoCopyThatRevealsOrDeletes(t *testing.T) {
	t.Parallel()
	r := withSource(newRig(t), plainTable+`;
		CREATE TABLE events (id int PRIMARY KEY) PARTITION BY LIST (id);
		CREATE TABLE old PARTITION OF events FOR VALUES IN (1);
		CREATE TABLE new PARTITION OF events FOR VALUES IN (2);
		INSERT INTO events VALUES (1), (2)`)
	source := r.stream("*", "--exclude-columns", "public.a.n")
	r.awaitEqual("events")
	source.stop()

	r.exec("DROP TABLE old; ALTER TABLE events ADD x int DEFAULT 1")
	source = r.stream("*")
	r.awaitWarning(source, "a", "no longer left out")
	r.awaitWarning(source, "events", "a resync deletes the rows")

	r.moldau("pg", "dismiss", r.name)
	r.awaitStatus(0, "a resync deletes the rows")
	r.exec("ALTER TABLE events ADD y int DEFAULT 1")
	r.awaitWarning(source, "events", "column y was added with values for the existing rows, and a resync deletes")
}

func TestStatusFailsUntilAResyncOrADismissal(t *testing.T) {
	t.Parallel()
	r := withSource(newRig(t), plainTable+"; CREATE TABLE outbox (id int PRIMARY KEY); INSERT INTO outbox VALUES (1)")
	source := r.stream("a,outbox")
	r.exec("ALTER TABLE a ADD active bool NOT NULL DEFAULT true; ALTER TABLE outbox ADD kind text DEFAULT 'x'")
	r.awaitStatus(1, "2 outdated tables", "pg dismiss "+r.name+" --tables public.outbox")

	// Neither a lesser warning nor a restart ends the alarm.
	source.stop()
	r.resync("--no-copy")
	source = r.stream("a,outbox", "--metrics-address", "127.0.0.1:0")
	r.awaitWarning(source, "a", "--no-copy")
	r.awaitStatus(1, "2 outdated tables", "column active was added")
	source.awaitMetrics(`moldau_pg_outdated_tables{.*} 2\n`)

	r.moldau("pg", "dismiss", r.name, "--tables", "outbox")
	r.awaitStatus(1, "1 outdated table,")
	r.resync("--tables", "a")
	r.awaitEqual("a")
	r.awaitStatus(0, "column kind was added")
	source.awaitMetrics(`moldau_pg_outdated_tables{.*} 0\n`)

	source.stop()
	r.stream("a,outbox")
	r.awaitStatus(0, "column kind was added")
	r.exec("ALTER TABLE outbox RENAME kind TO type")
	r.awaitStatus(1, "1 outdated table,", "column kind was renamed")
	r.awaitRecords("outbox", `r {"id":1} {"id":1}`)
}
