package cli

import (
	"regexp"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/moldau/moldau/internal/cli/command"
)

func TestHints(t *testing.T) {
	s := newShell(t, "MOLDAU_BOOTSTRAP="+deadAddress)
	for args, want := range map[string][]string{
		"topic consume t":                      {"moldau consume"},
		"topic consume t -o start":             {"moldau consume"},
		"topic produce t":                      {"moldau produce"},
		"topic --create --topic t":             {"moldau topic create"},
		"group --bootstrap-server h:1 --list":  {"moldau group list"},
		"group --reset-offsets --group g":      {"moldau group seek"},
		"-C -b h:1 -t t":                       {"moldau consume"},
		"consume t -o beginning":               {"--from start"},
		"consume t -o-10":                      {"--from -10"},
		"consume t -eq":                        {"--until end"},
		"consume t -o json -e":                 {"--until end"},
		"consume t -o=json --from-beginning":   {"--from start, which"},
		"consume -t t -o end --max-messages=1": {"as an argument", "--from end", "--max N"},
		"topic list --brokers h:1":             {"--bootstrap-server"},
		"serve server.properties":              {"--config FILE"},
		"serve --config a.properties --nope":   nil,
		"serve --port 19092":                   {"--set listeners="},
		"topic create t --partitons 3":         {"--partitions"},
		"serve -c x":                           {"--config"},
		"get topics":                           {"moldau topic list"},
		"describe consumer-group g":            {"moldau group describe"},
		"topic delete t --yes --nope":          nil,
		"topic list -e":                        nil,
	} {
		r := s.run("", strings.Fields(args)...)
		got := regexp.MustCompile(`(?m)^  (instead of|did you mean) .*`).FindAllString(r.stderr, -1)
		if r.code != exitUsage || len(got) != len(want) {
			t.Errorf("moldau %s: exit code %d, want %d hints in\n%s", args, r.code, len(want), r.stderr)
			continue
		}
		for i := range want {
			if !strings.Contains(got[i], want[i]) {
				t.Errorf("moldau %s: hint %q lacks %q", args, got[i], want[i])
			}
		}
	}
}

// A hint must be for a word that the command rejects, and must name commands and flags that exist.
func TestHintsMatchCommands(t *testing.T) {
	root := newRoot(&command.CLI{})
	find := func(path string) *cobra.Command {
		cmd, rest, err := root.Find(strings.Fields(path))
		if err != nil || (len(rest) > 0 && cmd.HasSubCommands()) {
			t.Fatalf("there is no command %q", path)
		}
		return cmd
	}
	s := newShell(t, "MOLDAU_BOOTSTRAP="+deadAddress)
	advisedCommand := regexp.MustCompile(`moldau((?: [a-z][a-z-]*)+)`)
	advisedFlag := regexp.MustCompile(`--([a-z-]+)`)
	for _, h := range command.Hints {
		for path := range strings.SplitSeq(strings.Replace(h.Commands, "*", "topic list", 1), ",") {
			for word := range strings.FieldsSeq(h.Words) {
				r := s.run("", append(strings.Fields(path), word, "x")...)
				if r.code != exitUsage || !strings.Contains(r.stderr, word+": "+h.Advice) {
					t.Errorf("moldau %s %s x: %+v", path, word, r)
				}
			}
			cmd := find(path)
			for _, m := range advisedCommand.FindAllStringSubmatch(h.Advice, -1) {
				cmd = find(m[1])
			}
			for _, m := range advisedFlag.FindAllStringSubmatch(h.Advice, -1) {
				if cmd.Flag(m[1]) == nil {
					t.Errorf("%q: %s has no flag %s", h.Advice, cmd.CommandPath(), m[0])
				}
			}
		}
	}
}

func TestFormsOfOtherTools(t *testing.T) {
	s, topic := brokerShell(t)
	s.mustRun("", "topic", "create", topic)
	r := s.run(`{"total": 9.5}`, "produce", topic, "--json")
	if r.code != exitFailed || !strings.Contains(r.stderr, "leave out --json") {
		t.Errorf("a JSON value with --json: %+v", r)
	}
	s.mustRun("a\nb\n", "produce", topic)
	for from, until := range map[string]string{"earliest": "latest", "oldest": "newest", "beginning": "end"} {
		if got := s.mustRun("", "consume", topic, "--from", from, "--until", until); got != "a\nb\n" {
			t.Errorf("from %s until %s: %q", from, until, got)
		}
	}
	if r := s.run("", "consume", topic, "--until", "end", "-f", "json"); r.code != exitUsage ||
		!strings.Contains(r.stderr, "-o json") {
		t.Errorf("-f json: %+v", r)
	}
}
