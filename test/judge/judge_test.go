package judge

import (
	"bytes"
	"context"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau/test/peers"
)

var (
	record     = flag.Bool("record", false, "keep the answers of Apache Kafka Streams")
	regenerate = flag.Bool("generate", false, "draw the generated plans anew")
	only       = flag.String("only", "", "the files whose names have this in them")
)

const (
	plansDir    = "../../streams/internal/judge/testdata"
	programsDir = "../../streams/testdata"
	// perSubject is how many plans are generated of each subject.
	perSubject = 56
)

// TestRecordedPlans asks Apache Kafka Streams, in one process, what all plans come to.
func TestRecordedPlans(t *testing.T) {
	if testing.Short() {
		t.Skip("starts Apache Kafka Streams")
	}
	t.Parallel()
	if *regenerate {
		for i, subject := range subjects {
			if !strings.Contains("generated-"+subject.name, *only) {
				continue
			}
			var all strings.Builder
			for seed := range uint64(perSubject) {
				all.WriteString(generate(i, seed) + "\n")
			}
			if err := os.WriteFile(filepath.Join(plansDir, "generated-"+subject.name+".txt"), []byte(all.String()), 0o644); err != nil {
				t.Fatal(err)
			}
		}
	}
	files, err := filepath.Glob(filepath.Join(plansDir, "*"+*only+"*.txt"))
	if err != nil || len(files) == 0 {
		t.Fatal("no plans: ", err)
	}
	const mark = "plan file-"
	var plans bytes.Buffer
	recorded := make(map[string][]byte)
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		recorded[file] = text
		fmt.Fprintf(&plans, "%s%s\n\n%s\n", mark, file, stripResults(text))
	}
	results := compile(t, "testdata")("Judge", &plans)
	for _, part := range bytes.Split(results, []byte(mark))[1:] {
		file, text, _ := strings.Cut(string(part), "\n")
		_, text, _ = strings.Cut(text, "\n\n") // the answer to an empty plan
		recordOrCompare(t, file, recorded[file], []byte(text))
	}
}

// TestPrograms runs those with which tests of the library compare its windows, joins and descriptions. Each draws its own cases.
func TestPrograms(t *testing.T) {
	if testing.Short() {
		t.Skip("starts Apache Kafka Streams")
	}
	t.Parallel()
	run := compile(t, programsDir)
	for _, program := range []string{"Describe", "Joins", "Windows"} {
		name := strings.ToLower(program) + ".txt"
		if !strings.Contains(name, *only) {
			continue
		}
		file := filepath.Join(programsDir, name)
		recorded, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		recordOrCompare(t, file, recorded, run(program, nil))
	}
}

// recordOrCompare writes answers into their file, or compares them with what is there.
func recordOrCompare(t *testing.T, file string, recorded, results []byte) {
	t.Helper()
	if *record {
		if err := os.WriteFile(file, results, 0o644); err != nil {
			t.Fatal(err)
		}
	} else if !bytes.Equal(results, recorded) {
		t.Errorf("%s: Apache Kafka Streams answers otherwise than is kept: go test ./judge -record, and look at the difference", file)
	}
}

// stripResults are the lines of plans that are not answers.
func stripResults(text []byte) []byte {
	var out bytes.Buffer
	for line := range bytes.Lines(text) {
		if !bytes.ContainsAny(line[:1], ">=|!") {
			out.Write(line)
		}
	}
	return out.Bytes()
}

// compile makes the Java programs of a directory, and returns what runs one of them.
func compile(t *testing.T, dir string) (run func(program string, input io.Reader) []byte) {
	t.Helper()
	classPath, err := peers.StreamsClassPath()
	if err != nil {
		peers.SkipOrFail(t, err)
	}
	classes := t.TempDir()
	sources, err := filepath.Glob(filepath.Join(dir, "*.java"))
	if err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command("javac", append([]string{"-d", classes, "-cp", classPath}, sources...)...).CombinedOutput(); err != nil {
		t.Fatalf("javac: %v\n%s", err, out)
	}
	return func(program string, input io.Reader) []byte {
		t.Helper()
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
		defer cancel()
		var stderr bytes.Buffer
		java := exec.CommandContext(ctx, "java", "-Xmx512m", "-XX:+UseSerialGC", "-Djava.io.tmpdir="+fastTempDir(t), "-cp", classes+string(os.PathListSeparator)+classPath, program)
		java.Stdin, java.Stderr = input, &stderr
		out, err := java.Output()
		if err != nil {
			t.Fatalf("java %s: %v\n%s", program, err, stderr.Bytes())
		}
		return out
	}
}

// fastTempDir is a directory in memory where there is one: each store of each plan is synced to the disk when it is closed.
func fastTempDir(t *testing.T) string {
	if dir, err := os.MkdirTemp("/dev/shm", "moldau-judge-"); err == nil {
		t.Cleanup(func() { _ = os.RemoveAll(dir) }) // what is left is gone with the next start of the machine
		return dir
	}
	return t.TempDir()
}
