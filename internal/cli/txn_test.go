package cli

import (
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/admin"
)

// TestTransactionLifecycle lists and describes an open transaction, and force-aborts another in one
// partition.
func TestTransactionLifecycle(t *testing.T) {
	s, topic := brokerShell(t)
	id := "txn-of-" + topic
	s.mustRun("", "topic", "create", topic, "-p", "2")
	address := strings.TrimPrefix(s.env[1], "MOLDAU_BOOTSTRAP=")
	cl, err := kgo.NewClient(kgo.SeedBrokers(address), kgo.TransactionalID(id),
		kgo.DefaultProduceTopic(topic), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	begin := func() {
		t.Helper()
		if err := cl.BeginTransaction(); err != nil {
			t.Fatal(err)
		}
		if err := cl.ProduceSync(t.Context(), &kgo.Record{Partition: 1, Value: []byte("a")}).FirstErr(); err != nil {
			t.Fatal(err)
		}
	}
	begin()
	if got := s.mustRun("", "txn", "list", "--state", "Ongoing"); !strings.Contains(got, id) {
		t.Errorf("listed:\n%s", got)
	}
	d := s.describeTxn(id)
	if d.State != "Ongoing" || d.Started == nil || len(d.Partitions) != 1 ||
		d.Partitions[0] != (admin.TxnPartition{Topic: topic, Partition: 1}) {
		t.Errorf("described as %+v", d)
	}
	got := s.mustRun("", "txn", "describe", id)
	if !strings.Contains(got, topic+"/1") || !strings.Contains(got, "open for") {
		t.Errorf("described:\n%s", got)
	}
	if got := s.mustRun("", "txn", "find-hanging", topic, "--older-than",
		"0s"); !strings.Contains(got, "no hanging transactions") {
		t.Errorf("a transaction tracked by its coordinator was reported as hanging:\n%s", got)
	}
	r := s.run("", "txn", "abort", topic, "0")
	if r.code != exitFailed || !strings.Contains(r.stderr, "no matching transaction") {
		t.Errorf("abort without an open transaction: %d %s", r.code, r.stderr)
	}
	if r := s.run("", "txn", "abort", topic, "1"); r.code != exitFailed || !strings.Contains(r.stderr, id) ||
		!strings.Contains(r.stderr, "--force") {
		t.Errorf("abort of a transaction tracked by its coordinator: %d %s", r.code, r.stderr)
	}
	if err := cl.EndTransaction(t.Context(), kgo.TryCommit); err != nil {
		t.Fatal(err)
	}
	begin()
	if got := s.mustRun("", "txn", "abort", topic, "1", "--force"); !strings.Contains(got, "aborted the transaction") {
		t.Errorf("abort:\n%s", got)
	}
	if r := s.run("", "txn", "abort", topic, "1"); r.code != exitFailed {
		t.Errorf("abort again: %d %s", r.code, r.stderr)
	}
	if r := s.run("", "txn", "abort", topic, "9"); r.code != exitFailed ||
		!strings.Contains(r.stderr, topic+" has no partition 9") {
		t.Errorf("abort in an unknown partition: %d %s", r.code, r.stderr)
	}
	if got := s.mustRun("", "txn", "list", "--state", "Dead"); got != "no transactional IDs in state Dead\n" {
		t.Errorf("listed %q", got)
	}
	if r := s.run("", "txn", "describe", "nobody"); r.code != exitFailed || !strings.Contains(r.stderr, "nobody") {
		t.Errorf("describe of an unknown ID: %d %s", r.code, r.stderr)
	}
}

func (s shell) describeTxn(id string) admin.TxnDescription {
	s.t.Helper()
	var txns []admin.TxnDescription
	if err := json.Unmarshal([]byte(s.mustRun("", "txn", "describe", id, "-o", "json")), &txns); err != nil {
		s.t.Fatal(err)
	}
	return txns[0]
}

// `--from -N` must count visible records, not offsets: a transactional topic also contains markers
// and aborted records.
func TestConsumeLastRecordsSkipsMarkersAndAborted(t *testing.T) {
	s, topic := brokerShell(t)
	s.mustRun("", "topic", "create", topic)
	address := strings.TrimPrefix(s.env[1], "MOLDAU_BOOTSTRAP=")
	cl, err := kgo.NewClient(kgo.SeedBrokers(address), kgo.TransactionalID("txn-of-"+topic),
		kgo.DefaultProduceTopic(topic))
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	for i, end := range []kgo.TransactionEndTry{
		kgo.TryCommit, kgo.TryCommit, kgo.TryAbort, kgo.TryAbort, kgo.TryAbort, kgo.TryCommit, kgo.TryAbort,
	} {
		if err := cl.BeginTransaction(); err != nil {
			t.Fatal(err)
		}
		if err := cl.ProduceSync(t.Context(), kgo.StringRecord(string(rune('a'+i)))).FirstErr(); err != nil {
			t.Fatal(err)
		}
		if err := cl.EndTransaction(t.Context(), end); err != nil {
			t.Fatal(err)
		}
	}
	for from, want := range map[string]string{"-1": "f\n", "-2": "b\nf\n", "-3": "a\nb\nf\n", "-9": "a\nb\nf\n"} {
		if got := s.mustRun("", "consume", topic, "--from", from, "--until", "end"); got != want {
			t.Errorf("from %s: %q, want %q", from, got, want)
		}
	}
	got := s.mustRun("", "consume", topic, "--from", "-2", "--until", "end", "--isolation", "read_uncommitted")
	if got != "f\ng\n" {
		t.Errorf("last two records with read_uncommitted: %q", got)
	}
}

// A transaction that no coordinator tracks can be aborted without --force.
func TestAbortHangingTransaction(t *testing.T) {
	if testing.Short() {
		t.Skip("starts brokers")
	}
	dir := t.TempDir()
	s, stop := startBrokerInDir(t, dir)
	s.mustRun("", "topic", "create", "orders")
	s.mustRun("a", "produce", "orders")
	cl, err := kgo.NewClient(kgo.SeedBrokers(strings.TrimPrefix(s.env[1], "MOLDAU_BOOTSTRAP=")),
		kgo.TransactionalID("lost"))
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
	stop()
	other := t.TempDir() // for a second broker that gets the segment but not the transaction state
	s, stop = startBrokerInDir(t, other)
	s.mustRun("", "topic", "create", "orders")
	s.mustRun("a", "produce", "orders")
	stop()
	const segment = "orders-0/00000000000000000000.log"
	if err := os.Rename(filepath.Join(dir, segment), filepath.Join(other, segment)); err != nil {
		t.Fatal(err)
	}
	if err := os.Remove(filepath.Join(other, ".kafka_cleanshutdown")); err != nil {
		t.Fatal(err)
	}
	s, _ = startBrokerInDir(t, other)
	s.mustRun("", "txn", "abort", "orders", "0")
}

// beginTransaction returns a producer with an open transaction that has written value to each
// partition. Its transactional ID is the topic name.
func (s shell) beginTransaction(topic, value string, partitions ...int32) *kgo.Client {
	s.t.Helper()
	cl, err := kgo.NewClient(kgo.SeedBrokers(strings.TrimPrefix(s.env[1], "MOLDAU_BOOTSTRAP=")),
		kgo.TransactionalID(topic), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(cl.Close)
	if err := cl.BeginTransaction(); err != nil {
		s.t.Fatal(err)
	}
	for _, p := range partitions {
		err := cl.ProduceSync(s.t.Context(), &kgo.Record{Topic: topic, Partition: p, Value: []byte(value)}).FirstErr()
		if err != nil {
			s.t.Fatal(err)
		}
	}
	return cl
}

func TestAbortByTransactionalID(t *testing.T) {
	s, name := brokerShell(t)
	for range 2 { // the first attempt must not create the ID
		if r := s.run("", "txn", "abort", name); r.code != exitFailed || !strings.Contains(r.stderr, "does not exist") {
			t.Errorf("an unknown id: %d %s", r.code, r.stderr)
		}
	}
	s.mustRun("", "topic", "create", name, "-p", "2")
	producer := s.beginTransaction(name, "aborted", 0, 1)
	s.mustRun("behind", "produce", name, "-p", "1")
	if r := s.run("", "txn", "abort", name, "--force"); r.code != exitUsage {
		t.Errorf("--force with a transactional ID: %d %s", r.code, r.stderr)
	}
	before := s.describeTxn(name)
	var aborted admin.AbortedTxn
	err := json.Unmarshal([]byte(s.mustRun("", "txn", "abort", name, "-o", "json")), &aborted)
	if err != nil || len(aborted.Partitions) != 2 {
		t.Errorf("aborted %+v, %v", aborted, err)
	}
	if err := producer.EndTransaction(t.Context(), kgo.TryCommit); err == nil {
		t.Error("the producer is not fenced")
	}
	if got := s.mustRun("", "consume", name, "--until", "end"); got != "behind\n" {
		t.Errorf("read %q", got)
	}
	epoch := s.describeTxn(name).Epoch
	r := s.run("", "txn", "abort", name)
	if r.code != exitFailed || !strings.Contains(r.stderr, "no open transaction") {
		t.Errorf("again: %d %s", r.code, r.stderr)
	}
	if d := s.describeTxn(name); d.Epoch != epoch || d.TimeoutSeconds != before.TimeoutSeconds {
		t.Errorf("%+v, want epoch %d and the timeout of %+v", d, epoch, before)
	}
}

func TestMarkersAndEmptyPartitionsAreNoLag(t *testing.T) {
	s, name := brokerShell(t)
	s.mustRun("", "topic", "create", name, "-p", "2")
	cl, err := kgo.NewClient(kgo.SeedBrokers(command.Environ(s.env).Get("MOLDAU_BOOTSTRAP")), kgo.TransactionalID(name),
		kgo.RecordPartitioner(kgo.ManualPartitioner()))
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	err = errors.Join(
		cl.BeginTransaction(),
		cl.ProduceSync(t.Context(), &kgo.Record{Topic: name}).FirstErr(),
		cl.EndTransaction(t.Context(), kgo.TryCommit),
	)
	if err != nil {
		t.Fatal(err)
	}
	s.mustRun("", "consume", name, "--max", "1") // waits for the marker
	for offset, lag := range map[string]string{"0": "1", "1": "0", "2": "0"} {
		s.mustRun("", "group", "seek", name, "--topic", name+":0", "--to", offset)
		got := s.mustRun("", "group", "describe", name)
		if !strings.Contains(got, " "+lag+" record") || strings.Contains(got, "at least") {
			t.Errorf("at offset %s:\n%s", offset, got)
		}
		if got := s.mustRun("", "group", "list", name); !strings.HasSuffix(got, " "+lag+"\n") {
			t.Errorf("at offset %s:\n%s", offset, got)
		}
	}
}
