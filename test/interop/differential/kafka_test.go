// Package differential gives the same security settings and credentials to Moldau and to Apache
// Kafka's own classes, and compares who is admitted under which principal. Every difference must be
// in docs/secure/differences.md, and in none may Moldau admit a client that Kafka refuses.
package differential

import (
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/moldau/moldau/test/support/peers"
)

// The outcomes other than a principal.
const (
	refused = "refused"
	noStart = "does not start"
)

// A verdict is what a broker does with one configuration and one client.
type verdict struct {
	Outcome string // a principal, refused or noStart
	Reason  string // the error, if there is one
}

func (v verdict) admits() bool { return v.Outcome != refused && v.Outcome != noStart }

// A result holds both verdicts of a case.
type result struct {
	name          string
	kafka, moldau verdict
	difference    string // the first column of the case's row in the document; empty if the verdicts agree
}

// jvm is the process that runs testdata/Judge.java for all tests.
type jvm struct {
	dir       string // the working directory, for generated files
	process   *exec.Cmd
	requests  io.WriteCloser
	responses *json.Decoder
}

var (
	running  *jvm
	startJVM = sync.OnceValue(func() error { return running.start() })
)

func TestMain(m *testing.M) {
	dir, err := os.MkdirTemp("", "moldau-differential-")
	if err != nil {
		panic(err)
	}
	running = &jvm{dir: dir}
	code := m.Run()
	if running.responses != nil {
		_ = running.requests.Close()
		_ = running.process.Wait()
	}
	_ = os.RemoveAll(dir)
	os.Exit(code)
}

// startKafka returns the shared JVM. Tests that use it must not run in parallel.
func startKafka(t *testing.T) *jvm {
	if testing.Short() {
		t.Skip("needs a JVM")
	}
	if err := peers.CheckPrerequisites(); err != nil {
		peers.SkipOrFail(t, err)
	}
	if err := startJVM(); err != nil {
		t.Fatal(err)
	}
	if version := running.judge(t, "Judge", map[string]string{}).Outcome; version != "25" {
		peers.SkipOrFail(t, fmt.Errorf("the documented differences are those on Java 25, but this is Java %s", version))
	}
	return running
}

func (j *jvm) start() error {
	classPath, err := peers.ClassPath()
	if err != nil {
		return err
	}
	sources, err := filepath.Glob("testdata/*.java")
	if err != nil {
		return err
	}
	if err := peers.CompileJava(classPath, j.dir, sources...); err != nil {
		return err
	}
	log, err := os.Create(filepath.Join(j.dir, "java.log"))
	if err != nil {
		return err
	}
	defer log.Close()
	j.process = exec.Command("java", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1",
		"--add-exports=java.base/sun.security.tools.keytool=ALL-UNNAMED",
		"-Dpeer.log.level=OFF", "-Dpeer.log.target=SYSTEM_ERR",
		"-cp", classPath+string(os.PathListSeparator)+j.dir, "Judge")
	j.process.Dir = j.dir
	j.process.Stderr = log
	j.requests, err = j.process.StdinPipe()
	if err != nil {
		return err
	}
	responses, err := j.process.StdoutPipe()
	if err != nil {
		return err
	}
	j.responses = json.NewDecoder(responses)
	return j.process.Start()
}

// judge passes arguments to a class in testdata, as Judge.java describes.
func (j *jvm) judge(t *testing.T, class string, arguments map[string]string) verdict {
	t.Helper()
	request := maps.Clone(arguments)
	request["class"] = class
	var v verdict
	err := json.NewEncoder(j.requests).Encode(request)
	if err == nil {
		err = j.responses.Decode(&v)
	}
	if err != nil {
		log, _ := os.ReadFile(filepath.Join(j.dir, "java.log"))
		t.Fatalf("%v: %v\n%s", request, err, log[max(len(log)-2000, 0):])
	}
	return v
}

// compare checks results against the table under a heading of the document.
func compare(t *testing.T, heading string, results []result) {
	t.Helper()
	rows := documentedDifferences(t, heading)
	unused := maps.Clone(rows)
	for _, r := range results {
		delete(unused, r.difference)
		report := func(problem string) {
			t.Helper()
			t.Errorf("%s: %s\n\tKafka:  %.400q\n\tMoldau: %.400q", r.name, problem, r.kafka, r.moldau)
		}
		row, isDocumented := rows[r.difference]
		switch differs := r.kafka.Outcome != r.moldau.Outcome; {
		case r.kafka.Outcome == refused && r.moldau.admits():
			report("Moldau admits a client that Kafka refuses")
		case differs && r.kafka.admits() && r.moldau.admits():
			report("the principals differ")
		case differs && !isDocumented:
			report("the difference is not documented")
		case !differs && r.difference != "":
			report("there is no difference any more")
		case differs && row != [2]string{summarize(r.kafka), summarize(r.moldau)}:
			report(fmt.Sprintf("the document says %q", row))
		default:
			t.Logf("%s: Kafka %q, Moldau %q", r.name, r.kafka.Outcome, r.moldau)
		}
	}
	for _, difference := range slices.Sorted(maps.Keys(unused)) {
		t.Errorf("no case shows the documented difference %q", difference)
	}
}

func summarize(v verdict) string {
	if v.admits() {
		return "logs in"
	}
	return v.Outcome
}

// documentedDifferences returns the outcomes on Kafka and on Moldau by the first column of the table.
func documentedDifferences(t *testing.T, heading string) map[string][2]string {
	t.Helper()
	_, section, found := strings.Cut(document, "\n## "+heading+"\n")
	if !found {
		t.Fatalf("docs/secure/differences.md has no heading %q", heading)
	}
	section, _, _ = strings.Cut(section, "\n## ")
	_, table, _ := strings.Cut(section, "---|\n")
	rows := make(map[string][2]string)
	for line := range strings.Lines(table) {
		if cells := strings.Split(strings.Trim(line, "| \n"), " | "); strings.HasPrefix(line, "|") && len(cells) >= 3 {
			rows[cells[0]] = [2]string{cells[1], cells[2]}
		}
	}
	return rows
}

// document is read before any test changes the working directory.
var document = func() string {
	content, err := os.ReadFile("../../../docs/secure/differences.md")
	if err != nil {
		panic(err)
	}
	return string(content)
}()

// parseProperties parses key=value pairs. A later pair replaces an earlier one.
func parseProperties(pairs ...string) map[string]string {
	properties := make(map[string]string)
	for _, pair := range pairs {
		key, value, _ := strings.Cut(pair, "=")
		properties[key] = value
	}
	return properties
}
