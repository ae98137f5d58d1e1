package lint

import (
	"io/fs"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/moldau/moldau/internal/testkit/golden"
)

// encodedThings finds the names of what needs golden bytes. The tables of record types need no pattern,
// because the test of package staterecord iterates over them.
var encodedThings = []struct {
	kind    string
	dirs    string
	pattern *regexp.Regexp
}{
	{"private key", "internal/proto/wire", regexp.MustCompile(`(?m)^\t(\w+) +Key = (1\d{4})\b`)},
	{"tag", "internal/proto/wire internal/core", regexp.MustCompile(`(?m)^(?:\t|const )(\w+Tag) += (1\d{4})\b`)},
	{"operation", "internal/proto/adminop", regexp.MustCompile(`Op\[.*\{\s*Name: +"(\w+)"()`)},
	{
		"file", "internal/node internal/security internal/store",
		regexp.MustCompile(`(?:Name|File) += "(moldau\.[a-z-]+)"()`),
	},
}

// withoutGolden says why a thing or a package needs no golden bytes.
var withoutGolden = map[string]string{
	"AllMechanismsTag": "only its presence counts",
	"RecordsEndTag":    "only its presence counts",
	"moldau.probe":     "it is never read",
	"moldau.repaired":  "it is empty",
	"moldau.untrimmed": "it is empty",
	"moldau.damaged":   "it holds a message for people",

	"internal/proto/mirrorctl":          "it compresses the payloads of other packages",
	"internal/connector/supervisor":     "its JSON is for HTTP clients",
	"internal/node/broker":              "it sends a kerberos.Authenticator",
	"internal/node/listener/httpserver": "its JSON is for HTTP clients",
	"internal/node/registry":            "its JSON is for HTTP clients",
	"internal/node/listener/sasl":       "its JSON is defined by OAuth",
	"internal/node/observe/diagnostics": "its JSON is for people, except for wire.NodeReport",
	"internal/store/objectstore":        "its JSON is defined by Google",
}

// TestEncodings checks that each of the encodedThings is named in some file of golden bytes, and pins the
// numbers of keys and tags.
func TestEncodings(t *testing.T) {
	t.Parallel()
	var named []string
	for _, s := range sources(t) {
		if path.Base(s.path) == "encodings_test.go" && s.dir != "internal/lint" {
			text, err := fs.ReadFile(repository, path.Join(s.dir, golden.File))
			if err != nil {
				t.Fatal(err)
			}
			for line := range strings.Lines(string(text)) {
				name, _, _ := strings.Cut(line, ":")
				named = append(named, strings.Fields(name)...)
			}
		}
	}
	numbers := golden.Encodings{}
	for _, thing := range encodedThings {
		var matches [][]string
		for _, s := range sourcesBelow(t, thing.dirs) {
			matches = append(matches, thing.pattern.FindAllStringSubmatch(s.text, -1)...)
		}
		if len(matches) == 0 {
			t.Errorf("found no %s", thing.kind)
		}
		for _, match := range matches {
			name, number := match[1], match[2]
			if !slices.Contains(named, name) && withoutGolden[name] == "" {
				t.Errorf("the %s %s has no golden bytes; add it to TestEncodings in the package that encodes it",
					thing.kind, name)
			}
			if number != "" {
				numbers[thing.kind+" "+name] = []byte(number)
			}
		}
	}
	golden.Check(t, numbers)
}

func TestPackagesThatWriteJSONHaveGoldenBytes(t *testing.T) {
	t.Parallel()
	const dirs = "internal/connector internal/core internal/node internal/proto internal/security internal/store " +
		"internal/tools/backup"
	for _, s := range sourcesBelow(t, dirs) {
		writesJSON := strings.Contains(s.text, "json.Marshal") || strings.Contains(s.text, "json.NewEncoder")
		if _, err := fs.Stat(repository, path.Join(s.dir, golden.File)); err != nil && writesJSON &&
			withoutGolden[s.dir] == "" {
			t.Errorf("%s writes JSON, but its package has no %s", s.path, golden.File)
		}
	}
}

// sourcesBelow returns the files that are not tests, in and below some directories.
func sourcesBelow(t *testing.T, dirs string) (found []*source) {
	for dir := range strings.FieldsSeq(dirs) {
		for _, s := range sources(t) {
			if !s.test && strings.HasPrefix(s.path, dir+"/") {
				found = append(found, s)
			}
		}
	}
	return found
}
