package postgres

import (
	"fmt"
	"math/big"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/moldau/moldau/internal/testkit/process"
	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/serde/pg"
	"github.com/moldau/moldau/streams/serde/registry"
	"github.com/moldau/moldau/streams/serde/registry/avro"
	"github.com/moldau/moldau/test/support/subject"
)

// The structs are those of docs/develop/postgres/go.md.
func TestGoReadsTheRows(t *testing.T) {
	subject.SkipIfExternal(t)
	t.Parallel()
	type address struct{ City string }
	type jsonOrder struct {
		ID       int64            `json:"id"`
		PlacedAt pg.Timestamp     `json:"placed_at"`
		Due      *pg.Date         `json:"due"`
		Total    pg.Numeric       `json:"total"`
		Address  pg.JSON[address] `json:"address"`
		Label    pg.Bytes         `json:"label"`
	}
	type avroOrder struct {
		ID       *int64            `avro:"id"`
		PlacedAt *time.Time        `avro:"placed_at,timestamp-micros"`
		Due      *time.Time        `avro:"due,date"`
		Total    *big.Rat          `avro:"total,decimal(10,2)"`
		Address  *pg.JSON[address] `avro:"address"`
		Label    *[]byte           `avro:"label"`
	}
	broker, url, _ := subject.StartWithHTTPAPIs(t, quickBroker()...)
	write := func(format string) *sourceRig {
		r := withSource(newRigOn(t, broker.Address, sharedServer(t)), `CREATE TABLE a (id int PRIMARY KEY,
				placed_at timestamp(3), due date, total numeric(10,2), address jsonb, label bytea, unread text);
			INSERT INTO a VALUES (1, '2026-01-02 03:04:05.6', '2026-02-03', 19.90, '{"city":"Brno"}', 'ab')`)
		r.stream("a", "--format", format)
		return r
	}
	client, err := registry.NewClient(registry.Config{URLs: []string{url}})
	if err != nil {
		t.Fatal(err)
	}
	avroOrders, err := avro.RowSerde[avroOrder](client)
	if err != nil {
		t.Fatal(err)
	}
	j := readRow(write("json"), serde.JSON[jsonOrder]())
	a := readRow(write("avro"), avroOrders)
	for _, got := range []string{
		fmt.Sprint(j.ID, j.PlacedAt, j.Due, j.Total.Rat(), j.Address.Value, j.Label),
		fmt.Sprint(*a.ID, a.PlacedAt, a.Due, a.Total, a.Address.Value, *a.Label),
	} {
		if got != "1 2026-01-02 03:04:05.6 +0000 UTC 2026-02-03 00:00:00 +0000 UTC 199/10 {Brno} [97 98]" {
			t.Errorf("got %s", got)
		}
	}
}

func readRow[T any](r *sourceRig, rows serde.Serde[T]) T {
	value := r.moldau("consume", r.topic("a"), "--max", "1", "-f", "%v")
	row, err := serde.Bind(rows, serde.Context{Topic: r.topic("a")}).Decode([]byte(value))
	if err != nil {
		r.t.Fatal(err)
	}
	return row
}

// runExampleSQL runs a file of the directory examples.
func (r *rig) runExampleSQL(file string) {
	sql, err := os.ReadFile("../../../examples/" + file)
	if err != nil {
		r.t.Fatal(err)
	}
	r.exec(string(sql))
}

// startExample builds a program of the directory examples, and runs it until the test ends.
func (r *rig) startExample(name string) {
	binary := filepath.Join(r.t.TempDir(), name)
	build := exec.Command("go", "build", "-o", binary, "./examples/"+name)
	build.Dir = "../../.."
	if out, err := build.CombinedOutput(); err != nil {
		r.t.Fatalf("%v\n%s", err, out)
	}
	command := exec.Command(binary, "-brokers", r.bootstrap)
	command.Stderr = r.t.Output()
	app, err := process.Start(command)
	if err != nil {
		r.t.Fatal(err)
	}
	r.t.Cleanup(func() { app.Kill() })
}

// TestOutboxExample follows docs/develop/postgres/outbox.md.
func TestOutboxExample(t *testing.T) {
	t.Parallel()
	r := withSource(newRig(t), "")
	r.runExampleSQL("outbox/outbox.sql")
	r.moldau("topic", "create", "events.order", "events.customer")
	r.start("source", "app", "--tables", "outbox").awaitOutput("streaming changes")
	r.startExample("outbox")
	const insert = "INSERT INTO outbox (aggregate_type, aggregate_id, payload) VALUES "
	r.exec(insert + `('order', '7', '{"state": "placed"}'), ('customer', '3', '[1]')`)
	r.exec("BEGIN;" + insert + `('order', '7', '{"state": "lost"}'); ROLLBACK`)
	r.exec(insert + `('order', '7', '{"state": "paid"}')`)
	for topic, want := range map[string]string{
		"events.order":    `7 {"state": "placed"};7 {"state": "paid"};`,
		"events.customer": "3 [1];",
	} {
		patiently.UntilNoError(t, topic+" has its events", func() error {
			got := ""
			err := r.visit(topic, func(record sourceRecord) { got += record.key + " " + record.value + ";" })
			if err == nil && got != want {
				return fmt.Errorf("got %s", got)
			}
			return err
		})
	}
}
