package postgres

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sr"

	"github.com/moldau/moldau/test/support/subject"
)

func TestPipelineKeepsNamesInAnyAlphabet(t *testing.T) {
	t.Parallel()
	broker, _, _ := subject.StartWithHTTPAPIs(t, quickBroker()...)
	tables := []string{"注文", "顧客", "商品", "städte", `"Order Details"`, `"a.b"`, "склад.товары"}
	for _, format := range []string{"json", "avro"} {
		from := withSource(newRigOn(t, broker.Address, sharedServer(t)), "CREATE SCHEMA склад")
		to := newRigOn(t, broker.Address, sharedServer(t))
		for i, table := range tables {
			from.exec(fmt.Sprintf("CREATE TABLE %s (番号 int PRIMARY KEY, 名前 text, 住所 text); "+
				"INSERT INTO %[1]s VALUES (%d, 'n', 'a')", table, i))
		}
		to.exec("CREATE TABLE 商品 (番号 int PRIMARY KEY)") // it gets its columns from the records
		from.stream("*.*", "--format", format)
		to.start("sink", to.name, "--topics", from.name+".*", "--alter-tables")
		for i, table := range tables {
			to.await("SELECT 番号, 名前, 住所 FROM "+table, fmt.Sprint(i, "|n|a"))
		}
		from.exec(`ALTER TABLE 商品 ADD "2 値" int; UPDATE 商品 SET "2 値" = 7; DELETE FROM 注文`)
		to.await(`SELECT "2 値" FROM 商品`, "7")
		to.await("SELECT count(*) FROM 注文", "0")
		from.awaitStatus(0)
		if got := from.storedState()["position"]["version"]; string(got) != "2" {
			t.Errorf("the position has the version %s, which an earlier release would accept", got)
		}
	}
}

// storedState returns the members of the last value of each key in the source's position topic.
func (r *sourceRig) storedState() map[string]map[string]json.RawMessage {
	r.t.Helper()
	state := map[string]map[string]json.RawMessage{}
	err := r.visit(r.positionTopic(), func(record sourceRecord) {
		var members map[string]json.RawMessage
		if json.Unmarshal([]byte(record.value), &members) == nil {
			state[record.key] = members
		}
	})
	if err != nil {
		r.t.Fatal(err)
	}
	return state
}

func (r *sourceRig) positionTopic() string { return "moldau-pg-source-" + r.name + ".position" }

// An earlier release wrote städte and größe exactly as this one writes st_dte and gr__e. So the test renames
// those, in the database and in the stored state, and removes the member that the state did not have.
func TestSourceKeepsTheNamesOfAnEarlierRelease(t *testing.T) {
	t.Parallel()
	broker, url, _ := subject.StartWithHTTPAPIs(t, quickBroker()...)
	r := withSource(newRigOn(t, broker.Address, sharedServer(t)),
		"CREATE TABLE st_dte (gr__e int PRIMARY KEY, __ text); INSERT INTO st_dte VALUES (1, 'a')")
	r.stream("*", "--format", "avro").stop()
	r.exec("ALTER TABLE st_dte RENAME TO städte; ALTER TABLE städte RENAME gr__e TO größe; ALTER TABLE städte RENAME __ TO 名前")
	state := r.storedState()["table/public.st_dte"]
	delete(state, "topic")
	text, _ := json.Marshal(state)
	renamed := strings.NewReplacer(`"st_dte"`, `"städte"`, "gr__e", "größe", `"__"`, `"名前"`).Replace(string(text))
	err := r.kafka.ProduceSync(t.Context(),
		&kgo.Record{Topic: r.positionTopic(), Key: []byte("table/public.st_dte")},
		&kgo.Record{Topic: r.positionTopic(), Key: []byte("table/public.städte"), Value: []byte(renamed)}).FirstErr()
	if err != nil {
		t.Fatal(err)
	}
	to := newRigOn(t, broker.Address, sharedServer(t))
	to.start("sink", to.name, "--topics", r.name+".*", "--alter-tables")

	r.exec("INSERT INTO städte VALUES (2, 'b')")
	r.stream("*", "--format", "avro")
	to.await("SELECT größe, 名前 FROM st_dte ORDER BY 1", "1|a\n2|b")
	registry, err := sr.NewClient(sr.URLs(url))
	if err != nil {
		t.Fatal(err)
	}
	for _, part := range []string{"-key", "-value"} {
		if versions, err := registry.SubjectVersions(t.Context(), r.topic("st_dte")+part); len(versions) != 1 {
			t.Errorf("the subject of the %s has the versions %v: %v", part, versions, err)
		}
	}
	if got := r.storedState()["position"]["version"]; string(got) != "1" {
		t.Errorf("the position has the version %s, although no name is escaped", got)
	}

	// The lossy names of the new column and the new table are taken.
	r.exec(`ALTER TABLE städte ADD 住所 text; INSERT INTO städte VALUES (3, 'c', 'd');
		CREATE TABLE stödte (id int PRIMARY KEY); INSERT INTO stödte VALUES (4)`)
	to.await("SELECT 名前, 住所 FROM st_dte WHERE größe = 3", "c|d")
	to.await("SELECT id FROM stödte", "4")
	r.awaitTopic("st_dte", func(records []sourceRecord) error {
		if len(records) != 3 {
			return fmt.Errorf("got %d records for 3 rows", len(records))
		}
		return nil
	})
}
