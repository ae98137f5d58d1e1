package judge

import (
	"errors"
	"flag"
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/streamtest"
)

var rewrite = flag.Bool("rewrite", false, "keep what comes of generated plans that differ; look at it by the reason in differences_test.go")

// TestPlans: the library makes of each plan what Kafka Streams makes of it, but for the differences that are listed.
func TestPlans(t *testing.T) {
	t.Parallel()
	var same, differ, tried, unsupported int
	golden := readGolden(t)
	for i, p := range readPlans(t) {
		if p.failure != "" && len(p.steps) == 0 {
			t.Errorf("%s: Kafka Streams does not take it: %s", p.name, p.failure)
			continue
		}
		b, err := buildPlan(p)
		if op := unsupportedError(""); errors.As(err, &op) && strings.HasPrefix(string(op), "fk") { // a join by a foreign key
			unsupported++
			continue
		} else if err != nil {
			t.Fatalf("%s: %v", p.name, err)
		}
		if tried++; testing.Short() && i%5 != 0 && p.file != "named.txt" {
			continue
		}
		if checkPlan(t, p, b, golden) {
			differ++
		} else {
			same++
		}
	}
	if *rewrite {
		writeGolden(t, golden)
	}
	if tried < 500 {
		t.Errorf("there are only %d plans", tried)
	}
	t.Logf("%d plans of %d were tried: %d come to the same, %d differ as they are to; %d need joins by foreign keys, which the library does not have",
		same+differ, tried, same, differ, unsupported)
}

// checkPlan tells whether a plan is one that is to differ.
func checkPlan(t *testing.T, p *plan, b *builder, golden map[string]string) (differs bool) {
	ours, description := runPlan(t, p, b, false)
	theirs := p.transcript(b)
	if got := goldenTranscript(p, ours); *rewrite {
		golden[p.name] = got
	} else if got != golden[p.name] {
		t.Errorf("%s is to differ, and does so otherwise than when it was kept:\n%s", p.name, compare(golden[p.name], got))
	}
	if p.emitsUnmatched() && !b.handwritten {
		ours, theirs = asSets(ours), asSets(theirs)
	}
	if want, got := sortNeighbors(p.describe), sortNeighbors(description); want != got {
		t.Errorf("%s (%s) is described otherwise:\n%s\n%s", p.name, p.file, strings.Join(p.operators, "\n"), compare(want, got))
	}
	diff, differs := differences[p.name]
	switch {
	case differs && ours == theirs:
		t.Errorf("%s does not differ any more: take it out of differences_test.go", p.name)
	case differs && diff.ours != "" && ours != diff.ours:
		t.Errorf("%s is to differ (%s), and does so otherwise:\n%s", p.name, diff.reason, compare(diff.ours, ours))
	case diff.reason == unmatchedTooEarly:
		early, err := buildPlanWith(p, true)
		if err != nil {
			t.Fatal(err)
		}
		if ours, _ = runPlan(t, p, early, false); asSets(ours) != asSets(theirs) {
			t.Errorf("%s differs also with EmitUnmatchedEarly:\n%s", p.name, compare(asSets(theirs), asSets(ours)))
		}
	case diff.reason == emittedTwice:
		if once := strings.Join(slices.Compact(strings.Split(theirs, "\n")), "\n"); ours != once {
			t.Errorf("%s differs also where each row is sent on once:\n%s", p.name, compare(once, ours))
		}
	case !differs && ours != theirs:
		t.Errorf("%s (%s):\n%s\n%s", p.name, p.file, strings.Join(p.operators, "\n"), compare(theirs, ours))
	}
	return differs
}

// goldenFile has what the library makes of generated plans that are to differ, and nothing else tells how: their transcripts.
const goldenFile = "testdata/ours/plans.txt"

func readGolden(t *testing.T) map[string]string {
	t.Helper()
	text, err := os.ReadFile(goldenFile)
	if err != nil {
		t.Fatal(err)
	}
	golden := make(map[string]string)
	for part := range strings.SplitSeq(string(text), "\n\n") {
		name, rest, _ := strings.Cut(part, "\n")
		golden[strings.TrimPrefix(name, "plan ")] = strings.TrimRight(rest, "\n")
	}
	return golden
}

func writeGolden(t *testing.T, golden map[string]string) {
	t.Helper()
	var all []string
	for _, name := range slices.Sorted(maps.Keys(golden)) {
		if golden[name] != "" {
			all = append(all, "plan "+name+"\n"+golden[name])
		}
	}
	if err := os.WriteFile(goldenFile, []byte(strings.Join(all, "\n\n")+"\n"), 0o644); err != nil {
		t.Fatal(err)
	}
}

// goldenTranscript is what is to be kept of a plan; "" for most.
func goldenTranscript(p *plan, transcript string) string {
	if diff, differs := differences[p.name]; differs && diff.ours == "" && diff.reason != unmatchedTooEarly && diff.reason != emittedTwice {
		return strings.TrimRight(transcript, "\n")
	}
	return ""
}

// TestPlansWithRestarts: that the process ends after every record, in turn killed before it has committed and in good order but without its
// stores, changes no result. Timers alone begin anew.
func TestPlansWithRestarts(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("some seconds")
	}
	for _, p := range readPlans(t) {
		b, err := buildPlan(p)
		if err != nil || slices.ContainsFunc(p.operators, func(line string) bool { return readCall(line).op == "tick" }) {
			continue
		}
		want, _ := runPlan(t, p, b, false)
		if got, _ := runPlan(t, p, b, true); sortByKey(got) != sortByKey(want) {
			t.Errorf("%s (%s), with restarts:\n%s\n%s", p.name, p.file, strings.Join(p.operators, "\n"), compare(want, got))
		}
	}
}

// sortByKey sorts what comes out at once, and leaves the order of each key. Who comes back after a crash first waits for the process that was there
// before, and then sends on together what is due.
func sortByKey(transcript string) string {
	lines := strings.Split(transcript, "\n")
	key := func(line string) string { return strings.Join(strings.SplitN(line, " ", 3)[:2], " ") }
	for i := range lines {
		for ; i > 0 && strings.HasPrefix(lines[i], ">") && strings.HasPrefix(lines[i-1], ">") && key(lines[i]) < key(lines[i-1]); i-- {
			lines[i-1], lines[i] = lines[i], lines[i-1]
		}
	}
	return strings.Join(lines, "\n")
}

// transcript is what Kafka Streams answered.
func (p *plan) transcript(b *builder) string {
	var all strings.Builder
	for _, s := range p.steps {
		fmt.Fprintln(&all, s.input)
		for _, line := range s.out {
			fmt.Fprintf(&all, ">%s\n", line)
		}
	}
	for _, row := range p.stores {
		if name, _, _ := strings.Cut(row, " "); slices.ContainsFunc(b.stores, func(o output) bool { return o.name == name }) {
			fmt.Fprintf(&all, "=%s\n", row)
		}
	}
	return all.String()
}

// emitsUnmatched reports whether a plan has joins of streams that send on unmatched records: Kafka Streams says nothing about when.
func (p *plan) emitsUnmatched() bool {
	return slices.ContainsFunc(p.operators, func(line string) bool {
		c := readCall(line)
		return c.op != "join" && strings.HasSuffix(c.op, "join") && c.options["window"] != ""
	})
}

// asSets has the records that came out of a plan without regard to when they did.
func asSets(transcript string) string {
	lines := slices.DeleteFunc(strings.Split(transcript, "\n"), func(line string) bool { return strings.HasPrefix(line, "<") || strings.HasPrefix(line, "+") })
	slices.Sort(lines)
	return strings.Join(lines, "\n")
}

// sortNeighbors sorts those of each node. Kafka Streams has them as they come out of a tree whose order changes while it is filled; ours are
// nearly always the same.
func sortNeighbors(description string) string {
	lines := strings.Split(strings.TrimRight(description, "\n"), "\n")
	for i, line := range lines {
		if at := strings.IndexAny(line, "<-"); at >= 0 && strings.TrimSpace(line[:at]) == "" {
			names := strings.Split(line[at+4:], ", ")
			slices.Sort(names)
			lines[i] = line[:at+4] + strings.Join(names, ", ")
		}
	}
	return strings.Join(lines, "\n")
}

// runPlan runs a plan and writes down what comes of it.
func runPlan(t *testing.T, p *plan, b *builder, restarts bool) (transcript, description string) {
	topology, err := b.Build()
	if err != nil {
		t.Fatalf("%s: %v", p.name, err)
	}
	d := streamtest.New(t, topology, streamtest.StartAt(time.UnixMilli(0)))
	outputs := make([]*streamtest.OutputTopic[[]byte, []byte], len(b.outputs))
	for i, o := range b.outputs {
		outputs[i] = streamtest.Output(d, o.name, serde.Bytes, serde.Bytes)
	}
	inputs := make(map[string]*streamtest.InputTopic[string, string])
	var all strings.Builder
	for i, s := range p.steps {
		fmt.Fprintln(&all, s.input)
		feed(t, d, inputs, s.input)
		if restarts && i%2 == 0 {
			d.Crash()
		} else if restarts {
			d.Restart()
		}
		for i, out := range outputs {
			for _, r := range out.Next() {
				fmt.Fprintf(&all, ">%s %s\n", b.outputs[i].name, b.outputs[i].format(r))
			}
		}
	}
	for _, o := range b.stores {
		all.WriteString(storeRows(d, p, o))
	}
	return all.String(), topology.Describe()
}

// storeRows are those of a store. Of windows the changelog has more than Kafka Streams shows, which leaves out what is too old: of these, those that
// it has.
func storeRows(d *streamtest.Driver, p *plan, o output) string {
	last := make(map[string]string)
	for _, r := range streamtest.StoreTopic(d, o.name, serde.Bytes, serde.Bytes).All() {
		line := o.name + " " + o.format(r)
		if o.keys == 'x' {
			line = line[:strings.LastIndex(line, " ")] // sessions end with their last record
		}
		last[string(r.Key)] = "=" + line + "\n"
		if r.NullValue || o.keys != 's' && !slices.ContainsFunc(p.stores, func(row string) bool { return strings.HasPrefix(row, o.name+" "+o.key(r.Key)+" ") }) {
			delete(last, string(r.Key))
		}
	}
	return strings.Join(slices.Sorted(maps.Values(last)), "")
}

func feed(t *testing.T, d *streamtest.Driver, inputs map[string]*streamtest.InputTopic[string, string], input string) {
	if by, ok := strings.CutPrefix(input, "+"); ok {
		ms, err := strconv.Atoi(by)
		if err != nil {
			t.Fatal(err)
		}
		d.Advance(time.Duration(ms) * time.Millisecond)
		return
	}
	word := strings.Fields(input[1:])
	in := inputs[word[0]]
	if in == nil {
		in = streamtest.Input(d, word[0], serde.String, serde.String)
		inputs[word[0]] = in
	}
	at, err := strconv.Atoi(word[3])
	if err != nil {
		t.Fatal(err)
	}
	in.SendRecord(streams.Record[string, string]{Key: strings.Trim(word[1], `"`), NullKey: word[1] == "~",
		Value: strings.Trim(word[2], `"`), NullValue: word[2] == "~", Timestamp: moldau.Timestamp(at)})
}

// compare shows where two texts part.
func compare(want, got string) string {
	w, g := strings.Split(want, "\n"), strings.Split(got, "\n")
	at := 0
	for at < len(w) && at < len(g) && w[at] == g[at] {
		at++
	}
	part := func(lines []string) string {
		return strings.Join(lines[max(0, min(at, len(lines))-4):min(at+6, len(lines))], "\n\t")
	}
	return fmt.Sprintf("want\n\t%s\ngot\n\t%s", part(w), part(g))
}
