// Package compare tells the same requests, right and wrong ones, to Moldau and to Apache Kafka and compares the decoded
// answers field by field. What Apache Kafka said is recorded in testdata; differences_test.go lists where Moldau means to
// say something else, with the reason.
//
//	go test ./compare           compare with the recorded answers
//	go test ./compare -record   start Apache Kafka and record its answers anew
package compare

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/test/peers"
	"github.com/moldau/moldau/test/subject"
)

var record = flag.Bool("record", false, "start Apache Kafka "+peers.Version+" and record its answers anew")

func TestMain(m *testing.M) { os.Exit(subject.Main(m)) }

// setup is a fresh broker with settings of its own and the scripts that are told to it, in this order.
type setup struct {
	name    string // of the file with the recorded answers
	configs []string
	scripts []script
}

var setups = []setup{
	{"kafka", []string{"group.initial.rebalance.delay.ms=0"}, scripts},
	{"kafka-forbidding", restrictiveConfigs, []script{{"forbidding", scriptRestrictive}}},
	{"kafka-consumers", []string{"group.initial.rebalance.delay.ms=0", "group.consumer.assignment.interval.ms=0"}, []script{{"consumers", scriptConsumerGroups}}},
	{"kafka-downgrade", nil, []script{{"downgrade", scriptTransactionDowngrade}}},
	{"kafka-moves", []string{"log.dirs=<dir>,<dir>" + secondDirSuffix}, []script{{"moves", scriptMoves}}},
}

var scripts = []script{
	{"cluster", scriptCluster},
	{"create topics", scriptCreateTopics},
	{"delete topics", scriptDeleteTopics},
	{"partitions", scriptPartitions},
	{"metadata", scriptMetadata},
	{"configs", scriptDescribeConfigs},
	{"alter configs", scriptAlterConfigs},
	{"produce", scriptProduce},
	{"idempotence", scriptIdempotence},
	{"offsets", scriptOffsets},
	{"fetch", scriptFetch},
	{"sessions", scriptFetchSessions},
	{"log dirs", scriptLogDirs},
	{"coordinators", scriptCoordinators},
	{"groups", scriptGroups},
	{"transactions", scriptTransactions},
}

// baseConfigs are given to both brokers beside what they need to run, so that their configurations describe alike.
var baseConfigs = []string{
	"node.id=1",
	"offsets.topic.replication.factor=1",
	"transaction.state.log.replication.factor=1",
	"transaction.state.log.min.isr=1",
	"share.coordinator.state.topic.replication.factor=1",
	"share.coordinator.state.topic.min.isr=1",
}

// restrictiveConfigs lets clients do less.
var restrictiveConfigs = []string{
	"auto.create.topics.enable=false", "delete.topic.enable=false", "num.partitions=3", "compression.type=zstd",
	"log.message.timestamp.type=LogAppendTime", "message.max.bytes=2000", "max.request.partition.size.limit=2",
}

func (s setup) goldenPath() string {
	return filepath.Join("testdata", s.name+"-"+peers.Version+".txt")
}

// configsFor is the settings of a broker whose first log directory is dir, for which they say <dir>.
func (s setup) configsFor(dir string) (configs []string) {
	for _, kv := range s.configs {
		configs = append(configs, strings.ReplaceAll(kv, "<dir>", dir))
	}
	return configs
}

func TestResponsesMatchKafka(t *testing.T) {
	if testing.Short() {
		t.Skip("asks some thousand questions")
	}
	used := make([]bool, len(intended))
	for _, s := range setups {
		t.Run(s.name, func(t *testing.T) { compare(t, s, used) })
	}
	for i, u := range used {
		if !u && !t.Failed() {
			t.Errorf("an intended difference does not show any more, drop it from the list: %+v", intended[i])
		}
	}
}

func compare(t *testing.T, s setup, used []bool) {
	if *record {
		if err := os.WriteFile(s.goldenPath(), recordKafka(t, s).encode(), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	text, err := os.ReadFile(s.goldenPath())
	if err != nil {
		t.Fatal(err)
	}
	kafka, err := decode(text)
	if err != nil {
		t.Fatalf("%s: %v", s.goldenPath(), err)
	}
	dir := t.TempDir()
	b := subject.Start(t, dir, slices.Concat(baseConfigs, s.configsFor(dir))...)
	reportDeviations(t, kafka, runScripts(t, b.Address, dir, s.scripts), used)
}

// recordKafka returns the answers of an Apache Kafka: one that it starts, or the fresh one that MOLDAU_COMPARE_KAFKA names.
func recordKafka(t *testing.T, s setup) transcript {
	if address := os.Getenv("MOLDAU_COMPARE_KAFKA"); address != "" {
		return runScripts(t, address, "", s.scripts)
	}
	dir := t.TempDir()
	b := peers.Start(t, dir, s.configsFor(filepath.Join(dir, "data"))...)
	defer b.Stop() // two brokers at a time are one too many for a small machine
	return runScripts(t, b.Address, b.DataDir, s.scripts)
}

// reportDeviations fails the test for each deviation that is not intended, and notes which of the intended ones were used.
func reportDeviations(t *testing.T, kafka, moldau transcript, used []bool) {
	var last string
	n := 0
	var out strings.Builder
	for _, d := range findDeviations(t, kafka, moldau) {
		if i := slices.IndexFunc(intended, func(i difference) bool { return i.covers(d) }); i >= 0 {
			used[i] = true
			continue
		}
		n++
		if head := fmt.Sprintf("%s %s\n", kmsg.NameForKey(d.key), d.step); head != last {
			last = head
			out.WriteString(head)
		}
		fmt.Fprintf(&out, "  %-10s %s: Kafka %s, Moldau %s\n", formatVersions(d.versions), d.path, d.kafka, d.moldau)
	}
	if n > 0 {
		t.Errorf("%d answers differ from those of Apache Kafka:\n%s", n, &out)
	}
}

// deviation is one field that the brokers fill differently.
type deviation struct {
	key           int16
	step          string
	versions      []int16
	path          string
	kafka, moldau string
}

// unset is how a field with its default value, or one that is not there, reads.
const unset = "-"

// findDeviations compares two transcripts; versions in which a field differs alike come together.
func findDeviations(t *testing.T, kafka, moldau transcript) []deviation {
	type id struct {
		key     int16
		step    string
		version int16
	}
	byID := map[id]response{}
	for _, a := range moldau {
		k := id{a.key, a.step, a.version}
		if _, twice := byID[k]; twice {
			t.Fatalf("a script notes two answers for %s %s v%d", kmsg.NameForKey(a.key), a.step, a.version)
		}
		byID[k] = a
	}
	if len(kafka) != len(moldau) {
		t.Errorf("%d answers are recorded and %d were given: record anew with -record", len(kafka), len(moldau))
	}
	var out []deviation
	indexOf := map[string]int{}
	for _, want := range kafka {
		got, ok := byID[id{want.key, want.step, want.version}]
		if !ok {
			t.Errorf("%s %s v%d is recorded and was not asked: record anew with -record", kmsg.NameForKey(want.key), want.step, want.version)
			continue
		}
		for _, d := range diffResponses(want, got) {
			k := fmt.Sprintf("%d %s %s %q %q", d.key, d.step, d.path, d.kafka, d.moldau)
			if i, ok := indexOf[k]; ok {
				out[i].versions = append(out[i].versions, want.version)
				continue
			}
			indexOf[k] = len(out)
			out = append(out, d)
		}
	}
	return out
}

// diffResponses lists the fields in which two answers to the same request differ. Where one has a struct that the other lacks,
// the struct is one difference, not each of its fields.
func diffResponses(kafka, moldau response) []deviation {
	values := func(a response) (map[string]string, map[string]bool) {
		m, structs := map[string]string{}, map[string]bool{"": true}
		for _, f := range a.fields {
			if structs[f.parent] = true; f.name != "-" {
				m[f.path()] = f.value
			}
		}
		return m, structs
	}
	kafkaValues, kafkaStructs := values(kafka)
	moldauValues, moldauStructs := values(moldau)
	var out []deviation
	add := func(path, k, o string) {
		d := deviation{kafka.key, kafka.step, []int16{kafka.version}, path, k, o}
		if !slices.ContainsFunc(out, func(e deviation) bool { return e.path == path }) {
			out = append(out, d)
		}
	}
	for _, f := range kafka.fields {
		if missing := missingStruct(f.parent, moldauStructs); missing != "" {
			add(missing, formatStruct(kafka.fields, missing), "nothing")
		} else if v, ok := moldauValues[f.path()]; f.name == "-" {
			continue
		} else if !ok {
			add(f.path(), f.value, unset)
		} else if v != f.value {
			add(f.path(), f.value, v)
		}
	}
	for _, f := range moldau.fields {
		if missing := missingStruct(f.parent, kafkaStructs); missing != "" {
			add(missing, "nothing", formatStruct(moldau.fields, missing))
		} else if _, ok := kafkaValues[f.path()]; !ok && f.name != "-" && f.name != "ErrorMessage" { // which may say more than Kafka's
			add(f.path(), unset, f.value)
		}
	}
	return out
}

// missingStruct returns the outermost struct around at that is an element of a list and not there.
func missingStruct(path string, present map[string]bool) string {
	depth := 0
	for i, c := range path {
		switch c {
		case '[':
			depth++
		case ']':
			if depth--; depth == 0 {
				if outer := path[:i+1]; !hasStruct(outer, present) {
					return outer
				}
			}
		}
	}
	return ""
}

func hasStruct(outer string, present map[string]bool) bool {
	if present[outer] {
		return true
	}
	for at := range present {
		if strings.HasPrefix(at, outer+".") {
			return true
		}
	}
	return false
}

// formatStruct is the text of the fields of one struct.
func formatStruct(fs []field, path string) string {
	out := []string{"it"}
	for _, f := range fs {
		if f.parent == path {
			out = append(out, f.name+"="+f.value)
		}
	}
	return strings.Join(out, " ")
}

func TestGoldenFilesRoundTrip(t *testing.T) {
	for _, s := range setups {
		text, err := os.ReadFile(s.goldenPath())
		if err != nil {
			t.Fatal(err)
		}
		decoded, err := decode(text)
		if err != nil {
			t.Fatalf("%s: %v", s.goldenPath(), err)
		}
		if again := string(decoded.encode()); again != string(text) {
			at := 0
			for at < min(len(again), len(text)) && again[at] == text[at] {
				at++
			}
			t.Errorf("%s reads and writes as something else from byte %d on: %.80q", s.goldenPath(), at, again[at:])
		}
	}
}
