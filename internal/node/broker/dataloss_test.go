package broker

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/moldau/moldau/internal/kit/env/memfs"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
)

// crashTest is a broker with the synced topic "ledger", the unsynced topic "orders", and
// one transactional producer. After a crash the test commits with the producer id and epoch of the
// last transaction, as Flink does.
type crashTest struct {
	t        *testing.T
	versions *kversion.Versions
	disk     *memfs.FS
	full     *atomic.Value // see newFillableDisk
	b        *Broker
	stop     func()
	boots    int
	producer copier
	request  kmsg.EndTxnRequest
}

func newCrashTest(t *testing.T, versions *kversion.Versions) *crashTest {
	c := &crashTest{t: t, versions: versions}
	c.disk, c.full = newFillableDisk(t)
	c.b, c.stop = startOnDisk(t, c.disk, "boot 0", brokersUnsynced)
	createTopic(t, client(t, c.b), "orders", 1)
	createTopic(t, client(t, c.b), "ledger", 1)
	c.setFlushMessages("ledger", "1")
	longest := kgo.TransactionTimeout(15 * time.Minute) // one transaction may span many restarts
	c.producer = copier{client(t, c.b, kgo.TransactionalID("copier"), kgo.MaxVersions(versions), longest), t}
	return c
}

func (c *crashTest) check(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func (c *crashTest) setFlushMessages(topic, value string) {
	set := []kadm.AlterConfig{{Name: "flush.messages", Value: &value}}
	r, err := kadm.NewClient(client(c.t, c.b)).AlterTopicConfigs(c.t.Context(), set, topic)
	c.check(err)
	c.check(r[0].Err)
}

// begin opens a transaction with one record in each of the topics.
func (c *crashTest) begin(topics ...string) {
	c.check(c.producer.BeginTransaction())
	for _, topic := range topics {
		produce(c.t, c.producer.Client, topic, "a")
	}
	id, epoch, err := c.producer.ProducerID(c.t.Context())
	c.check(err)
	c.request = kmsg.EndTxnRequest{TransactionalID: "copier", ProducerID: id, ProducerEpoch: epoch, Commit: true}
}

// commit commits the transaction and waits for its markers.
func (c *crashTest) commit() { c.end(kgo.TryCommit, "CompleteCommit") }

func (c *crashTest) end(outcome kgo.TransactionEndTry, state string) {
	c.check(c.producer.EndTransaction(c.t.Context(), outcome))
	admin := kadm.NewClient(client(c.t, c.b))
	await(c.t, "the markers are written", func() bool {
		list, err := admin.ListTransactions(c.t.Context(), nil, []string{state})
		return err == nil && len(list) == 1
	})
}

func (c *crashTest) flush(topics ...string) {
	for _, topic := range topics {
		c.check(partition0(c.t, c.b, topic).Flush())
	}
}

// crash discards all unsynced writes and starts the broker again.
func (c *crashTest) crash(overrides ...string) {
	c.restartOn(c.disk.Crash(memfs.None, 1), overrides...)
}

func (c *crashTest) restartOn(disk *memfs.FS, overrides ...string) {
	c.stop()
	c.boots++
	c.disk = disk
	overrides = append([]string{brokersUnsynced}, overrides...)
	c.b, c.stop = startOnDisk(c.t, disk, fmt.Sprint("boot ", c.boots), overrides...)
}

// resendCommit sends the commit of the last transaction from a new client.
func (c *crashTest) resendCommit(versions *kversion.Versions) errcode.Code {
	cl := client(c.t, c.b, kgo.MaxVersions(versions), kgo.RetryBackoffFn(func(int) time.Duration {
		return 10 * time.Millisecond
	}))
	var code errcode.Code
	await(c.t, "the commit has a final response", func() bool {
		request := c.request
		r, err := request.RequestWith(c.t.Context(), cl)
		if err != nil {
			return false
		}
		code = errcode.Code(r.ErrorCode)
		return code != errcode.ConcurrentTransactions && code != errcode.CoordinatorLoadInProgress
	})
	return code
}

func (c *crashTest) wantCommitted(topic string, values ...string) {
	c.t.Helper()
	for _, versions := range []*kversion.Versions{c.versions, kversion.V3_8_0()} {
		if code := c.resendCommit(versions); code != errcode.None {
			c.t.Fatalf("the commit failed with %v", code)
		}
	}
	got := read(c.t, c.b, topic, len(values), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	if !slices.Equal(got, values) {
		c.t.Errorf("%s has the committed records %q", topic, got)
	}
}

func (c *crashTest) wantRejected() {
	c.t.Helper()
	for _, versions := range []*kversion.Versions{c.versions, kversion.V3_8_0()} {
		if c.resendCommit(versions) == errcode.None {
			c.t.Fatal("the commit of lost records was acknowledged")
		}
	}
}

func forEachTransactionVersion(t *testing.T, name string, test func(*crashTest)) {
	for version, versions := range map[int]*kversion.Versions{1: kversion.V3_8_0(), 2: kversion.Stable()} {
		t.Run(fmt.Sprintf("%s, version %d", name, version), func(t *testing.T) {
			t.Parallel()
			test(newCrashTest(t, versions))
		})
	}
}

func TestIntactTransactionsSurviveAMachineCrash(t *testing.T) {
	forEachTransactionVersion(t, "open, with offsets", func(c *crashTest) {
		c.begin("ledger")
		c.check(c.producer.sendOffset(7))
		c.crash()
		c.crash()
		c.wantCommitted("ledger", "a")
		await(c.t, "the offset is committed", func() bool {
			offset, err := committedOffset(c.t, client(c.t, c.b))
			return err == nil && offset == 7
		})
		c.crash()
		c.wantCommitted("ledger", "a")
	})
	forEachTransactionVersion(t, "the topic became synced during the transaction", func(c *crashTest) {
		c.setFlushMessages("ledger", "1000")
		c.begin("orders")
		c.setFlushMessages("orders", "1")
		c.crash()
		c.wantCommitted("orders", "a")
	})
	forEachTransactionVersion(t, "the topic stops being synced at the restart", func(c *crashTest) {
		c.crash("log.flush.interval.messages=1")
		await(c.t, "the topics are listed", func() bool {
			return listsTopic(c.b, "/data/moldau.synced", c.b.cluster.Image().Topic("orders").ID)
		})
		c.producer = copier{client(c.t, c.b, kgo.TransactionalID("copier"), kgo.MaxVersions(c.versions)), c.t}
		c.begin("orders")
		c.crash()
		c.wantCommitted("orders", "a")
	})
	forEachTransactionVersion(t, "the list of synced topics cannot be written", func(c *crashTest) {
		c.begin("ledger")
		c.full.Store("moldau.synced")
		c.setFlushMessages("ledger", "1000")
		produce(c.t, c.producer.Client, "ledger", "b")
		c.crash()
		c.wantCommitted("ledger", "a", "b")
	})
	forEachTransactionVersion(t, "committed, and no topic is synced", func(c *crashTest) {
		c.setFlushMessages("ledger", "1000")
		c.begin("orders")
		c.commit()
		c.flush("orders", ident.TransactionTopic)
		for range 2 {
			c.crash()
			c.wantCommitted("orders", "a")
		}
	})
}

func TestCommitsOfLostRecordsAreRejected(t *testing.T) {
	for name, before := range map[string]func(*crashTest){
		"synced and unsynced topics": func(c *crashTest) { c.begin("ledger", "orders") },
		"the topic stopped being synced": func(c *crashTest) {
			c.begin("ledger")
			c.setFlushMessages("ledger", "1000")
			produce(c.t, c.producer.Client, "ledger", "b")
		},
		"unsynced offsets": func(c *crashTest) {
			commitOffset(c.t, client(c.t, c.b), 1)
			c.setFlushMessages(ident.OffsetsTopic, "1000")
			c.begin("ledger")
			c.check(c.producer.sendOffset(7))
		},
		"a partition is missing from an unsynced state log": func(c *crashTest) {
			c.begin("ledger")
			c.setFlushMessages(ident.TransactionTopic, "1000")
			produce(c.t, c.producer.Client, "orders", "b")
		},
		"a whole transaction after a commit": func(c *crashTest) {
			c.setFlushMessages("ledger", "1000")
			c.begin("orders")
			c.commit()
			c.flush("orders", ident.TransactionTopic)
			c.begin("orders")
		},
		"a committed transaction": func(c *crashTest) {
			c.begin("orders")
			c.commit()
		},
		"the marker of a committed transaction": func(c *crashTest) {
			c.begin("orders")
			c.flush("orders")
			c.commit()
		},
	} {
		forEachTransactionVersion(t, name, func(c *crashTest) {
			before(c)
			// The new configuration says nothing about the logs before the crash.
			c.crash("log.flush.interval.messages=1")
			c.wantRejected()
		})
	}
}

// TestVersion1AbortMarkersAreSynced checks that an abort marker survives a machine crash. Without
// the marker, the producer's next commit would include the aborted records.
func TestVersion1AbortMarkersAreSynced(t *testing.T) {
	c := newCrashTest(t, kversion.V3_8_0())
	c.begin("orders")
	c.end(kgo.TryAbort, "CompleteAbort")
	c.crash()
	if end := partition0(t, c.b, "orders").Log().End(); end != 2 {
		t.Errorf("the log ends at %d, want the record and its marker", end)
	}
}

// TestCrashesDuringRecovery crashes the machine again before each sync of the recovery from a
// crash.
func TestCrashesDuringRecovery(t *testing.T) {
	const synced = "log.flush.interval.messages=1"
	for topic, check := range map[string]func(*crashTest){
		"ledger": func(c *crashTest) { c.wantCommitted("ledger", "a") },
		"orders": (*crashTest).wantRejected,
	} {
		t.Run(topic, func(t *testing.T) {
			t.Parallel()
			c := newCrashTest(t, kversion.Stable())
			c.begin(topic)
			for _, image := range c.recoverAndRecord(synced) {
				c.restartOn(image, synced)
				check(c)
			}
		})
	}
}

// recoverAndRecord crashes and restarts the broker. It returns the disk images that a second crash
// would leave at each sync during the recovery.
func (c *crashTest) recoverAndRecord(overrides ...string) []*memfs.FS {
	var mu sync.Mutex
	var images []*memfs.FS
	disk := c.disk.Crash(memfs.None, 1)
	disk.SetHook(func(op memfs.Op) error {
		if op.Kind == "sync" || op.Kind == "syncdir" {
			image := disk.Crash(memfs.None, 1)
			mu.Lock()
			defer mu.Unlock()
			images = append(images, image)
		}
		return nil
	})
	c.restartOn(disk, overrides...)
	await(c.t, "the recovery has finished", c.b.logs.CrashForgotten)
	c.stop()
	mu.Lock()
	defer mu.Unlock()
	if len(images) == 0 {
		c.t.Fatal("the recovery synced nothing")
	}
	return images
}

// TestCleanStopDuringRecoveryRemembersTheCrash stops the broker while a full disk keeps the
// coordinator from fencing.
func TestCleanStopDuringRecoveryRemembersTheCrash(t *testing.T) {
	c := newCrashTest(t, kversion.Stable())
	c.begin("orders")
	c.flush(ident.TransactionTopic) // or the replay of the journal would write there
	disk := c.disk.Crash(memfs.None, 1)
	attempted := rejectTransactionStateWrites(disk)
	c.restartOn(disk)
	await(t, "the coordinator tries to fence", attempted.Load)
	c.stop()
	c.restartOn(disk.Crash(memfs.All, 1))
	c.wantRejected()
}

// TestReplicaMoveDuringRecoveryDoesNotHideTheCrash asks to move a log that lost records to a new
// directory, which knows of no crash, while a full disk keeps the coordinator from fencing.
func TestReplicaMoveDuringRecoveryDoesNotHideTheCrash(t *testing.T) {
	const dirs = "log.dirs=/data,/new"
	c := newCrashTest(t, kversion.Stable())
	c.begin("orders")
	c.flush(ident.TransactionTopic) // or the replay of the journal would write there
	disk := c.disk.Crash(memfs.None, 1)
	c.check(disk.MkdirAll("/new"))
	attempted := rejectTransactionStateWrites(disk)
	move := func() bool {
		p := partition0(t, c.b, "orders")
		accepted := c.b.logs.MoveReplica(p, "/new") == errcode.None
		await(t, "the move has ended", func() bool { return !isMoving(c.b) })
		return accepted && p.LogDir().Path == "/new"
	}
	c.restartOn(disk, dirs)
	await(t, "the coordinator tries to fence", attempted.Load)
	move()
	c.stop()
	c.restartOn(disk.Crash(memfs.All, 1), dirs)
	c.wantRejected()

	await(t, "the recovery has finished", c.b.logs.CrashForgotten)
	if !move() {
		t.Error("the replica was not moved after the recovery")
	}
}

// rejectTransactionStateWrites makes appends to __transaction_state fail as on a full disk. The
// result is set by the first such append.
func rejectTransactionStateWrites(disk *memfs.FS) (attempted *atomic.Bool) {
	attempted = new(atomic.Bool)
	disk.SetHook(func(op memfs.Op) error {
		if op.Kind == "write" && op.Name == "/data/__transaction_state-0/00000000000000000000.log" {
			attempted.Store(true)
			return syscall.ENOSPC
		}
		return nil
	})
	return attempted
}
