// Package upgrade upgrades a running cluster, and finalizes the upgrade.
package upgrade

import (
	"context"
	"hash/crc32"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/test/support/subject"
)

func TestMain(m *testing.M) { os.Exit(subject.Main(m)) }

// target says how commands and clients reach a cluster.
type target struct {
	address string
	flags   []string // with which a command logs in
	login   []kgo.Opt
}

func (to target) arguments(line string) []string {
	return slices.Concat([]string{"-b", to.address}, to.flags, strings.Fields(line))
}

// A feature keeps a low level across a restart, and takes effect when the operator finalizes.
func TestNewFeaturesWaitForTheOperator(t *testing.T) {
	b := subject.Start(t, t.TempDir())
	cluster := target{address: b.Address}
	run(t, cluster, "topic create events")
	b.UseTransactionsV1(t)
	b.Stop(t)
	b.Restart(t)
	run(t, cluster, "cluster finalize-upgrade --dry-run")
	if from, to := commit(t, cluster, "before"); to != from {
		t.Errorf("before finalizing, a commit changed the epoch from %d to %d", from, to)
	}

	t.Log(run(t, cluster, "cluster finalize-upgrade --yes"))
	expectFinalized(t, cluster)
	if from, to := commit(t, cluster, "after"); to != from+1 {
		t.Errorf("a commit changed the epoch from %d to %d, want a bump by one", from, to)
	}
	if got := readCommitted(t, cluster, 2); !slices.Equal(got, []string{"before", "after"}) {
		t.Errorf("the topic has %q", got)
	}
}

// expectUpgradeNote checks whether the commands say that the upgrade awaits finalizing.
func expectUpgradeNote(t *testing.T, to target, want bool) {
	t.Helper()
	for _, command := range []string{"health", "info"} {
		out, _, _ := subject.RunCommand(t, to.arguments("cluster "+command)...)
		if strings.Contains(out, "note: the upgrade can still be undone") != want {
			t.Errorf("the note is wanted: %v; cluster %s prints:\n%s", want, command, out)
		}
	}
}

// expectRefusal checks that binary refuses the directory of a stopped node, and leaves it unchanged.
func expectRefusal(t *testing.T, binary string, n *subject.Node, reason string) {
	t.Helper()
	before := checksums(t, n.Dir)
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	out, err := exec.CommandContext(ctx, binary, "serve", "--set", "log.dirs="+n.Dir,
		"--set", "listeners=PLAINTEXT://"+n.Address, "--set", "moldau.http.listener=").CombinedOutput()
	if err == nil || !strings.Contains(string(out), reason) {
		t.Errorf("the previous build has exited with %v:\n%s", err, out)
	}
	if after := checksums(t, n.Dir); !maps.Equal(after, before) {
		t.Errorf("the refused start has changed the files from %v to %v", before, after)
	}
}

// checksums returns the checksum of each file below dir.
func checksums(t *testing.T, dir string) map[string]uint32 {
	t.Helper()
	sums := map[string]uint32{}
	err := filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		content, err := os.ReadFile(path)
		sums[path] = crc32.ChecksumIEEE(content)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return sums
}

// run runs a command of the current build, which must succeed, and returns its output.
func run(t *testing.T, to target, line string) string {
	t.Helper()
	stdout, stderr, code := subject.RunCommand(t, to.arguments(line)...)
	if code != 0 {
		t.Fatalf("%s exits with %d:\n%s%s", line, code, stdout, stderr)
	}
	return stdout
}

// expectFinalized checks that every feature is at its highest level.
func expectFinalized(t *testing.T, to target) {
	t.Helper()
	levels := featureLevels(t, to)
	for _, f := range apiVersions(t, to).SupportedFeatures {
		if levels[f.Name] != f.MaxVersion {
			t.Errorf("%s is at level %d of %d", f.Name, levels[f.Name], f.MaxVersion)
		}
	}
}

func connect(t *testing.T, to target, opts ...kgo.Opt) *kgo.Client {
	t.Helper()
	client, err := kgo.NewClient(slices.Concat(opts, to.login, []kgo.Opt{kgo.SeedBrokers(to.address)})...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(client.Close)
	return client
}

func apiVersions(t *testing.T, to target) *kmsg.ApiVersionsResponse {
	t.Helper()
	resp, err := kmsg.NewPtrApiVersionsRequest().RequestWith(t.Context(), connect(t, to))
	if err != nil {
		t.Fatal(err)
	}
	return resp
}

// featureLevels returns the finalized levels by name.
func featureLevels(t *testing.T, to target) map[string]int16 {
	t.Helper()
	levels := map[string]int16{}
	for _, f := range apiVersions(t, to).FinalizedFeatures {
		levels[f.Name] = f.MaxVersionLevel
	}
	return levels
}

// commit writes a value in a transaction and returns the producer epoch before and after it.
func commit(t *testing.T, cluster target, value string) (from, to int16) {
	t.Helper()
	client := connect(t, cluster, kgo.TransactionalID("upgraded"), kgo.DefaultProduceTopic("events"))
	_, from, err := client.ProducerID(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if err := client.BeginTransaction(); err != nil {
		t.Fatal(err)
	}
	if err := client.ProduceSync(t.Context(), kgo.StringRecord(value)).FirstErr(); err != nil {
		t.Fatal(err)
	}
	if err := client.EndTransaction(t.Context(), kgo.TryCommit); err != nil {
		t.Fatal(err)
	}
	_, to, err = client.ProducerID(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return from, to
}

// readCommitted returns the first n committed values of the topic "events".
func readCommitted(t *testing.T, to target, n int) (values []string) {
	t.Helper()
	client := connect(t, to, kgo.ConsumeTopics("events"), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	for len(values) < n {
		fetches := client.PollFetches(t.Context())
		if err := fetches.Err(); err != nil {
			t.Fatal(err)
		}
		fetches.EachRecord(func(r *kgo.Record) { values = append(values, string(r.Value)) })
	}
	return values
}
