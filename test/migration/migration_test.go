// Package migration migrates a log directory from Apache Kafka to Moldau and back. Each broker must
// be able to read and append to the logs that the other wrote.
package migration

import (
	"encoding/json"
	"flag"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/test/peers"
	"github.com/moldau/moldau/test/subject"
)

func TestMain(m *testing.M) { os.Exit(subject.Main(m)) }

// properties configures every Apache Kafka broker in this package.
var properties = []string{
	"authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users=User:ANONYMOUS",
	"offsets.topic.num.partitions=2", "transaction.state.log.num.partitions=2", "log.cleaner.backoff.ms=100",
	"log.cleaner.dedupe.buffer.size=4194304", "share.coordinator.state.topic.num.partitions=2",
	"group.share.min.heartbeat.interval.ms=100", "group.share.heartbeat.interval.ms=100",
	"group.share.assignment.interval.ms=0",
}

func startKafka(t *testing.T, dir string) *peers.Broker {
	t.Helper()
	return peers.Start(t, dir, properties...)
}

// TestRoundTrip imports a directory written by Apache Kafka, checks that Moldau serves the same
// data, appends to it, and checks that Apache Kafka can read everything after the files are copied
// back.
func TestRoundTrip(t *testing.T) {
	if testing.Short() {
		t.Skip("starts Apache Kafka twice")
	}
	subject.SkipIfExternal(t)
	kafkaDir, moldauDir := t.TempDir(), filepath.Join(t.TempDir(), "moldau")
	k := startKafka(t, kafkaDir)
	createTopics(t, k.Address)
	writeRecords(t, k.Address, 1, true)
	deleteRecords(t, k.Address, 7)
	awaitCleaner(t, k)
	_, errs, code := subject.RunCommand(t, "import", k.DataDir, "--to", moldauDir)
	if code != 1 || !strings.Contains(errs, "Apache Kafka is running on") {
		t.Errorf("import while Apache Kafka is running: exit code %d, %s", code, errs)
	}
	commitOffset(t, k.Address, 11)
	createQueue(t, k.Address, "a", "b", "c", "d", "e")
	work(t, k.Address, []string{"a/1", "b/1", "c/1", "d/1", "e/1"}, "b", "d")
	raw := readAll(t, k.Address, false)
	committed := readAll(t, k.Address, true)
	wantProducers := activeProducers(t, k.Address, "plain", 0)
	k.Stop()

	before := listFiles(t, k.DataDir)
	importDir(t, k.DataDir, moldauDir)
	if _, errs, code := subject.RunCommand(t, "serve", "--set", "log.dirs="+k.DataDir); code != 1 ||
		!strings.Contains(errs, "moldau import") {
		t.Errorf("serve on the directory of Apache Kafka: exit code %d, %s", code, errs)
	}
	if after := listFiles(t, k.DataDir); !slices.Equal(before, after) {
		t.Errorf("the source was changed:\n%s\nbecame\n%s", strings.Join(before, "\n"), strings.Join(after, "\n"))
	}

	b := subject.Start(t, moldauDir)
	checkContent(t, "after import", readAll(t, b.Address, false), raw)
	checkContent(t, "after import, read_committed", readAll(t, b.Address, true), committed)
	if got := activeProducers(t, b.Address, "plain", 0); !slices.Equal(got, wantProducers) {
		t.Errorf("the producers of plain-0 are %v, want %v", got, wantProducers)
	}
	if got := committedOffset(t, b.Address); got != 11 {
		t.Errorf("the group has committed %d, want 11", got)
	}
	commitOffset(t, b.Address, 12)
	work(t, b.Address, []string{"b/2", "d/2"}, "b")
	writeRecords(t, b.Address, 2, false)
	deleteRecords(t, b.Address, 30)
	raw, committed = readAll(t, b.Address, false), readAll(t, b.Address, true)
	b.Stop(t)
	checkWithDumpLog(t, moldauDir)
	checkLinkedImport(t, k.DataDir)

	exportToKafka(t, moldauDir, k.DataDir)
	k = startKafka(t, kafkaDir)
	awaitLeaders(t, k.Address)
	checkContent(t, "after export", readAll(t, k.Address, false), raw)
	checkContent(t, "after export, read_committed", readAll(t, k.Address, true), committed)
	if got := committedOffset(t, k.Address); got != 12 {
		t.Errorf("after export, the group has committed %d, want 12", got)
	}
	work(t, k.Address, []string{"b/3"})
	for line := range strings.Lines(k.Log()) {
		// Kafka always recovers its metadata log
		recovers := strings.Contains(line, "Recovering unflushed segment") &&
			!strings.Contains(line, "__cluster_metadata")
		if strings.Contains(line, " ERROR ") || strings.Contains(line, "orrupt") || recovers {
			t.Errorf("Apache Kafka logged a problem: %s", line)
		}
	}
	writeRecords(t, k.Address, 3, true)
	checkContent(t, "appended to by Apache Kafka again", readAll(t, k.Address, false), raw)
}

// TestImportAfterUncleanShutdown imports the directory of a killed Apache Kafka broker. The import
// must require --recover and must then preserve all acknowledged records.
func TestImportAfterUncleanShutdown(t *testing.T) {
	if testing.Short() {
		t.Skip("starts Apache Kafka")
	}
	subject.SkipIfExternal(t)
	k, moldauDir := startKafka(t, t.TempDir()), filepath.Join(t.TempDir(), "moldau")
	createTopics(t, k.Address)
	writeRecords(t, k.Address, 1, true)
	raw, committed := readAll(t, k.Address, false), readAll(t, k.Address, true)
	k.Kill()
	before := listFiles(t, k.DataDir)
	_, errs, code := subject.RunCommand(t, "import", k.DataDir, "--to", moldauDir)
	if code != 1 || !strings.Contains(errs, "--recover") {
		t.Errorf("import without --recover: exit code %d, %s", code, errs)
	}
	if out, errs, code := subject.RunCommand(t, "import", k.DataDir, "--to", moldauDir, "--recover"); code != 0 {
		t.Fatalf("import: exit code %d\n%s%s", code, out, errs)
	}
	if after := listFiles(t, k.DataDir); !slices.Equal(before, after) {
		t.Errorf("the source was changed:\n%s\nbecame\n%s", strings.Join(before, "\n"), strings.Join(after, "\n"))
	}
	b := subject.Start(t, moldauDir)
	checkContent(t, "after recovery", readAll(t, b.Address, false), raw)
	checkContent(t, "after recovery, read_committed", readAll(t, b.Address, true), committed)
	writeRecords(t, b.Address, 2, false)
	checkContent(t, "after appending", readAll(t, b.Address, false), raw)
}

// importDir imports a directory, after checking the plan of a dry run.
func importDir(t *testing.T, from, to string) {
	t.Helper()
	out, errs, code := subject.RunCommand(t, "import", from, "--to", to, "--dry-run", "-o", "json")
	var plan struct {
		Topics []struct {
			Name       string
			SkipReason string `json:"skip_reason"`
		}
		Partitions int
		Skipped    []struct{ Kind, Name string }
	}
	if err := json.Unmarshal([]byte(out), &plan); err != nil || code != 0 {
		t.Fatalf("the dry run: exit code %d, %v\n%s%s", code, err, out, errs)
	}
	if _, err := os.Stat(to); err == nil {
		t.Error("the dry run created the target directory")
	}
	want := 3 + 2 + 1 + 1 + 2 + 1 + 2 + 2 + 2
	if plan.Partitions != want { // including the three internal topics
		t.Errorf("the plan has %d partitions, want %d", plan.Partitions, want)
	}
	for _, l := range plan.Skipped {
		if l.Kind != "feature" {
			t.Errorf("the plan skips: %v", l)
		}
	}
	if out, errs, code := subject.RunCommand(t, "import", from, "--to", to); code != 0 {
		t.Fatalf("import: exit code %d\n%s%s", code, out, errs)
	}
}

// checkLinkedImport imports the directory again with hard links to the sealed segments, runs a
// workload on the result, and checks that the source is unchanged.
func checkLinkedImport(t *testing.T, from string) {
	t.Helper()
	// on the same volume
	before := listFiles(t, from)
	to := filepath.Join(filepath.Dir(from), "linked")
	if out, errs, code := subject.RunCommand(t, "import", from, "--to", to, "--link"); code != 0 {
		t.Fatalf("import --link: exit code %d\n%s%s", code, out, errs)
	}
	b := subject.Start(t, to, "log.cleaner.backoff.ms=10")
	writeRecords(t, b.Address, 4, false)
	deleteRecords(t, b.Address, 60)
	b.Kill()
	b.Restart(t)
	readAll(t, b.Address, true)
	b.Stop(t)
	if after := listFiles(t, from); !slices.Equal(before, after) {
		t.Errorf("the source was changed through links:\n%s\nbecame\n%s",
			strings.Join(before, "\n"), strings.Join(after, "\n"))
	}
}

// exportToKafka copies the partitions and checkpoints back to Apache Kafka's log directory, as
// described in docs/start/migrating-from-kafka.md.
func exportToKafka(t *testing.T, from, to string) {
	t.Helper()
	for _, name := range []string{
		"recovery-point-offset-checkpoint", "replication-offset-checkpoint", "log-start-offset-checkpoint",
	} {
		b, err := os.ReadFile(filepath.Join(from, name))
		if err == nil {
			err = os.WriteFile(filepath.Join(to, name), b, 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	offsets := topicSpec{"__consumer_offsets", 2, nil} // committed group offsets
	shareState := topicSpec{"__share_group_state", 2, nil}
	for _, topic := range append(slices.Clone(topics), offsets, shareState) {
		for p := range topic.partitions {
			name := fmt.Sprintf("%s-%d", topic.name, p)
			if err := os.RemoveAll(filepath.Join(to, name)); err != nil {
				t.Fatal(err)
			}
			if err := os.CopyFS(filepath.Join(to, name), os.DirFS(filepath.Join(from, name))); err != nil {
				t.Fatal(err)
			}
		}
	}
}

// listFiles returns the path, modification time, size and checksum of every file under dir.
func listFiles(t *testing.T, dir string) (list []string) {
	t.Helper()
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := d.Info()
		if err != nil {
			return err
		}
		sum := ""
		if !d.IsDir() {
			b, err := os.ReadFile(path)
			if err != nil {
				return err
			}
			sum = fmt.Sprintf("%d bytes %08x", len(b), crc32.ChecksumIEEE(b))
		}
		list = append(list, fmt.Sprintf("%s %s %s", path, info.ModTime().Format(time.RFC3339Nano), sum))
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return list
}

// checkWithDumpLog checks every segment and index in dir with kafka-dump-log.
func checkWithDumpLog(t *testing.T, dir string) {
	t.Helper()
	var segments, indexes []string
	for _, topic := range topics {
		for p := range topic.partitions {
			at := filepath.Join(dir, fmt.Sprintf("%s-%d", topic.name, p))
			for _, pattern := range []string{"*.log", "*.index", "*.timeindex"} {
				names, err := filepath.Glob(filepath.Join(at, pattern))
				if err != nil {
					t.Fatal(err)
				}
				if pattern == "*.log" {
					segments = append(segments, names...)
				} else {
					indexes = append(indexes, names...)
				}
			}
		}
	}
	out, _, err := peers.Tool(t.Context(), nil, "kafka-dump-log", "--files", strings.Join(segments, ","),
		"--deep-iteration")
	if err != nil {
		t.Fatal(err)
	}
	batches := 0
	for line := range strings.Lines(out) {
		if strings.HasPrefix(line, "baseOffset: ") {
			batches++
			if !strings.Contains(line, "isvalid: true") {
				t.Errorf("kafka-dump-log says: %s", line)
			}
		}
	}
	if batches == 0 {
		t.Errorf("kafka-dump-log found no batches:\n%s", out)
	}
	out, errs, err := peers.Tool(t.Context(), nil, "kafka-dump-log", "--files", strings.Join(indexes, ","))
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(out + errs) {
		for _, word := range []string{"ismatch", "out of order", "orrupt", "Exception"} {
			if strings.Contains(line, word) {
				t.Errorf("kafka-dump-log says of the indexes: %s", line)
			}
		}
	}
}

var record = flag.String("record", "",
	"directory in which to save an Apache Kafka log directory as test data for the importer")

// TestRecord regenerates the importer's test data, testdata/apache.
func TestRecord(t *testing.T) {
	if *record == "" {
		t.Skip("pass -record DIR to regenerate the importer's test data")
	}
	k := startKafka(t, t.TempDir())
	tool := func(name string, args ...string) {
		peers.RunTool(t, name, append([]string{"--bootstrap-server", k.Address}, args...)...)
	}
	tool("kafka-topics", "--create", "--topic", "orders", "--partitions", "2", "--config",
		"retention.ms=-1", "--config", "segment.bytes=1048576")
	tool("kafka-topics", "--create", "--topic", "gone")
	tool("kafka-topics", "--delete", "--topic", "gone")
	tool("kafka-configs", "--alter", "--entity-type", "users", "--entity-name", "alice", "--add-config",
		"SCRAM-SHA-256=[iterations=4096,password=x]")
	tool("kafka-configs", "--alter", "--entity-type", "users", "--entity-name", "alice", "--add-config",
		"producer_byte_rate=1000")
	tool("kafka-configs", "--alter", "--entity-type", "brokers", "--entity-default", "--add-config",
		"log.cleaner.threads=2")
	tool("kafka-acls", "--add", "--allow-principal", "User:alice", "--operation", "Read", "--topic", "orders")
	tool("kafka-acls", "--add", "--deny-principal", "User:bob", "--operation", "Write", "--topic", "orders")
	tool("kafka-acls", "--remove", "--force", "--deny-principal", "User:bob", "--operation", "Write",
		"--topic", "orders")
	c := newClient(t, k.Address)
	for n := range 20 {
		send(t, c, &kgo.Record{Topic: "orders", Partition: int32(n % 2), Value: fmt.Appendf(nil, "%d", n)})
	}
	tx := newClient(t, k.Address, kgo.TransactionalID("mover"))
	if err := tx.BeginTransaction(); err != nil {
		t.Fatal(err)
	}
	send(t, tx, &kgo.Record{Topic: "orders", Value: []byte("in doubt")})
	k.Stop()
	// Restart with frequent metadata snapshots, so that the data has both a snapshot and a log.
	// This is the last start, because whether a later one expires the open transaction depends on
	// timing.
	k, err := peers.Run(t.Context(), peers.Options{
		Dir:        filepath.Dir(k.DataDir),
		Properties: append(properties, "metadata.log.max.record.bytes.between.snapshots=100"),
	})
	if err != nil {
		t.Fatal(err)
	}
	tool("kafka-topics", "--create", "--topic", "later", "--partitions", "1")
	k.Stop()
	saveTestData(t, k.DataDir, *record)
}

// saveTestData copies a log directory without its superseded metadata snapshots and deleted
// partitions.
func saveTestData(t *testing.T, from, to string) {
	t.Helper()
	snapshots, err := filepath.Glob(filepath.Join(from, "__cluster_metadata-0", "*.checkpoint"))
	if err != nil {
		t.Fatal(err)
	}
	slices.Sort(snapshots)
	for _, old := range snapshots[:max(len(snapshots)-1, 0)] {
		if err := os.Remove(old); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.RemoveAll(to); err != nil {
		t.Fatal(err)
	}
	if err := os.CopyFS(to, os.DirFS(from)); err != nil {
		t.Fatal(err)
	}
	removed, err := filepath.Glob(filepath.Join(to, "*-delete"))
	if err != nil {
		t.Fatal(err)
	}
	for _, dir := range removed {
		if err := os.RemoveAll(dir); err != nil {
			t.Fatal(err)
		}
	}
}
