// Package assignors records what Apache Kafka's own assignors answer, for the tests of ours in internal/core/group.
package assignors

import (
	"bytes"
	"flag"
	"os"
	"path/filepath"
	"testing"

	"github.com/moldau/moldau/test/peers"
)

var record = flag.Bool("record", false, "write the answers of Apache Kafka's assignors, and draw the walks anew")

const goldenDir = "../../internal/core/group/testdata/assignors"

// TestRecorded sees that the answers that our assignors are held to are those of Apache Kafka. A line is a problem and its
// answer; a problem is the assignor, the topics with their partitions, and the members, each as id[/instance]:topics:owned.
// What stands behind the arrow may be left out of a new line before -record.
func TestRecorded(t *testing.T) {
	if testing.Short() {
		t.Skip("starts a JVM")
	}
	if err := peers.CheckPrerequisites(); err != nil {
		peers.SkipOrFail(t, err)
	}
	if *record {
		walks, _, err := peers.Java(t.Context(), nil, "Assign.java", "walks")
		if err != nil {
			t.Fatal(err)
		}
		write(t, filepath.Join(goldenDir, "walks.txt"), walks)
	}
	files, err := filepath.Glob(filepath.Join(goldenDir, "*.txt"))
	if err != nil || len(files) < 2 {
		t.Fatal("recorded answers are missing", files, err)
	}
	for _, file := range files {
		old, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		got, _, err := peers.Java(t.Context(), bytes.NewReader(old), "Assign.java")
		if err != nil {
			t.Fatal(err)
		}
		if *record {
			write(t, file, got)
		} else if got != string(old) {
			t.Errorf("%s is not what Apache Kafka %s answers: run go test ./assignors -record", file, peers.Version)
		}
	}
}

func write(t *testing.T, file, text string) {
	t.Helper()
	if err := os.WriteFile(file, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
}
