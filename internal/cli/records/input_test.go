package records

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/klauspost/compress/gzip"
)

const testBytesMax = 1 << 20

var plainLines = splitLines(testBytesMax, nil /* isOmitted */)

// collectLines returns each line of in or files, prefixed with its location.
func collectLines(t *testing.T, split splitter, in string, files ...string) ([]string, error) {
	t.Helper()
	source := recordSource{stdin: strings.NewReader(in), split: split, files: files}
	var got []string
	err := source.forEachChunk(t.Context(), func(lines []line) error {
		for _, l := range lines {
			got = append(got, l.location()+" "+string(l.text))
			if l.text == nil {
				t.Error("a line is nil, and would become a null value")
			}
		}
		return nil
	})
	return got, err
}

func zipped(text string) string {
	var b bytes.Buffer
	w := gzip.NewWriter(&b)
	_, _ = io.WriteString(w, text)
	_ = w.Close()
	return b.String()
}

func TestReadLines(t *testing.T) {
	long := strings.Repeat("x", 600<<10) // longer than the read buffer
	file := filepath.Join(t.TempDir(), "a.log")
	if err := os.WriteFile(file, []byte("f1\nf2"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		in    string
		files []string
		want  []string
	}{
		{"", nil, nil},
		{"a\nb\n", nil, []string{"<stdin>:1 a", "<stdin>:2 b"}},
		{"a\nb", nil, []string{"<stdin>:1 a", "<stdin>:2 b"}},
		{"\n\n", nil, []string{"<stdin>:1 ", "<stdin>:2 "}},
		{"a\r\n\r\nb\rc\r", nil, []string{"<stdin>:1 a", "<stdin>:2 ", "<stdin>:3 b\rc\r"}},
		{"\ufeffa\n", nil, []string{"<stdin>:1 a"}},
		{"\xef\xff", nil, []string{"<stdin>:1 \xef\xff"}},
		{"\xff\xfea\x00\r\x00\n\x00", nil, []string{"<stdin>:1 a"}},
		{zipped("\ufeffa\r\n") + zipped("b"), nil, []string{"<stdin>:1 a", "<stdin>:2 b"}},
		{long + "\nb", nil, []string{"<stdin>:1 " + long, "<stdin>:2 b"}},
		{"s\n", []string{file, "-"}, []string{file + ":1 f1", file + ":2 f2", "<stdin>:1 s"}},
	} {
		got, err := collectLines(t, plainLines, c.in, c.files...)
		if err != nil || !reflect.DeepEqual(got, c.want) {
			t.Errorf("%.20q %v: %.200q, %v, want %.200q", c.in, c.files, got, err, c.want)
		}
	}
	if _, err := collectLines(t, plainLines, "", filepath.Join(t.TempDir(), "absent")); err == nil {
		t.Error("want an error for a missing file")
	}
}

func TestSplitJSON(t *testing.T) {
	for _, c := range []struct {
		in, want, failure string
		opensArrays       bool
	}{
		{in: " \n"},
		{in: "{\n \"a\": \"}\"\n}\r\n\n7\nnull", want: "1 {\n \"a\": \"}\"\n}|5 7|6 null"},
		{in: "{}{} []\n", want: "1 {}|1 {}|1 []"},
		{in: "{}\n\n{\"a\":1\n{}\n", want: "1 {}", failure: "<stdin>:3: the value is not valid JSON"},
		{in: "[\n {\"a\": \"b c\"},\n\n [1]\n]\n[] 7", opensArrays: true, want: `2 {"a":"b c"}|4 [1]|6 7`},
		{in: "[1,\n2,\n{]", opensArrays: true, want: "1 1|2 2", failure: "<stdin>:3: the value is not valid JSON"},
		{in: "[1,\n2\n", opensArrays: true, want: "1 1|2 2", failure: "<stdin>:3: the value is not valid JSON"},
		{in: "1\n[" + strings.Repeat("1,", testBytesMax) + "1]", want: "1 1", failure: "<stdin>:2: the value is longer"},
		{in: "[1,\n", failure: "<stdin>:1: the value is not valid JSON"},
		{in: "1\n2027-01-31\n", want: "1 1", failure: "<stdin>:2: the value is not valid JSON"},
	} {
		values, err := collectLines(t, splitJSON(testBytesMax, c.opensArrays, ""), c.in)
		got := strings.ReplaceAll(strings.Join(values, "|"), "<stdin>:", "")
		if got != c.want || !strings.HasPrefix(fmt.Sprint(err), cmp.Or(c.failure, "<nil>")) {
			t.Errorf("%q gives %q, %v; want %q, %s", c.in, got, err, c.want, c.failure)
		}
	}
}

func TestReadLinesStopsOnCancel(t *testing.T) {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	r := lineReader{stdin: strings.NewReader("a\n"), split: plainLines, to: make(chan []line)}
	if err := r.readFiles(ctx, nil); err == nil {
		t.Error("want an error when the context is cancelled and the channel has no receiver")
	}
}

func TestUnreadableInputGivesNoRecord(t *testing.T) {
	whole := zipped(strings.Repeat("line\n", 1000))
	dir := t.TempDir()
	good, bad := filepath.Join(dir, "good"), filepath.Join(dir, "bad")
	for content, want := range map[string]string{
		whole[:len(whole)-4]:                                "damaged or incomplete",
		whole[:len(whole)-8] + "12345678":                   "damaged or incomplete",
		zipped(whole):                                       "compressed twice",
		zipped(strings.Repeat("\x00", 257) + "ustar\x0000"): "a tar archive",
		"\x28\xb5\x2f\xfd\n":                                "zstd",
		"BZh91AY&SY\n":                                      "bzip2",
		"PK\x03\x04\n":                                      "workbook",
	} {
		if err := cmp.Or(os.WriteFile(good, []byte("a"), 0o600), os.WriteFile(bad, []byte(content), 0o600)); err != nil {
			t.Fatal(err)
		}
		got, err := collectLines(t, plainLines, "", good, bad)
		if len(got) > 0 || !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%.20q: %d lines, error %v; want %s", content, len(got), err, want)
		}
	}
	got, err := collectLines(t, plainLines, strings.Repeat("x", 2*testBytesMax))
	if len(got) > 0 || !strings.Contains(fmt.Sprint(err), "<stdin>:1: the line is longer") {
		t.Errorf("a long line: %d lines, error %v", len(got), err)
	}
}

func TestALineDoesNotWaitForTheNext(t *testing.T) {
	for name, split := range map[string]splitter{"lines": plainLines, "JSON": splitJSON(testBytesMax, true, "")} {
		idle, w := io.Pipe()
		source := recordSource{stdin: io.MultiReader(strings.NewReader("{}\n"), idle), split: split}
		// The input ends only once its first line has arrived.
		if err := source.forEachChunk(t.Context(), func([]line) error { return w.Close() }); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}
