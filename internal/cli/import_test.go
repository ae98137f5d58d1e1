package cli

import (
	"encoding/json"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/moldau/moldau/internal/tools/importer"
)

// copyKafkaLogDir returns a temporary copy of a log directory written by Apache Kafka.
func copyKafkaLogDir(t *testing.T) string {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "kafka")
	if err := os.CopyFS(dir, os.DirFS("../../internal/tools/importer/testdata/apache")); err != nil {
		t.Fatal(err)
	}
	return dir
}

// snapshotDir returns the path, modification time and content of every entry under dir.
func snapshotDir(t *testing.T, dir string) (list []string) {
	t.Helper()
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := d.Info()
		if err != nil {
			return err
		}
		var content []byte
		if !d.IsDir() {
			if content, err = os.ReadFile(path); err != nil {
				return err
			}
		}
		list = append(list, fmt.Sprintf("%s %v %x", path, info.ModTime(), content))
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return list
}

func TestImport(t *testing.T) {
	s := newShell(t)
	from := copyKafkaLogDir(t)
	to := filepath.Join(t.TempDir(), "moldau")
	before := snapshotDir(t, from)
	out := s.mustRun("", "import", from, "--to", to, "--dry-run")
	for _, want := range []string{"node 1 of cluster bW9sZGF1LXRlc3QtcGVlcg, stopped cleanly", "orders",
		"retention.ms=-1", "acl", "server.properties",
		"would import 5 partitions", "nothing was changed"} {
		if !strings.Contains(out, want) {
			t.Errorf("no %q in the plan:\n%s", want, out)
		}
	}
	if _, err := os.Stat(to); err == nil {
		t.Error("the dry run created the target directory")
	}
	var result struct {
		DryRun bool `json:"dry_run"`
		Report struct{ Partitions int }
	}
	err := json.Unmarshal([]byte(s.mustRun("", "import", from, "--to", to, "-o", "json")), &result)
	if err != nil || result.DryRun || result.Report.Partitions != 5 {
		t.Errorf("%+v, %v", result, err)
	}
	if r := s.run("", "import", from, "--to", to); r.code != exitFailed || !strings.Contains(r.stderr, "not empty") {
		t.Errorf("import into a non-empty directory: exit code %d, %s", r.code, r.stderr)
	}
	if after := snapshotDir(t, from); !slices.Equal(before, after) {
		t.Error("the source was changed")
	}
	if err := os.Remove(filepath.Join(from, ".kafka_cleanshutdown")); err != nil {
		t.Fatal(err)
	}
	r := s.run("", "import", from, "--to", to+"2")
	if r.code != exitFailed || !strings.Contains(r.stderr, "--recover") {
		t.Errorf("after an unclean shutdown: exit code %d, %s", r.code, r.stderr)
	}
	s.mustRun("", "import", from, "--to", to+"2", "--recover")
}

func TestImportOfAShortenedLogSuggestsRecover(t *testing.T) {
	from := copyKafkaLogDir(t)
	to := filepath.Join(t.TempDir(), "moldau")
	highWatermarks := filepath.Join(from, "replication-offset-checkpoint")
	if err := os.WriteFile(highWatermarks, []byte("0\n1\norders 1 99\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	s := newShell(t)
	r := s.run("", "import", from, "--to", to)
	suggestsRecover := strings.Contains(r.stderr, "--recover") && !strings.Contains(r.stderr, "run the command again")
	if r.code != exitFailed || !suggestsRecover {
		t.Errorf("exit code %d, %s", r.code, r.stderr)
	}
	if out := s.mustRun("", "import", from, "--to", to, "--recover"); !strings.Contains(out, "lost: orders-1") {
		t.Errorf("the report lacks the loss:\n%s", out)
	}
}

// L-43: serve rejects a directory formatted by Apache Kafka, suggests `moldau import`, and changes
// neither contents nor modification times.
func TestServeRejectsKafkaLogDirWithoutModifyingIt(t *testing.T) {
	dir := copyKafkaLogDir(t)
	before := snapshotDir(t, dir)
	r := newShell(t).run("", "serve", "--set", "log.dirs="+dir, "--set",
		"listeners=PLAINTEXT://127.0.0.1:0", "--set", "moldau.http.listener=")
	if r.code != exitFailed || !strings.Contains(r.stderr, "formatted by Apache Kafka") ||
		!strings.Contains(r.stderr, "moldau import "+dir) {
		t.Errorf("exit code %d, %s", r.code, r.stderr)
	}
	if after := snapshotDir(t, dir); !slices.Equal(before, after) {
		t.Errorf("%q became %q", before, after)
	}
}

func TestImportCommandRepeatsTheImport(t *testing.T) {
	got := importCommand([]string{"/a b", "/c"}, importer.Options{To: "/d", Link: true, Recover: true, Partial: true})
	if want := "moldau import '/a b' /c --to /d --link --recover --partial"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
