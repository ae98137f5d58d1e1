package csvrows

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"github.com/moldau/moldau/internal/kit/timetext"
	"github.com/moldau/moldau/streams/serde/registry"
)

// read returns the rows, and each error with its line.
func read(text string, o Options) []string {
	o.RowBytesMax = 16 << 10
	r, err := NewReader(bufio.NewReader(iotest.HalfReader(strings.NewReader(text))), o)
	var results []string
	for {
		fault, isFault := errors.AsType[*Error](err)
		if isFault {
			results = append(results, fmt.Sprintf("%d: %v", fault.Line, err))
		}
		if errors.Is(err, io.EOF) || (isFault && (!fault.IsLocal || r == nil)) {
			return results
		}
		var row []byte
		if row, _, err = r.AppendNext(nil); err == nil {
			results = append(results, string(row))
		}
	}
}

func TestSavedFormsGiveTheCleanResult(t *testing.T) {
	const want = `{"id":"007","name":"Zoë; \"Z\"","price":"1,50"} {"id":"8","name":" a\nb","price":""}`
	table := func(delimiter string) string {
		return strings.ReplaceAll("id|name|price\n007|\"Zoë; \"\"Z\"\"\"|\"1,50\"\n8|\" a\nb\"|\n", "|", delimiter)
	}
	for name, text := range map[string]string{
		"commas":              table(","),
		"semicolons":          strings.Replace(table(";"), `"1,50"`, "1,50", 1),
		"tabs":                table("\t"),
		"Excel's first line":  "sep=|\n" + table("|"),
		"CRLF":                strings.ReplaceAll(table(","), "\n", "\r\n"),
		"no last line ending": strings.TrimSuffix(table(","), "\n"),
		"a title":             "Sales of 5\" disks\n\n" + table(","),
		"a padded title":      "Sales;;\nMarch 2026;;\n;;\n" + table(";"),
		"empty rows":          "\n" + strings.Replace(table(","), "\n8", "\n,,\n\n  \n8", 1) + ",,\n\n",
		"empty columns":       strings.NewReplacer("price\n", "price,,\n", "50\"\n", "50\",,\n").Replace(table(",")),
		"a spaced header":     strings.Replace(table(","), "id,name,price", "id,name , price ", 1),
		"spaced delimiters":   table(", "),
		"joined files":        strings.Replace(table(","), "\n8", "\n\ufeffid,name,price\n8", 1),
	} {
		if got := strings.Join(read(text, Options{}), " "); got != want {
			t.Errorf("%s:\ngot  %s\nwant %s", name, got, want)
		}
	}
}

func TestUnusualFiles(t *testing.T) {
	for _, c := range []struct {
		text    string
		options Options
		want    string
	}{
		{text: "name\nAnn\nBo\n", want: `{"name":"Ann"} {"name":"Bo"}`},
		{text: ",a\n0,x\n", want: `{"":"0","a":"x"}`},
		{text: "a|b\n1|2\n", options: Options{Delimiter: '|'}, want: `{"a":"1","b":"2"}`},
		{text: "x\n2025,2026\n1,2\n", options: Options{HeaderLine: 2}, want: `{"2025":"1","2026":"2"}`},
		{text: "a|b\n1|2\n", want: "1: cannot tell what separates"},
		{text: "a,b;c\n1,2;3\n", want: "1: two characters could separate"},
		{text: "name\nSmith, Ann\nLee, Bo\n", want: "1: this line has fewer cells"},
		{text: "Report, March 2026\n\nid,name\n1,Ann\n", want: "1: an empty line sets this one off"},
		{text: "id,name\n\n1,Ann\n2,Bo\n", want: `{"id":"1","name":"Ann"}`},
		{text: "ann@example.com,Ann\nbo@example.com,Bo\n", want: "1: the header has"},
		{text: "1,Ann\n2,Bo\n", want: `1: the header has "1", which looks like data`},
		{text: "a,b,a\n1,2,3\n", want: `1: the header has the column "a" twice`},
		{text: "a,b\r1,2\r", want: "1: the lines end with a carriage return alone"},
		{text: "a,b\n1,M\xfcller\n", want: `2: column "b": the text is not in UTF-8`},
		{text: "a,b\n1\n3,4\n5,6\n", want: `2: the row has 1 of the header's 2 cells {"a":"3"`},
		{text: "a,b\n1,2,5\n3,4\n", want: `2: cell 3 has "5"`},
		{text: "a,b\n1,5\" disk\n3,4\n", want: `{"a":"1","b":"5\" disk"} {"a":"3","b":"4"}`},
		{text: "a;b\n2\" x 4\";\"c;\n\"\"d\"\"\"\n", want: `{"a":"2\" x 4\"","b":"c;\n\"d\""}`},
		{text: "a,b\n1,\"5\" disk\n3,4\n", want: `2: extraneous or missing " in quoted-field`},
		{text: "a,b\n1,5\" \xff\n", want: `2: column "b": the text is not in UTF-8`},
		{text: "1;Ann\n2;Bo\n", options: Options{Columns: []string{"n", "name"}}, want: `{"n":"1","name":"Ann"} {"n":"2"`},
		{text: "Title\nx,x\n1,2\n", options: Options{Columns: []string{"a", "b"}, HeaderLine: 2}, want: `{"a":"1","b":"2"}`},
		{text: "1,2,3\n", options: Options{Columns: []string{"a", "b"}}, want: `1: cell 3 has "3"`},
		{text: "a,b\n1,\"2\n" + strings.Repeat("3,4\n", 10_000), want: "2: the row is too long"},
	} {
		if got := strings.Join(read(c.text, c.options), " "); !strings.HasPrefix(got, c.want) {
			t.Errorf("%.40q:\ngot  %.200s\nwant %s", c.text, got, c.want)
		}
	}
}

var schemas = map[string]string{
	"AVRO": `{"type":"record","name":"R","fields":[{"name":"zip_code","type":"string"},
		{"name":"n","type":["null","long"]},{"name":"x","type":"double"},{"name":"ok","type":"boolean"},
		{"name":"at","type":{"type":"long","logicalType":"timestamp-millis"}},
		{"name":"tags","type":{"type":"array","items":"string"}}]}`,
	"PROTOBUF": `syntax = "proto3"; import "google/protobuf/timestamp.proto"; import "google/protobuf/wrappers.proto";
		message R { string zip_code = 1; google.protobuf.Int64Value n = 2; double x = 3; bool ok = 4;
		google.protobuf.Timestamp at = 5; repeated string tags = 6; }`,
	"JSON": `{"$ref":"#/definitions/r","definitions":{"r":{"properties":{"zip_code":{"type":"string"},
		"n":{"oneOf":[{"type":"null"},{"type":"integer"}]},"x":{"type":"number"},"ok":{"type":"boolean"},
		"at":{"type":"string","format":"date-time"},"tags":{"type":"array"}}}}}`,
}

func TestSchemaGivesTheTypes(t *testing.T) {
	const text = "Zip Code,n,x,ok,at,tags\n01067,017850.0, +.50 ,Yes,2026-03-04 10:00,\"[\"\"a\"\"]\"\n,,,,2026-03-04,\n"
	want := `{"zip_code":"01067","n":17850,"x":0.50,"ok":true,"at":"2026-03-04T09:00:00Z","tags":["a"]} ` +
		`{"zip_code":"","n":null,"at":"2026-03-03T23:00:00Z"}`
	for kind, schema := range schemas {
		fields, err := FieldsOf(&registry.JSONWriter{Type: kind, Schema: registry.Schema{Text: schema}}, "")
		if err != nil {
			t.Fatal(err)
		}
		o := Options{Fields: fields, Times: timetext.Parser{Zone: time.FixedZone("", 3600)}}
		if got := strings.Join(read(text, o), " "); got != want {
			t.Errorf("%s:\ngot  %s\nwant %s", kind, got, want)
		}
	}
}

func TestCellsThatDoNotFitTheirType(t *testing.T) {
	fields, err := FieldsOf(&registry.JSONWriter{Type: "AVRO", Schema: registry.Schema{Text: schemas["AVRO"]}}, "")
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		heading, cell string
		decimalComma  bool
		want          string
	}{
		{heading: "x", cell: "1,234", want: "--decimal-comma"},
		{heading: "x", cell: "-1,234", decimalComma: true, want: `{"x":-1.234}`},
		{heading: "x", cell: "1.234", decimalComma: true, want: "separator of thousands"},
		{heading: "x", cell: "$5", want: "is not a number"},
		{heading: "x", cell: "1e", want: "is not a number"},
		{heading: "n", cell: "1.000", want: "separator of thousands"},
		{heading: "n", cell: "1.5", want: "is not an integer"},
		{heading: "n", cell: "1.23E+15", want: "rounded"},
		{heading: "ok", cell: "maybe", want: "neither true nor false"},
		{heading: "at", cell: "03/04/2026 10:00", want: "ambiguous"},
		{heading: "at", cell: "2026-03-04 10:00", want: "no zone"},
		{heading: "at", cell: "1767225600000", want: `{"at":1767225600000}`},
		{heading: "at", cell: "1767225600", want: "too small for Unix milliseconds"},
		{heading: "at", cell: "1767225600000000", want: "too large"},
		{heading: "at", cell: "202601311200", want: "a date without separators"},
		{heading: "other", cell: "1", want: `no field for the column "other"`},
	} {
		got := read(c.heading+"\n"+c.cell, Options{Delimiter: ';', Fields: fields, DecimalComma: c.decimalComma})
		if len(got) != 1 || !strings.Contains(got[0], c.want) {
			t.Errorf("%+v: %s", c, got)
		}
	}
}

func FuzzReader(f *testing.F) {
	f.Add("Title\n\na;b;c\n1;\"2\n\";3\n")
	f.Fuzz(func(t *testing.T, text string) {
		for _, result := range read(text, Options{}) {
			if result[0] == '{' && !json.Valid([]byte(result)) {
				t.Errorf("%q gives %s", text, result)
			}
		}
	})
}
