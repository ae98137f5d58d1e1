// Package archives opens what each release has stored with the program and the library of today.
//
// Each file in testdata was made by the release that it is named after, with `make archives`. It is never
// made again. The brokers keep everything for a century, so the age of an archive does not matter.
package archives

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/klauspost/compress/zstd"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/test/support/peers"
	"github.com/moldau/moldau/test/support/subject"
)

const archiveSuffix = ".tar.zst"

func TestMain(m *testing.M) { os.Exit(subject.Main(m)) }

func TestArchivesOpen(t *testing.T) {
	archives, err := filepath.Glob("testdata/*" + archiveSuffix)
	if err != nil || len(archives) == 0 {
		t.Fatal("found no archive:", err)
	}
	if *jobFlag == "" {
		*jobFlag = filepath.Join(t.TempDir(), "job")
		t.Cleanup(func() { *jobFlag = "" })
		site{t, "."}.execute("go", "build", "-o", *jobFlag, "./job")
	}
	for _, archive := range archives {
		checks := map[string]func(site, facts){
			"primary":        checkPrimary,
			"connectors":     checkConnectors,
			"standby":        checkStandby,
			"primary-backup": checkPrimaryBackup,
			"standby-backup": checkStandbyBackup,
			"bucket":         checkBucket,
		}
		if _, f := unpack(t, archive, factsFile); f.PowerLoss != nil {
			checks[powerLossDir] = checkPowerLoss
		}
		for name, check := range checks {
			selection := "--exclude=" + powerLossDir // its ring is large
			if name == powerLossDir {
				selection = "--exclude=primary"
			}
			t.Run(strings.TrimSuffix(filepath.Base(archive), archiveSuffix)+"/"+name, func(t *testing.T) {
				t.Parallel()
				check(unpack(t, archive, selection))
			})
		}
	}
}

// unpack extracts the files that selection, an argument of tar, chooses.
func unpack(t *testing.T, archive, selection string) (s site, f facts) {
	s = site{t, t.TempDir()}
	file, err := os.Open(archive)
	s.check(err)
	defer file.Close()
	decompressed, err := zstd.NewReader(file)
	s.check(err)
	defer decompressed.Close()
	command := exec.Command("tar", "-xof", "-", selection)
	command.Stdin = decompressed
	_, err = s.output(command)
	s.check(err)
	encoded, err := os.ReadFile(s.path(factsFile))
	s.check(err)
	s.check(json.Unmarshal(encoded, &f))
	return s, f
}

func checkPrimary(s site, f facts) {
	n := s.startWithBucket("primary")
	n.checkMetadata(f)
	n.checkContent(f)
	s.compare("the records that the job restores despite its state on disk", n.runJob("state", 2), "0")
	n.continuePipeAndJoins(f, "catalog-state")
	n.run("tier verify")
	n.run("consume orders --max 1 --sasl-delegation-token" + n.as(f.Token.ID, f.Token.HMAC))

	n.run("topic undelete scratch")
	s.compare("the undeleted topic", n.records("scratch"), f.Deleted)

	// The open transaction has timed out, or is aborted now.
	checkout := n.client(kgo.TransactionalID("checkout"))
	n.beginTransaction(checkout, "third")
	s.check(checkout.EndTransaction(s.t.Context(), kgo.TryCommit))
	keys := func(isolation string) func() string {
		return func() string { return n.run("consume ledger --until end --isolation "+isolation, "-f", "%k ") }
	}
	s.eventually("the committed ledger", "first second third ", keys("read_committed"))
	s.eventually("the whole ledger", "first aborted second open third ", keys("read_uncommitted"))

	n.run("backup create primary-backups")
	n.run("backup verify primary-backups")
}

func checkStandby(s site, f facts) {
	n := s.startStandby("standby", s.freeAddresses(1)[0]) // the source is lost
	n.checkFailover(f)
}

func checkPrimaryBackup(s site, f facts) {
	s.restore("primary-backups")
	n := s.startWithBucket("restored")
	n.checkMetadata(f)
	n.checkContent(f)
	if n.runJob("new-state", 2) == "0" {
		s.t.Error("the job has no state on disk, but has restored nothing")
	}
	n.continuePipeAndJoins(f, "new-catalog-state")
}

func checkStandbyBackup(s site, f facts) {
	s.restore("standby-backups")
	s.startStandby("restored", s.freeAddresses(1)[0]).checkFailover(f)
}

func (s site) restore(repository string) {
	for _, line := range []string{"backup verify " + repository, "backup restore " + repository + " --to restored"} {
		_, err := s.output(subject.NewCommand(s.t, s.t.Context(), strings.Fields(line)...))
		s.check(err)
	}
}

// checkBucket restores the tiered topic in a new cluster.
func checkBucket(s site, f facts) {
	n := s.startWithBucket("new")
	n.run("tier restore events")
	uploaded := slices.DeleteFunc(f.Records["events"], func(r string) bool { return strings.HasPrefix(r, `"local-`) })
	s.compare("the events", n.records("events"), uploaded)
}

// checkConnectors continues both connectors in a new PostgreSQL, because a data directory would need the
// version that wrote it. The source's slot is then gone, so it takes the documented steps after an upgrade.
func checkConnectors(s site, f facts) {
	server := peers.StartPostgres(s.t)
	s.sql(server, "postgres", "CREATE DATABASE office; CREATE DATABASE reports")
	s.sql(server, "office", invoicesTable+"INSERT INTO invoices VALUES (1, 100), (2, 200)")
	s.sql(server, "reports", `\i reports.sql`)
	n := s.startWithBucket("primary")
	office := s.tempFile(server.URL("office"))
	source := sourceCommand
	if f.has(citiesTopic) {
		source = citiesSourceCommand
		s.sql(server, "office", citiesTable)
	}

	_, err := n.try("", source, office, "--check")
	if !strings.Contains(fmt.Sprint(err), "system ID "+f.Database) {
		s.t.Errorf("the source does not know that its position belongs to the system %s: %v", f.Database, err)
	}
	n.run("pg resync office --no-copy --yes")
	n.spawn(streaming, source, office)
	n.spawn("" /* logged */, sinkCommand, s.tempFile(server.URL("reports")))
	s.sql(server, "office", "INSERT INTO invoices VALUES (3, 300)")
	n.produce("receipts", 1, `k4%d|{"id":4}`)
	n.awaitReports(server, "1|100 2|200 3|300 0 1 2 3 4")
	s.compare("the keys of the changes", n.run("consume office.public.invoices --until end -f %k"),
		`{"id":1}{"id":2}{"id":3}`)
	if f.has(citiesTopic) {
		s.sql(server, "office", "INSERT INTO städte VALUES (2)")
		s.eventually("the keys of the cities", `{"id":1}{"id":2}`, func() string {
			return n.run("consume --until end -f %k " + citiesTopic)
		})
	}
}

func (n node) checkFailover(f facts) {
	n.compare("the time of the snapshot", n.snapshot(), f.Snapshot)
	n.run("mirror failover prod --yes --allow-stale")
	n.checkContent(f)
	n.runJob("new-state", 2)
	n.continuePipeAndJoins(f, "new-catalog-state")
}

// checkMetadata checks what a mirror does not copy.
func (n node) checkMetadata(f facts) {
	for line, want := range f.Commands {
		n.compareJSON(line, n.printed(line), want)
	}
	configs := n.configs()
	for _, want := range f.Configs {
		if !slices.Contains(configs, want) {
			n.t.Errorf("the config %q is not among %q", want, configs)
		}
	}
	alice := n.as("alice", password)
	n.run("consume orders --max 1" + alice)
	if _, err := n.try("", "consume ledger --max 1"+alice); !strings.Contains(fmt.Sprint(err), "AUTHORIZATION") {
		n.t.Errorf("alice has no ACL for the ledger, but reading it returns %v", err)
	}
}

func (n node) checkContent(f facts) {
	for topic, want := range f.Records {
		n.compare("the records of "+topic, n.records(topic), want)
	}
	for group, want := range f.Offsets {
		n.compare("the offsets of "+group, n.offsets(group), want)
	}
	n.compare("a record with a schema", n.run("consume orders --key k7 --latest"), `{"total":{"cents":7}}`+"\n")
	n.compare("the next job of the queue", strings.TrimSpace(n.run("queue work emails --max 1 -- cat")), "email-2")
}

// runJob writes each word once more, runs the job, and checks that it has then counted each one in all
// rounds. It returns the number of records that the job has restored.
func (n node) runJob(stateDir string, round int) (restored string) {
	n.produce("lines", words, fmt.Sprint("round", round, "-%[1]d|word-%[1]d"))
	restored = n.execute(*jobFlag, "shop", n.broker.Address, stateDir)
	for _, topic := range []string{"totals", "windows", "sessions"} {
		n.eventually("the number of right counts in "+topic, fmt.Sprint(words), func() string {
			return fmt.Sprint(strings.Count(strings.Join(n.records(topic), "\n"), fmt.Sprintf(` "%d"`, round)))
		})
	}
	return restored
}

func (n node) continuePipeAndJoins(f facts, stateDir string) {
	if f.has("masked") {
		n.runPipe(2)
	}
	if f.has("labels") {
		n.runJoins(stateDir, 2)
	}
}

// runPipe writes two signups, runs the pipe, and checks that it has then copied those of all rounds once.
func (n node) runPipe(round int) {
	n.produce("signups", 2, fmt.Sprint(round, `-%[1]d|{"id":%[1]d,"email":"a@example.com"}`))
	n.run("pipe mask --topics signups --to masked --map del(.value.email) --until end")
	var want string
	for r := 1; r <= round; r++ {
		want += fmt.Sprintf(`%[1]d-0{"id":0}%[1]d-1{"id":1}`, r)
	}
	n.eventually("the output of the pipe", want, func() string {
		return n.run("consume masked --until end --isolation read_committed -f %k%v")
	})
}

// runJoins sells each product, changes the row of their maker, and checks the results of both joins. The
// products themselves do not change, so after the first round both results depend on the stored state.
func (n node) runJoins(stateDir string, round int) {
	n.produce("makers", 1, fmt.Sprintf("maker-%%d|round%d", round))
	n.produce("sales", products, fmt.Sprintf("product-%%d|round%d", round))
	n.execute(*jobFlag, "catalog", n.broker.Address, stateDir)
	for topic, format := range map[string]string{"sold": ` "round%d/maker-0"`, "labels": ` "maker-0/round%d"`} {
		n.eventually("the number of right results in "+topic, fmt.Sprint(products), func() string {
			return fmt.Sprint(strings.Count(strings.Join(n.records(topic), "\n"), fmt.Sprintf(format, round)))
		})
	}
}
