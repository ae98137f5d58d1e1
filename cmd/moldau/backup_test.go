package main

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
)

func TestBackupCommands(t *testing.T) {
	s := newShell(t, "MOLDAU_BOOTSTRAP="+ownBroker(t))
	repo, to := filepath.Join(t.TempDir(), "repo"), filepath.Join(t.TempDir(), "restored")
	s.ok("", "topic", "create", "orders", "-p", "2")
	s.ok("a\nb\n", "produce", "orders")
	if out := s.ok("", "backup", "create", repo); !strings.Contains(out, "2 partitions") || !strings.Contains(out, "0 B shared") {
		t.Errorf("created: %s", out)
	}
	var made createdBackup
	if err := json.Unmarshal([]byte(s.ok("", "backup", "create", repo, "-o", "json")), &made); err != nil || made.Partitions != 2 || made.ID == "" {
		t.Errorf("created: %+v, %v", made, err)
	}
	var list []listedBackup
	if err := json.Unmarshal([]byte(s.ok("", "backup", "list", repo, "-o", "json")), &list); err != nil || len(list) != 2 || list[1].ID != made.ID {
		t.Errorf("listed: %+v, %v", list, err)
	}
	if out := s.ok("", "backup", "verify", repo); !strings.Contains(out, made.ID) || !strings.Contains(out, "0 problems") {
		t.Errorf("verified: %s", out)
	}
	if out := s.ok("", "backup", "restore", repo, "--to", to, "--dry-run"); !strings.Contains(out, "nothing was changed") {
		t.Errorf("dry run: %s", out)
	}
	if _, err := os.Stat(to); err == nil {
		t.Error("the dry run has made the target")
	}
	if out := s.ok("", "backup", "restore", repo, list[0].ID, "--to", to); !strings.Contains(out, "serve --set log.dirs="+to) {
		t.Errorf("restored: %s", out)
	}
	if r := s.run("", "backup", "restore", repo, "--to", to); r.code != exitFailed || !strings.Contains(r.stderr, "not empty") {
		t.Errorf("restored twice: exit code %d, %s", r.code, r.stderr)
	}
	records := filepath.Join(repo, made.ID, "metadata.records")
	if err := os.WriteFile(records, []byte("x"), 0o600); err != nil {
		t.Fatal(err)
	}
	if r := s.run("", "backup", "verify", repo); r.code != exitFailed || !strings.Contains(r.stdout, records+": it has 1 bytes") {
		t.Errorf("a damaged backup: exit code %d, %s%s", r.code, r.stdout, r.stderr)
	}
}

func TestBackupOfDamageIsNoSuccess(t *testing.T) {
	s := newShell(t, "MOLDAU_BOOTSTRAP="+ownBroker(t))
	repo, from := t.TempDir(), t.TempDir()
	s.ok("", "topic", "create", "orders", "-p", "1")
	s.ok("a\n", "produce", "orders")
	s.ok("", "backup", "create", repo)
	s.ok("", "backup", "restore", repo, "--to", from)
	if err := os.Truncate(filepath.Join(from, "orders-0", "00000000000000000000.log"), 30); err != nil {
		t.Fatal(err)
	}
	for _, args := range [][]string{
		{"backup", "create", repo, "--from", from}, {"backup", "verify", repo}, {"backup", "restore", repo, "--to", t.TempDir()},
	} {
		if r := s.run("", args...); r.code != exitFailed || !strings.Contains(r.stderr, "1 damaged partition") {
			t.Errorf("%s: exit code %d, %s", args[1], r.code, r.stderr)
		}
	}
}

func TestRestoreTellsWhenTransactionsEnd(t *testing.T) {
	if testing.Short() {
		t.Skip("copies the partitions of __transaction_state twice")
	}
	address, repo := ownBroker(t), t.TempDir()
	s := newShell(t, "MOLDAU_BOOTSTRAP="+address)
	s.ok("", "topic", "create", "orders")
	cl, err := kgo.NewClient(kgo.SeedBrokers(address), kgo.TransactionalID("teller"))
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	if err := cl.BeginTransaction(); err != nil {
		t.Fatal(err)
	}
	if err := cl.ProduceSync(t.Context(), &kgo.Record{Topic: "orders"}).FirstErr(); err != nil {
		t.Fatal(err)
	}
	s.ok("", "backup", "create", repo)
	if out := s.ok("", "backup", "restore", repo, "--to", t.TempDir()); !strings.Contains(out, "ends them when it starts") {
		t.Errorf("restored: %s", out)
	}
}
