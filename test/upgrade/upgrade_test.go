// Package upgrade starts the broker under test on log directories written by older versions of
// Moldau, and upgrades a running cluster.
package upgrade

import (
	"archive/tar"
	"compress/gzip"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/test/subject"
)

func TestMain(m *testing.M) { os.Exit(subject.Main(m)) }

// unpack extracts an archive from testdata and returns the log directory in it.
func unpack(t *testing.T, name string) string {
	t.Helper()
	f, err := os.Open(filepath.Join("testdata", name))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	z, err := gzip.NewReader(f)
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	for archive := tar.NewReader(z); ; {
		h, err := archive.Next()
		if errors.Is(err, io.EOF) {
			return filepath.Join(dir, "data")
		}
		if err != nil {
			t.Fatal(err)
		}
		path := filepath.Join(dir, h.Name)
		if h.FileInfo().IsDir() {
			err = os.MkdirAll(path, 0o755)
		} else {
			var data []byte
			if data, err = io.ReadAll(archive); err == nil {
				err = os.WriteFile(path, data, 0o600)
			}
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}

// TestBeforeTransactions starts on a directory from the last version without transactions
// (transaction.version 0). It holds three records in the topic "old" and committed offset 2 for the
// group "readers". The data must survive, and clients must use transaction version 2 from the first
// start.
func TestBeforeTransactions(t *testing.T) {
	b := subject.Start(t, unpack(t, "before-transactions.tar.gz"), "log.retention.ms=-1",
		"offsets.retention.minutes=2147483647")
	for _, start := range []string{"first", "second"} {
		if level := transactionVersion(t, b.Address); level != 2 {
			t.Errorf("at the %s start transaction.version is %d", start, level)
		}
		if from, to := commit(t, b.Address, start); to != from+1 {
			t.Errorf("at the %s start a commit changed the epoch from %d to %d, want a bump by one", start, from, to)
		}
		b.Stop(t)
		b.Restart(t)
	}
	got, want := readCommitted(t, b.Address, 5), []string{"one", "two", "three", "first", "second"}
	if !slices.Equal(got, want) {
		t.Errorf("the topic has %q, want %q", got, want)
	}
	client := connect(t, b.Address)
	offsets, err := kadm.NewClient(client).FetchOffsets(t.Context(), "readers")
	if err != nil {
		t.Fatal(err)
	}
	if o, ok := offsets.Lookup("old", 0); !ok || o.At != 2 {
		t.Errorf("the group's committed offset is %+v", o)
	}
}

func connect(t *testing.T, address string, opts ...kgo.Opt) *kgo.Client {
	t.Helper()
	client, err := kgo.NewClient(append(opts, kgo.SeedBrokers(address))...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(client.Close)
	return client
}

// transactionVersion returns the finalized transaction.version from ApiVersions.
func transactionVersion(t *testing.T, address string) int16 {
	t.Helper()
	resp, err := kmsg.NewPtrApiVersionsRequest().RequestWith(t.Context(), connect(t, address))
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range resp.FinalizedFeatures {
		if f.Name == "transaction.version" {
			return f.MaxVersionLevel
		}
	}
	return 0
}

// commit writes a value in a transaction and returns the producer epoch before and after it.
func commit(t *testing.T, address, value string) (from, to int16) {
	t.Helper()
	client := connect(t, address, kgo.TransactionalID("upgraded"), kgo.DefaultProduceTopic("old"))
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

// readCommitted returns the first n committed values of the topic "old".
func readCommitted(t *testing.T, address string, n int) (values []string) {
	t.Helper()
	client := connect(t, address, kgo.ConsumeTopics("old"), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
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
