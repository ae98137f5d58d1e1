package cli

import (
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/testkit/cluster"
	"github.com/moldau/moldau/internal/testkit/poll"
)

// shellWithFreeSpace starts a broker whose disk of 1 GiB has a fixed amount of free space.
func shellWithFreeSpace(t *testing.T, freeBytes int64, configs ...string) shell {
	options := cluster.BrokerOptions(t, t.TempDir(), configs...)
	options.Env.FS = crowdedFS{options.Env.FS, freeBytes}
	return newShell(t, "MOLDAU_BOOTSTRAP="+cluster.StartBroker(t, options).Info().Bootstrap)
}

func TestUndeleteAndDeletePermanently(t *testing.T) {
	s := shellWithFreeSpace(t, 1<<29)
	s.mustRun("", "topic", "create", "orders")
	s.mustRun("secret\na\nb\n", "produce", "orders")
	s.mustRun("", "topic", "trim-prefix", "orders", "--before", "1")
	s.expectOutput("topic delete orders", 0, "to restore it before .*, run: moldau topic undelete orders\n")
	s.expectOutput("cluster health", 0, "")
	s.expectOutput("cluster set-aside list", 0, "^no records are set aside\n$")
	directory := regexp.MustCompile(`\S+-stray`).FindString(s.mustRun("", "cluster", "set-aside", "list", "--deleted"))
	if exported := s.mustRun("", "cluster", "set-aside", "export", directory); strings.Count(exported, "\n") != 2 {
		t.Errorf("the export has trimmed records:\n%s", exported)
	}

	s.mustRun("", "topic", "create", "orders")
	s.mustRun("new\n", "produce", "orders")
	s.expectOutput("topic trim-prefix orders --before 0", 0, "orders --deleted-only")
	s.expectOutput("topic undelete orders", exitFailed, "add --replace")
	s.expectOutput("topic undelete orders --dry-run", exitFailed, "add --replace")
	s.expectOutput("topic undelete orders --as old -c retention=1 --dry-run", exitFailed, "retention")
	s.expectOutput("topic undelete orders --as old --dry-run", 0, "would copy about .* to old")
	s.expectOutput("topic undelete orders --as old", 0, "copied 2 records to old")
	s.expectOutput("consume old --until end", 0, "^a\nb\n")
	s.expectOutput("topic delete orders", 0, "undelete orders --id ")
	s.expectOutput("topic undelete orders", exitFailed, "2 deletions")

	s.expectOutput("topic delete orders old --permanent --dry-run", 0, "orders")
	s.expectOutput("topic delete orders old --deleted-only", 0, "^erased the recently deleted records of orders\n$")
	s.expectOutput("topic delete old --permanent", 0, "old deleted")
	s.expectOutput("topic list --deleted", 0, "there are no deleted records to restore")
	s.expectOutput("topic delete old --permanent", exitFailed, "old")
}

func TestUndeleteReplacesNewerTopic(t *testing.T) {
	s := shellWithFreeSpace(t, 1<<29)
	s.expectOutput("topic create orders", 0, "")
	s.mustRun("a\nb\n", "produce", "orders")
	s.expectOutput("topic delete orders", 0, "")
	s.expectOutput("topic describe orders", exitFailed, "--deleted")
	s.expectOutput("topic create orders -c moldau.protected=true", 0, "")
	s.mustRun("c\n", "produce", "orders")
	s.expectOutput("topic undelete orders --replace", exitFailed, "protected")
	s.expectOutput("topic undelete orders --replace --dry-run", exitFailed, "protected")
	s.expectOutput("topic alter orders -c moldau.protected=false", 0, "")
	s.expectOutput("topic undelete --regex o.* --replace --dry-run", 0, "would restore orders.*\nwould delete the newer")
	s.expectOutput("topic undelete orders --replace --dry-run -o json", 0, `(?s)"restored":.*"deletion":.*"replaced":`)
	s.expectOutput("topic undelete --regex o.* --replace", exitFailed, "add --yes")
	advice := s.mustRun("", "topic", "undelete", "orders", "--replace")
	s.expectOutput("topic undelete orders --replace", exitFailed, "already been restored")
	if strings.Contains(advice, "produce orders") {
		t.Errorf("the advice would put old values after newer ones:\n%s", advice)
	}

	s.expectOutput(regexp.MustCompile(`topic undelete .*-newer`).FindString(advice), 0, "copied 1 record")
	newer := s.mustRun("", "consume", "orders-newer", "--until", "end", "-o", "json")
	s.mustRun(newer, "produce", "orders", "--json", "-p", "-1")
	s.expectOutput("consume orders --until end", 0, "^a\nb\nc\n")
}

func TestUndeleteByPattern(t *testing.T) {
	s := shellWithFreeSpace(t, 1<<29)
	s.expectOutput("topic create a-empty b -p 2 -c retention.ms=1d", 0, "")
	s.expectOutput("topic create a-old -p 2 -c retention.ms=1", 0, "") // it has expired before the next check
	s.mustRun("old\n", "produce", "a-old")
	s.expectOutput("topic delete a-empty a-old b", 0, "")
	s.expectOutput("topic undelete --regex a-.*", exitFailed, "retention of a-old(.|\n)*-c retention.ms=-1")
	s.expectOutput("topic undelete a-old -c retention.ms=2", exitFailed, "would immediately delete")
	s.expectOutput("topic undelete b -c retention.ms=30", exitFailed, "would delete more records")
	s.expectOutput("topic describe a-empty", 0, "retention.ms")
	s.expectOutput("topic undelete --regex a-.* -c retention.ms=-1", 0, "^restored a-old .*\n$")
	s.expectOutput("consume a-old --until end", 0, "^old\n")
	s.expectOutput("topic undelete --regex a-.*", exitFailed, "no deleted topic matches")
}

func TestDeleteSaysThatSpaceIsLacking(t *testing.T) {
	s := shellWithFreeSpace(t, 180<<20)
	s.mustRun("", "topic", "create", "orders")
	s.mustRun("a\n", "produce", "orders")
	s.expectOutput("cluster health", 0, "note: broker .* cannot restore deleted records")
	s.expectOutput("topic delete orders", 0, "it cannot be restored, because a broker's disk lacks the space")
}

// A transaction has a record in the bucket, and its commit marker only on the broker.
func TestUndeleteTieredTopic(t *testing.T) {
	if testing.Short() {
		t.Skip("waits for uploads")
	}
	bucket := t.TempDir()
	s := shellWithFreeSpace(t, 1<<29, "remote.log.manager.task.interval.ms=50", "transaction.state.log.num.partitions=1",
		"moldau.remote.storage.url=file:///"+strings.TrimPrefix(filepath.ToSlash(bucket), "/"))
	awaitObjects := func(n int) {
		poll.Until(t, fmt.Sprint("the bucket has ", n, " segments"), func() bool {
			found, _ := filepath.Glob(filepath.Join(bucket, "topics", "*", "*", "segments", "*"))
			return len(found) == n
		})
	}
	s.expectOutput("topic create orders -c remote.storage.enable=true -c retention.ms=-1", 0, "")
	s.mustRun(`{"value":"trimmed","timestamp":"2020-01-01T00:00:00Z"}`, "produce", "orders", "--json")
	txn := s.beginTransaction("orders", "" /* no records yet */)
	old := &kgo.Record{Topic: "orders", Value: []byte("uploaded"), Timestamp: time.Date(2020, 1, 2, 0, 0, 0, 0, time.UTC)}
	if err := errors.Join(txn.ProduceSync(t.Context(), old).FirstErr(), txn.EndTransaction(t.Context(), kgo.TryCommit)); err != nil {
		t.Fatal(err)
	}
	s.mustRun("local\n", "produce", "orders")
	poll.Until(t, "the upload is committed", func() bool {
		return regexp.MustCompile(`"remoteEndOffset": ?2`).MatchString(s.mustRun("", "tier", "status", "-o", "json"))
	})
	s.mustRun("", "topic", "trim-prefix", "orders", "--before", "1")
	s.mustRun("", "topic", "delete", "orders")

	s.expectOutput("tier restore orders", exitFailed, "topic undelete orders")
	s.expectOutput("topic undelete orders --as other", exitFailed, "only under its own name")
	s.expectOutput("topic undelete orders", 0, "^restored orders .*\n$")
	s.expectOutput("consume orders --until end", 0, "^uploaded\nlocal\n")
	awaitObjects(1)
	s.mustRun("", "topic", "delete", "orders", "--permanent")
	awaitObjects(0)
}

func TestCommandsRespectProtection(t *testing.T) {
	s := shellWithFreeSpace(t, 1<<29)
	s.expectOutput("topic create ledger other -c moldau.protected=true", 0, "")
	s.mustRun("a\n", "produce", "ledger")
	for _, line := range []string{
		"topic delete ledger", "topic delete ledger --permanent",
		"topic trim-prefix ledger --before end", "topic alter ledger -c retention.ms=1",
	} {
		s.expectOutput(line, exitFailed, "moldau topic alter ledger -c moldau.protected=false")
	}
	plan := s.mustRun("topics:\n  - name: other\n",
		"apply", "-f", "-", "--prune", "topics,configs", "--scope", "*", "--yes", "--allow-data-loss", "*")
	if !strings.Contains(plan, "ledger is kept, because it is protected") || !strings.Contains(plan, "keeps moldau.protected") {
		t.Errorf("the plan is:\n%s", plan)
	}
	s.expectOutput("topic alter ledger --delete-config moldau.protected", 0, "")
	s.expectOutput("topic delete ledger", 0, "deleted")
}
