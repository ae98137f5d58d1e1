package interfaces

import (
	"bufio"
	"encoding/csv"
	"encoding/json/v2"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

type object = map[string]any

// shape is a kind of record. All have the fields id, email and total, which the workloads use.
type shape struct {
	name   string
	weight int // one record counts as that many orders
	fill   func(r *rand.Rand, record object)
}

var shapes = []shape{
	{name: "order", weight: 1, fill: fillOrder},
	{name: "wide", weight: 5, fill: fillWide},
}

// fillOrder makes a nested record of about 300 bytes.
func fillOrder(r *rand.Rand, record object) {
	item := func() any { return object{"sku": fmt.Sprint("SKU-", r.IntN(100_000)), "quantity": 1 + r.IntN(5)} }
	record["customer"] = object{"name": phrase(r, 2), "city": phrase(r, 1), "since": 2000 + r.IntN(26)}
	record["items"] = []any{item(), item()}
	record["express"] = r.IntN(2) == 0
	record["note"] = phrase(r, 7)
}

// fillWide makes a flat record of 60 more fields and about 1,500 bytes.
func fillWide(r *rand.Rand, record object) {
	for i := range 20 {
		record[fmt.Sprint("text_", i)] = phrase(r, 3)
		record[fmt.Sprint("count_", i)] = r.IntN(1 << 30)
		record[fmt.Sprint("flag_", i)] = r.IntN(2) == 0
	}
}

// words include some that JSON and CSV must escape, and some beyond ASCII.
var words = strings.Fields(`parcel door Zürich gift fragile "urgent" Oslo morning, neighbour Plzeň return invoice`)

func phrase(r *rand.Rand, length int) string {
	chosen := make([]string, length)
	for i := range chosen {
		chosen[i] = words[r.IntN(len(words))]
	}
	return strings.Join(chosen, " ")
}

// firstTimestamp is that of the first record of the file "timed". Each further one is 1 ms later.
const firstTimestamp = 1767225600000

func (s shape) newRecord(r *rand.Rand, i int) object {
	record := object{
		"id":    fmt.Sprintf("%016x", r.Uint64()),
		"email": fmt.Sprintf("user%d@example.com", (i+7)%1000), // a search and a filter match a thousandth
		"total": float64(999-i%1000) + 0.25,
	}
	s.fill(r, record)
	return record
}

// writeInput creates dir with the same records in several files, their schemas and their SQL columns.
func writeInput(dir string, s shape, records int) (err error) {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	files := map[string]*bufio.Writer{}
	const fileNames = "values keyed records timed table.csv columns avro.schema json.schema protobuf.schema"
	for name := range strings.FieldsSeq(fileNames) {
		f, createErr := os.Create(filepath.Join(dir, name))
		if createErr != nil {
			return createErr
		}
		w := bufio.NewWriter(f) // Flush returns the first error of its writes
		defer func() { err = errors.Join(err, w.Flush(), f.Close()) }()
		files[name] = w
	}
	random := rand.New(rand.NewPCG(1, 1))
	sample := s.newRecord(random, 0)
	fmt.Fprint(files["avro.schema"], toJSON(avroType(sample, "Root")))
	fmt.Fprint(files["json.schema"], toJSON(jsonSchema(sample)))
	fmt.Fprint(files["protobuf.schema"], `syntax = "proto3";`, protobufMessages(sample, "Root"))
	fmt.Fprint(files["columns"], sqlColumns(sample))
	table := csv.NewWriter(files["table.csv"])
	defer table.Flush()
	names := sortedNames(sample)
	_ = table.Write(names)
	for i := range records {
		record := s.newRecord(random, i)
		value := toJSON(record)
		fmt.Fprintln(files["values"], value)
		fmt.Fprintf(files["keyed"], "%s\t%s\n", record["id"], value)
		fmt.Fprintf(files["records"], `{"key":%q,"value":%s}`+"\n", record["id"], value)
		fmt.Fprintf(files["timed"], `{"timestamp":%d,"value":%s}`+"\n", firstTimestamp+int64(i), value)
		_ = table.Write(cells(record, names))
	}
	return nil
}

func cells(record object, names []string) (row []string) {
	for _, name := range names {
		text, isText := record[name].(string)
		if !isText {
			text = toJSON(record[name])
		}
		row = append(row, text)
	}
	return row
}

func toJSON(v any) string {
	text, _ := json.Marshal(v, json.Deterministic(true)) // the values of this file have a JSON form
	return string(text)
}

func sortedNames(o object) []string { return slices.Sorted(maps.Keys(o)) }

// typeNames are the names of one type in the schema languages.
type typeNames struct{ avro, json, protobuf, sql string }

func typeOf(v any) typeNames {
	switch v.(type) {
	case string:
		return typeNames{avro: "string", json: "string", protobuf: "string", sql: "text"}
	case int:
		return typeNames{avro: "long", json: "integer", protobuf: "int64", sql: "bigint"}
	case float64:
		return typeNames{avro: "double", json: "number", protobuf: "double", sql: "float8"}
	case bool:
		return typeNames{avro: "boolean", json: "boolean", protobuf: "bool", sql: "boolean"}
	}
	return typeNames{sql: "jsonb"}
}

func avroType(v any, name string) any {
	switch v := v.(type) {
	case object:
		var fields []object
		for _, field := range sortedNames(v) {
			fields = append(fields, object{"name": field, "type": avroType(v[field], name+"_"+field)})
		}
		return object{"type": "record", "name": name, "fields": fields}
	case []any:
		return object{"type": "array", "items": avroType(v[0], name)}
	}
	return typeOf(v).avro
}

func jsonSchema(v any) object {
	switch v := v.(type) {
	case object:
		properties := object{}
		for name, field := range v {
			properties[name] = jsonSchema(field)
		}
		return object{"type": "object", "required": sortedNames(v), "properties": properties}
	case []any:
		return object{"type": "array", "items": jsonSchema(v[0])}
	}
	return object{"type": typeOf(v).json}
}

func protobufMessages(o object, name string) string {
	var fields, others string
	for i, field := range sortedNames(o) {
		v, label := o[field], ""
		if list, ok := v.([]any); ok {
			v, label = list[0], "repeated "
		}
		kind := typeOf(v).protobuf
		if inner, ok := v.(object); ok {
			kind = name + "_" + field
			others += protobufMessages(inner, kind)
		}
		fields += fmt.Sprintf("%s%s %s = %d;\n", label, kind, field, i+1)
	}
	return fmt.Sprintf("\nmessage %s {\n%s}%s", name, fields, others)
}

func sqlColumns(o object) string {
	var columns []string
	for _, name := range sortedNames(o) {
		columns = append(columns, name+" "+typeOf(o[name]).sql)
	}
	return strings.Join(columns, ", ")
}
