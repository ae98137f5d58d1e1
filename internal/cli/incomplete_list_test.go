package cli

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/testkit/cluster"
	"github.com/moldau/moldau/internal/testkit/poll"
)

// No broker lists the groups and transactions of a coordinator partition without a leader, and none
// reports an error for it.
func TestListsWithoutACoordinator(t *testing.T) {
	if testing.Short() {
		t.Skip("starts two brokers")
	}
	settings := []string{
		"offsets.topic.replication.factor=1", "offsets.topic.num.partitions=2",
		"transaction.state.log.replication.factor=1", "transaction.state.log.num.partitions=2",
		"transaction.state.log.min.isr=1", "broker.session.timeout.ms=60000",
	}
	address := cluster.StartBroker(t, cluster.BrokerOptions(t, t.TempDir(), settings...)).Info().Bootstrap
	s := newShell(t, "MOLDAU_BOOTSTRAP="+address)
	s.mustRun("", "topic", "create", "t", "-p", "1") // on the first broker
	second := cluster.JoinBroker(t, address, settings...)
	var producers []int64
	for _, name := range []string{"a", "b"} { // one in each partition
		s.mustRun("", "group", "seek", name, "--to", "start", "--topic", "t")
		producers = append(producers, openTransactionInT(t, address, name))
	}
	cluster.StopBroker(t, second)
	poll.Every(10*time.Millisecond).Until(t, "the partitions have no leader", func() bool {
		health := s.run("", "cluster", "health").stdout
		return strings.Contains(health, "__consumer_offsets") && strings.Contains(health, "__transaction_state")
	})

	const incomplete = `the list of \w+ is incomplete: there is no leader for 1 partition of __`
	s.expectOutput("group list", exitFailed, `(?s)\n[ab] +Empty.*`+incomplete)
	s.expectOutput("txn list", exitFailed, `(?s)\n[ab] +Ongoing.*`+incomplete)
	s.expectOutput("streams list", exitFailed, incomplete)
	s.expectOutput("queue list", exitFailed, incomplete)
	s.expectOutput("group delete --regex a|b --yes", exitFailed, incomplete)
	s.expectOutput("txn find-hanging t --older-than 0s", exitFailed, incomplete)
	for _, producer := range producers {
		s.expectOutput(fmt.Sprint("txn abort t 0 --producer ", producer), exitFailed, incomplete)
	}

	// A command for one group needs only its coordinator.
	served, unserved := "a", "b"
	if strings.Contains(s.run("", "group", "list").stdout, "\nb ") {
		served, unserved = unserved, served
	}
	s.expectOutput("queue create "+served, exitFailed, "is the name of a consumer group")
	s.expectOutput("group delete --if-exists "+served, exitOK, served+" deleted")
	s.expectOutput("group delete --if-exists "+served, exitOK, "^$")
	s.expectOutput("group delete --if-exists --timeout 1s "+unserved, exitFailed, "")
}

// openTransactionInT writes a record to the topic t without committing it, and returns the producer ID.
func openTransactionInT(t *testing.T, address, transactionalID string) int64 {
	t.Helper()
	client, err := kgo.NewClient(kgo.SeedBrokers(address), kgo.TransactionalID(transactionalID),
		kgo.TransactionTimeout(10*time.Minute))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	if err := client.BeginTransaction(); err != nil {
		t.Fatal(err)
	}
	record, err := client.ProduceSync(t.Context(), &kgo.Record{Topic: "t"}).First()
	if err != nil {
		t.Fatal(err)
	}
	return record.ProducerID
}
