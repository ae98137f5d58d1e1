package iceberg

import (
	"fmt"
	"testing"
)

func TestUpsertKeepsOneDeleteFileForEachDataFile(t *testing.T) {
	l := newLake(t)
	l.run("topic create events")
	const flags = "--topics events --upsert"
	const sum = "SELECT count(*), sum(value::INT) FROM t"
	write := func(first, end, value int) {
		var records []string
		for key := first; key < end; key++ {
			records = append(records, fmt.Sprintf("%d:%d", key, value))
		}
		l.run("produce events -K :", records...)
	}
	files := "SELECT count(*), sum(record_count) FROM iceberg_metadata('" + l.root + "/events') " +
		"WHERE status <> 'DELETED' AND manifest_content = 'DELETE'"
	for _, first := range []int{0, 100} {
		write(first, first+100, 0)
		l.catchUp(flags)
	}
	write(0, 1, 1)
	l.catchUp(flags)
	sink := l.startSink("lake", flags+" --no-maintenance")
	write(99, 101, 1) // the first delete of one file, and the second of another
	l.await("events", sum, "200|3")
	write(1, 2, 1)
	l.await("events", sum, "200|4")
	sink.Kill()
	l.expect("duckdb", "events", files, "2|4")
	for _, engine := range engines() {
		l.expect(engine, "events", sum, "200|4")
	}
	write(0, 200, 2)
	l.catchUp(flags)
	l.expect("duckdb", "events", files, "0|NULL")
	l.expect("duckdb", "events", sum, "200|400")
}

func TestUpsertFollowsTypeChanges(t *testing.T) {
	l := newLake(t)
	const topic = "shop.public.items"
	const flags = "--topics " + topic + "=items --upsert"
	l.run("topic create " + topic)
	l.run("schema config " + topic + "-value --compatibility NONE")
	const schema = `{"type":"record","name":"Item","fields":[
		{"name":"price","type":{"type":"bytes","logicalType":"decimal","precision":30,"scale":%d}},
		{"name":"sold","type":{"type":%s}},{"name":"sizes","type":{"type":"array","items":%q}},{"name":"n","type":%q}]}`
	const date, instant = `"int","logicalType":"date"`, `"long","logicalType":"timestamp-micros"`
	for _, types := range [][]any{{2, date, "int", "int"}, {4, instant, "string", "int"}, {4, instant, "string", "boolean"}} {
		l.run("schema register "+topic+"-value -", fmt.Sprintf(schema, types...))
	}
	write := func(version string, records ...string) {
		l.run("produce "+topic+" -K = --value-schema "+topic+"-value@"+version, records...)
	}
	const old = `={"price":12345678901234567890.15,"sold":"1969-12-31","sizes":[1,2],"n":1}`
	write("1", "a"+old, "b"+old)
	l.catchUp(flags)
	write("1", "b"+old)
	write("2", `b={"price":0.125,"sold":"2026-01-01T12:00:00Z","sizes":["XL"],"n":2}`)
	write("1", "c"+old)
	l.catchUp(flags)
	const converted = "12345678901234567890.1500|1969-12-31 00:00:00+00|[1, 2]|1"
	for _, engine := range engines() {
		l.expect(engine, "items", "SELECT COLUMNS('^[^_]') FROM t ORDER BY _kafka_offset",
			converted+"\n0.1250|2026-01-01 12:00:00+00|[XL]|2\n"+converted)
	}
	l.expectStop(flags+" --column "+topic+".price=double", "1500. does not fit that")
	for _, declared := range []string{"string", "int"} {
		l.catchUp(flags + " --column " + topic + ".n=" + declared)
	}
	l.expect("duckdb", "items", "SELECT sum(n) FROM t", "4")
	write("3", `b={"price":1,"sold":"2026-01-01T12:00:00Z","sizes":[],"n":true}`)
	l.expectStop(flags, "--replace-columns.*pg resync shop --tables public.items")
}
