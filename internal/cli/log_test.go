package cli

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/testkit/cluster"
	"github.com/moldau/moldau/internal/testkit/onebatch"
)

// setUpLogDir returns the log directory of a stopped broker. Its topic orders has three batches of
// ten records.
func setUpLogDir(t *testing.T) (s shell, dir string) {
	t.Helper()
	dir = t.TempDir()
	s, stop := startBrokerInDir(t, dir)
	s.mustRun("", "topic", "create", "orders")
	cl, err := kgo.NewClient(onebatch.Options(
		kgo.SeedBrokers(strings.TrimPrefix(s.env[1], "MOLDAU_BOOTSTRAP=")),
		kgo.ProducerBatchCompression(kgo.NoCompression()),
	)...)
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	for i := range 3 {
		var records []*kgo.Record
		for j := range 10 {
			r := &kgo.Record{
				Topic: "orders",
				Key:   fmt.Appendf(nil, "k%d", j),
				Value: []byte(strings.Repeat(string(rune('a'+i)), 20)),
			}
			records = append(records, r)
		}
		if err := onebatch.Produce(t.Context(), cl, records...); err != nil {
			t.Fatal(err)
		}
	}
	stop()
	return s, dir
}

// startBrokerInDir runs a broker on dir until stop is called or the test ends.
func startBrokerInDir(t *testing.T, dir string) (s shell, stop func()) {
	t.Helper()
	b := cluster.StartBroker(t, cluster.BrokerOptions(t, dir))
	return newShell(t, "MOLDAU_BOOTSTRAP="+b.Info().Bootstrap), func() { cluster.StopBroker(t, b) }
}

// corruptSecondBatch flips a bit in byte at of a segment's second batch and returns the batch's
// file position.
func corruptSecondBatch(t *testing.T, file string, at int) int {
	t.Helper()
	b, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	second := record.Batch(b).Size()
	b[second+at] ^= 1
	if err := os.WriteFile(file, b, 0o600); err != nil {
		t.Fatal(err)
	}
	return second
}

func TestLogVerify(t *testing.T) {
	s, dir := setUpLogDir(t)
	out := s.mustRun("", "log", "verify", dir)
	if !strings.Contains(out, "no problems found") || !strings.Contains(out, "2 logs") {
		t.Errorf("verify of an intact directory: %s", out)
	}
	log := filepath.Join(dir, "orders-0", "00000000000000000000.log")
	second := corruptSecondBatch(t, log, 100)
	for _, target := range []string{dir, filepath.Join(dir, "orders-0")} {
		r := s.run("", "log", "verify", target)
		for _, part := range []string{
			fmt.Sprintf("bytes %d to", second), "CRC mismatch in the batch at offset 10",
			"offsets 10 to 19 cannot be read", "--skip-corrupt",
		} {
			if r.code != exitFailed || !strings.Contains(r.stdout, part) {
				t.Errorf("verify %s: exit code %d, output is missing %q:\n%s%s",
					target, r.code, part, r.stdout, r.stderr)
			}
		}
	}
	var report struct {
		Logs []struct {
			Findings []struct {
				Kind         string
				Offset, Next int64
			}
		}
	}
	r := s.run("", "log", "verify", dir, "-o", "json")
	err := json.Unmarshal([]byte(r.stdout), &report)
	if err != nil || len(report.Logs) != 2 || len(report.Logs[1].Findings) != 1 ||
		report.Logs[1].Findings[0].Next != 20 {
		t.Errorf("%v: %s", err, r.stdout)
	}
	deleted := filepath.Join(dir, "orders-0."+strings.Repeat("0a", 16)+"-delete")
	if err := os.Rename(filepath.Join(dir, "orders-0"), deleted); err != nil {
		t.Fatal(err)
	}
	if out := s.mustRun("", "log", "verify", dir); !strings.Contains(out, "no problems found") {
		t.Errorf("after a crash during partition deletion: %s", out)
	}
	if err := os.RemoveAll(deleted); err != nil {
		t.Fatal(err)
	}
	if r := s.run("", "log", "verify", dir); r.code != exitFailed ||
		!strings.Contains(r.stdout, "listed in the manifest") {
		t.Errorf("without the partition's directory: %d %s", r.code, r.stdout)
	}
}

// TestLogRepair follows the steps that the broker recommends for a corrupt partition: print the
// plan, apply a repair mode, and restart the broker.
func TestLogRepair(t *testing.T) {
	for mode, want := range map[string]string{"--truncate": "aaaaaaaaaa", "--skip-corrupt": "aaaaaaaaaacccccccccc"} {
		s, dir := setUpLogDir(t)
		log := filepath.Join(dir, "orders-0", "00000000000000000000.log")
		corruptSecondBatch(t, log, 100)
		before, _ := os.ReadFile(log)
		r := s.run("", "log", "repair", dir)
		if r.code != exitFailed || !strings.Contains(r.stdout, "choose --truncate or --skip-corrupt") {
			t.Errorf("without a repair mode: %d %s%s", r.code, r.stdout, r.stderr)
		}
		if out := s.mustRun("", "log", "repair", dir, mode); !strings.Contains(out, "nothing was changed") {
			t.Errorf("without --apply: %s", out)
		}
		if after, _ := os.ReadFile(log); string(after) != string(before) {
			t.Fatal("the dry run modified the file")
		}
		out := s.mustRun("", "log", "repair", dir, mode, "--apply", "-o", "json")
		if !strings.Contains(out, `"applied": true`) {
			t.Errorf("with --apply: %s", out)
		}
		if out := s.mustRun("", "log", "verify", dir); !strings.Contains(out, "no problems found") {
			t.Errorf("after the repair: %s", out)
		}
		if _, err := os.Stat(filepath.Join(dir, "moldau.synced")); !os.IsNotExist(err) {
			t.Errorf("the repair dropped records and kept the list of synced topics: %v", err)
		}
		s, stop := startBrokerInDir(t, dir)
		s.mustRun("more\n", "produce", "orders")
		got := s.mustRun("", "consume", "orders", "--from", "start", "--until", "end", "-f", "%v\n")
		var first strings.Builder
		for line := range strings.Lines(got) {
			if line != "more\n" {
				first.WriteByte(line[0])
			}
		}
		if first.String() != want {
			t.Errorf("after %s the broker serves %q, want %q", mode, first.String(), want)
		}
		stop()
	}
}

func TestLogDump(t *testing.T) {
	s, dir := setUpLogDir(t)
	for name, want := range map[string][]string{
		"": {"cluster.id", "partition orders-0  topicId",
			"partition orders-0  offset 30", "Topic {\"Name\":\"orders\"", "epoch 0  start 0", "lastSequence"},
		"orders-0/00000000000000000000.log":      {"byte 0  offsets 0-9  epoch 0  10 records", "none"},
		"orders-0/partition.metadata":            {"topic_id: "},
		"moldau-metadata/quorum-state":           {"voters [1@"},
		"recovery-point-offset-checkpoint":       {"orders-0  offset 30"},
		"orders-0/00000000000000000030.snapshot": {"producerId"},
	} {
		out := s.mustRun("", "log", "dump", filepath.Join(dir, name))
		for _, part := range want {
			if !strings.Contains(out, part) {
				t.Errorf("dump %s is missing %q:\n%s", name, part, out)
			}
		}
		for line := range strings.Lines(s.mustRun("", "log", "dump", filepath.Join(dir, name), "-o",
			"json", "--records")) {
			if !json.Valid([]byte(line)) {
				t.Errorf("dump %s -o json: %s", name, line)
			}
		}
	}
	log := filepath.Join(dir, "orders-0", "00000000000000000000.log")
	out := s.mustRun("", "log", "dump", log, "--records")
	if !strings.Contains(out, `offset 10  `) || !strings.Contains(out, `key "k0"  value "bbbbbbbbbbbbbbbbbbbb"`) {
		t.Errorf("the records: %s", out)
	}
	if out := s.mustRun("", "log", "dump", log, "--keys"); !strings.Contains(out, `key "k0"  value of 20 bytes`) {
		t.Errorf("the keys: %s", out)
	}
	second := corruptSecondBatch(t, log, 100)
	if out := s.mustRun("", "log", "dump",
		log); !strings.Contains(out, fmt.Sprintf("!! bytes %d to", second)) || !strings.Contains(out, "offsets 20-29") {
		t.Errorf("dump of a corrupt segment: %s", out)
	}
}

func TestLogDumpWhileBrokerRuns(t *testing.T) {
	dir := t.TempDir()
	s, _ := startBrokerInDir(t, dir)
	s.mustRun("", "topic", "create", "orders")
	s.mustRun("a\n", "produce", "orders")
	r := s.run("", "log", "dump", dir, "--records")
	if r.code != exitOK || !strings.Contains(r.stdout, `value "a"`) || !strings.Contains(r.stderr, "is in use") {
		t.Errorf("%d %s%s", r.code, r.stdout, r.stderr)
	}
}

func TestLogCommandsRejectLockedDirectory(t *testing.T) {
	dir := t.TempDir()
	s, stop := startBrokerInDir(t, dir)
	link := filepath.Join(t.TempDir(), "link")
	if err := os.Symlink(filepath.Join(dir, "moldau-metadata"), link); err != nil {
		t.Fatal(err)
	}
	t.Chdir(link)
	for _, args := range [][]string{
		{"log", "verify", dir}, {"log", "verify", filepath.Join(dir, "moldau-metadata")},
		{"log", "repair", dir, "--truncate", "--apply"},
		{"log", "repair", link, "--truncate", "--apply"}, {"log", "verify", "."},
		{"log", "verify", "00000000000000000000.log"},
	} {
		if r := s.run("", args...); r.code != exitFailed || !strings.Contains(r.stderr, "stop the broker") {
			t.Errorf("%v: %d %s", args, r.code, r.stderr)
		}
	}
	stop()
	s.mustRun("", "log", "verify", dir)
	for _, c := range []struct {
		code int
		args []string
	}{
		{exitUsage, []string{"log", "verify"}},
		{exitUsage, []string{"log", "repair", dir, "--truncate", "--skip-corrupt"}},
		{exitFailed, []string{"log", "verify", filepath.Join(dir, "nowhere")}},
		{exitFailed, []string{"log", "dump", t.TempDir()}},
	} {
		if r := s.run("", c.args...); r.code != c.code {
			t.Errorf("%v: exit code %d, want %d: %s", c.args, r.code, c.code, r.stderr)
		}
	}
}

// Containing a .log file or being inside a log directory does not make a directory a valid
// partition.
func TestLogVerifyRejectsUnrelatedDirectory(t *testing.T) {
	s, root := setUpLogDir(t)
	for _, parent := range []string{t.TempDir(), root} {
		dir := filepath.Join(parent, "notes")
		err := errors.Join(os.Mkdir(dir, 0o700), os.WriteFile(filepath.Join(dir, "broker.log"), nil, 0o600))
		if err != nil {
			t.Fatal(err)
		}
		r := s.run("", "log", "verify", dir)
		if r.code != exitFailed || !strings.Contains(r.stderr, "neither a log directory") {
			t.Errorf("%s: %d %s%s", dir, r.code, r.stdout, r.stderr)
		}
	}
}

// startBrokerWithMissingSegment starts a broker whose topic orders lost the second of its three
// segments after group g committed the end offset.
func startBrokerWithMissingSegment(t *testing.T) shell {
	t.Helper()
	if testing.Short() {
		t.Skip("starts a broker twice")
	}
	dir := t.TempDir()
	s, stop := startBrokerInDir(t, dir)
	s.mustRun("", "topic", "create", "orders", "-c", "segment.bytes=1048576")
	for range 3 {
		s.mustRun(strings.Repeat("a", 600<<10), "produce", "orders", "--compression", "none")
	}
	s.mustRun("", "group", "seek", "g", "--to", "end", "--topic", "orders")
	stop()
	if err := os.Remove(filepath.Join(dir, "orders-0", "00000000000000000001.log")); err != nil {
		t.Fatal(err)
	}
	s, _ = startBrokerInDir(t, dir)
	return s
}

func TestConsumeUntilReportsCorruption(t *testing.T) {
	s := startBrokerWithMissingSegment(t)
	for _, until := range []string{"end", "@2100-01-01", "3"} {
		r := s.run("", "consume", "orders", "--until", until, "-f", "%o")
		if r.code != exitFailed || r.stdout != "0" ||
			!strings.Contains(r.stderr, "partition 0 of orders cannot be read at offset 1") {
			t.Fatalf("until %s: %d %q %s", until, r.code, r.stdout, r.stderr)
		}
	}
	s.mustRun("", "consume", "orders", "--until", "1")
	s.mustRun("", "consume", "orders", "--until", "end", "--max", "1")
}

// Segments deleted by retention stay on disk for file.delete.delay.ms and can outlast a clean
// shutdown.
func TestLogVerifyIgnoresDeletedSegments(t *testing.T) {
	s, dir := setUpLogDir(t)
	err := os.WriteFile(filepath.Join(dir, "orders-0", "00000000000000000000.log.1.deleted"), nil, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	if out := s.mustRun("", "log", "verify", dir); !strings.Contains(out, "no problems found") {
		t.Error(out)
	}
}

func TestLogRepairInPartitionDirHonorsLock(t *testing.T) {
	dir := t.TempDir()
	s, _ := startBrokerInDir(t, dir)
	t.Chdir(filepath.Join(dir, "moldau-metadata"))
	r := s.run("", "log", "repair", ".", "--truncate", "--apply")
	if r.code != exitFailed || !strings.Contains(r.stderr, "stop the broker") {
		t.Errorf("%d %s%s", r.code, r.stdout, r.stderr)
	}
}
