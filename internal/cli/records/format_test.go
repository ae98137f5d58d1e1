package records

import (
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/client/recordjson"
)

func testRecord() *kgo.Record {
	return &kgo.Record{
		Topic:       "orders",
		Partition:   2,
		Offset:      41,
		LeaderEpoch: 7,
		Key:         []byte("k1"),
		Value:       []byte{'v', 0xff},
		Headers:     []kgo.RecordHeader{{Key: "a", Value: []byte("1")}, {Key: "b"}},
		Timestamp:   time.UnixMilli(1767225600123),
	}
}

func TestFormatVerbs(t *testing.T) {
	for layout, want := range map[string]string{
		`%t %p %o %k %v\n`:     "orders 2 41 k1 v\xff\n",
		`%e %K %V %S`:          "7 2 2 2",
		`%h (%H)`:              "a=1,b= (2)",
		`%T %d`:                "1767225600123 2026-01-01T00:00:00.123Z",
		`100%%`:                "100%",
		`\t\r\\\0\x41`:         "\t\r\\\x00A",
		`%k{hex} %v{base64}`:   "6b31 dv8=",
		`%v{quote}`:            `"v\xff"`,
		`%v{int}`:              "30463",
		`%s|%s{hex}`:           "v\xff|76ff",
		`{%p}`:                 "{2}",
		``:                     "",
		`plain text, no verbs`: "plain text, no verbs",
	} {
		format, err := parseFormat(layout)
		if err != nil {
			t.Errorf("%q: %v", layout, err)
			continue
		}
		if got := string(format.append(nil, recordjson.Exact(testRecord()))); got != want {
			t.Errorf("%q: %q, want %q", layout, got, want)
		}
	}
}

// %v{int} must decode the output of Kafka's integer serializers.
func TestFormatIntEncoding(t *testing.T) {
	format, err := parseFormat(`%v{int}`)
	if err != nil {
		t.Fatal(err)
	}
	for value, want := range map[string]string{
		"": "", "\x05": "5", "\xff": "-1", "\xff\xfe": "-2", "\x00\x01\x00\x00": "65536", "\xff\xff\xff\xff": "-1",
		"\x00\x00\x00\x00\x00\x00\x00\x07": "7",
		"\x80\x00\x00\x00\x00\x00\x00\x00": "-9223372036854775808", "abc": `"abc"`,
	} {
		if got := string(format.append(nil, recordjson.Exact(&kgo.Record{Value: []byte(value)}))); got != want {
			t.Errorf("%q: %s, want %s", value, got, want)
		}
	}
}

func TestFormatDistinguishesNullFromEmpty(t *testing.T) {
	format, err := parseFormat(`%K %V`)
	if err != nil {
		t.Fatal(err)
	}
	if got := string(format.append(nil, recordjson.Exact(&kgo.Record{Value: []byte{}}))); got != "-1 0" {
		t.Errorf("lengths of a null key and an empty value: %q, want \"-1 0\"", got)
	}
}

func TestFormatErrorsIncludePosition(t *testing.T) {
	for layout, want := range map[string]string{
		`%t %z`:    "at 4: unknown verb %z",
		`abc%`:     "at 4: trailing %",
		`a\`:       `at 2: trailing \`,
		`\q`:       `at 1: invalid escape \q`,
		`\x4`:      `at 1: invalid escape \x`,
		`\xzz`:     `at 1: invalid escape \x`,
		`%v{rot}`:  `at 1: unknown encoding "rot"`,
		`%v{}`:     `at 1: unknown encoding ""`,
		`%k %v{hx`: "at 4: %v{ has no closing brace",
	} {
		_, err := parseFormat(layout)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: error %v, want %q in it", layout, err, want)
		}
	}
}

func FuzzParseFormat(f *testing.F) {
	f.Add(`%t %p %o %k{hex} %v\n`)
	f.Add(`%v{`)
	f.Add(`\x`)
	f.Fuzz(func(t *testing.T, layout string) {
		if format, err := parseFormat(layout); err == nil {
			format.append(nil, recordjson.Exact(testRecord()))
		}
	})
}
