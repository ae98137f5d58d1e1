// Package formatdoc lets tests compare the layouts in docs/internals/format with the bytes that the
// code writes, so that the documents cannot drift from the implementation.
//
// A diagram is a title indented by four spaces. It is followed either by binary fields, one per
// line as "position length  name", or by the lines of a text file, each prefixed with "|".
package formatdoc

import (
	"io/fs"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/moldau/moldau/internal/kit/env"
)

// Diagram is a structure as documented in docs/internals/format: binary fields, or the lines of a
// text file.
type Diagram struct {
	Fields []Field
	end    int // position after the last fixed-length field
	Lines  []string
	Used   bool // compared with the code
}

// Field is a big-endian field of Len bytes at byte position At.
type Field struct {
	Name    string
	At, Len int
}

var (
	titleLine = regexp.MustCompile(`^    ([^ |].*)$`)
	fieldLine = regexp.MustCompile(`^ +(\d+) +(\d+)  ([^:]+)`)
	textLine  = regexp.MustCompile(`^    \| ?(.*)$`)
)

// Read parses the diagrams of the named page in docs and returns them by title.
func Read(t *testing.T, docs fs.FS, page string) map[string]*Diagram {
	t.Helper()
	b, err := fs.ReadFile(docs, page)
	if err != nil {
		t.Fatal(err)
	}
	all := map[string]*Diagram{}
	var current *Diagram
	for line := range strings.Lines(string(b)) {
		line = strings.TrimRight(line, "\n")
		switch {
		case current != nil && textLine.MatchString(line):
			current.Lines = append(current.Lines, textLine.FindStringSubmatch(line)[1])
		case current != nil && fieldLine.MatchString(line):
			m := fieldLine.FindStringSubmatch(line)
			at, _ := strconv.Atoi(m[1])
			length, _ := strconv.Atoi(m[2])
			name := m[3]
			if at != current.end {
				t.Errorf("%s: %q begins at byte %d, but the previous field ends at %d", page, name, at, current.end)
			}
			current.Fields = append(current.Fields, Field{Name: name, At: at, Len: length})
			current.end = at + length
		case titleLine.MatchString(line):
			current = &Diagram{}
			all[titleLine.FindStringSubmatch(line)[1]] = current
		case !strings.HasPrefix(line, "    "):
			current = nil
		}
	}
	for name, d := range all {
		if len(d.Fields) == 0 && len(d.Lines) == 0 {
			delete(all, name)
		}
	}
	return all
}

// decode decodes b according to the diagram. Fields of up to 8 bytes are integers, signed unless
// listed in unsigned. Longer fields are strings.
func (d *Diagram) decode(b []byte, unsigned ...string) map[string]any {
	d.Used = true
	values := map[string]any{}
	for _, f := range d.Fields {
		var n int64
		for _, c := range b[f.At : f.At+f.Len] {
			n = n<<8 | int64(c)
		}
		isSigned := !slices.Contains(unsigned, f.Name)
		shift := 64 - 8*f.Len // the bits of n that the field does not fill
		if isSigned && shift > 0 {
			n = n << shift >> shift // extend the sign
		}
		values[f.Name] = n
		// An 8-byte field named magic holds text that identifies the file format.
		if f.Len > 8 || (f.Name == "magic" && f.Len == 8) {
			values[f.Name] = string(b[f.At : f.At+f.Len])
		}
	}
	return values
}

// Expect checks that the diagram is size bytes long and that it decodes b to the values in want.
// Integer fields are signed unless listed in unsigned. what names the structure in failures.
func (d *Diagram) Expect(t *testing.T, what string, b []byte, size int, want map[string]any, unsigned ...string) {
	t.Helper()
	if d == nil {
		t.Fatalf("%s is not documented", what)
	}
	if d.end != size {
		t.Errorf("%s is documented with %d bytes, but has %d", what, d.end, size)
	}
	got := d.decode(b, unsigned...)
	if len(got) != len(want) {
		t.Errorf("%s is documented with %d fields, want %d", what, len(got), len(want))
	}
	for name, value := range want {
		if got[name] != value {
			t.Errorf("%s, field %q: decoded %v as documented, but the code wrote %v", what, name, got[name], value)
		}
	}
}

// ExpectText compares the lines of a diagram with a file.
func (d *Diagram) ExpectText(t *testing.T, fsys env.FS, path string, trailingNewline bool) {
	t.Helper()
	if d == nil {
		t.Fatalf("%s is not documented", path)
	}
	d.Used = true
	want := strings.Join(d.Lines, "\n")
	if trailingNewline {
		want += "\n"
	}
	const fileBytesMax = 64 << 10
	got, err := env.ReadFile(fsys, path, fileBytesMax)
	if err != nil || string(got) != want {
		t.Errorf("%s is documented as\n%s\nthe code writes\n%s%v", path, want, got, err)
	}
}

// CheckAllUsed fails if a diagram was not compared with the code.
func CheckAllUsed(t *testing.T, d map[string]*Diagram) {
	t.Helper()
	for name, one := range d {
		if !one.Used {
			t.Errorf("%q is documented but not checked", name)
		}
	}
}
