package postgres

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
)

const contractsTable = `CREATE TABLE a (id int PRIMARY KEY, state text, body text);
	ALTER TABLE a ALTER body SET STORAGE EXTERNAL;`

// withBodies replaces @1, @2 and @3 with values that are stored outside their rows.
func withBodies(text string) string {
	body := func(digit string) string { return strings.Repeat(digit, 3000) }
	return strings.NewReplacer("@1", body("1"), "@2", body("2"), "@3", body("3")).Replace(text)
}

type contract struct {
	ID          int
	State, Body string
}

// awaitContracts waits until each of the rows 1 to len(want) has these updates. An update is its state
// and the first digit of its body, or - for an omitted one.
func (r *sourceRig) awaitContracts(want ...string) {
	r.t.Helper()
	r.awaitTopic("a", func(records []sourceRecord) error {
		got := map[int]string{}
		for _, record := range records {
			var c contract
			if record.op != "u" || json.Unmarshal([]byte(record.value), &c) != nil {
				continue
			}
			if record.omitted == `["body"]` {
				c.Body += "-"
			}
			got[c.ID] = strings.TrimSpace(fmt.Sprintf("%s %s:%.1s", got[c.ID], c.State, c.Body))
		}
		for i, updates := range want {
			if !strings.HasPrefix(updates, got[i+1]) {
				r.t.Fatalf("row %d has the updates %q, want %q", i+1, got[i+1], updates)
			}
			if got[i+1] != updates {
				return fmt.Errorf("row %d has only the updates %q", i+1, got[i+1])
			}
		}
		return nil
	})
}

func TestSourceWritesLargeValuesOfTheirMoment(t *testing.T) {
	t.Parallel()
	const sign, edit = "UPDATE a SET state = 'signed' WHERE id = #;", "UPDATE a SET body = '@2' WHERE id = #;"
	const count, next = "UPDATE a SET state = 'seen' WHERE id = #;", "COMMIT; BEGIN;"
	inSavepoint := func(sql string) string { return "SAVEPOINT s;" + sql + "RELEASE s;" }
	cases := []struct{ sql, want string }{
		{sign, "signed:1"},
		{sign + next + edit, "signed:- signed:2"},
		{sign + edit, "signed:- signed:2"},
		{inSavepoint(sign), "signed:1"},
		{inSavepoint(sign) + inSavepoint(edit), "signed:- signed:2"},
		{sign + next + inSavepoint(edit), "signed:- signed:2"},
		{sign + "SAVEPOINT s;" + edit + "ROLLBACK TO s;", "signed:1"},
		{sign + count + next + inSavepoint(sign), "signed:1 seen:1 signed:1"},
		{sign + count + edit + count + sign + count, "signed:- seen:- seen:2 seen:2 signed:2 seen:2"},
		{sign + next + edit + next + count, "signed:- signed:2 seen:2"},
		{sign + next + "DELETE FROM a WHERE id = #; INSERT INTO a VALUES (#, 'signed', '@3');", "signed:-"},
		{sign + next + "UPDATE a SET id = -id WHERE id = #; INSERT INTO a VALUES (#, 'signed', '@3');", "signed:-"},
		{sign + next + "ALTER TABLE a ADD n int;" + edit, "signed:- signed:2"},
	}
	r := withSource(newRig(t), withBodies(contractsTable+"INSERT INTO a SELECT generate_series(1, 20), 'draft', '@1'"))
	r.stream("a").stop()
	var want []string
	for i, c := range cases {
		r.exec(withBodies("BEGIN;" + strings.ReplaceAll(c.sql, "#", fmt.Sprint(i+1)) + "COMMIT"))
		want = append(want, c.want)
	}
	r.stream("a")
	r.awaitContracts(want...)
	r.awaitEqual("a")
}

// The source keeps up with the writer, so each query races with the edit.
func TestSourceNeverWritesALaterLargeValue(t *testing.T) {
	t.Parallel()
	r := withSource(newRig(t), withBodies(contractsTable+"INSERT INTO a SELECT generate_series(1, 200), 'draft', '@1'"))
	r.stream("a")
	run := r.connect()
	for id := 1; id <= 200; id++ {
		run(fmt.Sprintf("BEGIN; SAVEPOINT s; UPDATE a SET state = 'signed' WHERE id = %d; COMMIT", id))
		if id%2 == 0 {
			run(fmt.Sprintf(withBodies("UPDATE a SET state = 'edited', body = '@2' WHERE id = %d"), id))
		}
	}
	r.awaitEqual("a")
	r.awaitTopic("a", func(records []sourceRecord) error {
		for _, record := range records {
			if strings.Contains(record.value, `"signed","body":"2`) {
				t.Fatalf("a signed contract has the later text: %.60s", record.value)
			}
		}
		return nil
	})
}

// The later changes are beyond what the source can look ahead.
func TestSourceOmitsLargeValuesWhenFarBehind(t *testing.T) {
	t.Parallel()
	r := withSource(newRig(t), withBodies(contractsTable+`INSERT INTO a SELECT generate_series(1, 4), 'draft', '@1';
		CREATE TABLE b (id serial PRIMARY KEY, filler text)`))
	r.stream("a,b").stop()
	r.exec("BEGIN; UPDATE a SET state = 'signed' WHERE id < 4; SAVEPOINT s; UPDATE a SET state = 'signed' WHERE id = 4; COMMIT")
	run := r.connect()
	for range 700 {
		run("INSERT INTO b (filler) VALUES (repeat('x', 100000))")
	}
	r.exec(withBodies("UPDATE a SET state = 'edited', body = '@2' WHERE id = 1; UPDATE a SET body = '@2' WHERE id = 2"))
	r.stream("a,b")
	r.awaitContracts("signed:- edited:2", "signed:- signed:2", "signed:1", "signed:1")
}

func TestSourceReadsLargeValuesWithRightsForColumns(t *testing.T) {
	t.Parallel()
	r := withSource(newRig(t), withBodies(contractsTable+"INSERT INTO a SELECT generate_series(1, 2), 'draft', '@1'"))
	r.exec(fmt.Sprintf(`CREATE ROLE %s LOGIN REPLICATION; GRANT SELECT (id, state, body, ctid, tableoid) ON a TO %[1]s;
		CREATE PUBLICATION %s FOR TABLE a WITH (publish_via_partition_root)`, r.name, r.slot()))
	r.writeDSN(r.server.URL(r.name) + "&user=" + r.name)
	r.stream("a")
	r.exec(withBodies("UPDATE a SET state = 'signed'; UPDATE a SET body = '@2' WHERE id = 2"))
	r.awaitContracts("signed:1", "signed:- signed:2")
}
