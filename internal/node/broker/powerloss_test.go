package broker

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/env/memfs"
	"github.com/moldau/moldau/internal/node/coordinator/transactions"
	"github.com/moldau/moldau/internal/proto/ident"
)

// startOnDisk starts a broker on an in-memory disk with the given OS boot ID.
func startOnDisk(t *testing.T, fs *memfs.FS, boot string, overrides ...string) (b *Broker, stop func()) {
	t.Helper()
	flags := append([]string{
		"log.dirs=/data", "listeners=PLAINTEXT://127.0.0.1:0", "moldau.http.listener=",
		"offsets.topic.num.partitions=1", "transaction.state.log.num.partitions=1",
	}, overrides...)
	settings, err := config.Merge(nil, nil, flags)
	if err != nil {
		t.Fatal(err)
	}
	e := env.Real()
	e.FS, e.BootID = fs, func() string { return boot }
	b, err = Start(Options{Env: e, Logger: slog.New(slog.DiscardHandler), Static: settings.Static()})
	if err != nil {
		t.Fatal(err)
	}
	stop = func() { _ = b.Stop() }
	t.Cleanup(stop)
	return b, stop
}

// TestDurabilityGuarantees checks each documented durability guarantee. It crashes the process or
// the machine right after the last response, on a slow disk, and compares the acknowledged writes
// with those that survive (NATS 7564).
func TestDurabilityGuarantees(t *testing.T) {
	const n = 20
	for _, c := range []struct {
		name      string
		keep      memfs.Keep
		overrides []string
		orders    bool // the topic without flush.messages=1 must also survive
	}{
		{"machine crash", memfs.None, nil, true},
		{"machine crash with partial writeback", memfs.Some, nil, true},
		{"machine crash with zero-extended files", memfs.Zeros, nil, true},
		{"unsynced, process crash", memfs.All, []string{brokersUnsynced}, true},
		{"unsynced, machine crash", memfs.None, []string{brokersUnsynced}, false},
		{"unsynced, partial writeback", memfs.Some, []string{brokersUnsynced}, false},
		{"unsynced, zero-extended files", memfs.Zeros, []string{brokersUnsynced}, false},
	} {
		// the write acknowledged right before the crash
		for _, last := range []string{"ledger", "orders", "offsets", "transaction"} {
			t.Run(c.name+", last "+last, func(t *testing.T) {
				t.Parallel()
				disk := memfs.New()
				if err := errors.Join(disk.MkdirAll("/data"), disk.SyncDir("/")); err != nil {
					t.Fatal(err)
				}
				disk.SyncTime = 5 * time.Millisecond // a response that skips the sync arrives well before it
				b, stop := startOnDisk(t, disk, "first", c.overrides...)
				cl := client(t, b)
				createTopic(t, cl, "orders", 1)
				if last == "offsets" { // the offsets topic may predate the first flush.messages=1 topic
					commitOffset(t, cl, 3)
				}
				one := "1"
				for _, topic := range []string{"ledger", "transfers"} {
					r, err := kadm.NewClient(cl).CreateTopic(t.Context(), 1, 1,
						map[string]*string{"flush.messages": &one}, topic)
					if err != nil || r.Err != nil {
						t.Fatal(err, r.Err)
					}
				}
				var sent []string
				for i := range n {
					sent = append(sent, fmt.Sprint(i))
				}
				var granted rsm.Producer
				acknowledged := map[string]func(){
					"orders":      func() { produce(t, cl, "orders", sent...) },
					"offsets":     func() { commitOffset(t, cl, 7) },
					"ledger":      func() { produce(t, cl, "ledger", sent...) },
					"transaction": func() { granted = commitOneRecord(t, b, "first") },
				}
				for name, acknowledge := range acknowledged {
					if name != last {
						acknowledge()
					}
				}
				acknowledged[last]()
				crashed := disk.Crash(c.keep, 1)
				stop()
				boot := "second"
				if c.keep == memfs.All {
					boot = "first"
				}
				b, _ = startOnDisk(t, crashed, boot, c.overrides...)
				for topic, mustBeComplete := range map[string]bool{"ledger": true, "orders": c.orders} {
					p := b.partitions.Get(b.cluster.Image().Topic(topic).ID, 0)
					<-p.Loaded()
					end := n
					if p.Online() && !mustBeComplete {
						end = int(p.HighWatermark())
					}
					if got := read(t, b, topic, end); !slices.Equal(got, sent[:end]) {
						t.Errorf("%s holds %v, want %v", topic, got, sent[:end])
					}
				}
				begun := time.Now()
				if next := commitOneRecord(t, b, "second"); next.ID == granted.ID && next.Epoch <= granted.Epoch+1 {
					t.Errorf("a client was granted %v before the crash, and the next one got %v", granted, next)
				}
				if time.Since(begun) >= transactions.MaxMarkerWait {
					t.Error("the previous transaction's markers were not written promptly after the restart")
				}
				got := read(t, b, "transfers", 2, kgo.FetchIsolationLevel(kgo.ReadCommitted()))
				if !slices.Equal(got, []string{"first", "second"}) {
					t.Errorf("committed records: %v", got)
				}
				cl = client(t, b)
				createTopic(t, cl, "another", 1) // the broker still accepts writes
				produce(t, cl, "orders", "more")
				if offset, err := committedOffset(t, cl); err != nil || offset != 7 {
					t.Errorf("the group's offset is %d: %v", offset, err)
				}
			})
		}
	}
}

// commitOneRecord commits a transaction with one record, and returns the client's producer ID and
// epoch for the next transaction.
func commitOneRecord(t *testing.T, b *Broker, value string) rsm.Producer {
	t.Helper()
	cl := client(t, b, kgo.TransactionalID("teller"))
	if err := cl.BeginTransaction(); err != nil {
		t.Fatal(err)
	}
	produce(t, cl, "transfers", value)
	if err := cl.EndTransaction(t.Context(), kgo.TryCommit); err != nil {
		t.Fatal(err)
	}
	id, epoch, err := cl.ProducerID(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return rsm.Producer{ID: ident.ProducerID(id), Epoch: ident.ProducerEpoch(epoch)}
}

// After a power loss, a data partition can hold higher producer epochs than the transaction log.
// The producer must not be fenced by its own earlier writes.
func TestProducersRecoverAfterPowerLoss(t *testing.T) {
	disk := memfs.New()
	if err := errors.Join(disk.MkdirAll("/data"), disk.SyncDir("/")); err != nil {
		t.Fatal(err)
	}
	b, stop := startOnDisk(t, disk, "first", brokersUnsynced)
	createTopic(t, client(t, b), "transfers", 1)
	flush := func(topic string) {
		if err := b.partitions.Get(b.cluster.Image().Topic(topic).ID, 0).Flush(); err != nil {
			t.Fatal(err)
		}
	}
	commitOneRecord(t, b, "first")
	flush(ident.TransactionTopic)
	for _, value := range []string{"second", "third"} {
		commitOneRecord(t, b, value)
	}
	// EndTxn responds before the marker is written, and a transaction that loses it is aborted.
	read(t, b, "transfers", 3, kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	flush("transfers")
	after := disk.Crash(memfs.None, 1)
	stop()
	b, _ = startOnDisk(t, after, "second", brokersUnsynced)
	commitOneRecord(t, b, "fourth")
	got := read(t, b, "transfers", 4, kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	if !slices.Equal(got, []string{"first", "second", "third", "fourth"}) {
		t.Errorf("committed records: %v", got)
	}
}

// copier is a transactional client that writes each record together with its input offset. It
// outlives broker restarts.
type copier struct {
	*kgo.Client
	t *testing.T
}

// copy writes a value and the next input offset in one transaction, and retries until the
// transaction commits.
func (c copier) copy(value string, offset int64) {
	c.t.Helper()
	for range 4 {
		if err := c.BeginTransaction(); err != nil {
			c.t.Fatalf("%s: cannot begin a transaction: %v", value, err)
		}
		err := c.ProduceSync(c.t.Context(), &kgo.Record{Topic: "copies", Value: []byte(value)}).FirstErr()
		if err == nil && c.end(offset) {
			return
		}
		if err != nil {
			c.abort()
		}
	}
	c.t.Fatalf("%s is not copied after 4 transactions", value)
}

// end adds the offset to the transaction and commits it. If either step fails, it aborts.
func (c copier) end(offset int64) (committed bool) {
	c.t.Helper()
	if err := c.sendOffset(offset); err != nil {
		c.t.Log("send offset:", err)
	} else if err := c.EndTransaction(c.t.Context(), kgo.TryCommit); err != nil {
		c.t.Log("commit:", err)
	} else {
		return true
	}
	c.abort()
	return false
}

func (c copier) abort() {
	c.t.Helper()
	if err := c.EndTransaction(c.t.Context(), kgo.TryAbort); err != nil {
		c.t.Fatal("abort:", err)
	}
}

// sendOffset adds an offset commit for the group "readers" to the transaction.
func (c copier) sendOffset(offset int64) error {
	id, epoch, err := c.ProducerID(c.t.Context())
	if err != nil {
		return err
	}
	add := kmsg.NewPtrAddOffsetsToTxnRequest()
	add.TransactionalID = "copier"
	add.ProducerID = id
	add.ProducerEpoch = epoch
	add.Group = "readers"
	topics, err := kadm.NewClient(c.Client).ListTopics(c.t.Context(), "orders")
	if err != nil {
		return err
	}
	req := kmsg.NewPtrTxnOffsetCommitRequest()
	req.TransactionalID = add.TransactionalID
	req.ProducerID = id
	req.ProducerEpoch = epoch
	req.Group = add.Group
	p := kmsg.NewTxnOffsetCommitRequestTopicPartition()
	p.Offset = offset
	req.Topics = []kmsg.TxnOffsetCommitRequestTopic{
		{Topic: "orders", TopicID: topics["orders"].ID, Partitions: []kmsg.TxnOffsetCommitRequestTopicPartition{p}},
	}
	if c.usesTransactionV1() {
		if r, err := add.RequestWith(c.t.Context(), c); err != nil {
			return err
		} else if r.ErrorCode != 0 {
			return kerr.ErrorForCode(r.ErrorCode)
		}
	}
	r, err := req.RequestWith(c.t.Context(), c)
	if err != nil {
		return err
	}
	return kerr.ErrorForCode(r.Topics[0].Partitions[0].ErrorCode)
}

// usesTransactionV1 reports whether the client is limited to transaction version 1.
func (c copier) usesTransactionV1() bool {
	limit, _ := c.OptValue(kgo.MaxVersions).(*kversion.Versions).LookupMaxKeyVersion(int16(kmsg.EndTxn))
	return limit < 5
}

// A power loss keeps a transaction's records but removes its coordinator state. The same client
// then ends the transaction and continues. Exactly the acknowledged transactions must be committed,
// each in full.
func TestTransactionsAreAtomicAfterPowerLoss(t *testing.T) {
	for name, versions := range map[string]*kversion.Versions{
		"version 1": kversion.V3_8_0(),
		"version 2": kversion.Stable(),
	} {
		for _, commits := range []bool{true, false} {
			t.Run(fmt.Sprintf("%s, commits %v", name, commits), func(t *testing.T) {
				t.Parallel()
				disk := memfs.New()
				if err := errors.Join(disk.MkdirAll("/data"), disk.SyncDir("/")); err != nil {
					t.Fatal(err)
				}
				b, stop := startOnDisk(t, disk, "first", brokersUnsynced)
				createTopic(t, client(t, b), "orders", 1)
				createTopic(t, client(t, b), "copies", 1)
				flush := func(topic string) {
					if err := b.partitions.Get(b.cluster.Image().Topic(topic).ID, 0).Flush(); err != nil {
						t.Fatal(err)
					}
				}
				begin := func(c copier, value string) {
					if err := c.BeginTransaction(); err != nil {
						t.Fatal(err)
					}
					produce(t, c.Client, "copies", value)
				}
				c := copier{client(t, b, kgo.TransactionalID("copier"), kgo.MaxVersions(versions)), t}
				c.copy("first", 1)
				begin(c, "aborted")
				c.abort()
				flush(ident.TransactionTopic)
				flush(ident.OffsetsTopic)
				begin(c, "second")
				flush("copies")
				address := b.Info().Bootstrap
				after := disk.Crash(memfs.None, 1)
				stop()
				b, _ = startOnDisk(t, after, "second", brokersUnsynced, "listeners=PLAINTEXT://"+address)
				want := []string{"first", "second", "third"}
				if !commits {
					c.abort()
					want = []string{"first", "third"}
				} else if !c.end(2) {
					c.copy("second", 2)
				}
				c.copy("third", 3)
				got := read(t, b, "copies", len(want), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
				if !slices.Equal(got, want) {
					t.Errorf("committed records: %v, want %v", got, want)
				}
				if offset, err := committedOffset(t, client(t, b)); err != nil || offset != 3 {
					t.Errorf("the committed offset is %d: %v", offset, err)
				}
			})
		}
	}
}

// commitOffset commits an offset for the group "readers".
func commitOffset(t *testing.T, cl *kgo.Client, offset int64) {
	t.Helper()
	var offsets kadm.Offsets
	offsets.AddOffset("orders", 0, offset, -1)
	if r, err := kadm.NewClient(cl).CommitOffsets(t.Context(), "readers", offsets); err != nil || r.Error() != nil {
		t.Fatal(err, r.Error())
	}
}

// On brokers that opt out, the internal topics flush every write only while some user topic has
// flush.messages=1, so trying that setting does not slow down groups and transactions permanently.
func TestInternalTopicsFlushWhileAnyTopicDoes(t *testing.T) {
	disk := memfs.New()
	if err := errors.Join(disk.MkdirAll("/data"), disk.SyncDir("/")); err != nil {
		t.Fatal(err)
	}
	b, _ := startOnDisk(t, disk, "first", brokersUnsynced)
	cl := client(t, b)
	admin := kadm.NewClient(cl)
	createTopic(t, cl, "orders", 1)
	commitOffset(t, cl, 3)
	offsets := b.partitions.Get(b.cluster.Image().Topic(ident.OffsetsTopic).ID, 0)
	durable := func(topic string) {
		one := "01" // must be parsed as 1
		r, err := admin.CreateTopic(t.Context(), 1, 1, map[string]*string{"flush.messages": &one}, topic)
		if err != nil || r.Err != nil {
			t.Fatal(err, r.Err)
		}
	}
	drop := func(topic string) {
		if r, err := admin.DeleteTopic(t.Context(), topic); err != nil || r.Err != nil {
			t.Fatal(err, r.Err)
		}
	}
	for _, step := range []struct {
		name  string
		do    func()
		waits bool
	}{
		{"no topic flushes", func() {}, false},
		{"one topic flushes", func() { durable("ledger") }, true},
		{"two topics flush", func() { durable("transfers") }, true},
		{"one of them was deleted", func() { drop("ledger") }, true},
		{"the other one no longer flushes", func() {
			_, err := admin.AlterTopicConfigs(t.Context(), []kadm.AlterConfig{
				{Op: kadm.DeleteConfig, Name: "flush.messages"},
			}, "transfers")
			if err != nil {
				t.Fatal(err)
			}
		}, false},
	} {
		step.do()
		if waits := offsets.Settings().FlushMessages == 1; waits != step.waits {
			t.Errorf("%s: commits wait for the disk: %v", step.name, waits)
		}
	}
}

// committedOffset returns the committed offset of the group "readers", or -1 if there is none.
func committedOffset(t *testing.T, cl *kgo.Client) (int64, error) {
	t.Helper()
	r, err := kadm.NewClient(cl).FetchOffsets(t.Context(), "readers")
	if errors.Is(err, kerr.GroupIDNotFound) {
		return -1, nil
	}
	if o, ok := r.Lookup("orders", 0); ok {
		return o.At, err
	}
	return -1, err
}
