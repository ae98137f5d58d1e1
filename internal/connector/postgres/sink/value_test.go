package sink

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/connector/postgres"
)

// newTimeDecoder returns a decoder of change events for a table with the one column c.
func newTimeDecoder(typeName string, precision int32) *decoder {
	c := column{Name: "c", BuiltInName: typeName, Modifier: precision, BaseDelimiter: ","}
	return &decoder{
		table:   &table{columns: []column{c}, byName: map[string]int{"c": 0}},
		options: &Options{IsDebezium: true},
	}
}

// changeEvent returns an event with a value for c. It has a schema unless logicalType is empty.
func changeEvent(logicalType, value string) *kgo.Record {
	event := fmt.Sprintf(`{"after":{"c":%s},"source":{"connector":"mysql"},"op":"c"}`, value)
	if logicalType != "" {
		const wrapper = `{"schema":{"fields":[{"field":"after","fields":[{"field":"c","name":%q}]}]},"payload":%s}`
		event = fmt.Sprintf(wrapper, logicalType, event)
	}
	return &kgo.Record{Topic: "t", Value: []byte(event)}
}

func TestTimeHasTheUnitOfItsSchema(t *testing.T) {
	const debezium, connect = "io.debezium.time.", "org.apache.kafka.connect.data."
	for _, c := range []struct {
		column, logicalType, number string
		want                        string // empty for a bad record
	}{
		{column: "time", logicalType: debezium + "MicroTime", number: "60000000", want: "00:01:00.000000000"},
		{column: "time", logicalType: debezium + "Time", number: "43200500", want: "12:00:00.500000000"},
		{column: "time", logicalType: debezium + "NanoTime", number: "1000", want: "00:00:00.000001000"},
		{column: "time", logicalType: connect + "Time", number: "86400000", want: "24:00:00.000000000"},
		{
			column:      "interval",
			logicalType: debezium + "MicroDuration",
			number:      "-3600000001",
			want:        "-01:00:00.000001000",
		},
		{column: "interval", logicalType: connect + "Time", number: "1", want: "00:00:00.001000000"},
		{column: "timestamp", logicalType: debezium + "Timestamp", number: "1000", want: "1970-01-01 00:00:01"},
		{
			column:      "timestamp",
			logicalType: debezium + "MicroTimestamp",
			number:      "1000",
			want:        "1970-01-01 00:00:00.001",
		},
		{
			column:      "timestamp",
			logicalType: debezium + "NanoTimestamp",
			number:      "-1",
			want:        "1969-12-31 23:59:59.999999999",
		},
		{column: "timestamp", logicalType: debezium + "Date", number: "1", want: "1970-01-02"},
		{column: "date", logicalType: debezium + "Timestamp", number: "86400000", want: "1970-01-02 00:00:00"},
		{column: "date", number: "1", want: "1970-01-02"},
		{column: "date", number: "1767225600000"},
		{column: "timestamp", logicalType: debezium + "MicroTime", number: "1"},
		{column: "time", logicalType: debezium + "Timestamp", number: "1"},
		{column: "timestamptz", logicalType: debezium + "Timestamp", number: "1"},
	} {
		for _, precision := range []int32{-1, 3} {
			got, err := newTimeDecoder(c.column, precision).decode(t.Context(), changeEvent(c.logicalType, c.number))
			if string(got.texts[0]) != c.want || (asBadRecord(err) != nil) != (c.want == "") {
				t.Errorf("%+v with the precision %d: got %q, %v", c, precision, got.texts[0], err)
			}
		}
	}
}

func TestTimeWithoutAUnitStopsTheSink(t *testing.T) {
	for _, column := range []string{"time", "timestamp", "interval"} {
		_, err := newTimeDecoder(column, 3).decode(t.Context(), changeEvent("", "60000000"))
		if !postgres.IsPermanent(err) || asBadRecord(err) != nil || !strings.Contains(err.Error(), `"c"`) {
			t.Errorf("%s: got the error %v", column, err)
		}
	}
}

func TestTimeUnitsOfTheOptions(t *testing.T) {
	d := newTimeDecoder("time", 3)
	expect := func(r *kgo.Record, want string) {
		t.Helper()
		if got, err := d.decode(t.Context(), r); err != nil || string(got.texts[0]) != want {
			t.Errorf("got %q, %v, want %q", got.texts[0], err, want)
		}
	}
	d.options.TimeUnits = map[string]time.Duration{"c": time.Microsecond, "other.c": time.Nanosecond}
	expect(changeEvent("", "1000"), "00:00:00.001000000")
	expect(changeEvent("io.debezium.time.Time", "1000"), "00:00:01.000000000")
	d.options.TimeUnits["t.c"] = time.Millisecond
	expect(changeEvent("", "1000"), "00:00:01.000000000")
	d.table.columns[0].IsArray = true
	expect(changeEvent("", "[1000,null]"), `{"00:00:01.000000000",NULL}`)
}

func TestTimeUnitMustNameAColumn(t *testing.T) {
	feeds := []*feed{{Route: Route{Topic: "shop.t"}, table: newTimeDecoder("time", -1).table}}
	for entry, isValid := range map[string]bool{"c": true, "shop.t.c": true, "x": false, "shop.x.c": false} {
		findings := checkTimeUnits(map[string]time.Duration{entry: time.Millisecond}, feeds)
		if err := findings.Err(); (err == nil) != isValid {
			t.Errorf("%s: got %v", entry, err)
		}
	}
}

func TestOnlyAUnitWithATopicAppliesToADate(t *testing.T) {
	d := newTimeDecoder("date", -1)
	d.options.TimeUnits = map[string]time.Duration{"c": time.Microsecond}
	got, err := d.decode(t.Context(), changeEvent("", "20454"))
	if err != nil || string(got.texts[0]) != "2026-01-01" {
		t.Errorf("without a topic: got %q, %v", got.texts[0], err)
	}
	d.options.TimeUnits["t.c"] = time.Millisecond
	got, err = d.decode(t.Context(), changeEvent("", "1767225600000"))
	if err != nil || string(got.texts[0]) != "2026-01-01 00:00:00" {
		t.Errorf("with a topic: got %q, %v", got.texts[0], err)
	}
}

func TestTimestampInAnotherUnitThanDeclaredIsABadRecord(t *testing.T) {
	for number, unit := range map[string]time.Duration{
		"1767225600001":    time.Microsecond,
		"1767225600000001": time.Millisecond,
		"1767225600000002": time.Nanosecond,
		"1767225600000":    time.Nanosecond,
	} {
		d := newTimeDecoder("timestamp", -1)
		d.options.TimeUnits = map[string]time.Duration{"c": unit}
		if got, err := d.decode(t.Context(), changeEvent("", number)); asBadRecord(err) == nil {
			t.Errorf("%s in units of %v: got %q, %v", number, unit, got.texts[0], err)
		}
	}
}

func TestTrustedUnitAllowsAnyTimestamp(t *testing.T) {
	d := newTimeDecoder("timestamp", -1)
	d.options.TimeUnits = map[string]time.Duration{"c": time.Microsecond}
	d.options.TrustTimeUnits = true
	for number, want := range map[string]string{
		"253402300800000000": "10000-01-01 00:00:00",
		"172800000001":       "1970-01-03 00:00:00.000001",
	} {
		if got, err := d.decode(t.Context(), changeEvent("", number)); err != nil || string(got.texts[0]) != want {
			t.Errorf("got %q, %v, want %q", got.texts[0], err, want)
		}
	}
}

func TestTimeInAKeyHasTheUnitOfTheKeysSchema(t *testing.T) {
	d := newTimeDecoder("timestamp", -1)
	d.table.columns[0].KeyEquals = "="
	d.table.key = []int{0}
	const key = `{"schema":{"fields":[{"field":"c","name":"io.debezium.time.Timestamp"}]},"payload":{"c":1000}}`
	got, err := d.decode(t.Context(), &kgo.Record{Key: []byte(key)})
	if err != nil || string(got.texts[0]) != "1970-01-01 00:00:01" {
		t.Errorf("got %q, %v", got.texts[0], err)
	}
}
