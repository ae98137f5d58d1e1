// Package mirror tests the moldau mirror commands between real processes.
package mirror

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/testkit/poll"
	"github.com/moldau/moldau/test/peers"
	"github.com/moldau/moldau/test/subject"
)

func TestMain(m *testing.M) { os.Exit(subject.Main(m)) }

func TestFromMoldau(t *testing.T) {
	t.Parallel()
	source := subject.Start(t, t.TempDir())
	promoteAndFailOver(t, source.Address, source.Kill)
}

func TestFromKafka(t *testing.T) {
	if os.Getenv("MOLDAU_TEST_MIRROR") == "" {
		t.Skip("run make test-mirror")
	}
	t.Parallel()
	source := peers.Start(t, t.TempDir())
	promoteAndFailOver(t, source.Address, source.Kill)
}

type rig struct {
	*testing.T
	address        string // of the target
	source, target *kgo.Client
}

func (r rig) check(err error) {
	r.Helper()
	if err != nil {
		r.Fatal(err)
	}
}

func (r rig) connect(address string, opts ...kgo.Opt) *kgo.Client {
	client, err := kgo.NewClient(append(opts, kgo.SeedBrokers(address), kgo.MetadataMinAge(50*time.Millisecond))...)
	r.check(err)
	r.Cleanup(client.Close)
	return client
}

func (r rig) run(command string) (output string, code int) {
	stdout, stderr, code := subject.RunCommand(r.T, strings.Fields("mirror "+command+" -b "+r.address)...)
	return stdout + stderr, code
}

func (r rig) expect(command string, wantCode int, want string) {
	r.Helper()
	if output, code := r.run(command); code != wantCode || !strings.Contains(output, want) {
		r.Fatalf("%s: exit code %d, want %d and %q in:\n%s", command, code, wantCode, want, output)
	}
}

// write appends a record and returns its offset.
func (r rig) write(client *kgo.Client, topic string) int64 {
	r.Helper()
	record := &kgo.Record{Topic: topic, Value: []byte("value")}
	r.check(client.ProduceSync(r.Context(), record).FirstErr())
	return record.Offset
}

func (r rig) commit(group, topic string, offset int64) {
	var offsets kadm.Offsets
	offsets.Add(kadm.Offset{Topic: topic, At: offset, LeaderEpoch: 0, Metadata: "note"})
	poll.Every(100*time.Millisecond).UntilNoError(r, "the source has the offset", func() error {
		return kadm.NewClient(r.source).CommitAllOffsets(r.Context(), group, offsets)
	})
}

func (r rig) hasOffset(group, topic string, want int64) bool {
	offsets, _ := kadm.NewClient(r.target).FetchOffsets(r.Context(), group)
	got, _ := offsets.Lookup(topic, 0)
	return got.At == want && got.LeaderEpoch == -1 && got.Metadata == "note"
}

func promoteAndFailOver(t *testing.T, sourceAddress string, killSource func()) {
	r := rig{T: t}
	file := filepath.Join(t.TempDir(), "source.properties")
	r.check(os.WriteFile(file, []byte("bootstrap.servers="+sourceAddress), 0o600))
	target := subject.Start(t, t.TempDir(), "moldau.mirror.prod.config="+file)
	r.address = target.Address
	r.source = r.connect(sourceAddress)
	r.target = r.connect(target.Address)
	orders := subject.CreateTopic(t, sourceAddress, 1 /* partitions */)
	events := subject.CreateTopic(t, sourceAddress, 1 /* partitions */)
	for range 5 {
		r.write(r.source, orders)
		r.write(r.source, events)
	}
	r.commit("billing", orders, 4)
	r.commit("ahead", events, 99)

	r.expect("create other", 1, "moldau.mirror.other.config is not set")
	r.expect("create prod", 0, "copies 2 topics")
	r.expect("delete prod", 1, "still copies")
	poll.Until(t, "the offsets are copied, at most up to the end", func() bool {
		return r.hasOffset("billing", orders, 4) && r.hasOffset("ahead", events, 5)
	})
	target.Kill()
	target.Restart(t)

	producer := r.connect(sourceAddress, kgo.TransactionalID("shop"))
	r.check(producer.BeginTransaction())
	r.write(producer, orders)
	poll.Until(t, "the promotion names the transaction", func() bool {
		output, code := r.run("promote prod " + orders)
		if code == 0 {
			t.Fatal("a topic with an open transaction was promoted")
		}
		return strings.Contains(output, "open transaction")
	})
	r.check(producer.EndTransaction(t.Context(), kgo.TryAbort))
	r.commit("billing", orders, 2)
	r.expect("promote prod --wait 1m "+orders, 0, "1 of 2 topics promoted")
	if !r.hasOffset("billing", orders, 2) {
		t.Error("the promotion has not copied the rewound offset")
	}
	if offset := r.write(r.target, orders); offset != 7 {
		t.Errorf("the first write has offset %d, want 7", offset)
	}

	r.write(r.source, orders)
	r.commit("billing", orders, 3)
	poll.Every(200*time.Millisecond).Until(t, "the status warns about the source", func() bool {
		output, _ := r.run("status prod")
		return strings.Contains(output, "at offsets 7 to 7") && strings.Contains(output, "committed offset 3")
	})

	killSource()
	r.expect("failover prod --inconsistent --yes", 0, "2 of 2 topics promoted")
	if offset := r.write(r.target, events); offset != 5 {
		t.Errorf("the first write after the failover has offset %d, want 5", offset)
	}
	r.expect("delete prod", 0, "deleted mirror prod")
}
