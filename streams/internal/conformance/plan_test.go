package conformance

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// plan is a test case from testdata, with the recorded results of Kafka Streams.
type plan struct {
	file, name string
	rules      []string
	operators  []string
	steps      []step
	stores     []string
	failure    string
	describe   string
}

// step is one input line and the output that it caused.
type step struct {
	input string
	out   []string
}

func readPlans(t testing.TB) (all []*plan) {
	t.Helper()
	files, err := filepath.Glob("testdata/*.txt")
	if err != nil || len(files) == 0 {
		t.Fatal("no plans: ", err)
	}
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for part := range strings.SplitSeq(string(text), "\n\n") {
			part = strings.Trim(part, "\n")
			if part != "" {
				all = append(all, readPlan(filepath.Base(file), part))
			}
		}
	}
	return all
}

func readPlan(file, text string) *plan {
	p := &plan{file: file}
	for line := range strings.Lines(text) {
		line = strings.TrimSuffix(line, "\n")
		word, rest, _ := strings.Cut(line, " ")
		switch {
		case word == "plan":
			p.name = rest
		case word == "rules":
			p.rules = strings.Fields(rest)
		case word == "memory":
		case line[0] == '<' || line[0] == '+':
			p.steps = append(p.steps, step{input: line})
		case line[0] == '>':
			last := &p.steps[len(p.steps)-1]
			last.out = append(last.out, line[1:])
		case line[0] == '=':
			p.stores = append(p.stores, line[1:])
		case line[0] == '!':
			p.failure = line[1:]
		case line[0] == '|':
			p.describe += line[1:] + "\n"
		default:
			p.operators = append(p.operators, line)
		}
	}
	return p
}

// call is a parsed operator line.
type call struct {
	names   []string // variables for the results
	op      string
	words   []string
	options map[string]string
}

func readCall(line string) call {
	c := call{options: make(map[string]string)}
	if names, rest, ok := strings.Cut(line, " = "); ok {
		c.names, line = strings.Split(names, ","), rest
	}
	words := strings.Fields(line)
	c.op = words[0]
	for _, w := range words[1:] {
		if name, value, ok := strings.Cut(w, "="); ok {
			c.options[name] = value
		} else {
			c.words = append(c.words, w)
		}
	}
	return c
}

// word returns the nth positional argument, or "".
func (c call) word(n int) string {
	if n < len(c.words) {
		return c.words[n]
	}
	return ""
}
