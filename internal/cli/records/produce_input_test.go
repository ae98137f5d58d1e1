package records

import (
	"bytes"
	"context"
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/client/recordjson"
)

func parseWith(o inputOptions, text string) (*kgo.Record, error) {
	in, err := newRecordInput(o, &recordjson.Encoder{})
	if err != nil {
		return nil, err
	}
	r := new(kgo.Record)
	return r, in.parse(context.Background(), []byte(text), r)
}

func TestTextParser(t *testing.T) {
	for _, c := range []struct {
		options    inputOptions
		line       string
		key, value []byte
	}{
		{inputOptions{}, "a:1", nil, []byte("a:1")},
		{inputOptions{key: "k", hasKey: true}, "v", []byte("k"), []byte("v")},
		{inputOptions{separator: ":"}, "a:1:2", []byte("a"), []byte("1:2")},
		{inputOptions{separator: "=>"}, "a=>1", []byte("a"), []byte("1")},
		{inputOptions{separator: ":"}, ":", []byte{}, []byte{}},
		{inputOptions{separator: ":", tombstone: true}, "a:", []byte("a"), nil},
		{inputOptions{separator: ":"}, "a:", []byte("a"), []byte{}},
		{inputOptions{}, "", nil, []byte{}},
	} {
		r, err := parseWith(c.options, c.line)
		if err != nil {
			t.Errorf("%q: %v", c.line, err)
			continue
		}
		if !reflect.DeepEqual(r.Key, c.key) || !reflect.DeepEqual(r.Value, c.value) || r.Partition != anyPartition {
			t.Errorf("%q: key %q, value %q, partition %d, want %q, %q, any",
				c.line, r.Key, r.Value, r.Partition, c.key, c.value)
		}
	}
	_, err := parseWith(inputOptions{separator: "\t"}, "no tab")
	if err == nil || !strings.Contains(err.Error(), `"\t"`) {
		t.Errorf("a line without separator: error %v, want one that names it", err)
	}
}

func TestProduceOptions(t *testing.T) {
	o := inputOptions{separator: `\t`, headers: []string{"a=1", "b=", "c=x=y"}, partition: 3, hasPartition: true}
	r, err := parseWith(o, "k\tv")
	want := []kgo.RecordHeader{
		{Key: "a", Value: []byte("1")},
		{Key: "b", Value: []byte{}},
		{Key: "c", Value: []byte("x=y")},
	}
	if err != nil || !reflect.DeepEqual(r.Headers, want) || r.Partition != 3 || string(r.Key) != "k" {
		t.Errorf("%v, %v; want headers %v, partition 3, key k", r, err, want)
	}
	for _, bad := range []inputOptions{{separator: `\q`}, {headers: []string{"novalue"}}, {zone: "Mars"}} {
		if _, err := newRecordInput(bad, &recordjson.Encoder{}); err == nil {
			t.Errorf("%+v: no error", bad)
		}
	}
}

func parseJSONRecord(line []byte) (*kgo.Record, error) {
	return parseWith(inputOptions{json: true}, string(line))
}

func TestParseJSONRecord(t *testing.T) {
	for _, c := range []struct {
		line string
		want kgo.Record
	}{
		{`{}`, kgo.Record{Partition: -1}},
		{`{"key":"k","value":"v"}`, kgo.Record{Partition: -1, Key: []byte("k"), Value: []byte("v")}},
		{`{"key":null,"value":""}`, kgo.Record{Partition: -1, Value: []byte{}}},
		{`{"value":{"b":1, "a":[2]}}`, kgo.Record{Partition: -1, Value: []byte(`{"b":1, "a":[2]}`)}},
		{`{"value":12.50}`, kgo.Record{Partition: -1, Value: []byte("12.50")}},
		{`{"valueBase64":"/wA=","keyBase64":""}`, kgo.Record{Partition: -1, Key: []byte{}, Value: []byte{0xff, 0}}},
		{`{"partition":4,"topic":"x","offset":9}`, kgo.Record{Partition: 4}},
		{`{"timestamp":1700000000000}`, kgo.Record{Partition: -1, Timestamp: time.UnixMilli(1700000000000)}},
		{`{"headers":{"z":"1","a":"2","z":null}}`, kgo.Record{Partition: -1, Headers: []kgo.RecordHeader{
			{Key: "z", Value: []byte("1")}, {Key: "a", Value: []byte("2")}, {Key: "z"}}}},
		{`{"headers":[{"key":"a","value":"1"},{"key":"a","valueBase64":"/w=="}]}`, kgo.Record{
			Partition: -1,
			Headers: []kgo.RecordHeader{
				{Key: "a", Value: []byte("1")}, {Key: "a", Value: []byte{0xff}}},
		}},
	} {
		got, err := parseJSONRecord([]byte(c.line))
		if err != nil || !reflect.DeepEqual(*got, c.want) {
			t.Errorf("%s: %+v, %v, want %+v", c.line, got, err, c.want)
		}
	}
	r, err := parseJSONRecord([]byte(`{"timestamp":"2026-01-01T00:00:00Z"}`))
	if err != nil || r.Timestamp.UnixMilli() != 1767225600000 {
		t.Errorf("a time in RFC 3339: %v, %v", r, err)
	}
	for line, want := range map[string]string{
		``:                                   "not a JSON record",
		`7`:                                  "not a JSON record",
		`{"vlaue":"x"}`:                      `unknown field "vlaue"`,
		`{} {}`:                              "unexpected data after",
		`{"value":"a","valueBase64":"YQ"}`:   "",
		`{"value":"a","valueBase64":"YQ=="}`: "mutually exclusive",
		`{"partition":-1}`:                   "negative",
		`{"partition":"1"}`:                  "partition",
		`{"timestamp":1700000000000000}`:     "milliseconds",
		`{"timestamp":"noon"}`:               "timestamp",
		`{"headers":"a"}`:                    "headers",
		`{"headers":[{"name":1}]}`:           "",
	} {
		_, err := parseJSONRecord([]byte(line))
		if (err == nil && want != "") || (err != nil && !strings.Contains(err.Error(), want)) {
			t.Errorf("%s: error %v, want %q in it", line, err, want)
		}
	}
}

func TestJSONRecordRoundTrip(t *testing.T) {
	for _, r := range []*kgo.Record{
		testRecord(),
		{Topic: "t", Timestamp: time.UnixMilli(0)},
		{Topic: "t", Timestamp: time.UnixMilli(5), Key: []byte{}, Value: []byte("<a>&\u2028\"\n\x00")},
		{
			Topic:     "t",
			Timestamp: time.UnixMilli(5),
			Headers:   []kgo.RecordHeader{{Key: "x", Value: []byte{}}, {Key: "x"}, {Key: "", Value: []byte{0x80}}},
		},
	} {
		text := recordjson.Exact(r).AppendLine(nil)
		if !bytes.HasSuffix(text, []byte("\n")) || bytes.Count(text, []byte("\n")) != 1 {
			t.Errorf("%q is not one line", text)
		}
		got, err := parseJSONRecord(text)
		if err != nil {
			t.Errorf("%s: %v", text, err)
			continue
		}
		if !reflect.DeepEqual(got.Key, r.Key) || !reflect.DeepEqual(got.Value, r.Value) ||
			!reflect.DeepEqual(got.Headers, r.Headers) ||
			got.Partition != r.Partition || !got.Timestamp.Equal(r.Timestamp) {
			t.Errorf("%s\nread back: %+v\nwant:      %+v", text, got, r)
		}
	}
}

func FuzzParseJSONRecord(f *testing.F) {
	f.Add([]byte(`{"key":"7","value":{"total":9.5},"headers":{"v":"1"},"timestamp":1700000000000,"partition":2}`))
	f.Add([]byte(`{"headers":[{"key":"a","valueBase64":"/w=="}]}`))
	f.Fuzz(func(t *testing.T, line []byte) {
		r, err := parseJSONRecord(line)
		if err != nil {
			return
		}
		text := recordjson.Exact(r).AppendLine(nil)
		if r.Partition == anyPartition {
			return // a consumed record always has a partition
		}
		again, err := parseJSONRecord(text)
		if err != nil || !bytes.Equal(again.Key, r.Key) || !bytes.Equal(again.Value, r.Value) {
			t.Fatalf("%q became %q: %v", line, text, err)
		}
	})
}

func TestKeyAndTimestampFromTheValue(t *testing.T) {
	for _, c := range []struct{ keyFrom, timestampFrom, zone, want string }{
		{keyFrom: ".value.id", want: `"9007199254740993"`},
		{keyFrom: ".value.who", want: `"Zoë"`},
		{keyFrom: `.value.absent // ""`, want: "no key"},
		{keyFrom: ".value.absent", want: "has no result"},
		{keyFrom: ".id", want: "write .value.id"},
		{timestampFrom: ".value.at", zone: "+01:00", want: "at 1767222000000"},
		{timestampFrom: ".value.at", want: "has no zone"},
		{timestampFrom: ".value.seconds * 1000", want: "at 1767225600500"},
		{timestampFrom: ".value.seconds", want: "add * 1000"},
		{timestampFrom: ".value.id", want: "too large for Unix milliseconds"},
		{timestampFrom: ".value.absent", want: "has no result"},
	} {
		o := inputOptions{keyFrom: c.keyFrom, timestampFrom: c.timestampFrom, zone: c.zone}
		r, err := parseWith(o, `{"id":9007199254740993,"who":"Zo\u00eb","at":"2026-01-01 00:00","seconds":1767225600.5}`)
		got := fmt.Sprint(err)
		switch {
		case err != nil:
		case r.Key == nil:
			got = fmt.Sprint("no key at ", r.Timestamp.UnixMilli())
		default:
			got = fmt.Sprintf("%q", r.Key)
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("%+v: %s", c, got)
		}
	}
}

func TestProgressInALog(t *testing.T) {
	count := func(recordsPerSecond int64) (lines int) {
		var log progressLog
		for second := range int64(24 * 60 * 60) {
			written := second * recordsPerSecond
			if log.isDue(produceSummary{Read: written, Written: written, Seconds: float64(second)}) {
				lines++
			}
		}
		return lines
	}
	if idle, busy := count(0), count(1); idle != 0 || busy < 24 || busy > 40 {
		t.Errorf("a day has %d lines without input, and %d with", idle, busy)
	}
}
