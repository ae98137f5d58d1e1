package cli

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
)

// agedShop is an application whose first three orders have expired. Its visits have not.
type agedShop struct {
	shell
	bootstrap string
}

func newAgedShop(t *testing.T) agedShop {
	if testing.Short() {
		t.Skip("waits for rebalances")
	}
	bootstrap := startTestBroker(t)
	s := newShell(t, "MOLDAU_BOOTSTRAP="+bootstrap)
	s.mustRun("", "topic", "create", "orders", "visits", "totals", "-p", "2")
	s.mustRun("a:x\na:x\nb:x\n", "produce", "orders", "-K", ":")
	s.mustRun("a:x\n", "produce", "visits", "-K", ":")
	if err := runToEnd(t, defineShop(time.Hour, "recent"), "shop", bootstrap); err != nil {
		t.Fatal(err)
	}
	s.expectOutput("streams reset shop --dry-run", exitOK, `would be deleted\n\ndry run`)
	s.mustRun("", "topic", "trim-prefix", "orders", "--before", "end", "--yes")
	return agedShop{s, bootstrap}
}

func defineShop(window time.Duration, windowStore string) *streams.Builder {
	b := streams.NewBuilder()
	orders := streams.Source(b, "orders", serde.String, serde.String)
	totals := orders.GroupByKey().Count(streams.Materialized("totals"))
	totals.ToStream().WithValueSerde(serde.JSON[int64]()).To("totals")
	byProduct := streams.GroupBy(orders, func(_, product string) string { return product })
	streams.CountWindows(byProduct, streams.Tumbling(window, streams.Grace(0)), streams.Materialized(windowStore))
	streams.Source(b, "visits", serde.String, serde.String).GroupByKey().Count(streams.Materialized("visitors"))
	return b
}

func (s agedShop) expectTotals(t *testing.T, topic, want string) {
	t.Helper()
	totals := make(map[string]string)
	for row := range strings.FieldsSeq(s.mustRun("", "consume", topic, "--until", "end", "-f", `%k=%v\n`)) {
		key, value, _ := strings.Cut(row, "=")
		totals[key] = value
	}
	if fmt.Sprint(totals) != want {
		t.Errorf("got %v, want %s", totals, want)
	}
}

func TestResetNamesTheStateThatItCannotRebuild(t *testing.T) {
	s := newAgedShop(t)
	const loss = `records of orders have expired.*: recent, totals\n`
	s.expectOutput("streams reset shop", exitFailed, loss+`.*--allow-missing`)
	s.expectOutput("streams reset shop --dry-run", exitOK, loss+`.*--allow-missing`)
	s.expectOutput("streams reset shop --dry-run -o json", exitOK, `"stateLoss"`)
	if err := runToEnd(t, defineShop(time.Hour, "recent"), "shop", s.bootstrap); err != nil {
		t.Fatalf("after the refusal: %v", err)
	}
	s.expectOutput("streams reset shop --allow-missing", exitOK, `shop-totals-changelog deleted(?s:.*)`+loss)
}

func TestNewStoreNameKeepsTheOtherStores(t *testing.T) {
	s := newAgedShop(t)
	const deletion = "topic delete shop-recent-changelog"
	err := runToEnd(t, defineShop(time.Minute, "recent"), "shop", s.bootstrap)
	if !regexp.MustCompile(`new name.*` + deletion + "`$").MatchString(fmt.Sprint(err)) {
		t.Fatalf("with another window, the application returned %v", err)
	}
	order := func() {
		s.mustRun("a:x\n", "produce", "orders", "-K", ":")
		if err := runToEnd(t, defineShop(time.Minute, "minutes"), "shop", s.bootstrap); err != nil {
			t.Fatal(err)
		}
	}
	order()
	s.expectOutput(deletion, exitOK, ``)
	order()
	s.expectTotals(t, "totals", "map[a:4 b:1]")
}

// oldRow is a row in one partition of the changelog. A deleted row has no orders.
type oldRow struct {
	Partition int32
	Orders    int64
}

func addPartition(c *streams.ProcessorContext[string, oldRow], r streams.Record[string, int64]) error {
	_, partition, _, _ := c.RecordMetadata()
	c.Forward(streams.Record[string, oldRow]{Key: r.Key, Value: oldRow{partition, r.Value}})
	return nil
}

func defineShop2() *streams.Builder {
	type byPartition = map[int32]int64
	type Total struct{ Orders int64 }
	b := streams.NewBuilder().UseJSON().RepartitionInputs()

	changelog := streams.Source(b, "shop-totals-changelog", serde.String, serde.Int64)
	rows := streams.Process(changelog, streams.ProcessorFunc(addPartition))
	before := streams.Aggregate(rows.GroupByKey(), func() byPartition { return byPartition{} },
		func(_ string, row oldRow, latest byPartition) byPartition {
			latest[row.Partition] = row.Orders
			return latest
		}, streams.Materialized("before"))

	since := streams.Source(b, "orders", serde.String, serde.String).GroupByKey().Count(streams.Materialized("since"))
	streams.OuterJoinTables(before, since, func(before streams.Opt[byPartition], since streams.Opt[int64]) Total {
		sum, _ := since.Get()
		old, _ := before.Get()
		for _, orders := range old {
			sum += orders
		}
		return Total{Orders: sum}
	}).ToStream().To("totals2")
	return b
}

// This follows docs/develop/streams/carry-over.md, with more partitions and another type.
func TestStateIsCarriedIntoANewApplication(t *testing.T) {
	s := newAgedShop(t)
	// These have not expired, and must not count twice. The key also gets a second row, as it does when
	// partitions are added under a running application.
	s.mustRun("b:x\n", "produce", "orders", "-K", ":", "--partition", "0")
	s.mustRun("b:x\n", "produce", "orders", "-K", ":", "--partition", "1")
	if err := runToEnd(t, defineShop(time.Hour, "recent"), "shop", s.bootstrap); err != nil {
		t.Fatal(err)
	}
	s.mustRun("", "topic", "alter", "orders", "-p", "3", "--allow-breaking", "shop")
	s.mustRun("a:x\nc:x\nd:x\n", "produce", "orders", "-K", ":")
	s.mustRun("", "topic", "alter", "shop-totals-changelog", "-c", "moldau.protected=true")
	s.expectOutput("streams reset shop --allow-missing", exitFailed, `protected`)
	offsets := regexp.MustCompile(`(?m)^orders,.*\n`).FindAllString(s.mustRun("", "group", "offsets", "shop"), -1)
	s.mustRun("", "topic", "create", "totals2", "-c", "cleanup.policy=compact")

	seekAndRun := func() {
		s.mustRun(strings.Join(offsets, ""), "group", "seek", "shop2", "--file", "-")
		if err := runToEnd(t, defineShop2(), "shop2", s.bootstrap); err != nil {
			t.Fatal(err)
		}
	}
	seekAndRun()
	s.expectTotals(t, "totals2", `map[a:{"Orders":3} b:{"Orders":3} c:{"Orders":1} d:{"Orders":1}]`)

	s.expectOutput("streams reset shop2 --allow-missing", exitOK, `warning: .*shop-totals-changelog.*twice`)
	s.mustRun("b:x\n", "produce", "orders", "-K", ":")
	seekAndRun()
	s.expectTotals(t, "totals2", `map[a:{"Orders":3} b:{"Orders":4} c:{"Orders":1} d:{"Orders":1}]`)
}

func TestResetLoadsTablesFromTheirStart(t *testing.T) {
	if testing.Short() {
		t.Skip("waits for rebalances")
	}
	bootstrap := startTestBroker(t)
	s := agedShop{newShell(t, "MOLDAU_BOOTSTRAP="+bootstrap), bootstrap}
	s.mustRun("", "topic", "create", "orders", "customers", "regions", "-p", "1")
	s.mustRun("a:north\nb:south\n", "produce", "customers", "-K", ":")
	order := func(customer string) {
		s.mustRun(customer+":x\n", "produce", "orders", "-K", ":")
		b := streams.NewBuilder()
		orders := streams.Source(b, "orders", serde.String, serde.String)
		customers := streams.TableSource(b, "customers", serde.String, serde.String)
		streams.JoinTable(orders, customers, func(_, region string) string { return region }).To("regions")
		if err := runToEnd(t, b, "shop", bootstrap); err != nil {
			t.Fatal(err)
		}
	}
	order("a")
	s.expectOutput("streams reset shop --to end", exitOK, `customers +0 +2 +0\norders +0 +1 +1\n`)
	s.expectOutput("streams reset shop --to end", exitOK, `customers +0 +0 +0\n`)
	order("b")
	s.expectTotals(t, "regions", "map[a:north b:south]")
}
