package lint

import (
	"bytes"
	"encoding/json"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// The markers are split so that this file does not match them.
var (
	workMarker  = regexp.MustCompile(`\b(TO` + `DO|FIX` + `ME|XX` + `X|HA` + `CK)\b`)
	machinePath = regexp.MustCompile(`(^|[\s"'(` + "`" + `=])/(home|root|Users|work)/\w`)
)

// TestForbiddenText rejects markers of unfinished work and paths that exist on only one machine.
func TestForbiddenText(t *testing.T) {
	t.Parallel()
	err := walk(func(name string, text []byte) error {
		for i, line := range bytes.Split(text, []byte("\n")) {
			if m := workMarker.Find(line); m != nil {
				t.Errorf("%s:%d: %s: finish the work or track it outside the source", name, i+1, m)
			}
			if m := machinePath.Find(line); m != nil {
				t.Errorf("%s:%d: %s…: machine-specific path", name, i+1, bytes.TrimSpace(m))
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

var link = regexp.MustCompile(`\]\(([^)#:\s]+)(?:#[^)]*)?\)`)

// goBlock matches a block of Go code, in which a call of a generic function looks like a link.
var goBlock = regexp.MustCompile("(?s)```go\n.*?```")

// TestLinks checks that relative links in Markdown files point to existing files.
func TestLinks(t *testing.T) {
	t.Parallel()
	err := walk(func(name string, text []byte) error {
		if path.Ext(name) != ".md" {
			return nil
		}
		for _, m := range link.FindAllSubmatch(goBlock.ReplaceAll(text, nil), -1) {
			if to := path.Join(path.Dir(name), string(m[1])); !exists(to) {
				t.Errorf("%s links to %s, which does not exist", name, m[1])
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

// ruleID matches a reference to a rule of a contract.
var ruleID = regexp.MustCompile(`\b[A-Z]-\d+\b`)

// contracts lists the documents that define rules, and the paths that may cite each of them. IDs
// are not unique across documents: the prefix S means security in one and streams in the other.
var contracts = []struct{ path, in string }{
	{"docs/internals/contract.md", "."},
	{"docs/internals/streams-contract.md", "streams"},
	{"docs/internals/streams-contract.md", "docs/internals"},
	{"docs/internals/streams-contract.md", "docs/develop/streams"},
	{"docs/internals/streams-contract.md", "test/streams"},
	{"docs/internals/streams-contract.md", "internal/cli/streams_test.go"},
	{"docs/internals/streams-contract.md", "internal/cli"},
}

// TestRuleIDs checks that every cited rule is defined in a contract, so that a reader can look it
// up.
func TestRuleIDs(t *testing.T) {
	t.Parallel()
	defined := regexp.MustCompile(`\*\*(` + ruleID.String() + `)\*\*`)
	rules := make(map[string]map[string]bool)
	for _, contract := range contracts {
		text, err := os.ReadFile(contract.path)
		if err != nil {
			t.Fatal(err)
		}
		rules[contract.path] = make(map[string]bool)
		for _, id := range defined.FindAllSubmatch(text, -1) {
			rules[contract.path][string(id[1])] = true
		}
	}
	check := func(name string, line int, text string) {
		for _, id := range ruleID.FindAllString(text, -1) {
			if !slices.ContainsFunc(contracts, func(b struct{ path, in string }) bool {
				return (b.in == "." || within(name, []string{b.in})) && rules[b.path][id]
			}) {
				t.Errorf("%s:%d cites the rule %s, which no contract defines (docs/internals/contract.md, docs/internals/streams-contract.md)", name, line, id)
			}
		}
	}
	for _, s := range sources(t) {
		for line, comment := range s.comments {
			check(s.path, line, comment)
		}
	}
	err := walk(func(name string, text []byte) error {
		if path.Ext(name) == ".md" {
			for i, line := range strings.Split(string(text), "\n") {
				check(name, i+1, line)
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

func exists(name string) bool {
	_, err := os.Stat(name)
	return err == nil
}

const maxADRLines = 60

// TestADRs checks the format of the architecture decision records, and that an ADR mentions each
// direct dependency in go.mod.
func TestADRs(t *testing.T) {
	t.Parallel()
	var all bytes.Buffer
	err := walk(func(name string, text []byte) error {
		if path.Dir(name) != "docs/adr" {
			return nil
		}
		all.Write(text)
		number, _, _ := strings.Cut(path.Base(name), "-")
		if !bytes.HasPrefix(text, []byte("# "+number+": ")) {
			t.Errorf("%s: an ADR must begin with its number and title: # %s: …", name, number)
		}
		if n := bytes.Count(text, []byte("\n")); n > maxADRLines {
			t.Errorf("%s has %d lines; split an ADR that needs more than %d", name, n, maxADRLines)
		}
		for _, part := range []string{"Context", "Decision", "Rejected", "Consequence"} {
			if !bytes.Contains(text, []byte("\n## "+part+"\n")) {
				t.Errorf("%s has no section %q", name, part)
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	var mod struct {
		Require []struct {
			Path     string
			Indirect bool
		}
	}
	if err := json.Unmarshal(run(t, "go", "mod", "edit", "-json"), &mod); err != nil {
		t.Fatal(err)
	}
	for _, r := range mod.Require {
		if !r.Indirect && !bytes.Contains(all.Bytes(), []byte("`"+r.Path+"`")) {
			t.Errorf("go.mod requires %s, but no ADR in docs/adr gives the reason and its size", r.Path)
		}
	}
}
