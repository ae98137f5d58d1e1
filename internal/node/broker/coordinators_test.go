package broker

import (
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/kit/env/memfs"
	"github.com/moldau/moldau/internal/node/replication/partition"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/tools/logtool"
)

// newFillableDisk returns an in-memory disk. Writes fail with ENOSPC for paths under /data that
// start with the string stored in full.
func newFillableDisk(t *testing.T) (disk *memfs.FS, full *atomic.Value) {
	t.Helper()
	disk, full = memfs.New(), new(atomic.Value)
	full.Store("none")
	disk.SetHook(func(op memfs.Op) error {
		if op.Kind == "write" && strings.HasPrefix(op.Name, "/data/"+full.Load().(string)) {
			return syscall.ENOSPC
		}
		return nil
	})
	if err := errors.Join(disk.MkdirAll("/data"), disk.SyncDir("/")); err != nil {
		t.Fatal(err)
	}
	return disk, full
}

// partition0 returns partition 0 of a topic once its log is loaded.
func partition0(t *testing.T, b *Broker, topic string) *partition.Partition {
	t.Helper()
	p := b.partitions.Get(b.cluster.Image().Topic(topic).ID, 0)
	<-p.Loaded()
	return p
}

// TestCorruptCoordinatorLogs corrupts the offsets log and the transaction log. A coordinator that
// loaded only the records before the corruption would rewind groups and abort a half-committed
// transaction. It must instead stay unavailable, report the corruption, and resume with its full
// state after a repair.
func TestCorruptCoordinatorLogs(t *testing.T) {
	disk, full := newFillableDisk(t)
	b, stop := startOnDisk(t, disk, "first", brokersUnsynced) // the journal would repair the damage
	cl := client(t, b)
	createTopic(t, cl, "orders", 1)
	createTopic(t, cl, "transfers", 1)
	commitOffset(t, cl, 3)
	offsetsAt := partition0(t, b, ident.OffsetsTopic).Log().Size()
	for _, offset := range []int64{5, 7} {
		commitOffset(t, cl, offset)
	}
	txnClient := client(t, b, kgo.TransactionalID("teller"))
	if _, _, err := txnClient.ProducerID(t.Context()); err != nil {
		t.Fatal(err)
	}
	stateAt := partition0(t, b, ident.TransactionTopic).Log().Size()
	if err := txnClient.BeginTransaction(); err != nil {
		t.Fatal(err)
	}
	produce(t, txnClient, "transfers", "half committed")
	full.Store("transfers") // the commit is decided, but its marker cannot be written
	if err := txnClient.EndTransaction(t.Context(), kgo.TryCommit); err != nil {
		t.Fatal(err)
	}
	crashed := disk.Crash(memfs.All, 0)
	stop()
	for dir, at := range map[string]int64{"__consumer_offsets-0": offsetsAt, "__transaction_state-0": stateAt} {
		f, err := crashed.Open("/data/" + dir + "/00000000000000000000.log")
		if err != nil {
			t.Fatal(err)
		}
		if _, err := f.WriteAt([]byte{0}, at+16); err != nil { // the magic of a batch
			t.Fatal(err)
		}
		_ = f.Close() // in memory, so it cannot fail
	}

	b, stop = startOnDisk(t, crashed, "first", "moldau.http.listener=127.0.0.1:0")
	await(t, "both coordinators have failed to load", func() bool {
		return b.groups.Stats().Failed == 1 && b.transactions.Stats().Failed == 1
	})
	noRetries := client(t, b, kgo.RetryTimeout(time.Millisecond), kgo.RequestRetries(0))
	if offset, err := committedOffset(t, noRetries); !errors.Is(err, kerr.NotCoordinator) {
		t.Errorf("OffsetFetch returned %d, %v; want NOT_COORDINATOR", offset, err)
	}
	if list, err := kadm.NewClient(noRetries).ListGroups(t.Context()); !errors.Is(err, kerr.CoordinatorNotAvailable) {
		t.Errorf("ListGroups returned %v, %v; want COORDINATOR_NOT_AVAILABLE", list, err)
	}
	partition0(t, b, "transfers")
	b.markers.AbortHanging(time.Now().Add(time.Hour))
	if n := b.markers.HangingAborted(); n != 0 {
		t.Errorf("aborted %d transactions, but the only one is half committed", n)
	}
	healthz := httpGet(t, "http://"+b.Info().HTTP+"/healthz")
	for _, dir := range []string{"__consumer_offsets-0", "__transaction_state-0"} {
		if !strings.Contains(healthz, "partition "+dir+" is corrupt: ") ||
			!strings.Contains(healthz, "moldau log repair /data/"+dir) {
			t.Errorf("healthz does not mention %s: %s", dir, healthz)
		}
	}
	stop()

	repairSkippingCorrupt(t, crashed)
	b, _ = startOnDisk(t, crashed, "first")
	if offset, err := committedOffset(t, client(t, b)); err != nil || offset != 7 {
		t.Errorf("after the repair the group's offset is %d: %v", offset, err)
	}
	got := read(t, b, "transfers", 1, kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	if !slices.Equal(got, []string{"half committed"}) {
		t.Errorf("committed records after the repair: %q", got)
	}
}

// repairSkippingCorrupt is the equivalent of moldau log repair /data --skip-corrupt --apply.
func repairSkippingCorrupt(t *testing.T, disk *memfs.FS) {
	t.Helper()
	target, err := logtool.Open(disk, "/data", "first")
	if err != nil {
		t.Fatal(err)
	}
	report, err := target.Verify(nil)
	if err != nil {
		t.Fatal(err)
	}
	plan, err := target.PlanRepair(report, logtool.RepairSkipCorrupt)
	if err == nil {
		err = errors.Join(plan.Apply(), target.Close())
	}
	if err != nil {
		t.Fatal(err)
	}
}

// While the coordinators' logs are full, writes get retriable errors and reads succeed. Afterwards
// a group member is still in its group, although it was silent for longer than the session timeout,
// and a pending commit completes with exactly one marker.
func TestCoordinatorsSurviveFullDisk(t *testing.T) {
	synctest.Test(t, testCoordinatorsSurviveFullDisk) // in real time, a slow machine would let the session expire
}

func testCoordinatorsSurviveFullDisk(t *testing.T) {
	c := newCluster(t, 1, "group.min.session.timeout.ms=1", "offsets.topic.num.partitions=1",
		"transaction.state.log.num.partitions=1")
	disk, full := newFillableDisk(t)
	c.node(1).Disk = disk
	c.start(1)
	b, cl := c.broker(1), c.client()
	createTopic(t, cl, "orders", 1)
	createTopic(t, cl, "transfers", 1)
	commitOffset(t, cl, 3)
	txnClient := c.client(kgo.TransactionalID("teller"))
	if err := txnClient.BeginTransaction(); err != nil {
		t.Fatal(err)
	}
	produce(t, txnClient, "transfers", "a")
	heartbeat := joinGroup(t, cl, time.Second)

	full.Store("__")
	done := make(chan error, 1)
	go func() { done <- txnClient.EndTransaction(t.Context(), kgo.TryCommit) }() // ends with the test at the latest
	var offsets kadm.Offsets
	offsets.AddOffset("orders", 0, 9, -1)
	noRetries := c.client(kgo.RetryTimeout(time.Millisecond), kgo.RequestRetries(0))
	r, err := kadm.NewClient(noRetries).CommitOffsets(t.Context(), "others", offsets)
	if !errors.Is(errors.Join(err, r.Error()), kerr.CoordinatorNotAvailable) {
		t.Errorf("offset commit on a full disk: %v, %v", err, r)
	}
	if offset, err := committedOffset(t, noRetries); offset != 3 {
		t.Errorf("OffsetFetch returned %d, %v", offset, err)
	}
	if code := heartbeat(); code != errcode.None {
		t.Errorf("heartbeat returned %v", code)
	}
	await(t, "the rejected appends are retried", func() bool {
		return b.groups.Stats().Rejected > 2 && b.transactions.Stats().Rejected > 2
	})
	if c.metric("moldau_group_appends_rejected_total", 1) == 0 ||
		c.metric("moldau_transaction_appends_rejected_total", 1) == 0 {
		t.Error("the metrics do not count the rejected appends")
	}
	full.Store("none")
	commitOffset(t, cl, 4) // retried until the stall has ended
	if code := heartbeat(); code != errcode.None {
		t.Errorf("heartbeat returned %v", code)
	}
	if err := <-done; err != nil {
		t.Errorf("the commit: %v", err)
	}
	got := read(t, b, "transfers", 1, kgo.Dialer(c.dial), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	if !slices.Equal(got, []string{"a"}) {
		t.Errorf("committed records: %q", got)
	}
	if end := partition0(t, b, "transfers").Log().End(); end != 2 {
		t.Errorf("log end offset is %d, want one record and one marker", end)
	}
}

// joinGroup joins a group as its only member and returns a function that sends a heartbeat.
func joinGroup(t *testing.T, cl *kgo.Client, session time.Duration) (heartbeat func() errcode.Code) {
	t.Helper()
	broker := cl.Broker(int(onlyBrokerID(t, cl)))
	join := kmsg.NewPtrJoinGroupRequest()
	join.Group, join.ProtocolType = "members", "consumer"
	join.SessionTimeoutMillis, join.RebalanceTimeoutMillis = int32(session.Milliseconds()), 60_000
	join.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: "range"}}
	var joined *kmsg.JoinGroupResponse
	for range 2 { // the first attempt only assigns a member ID
		r, err := broker.Request(t.Context(), join)
		if err != nil {
			t.Fatal(err)
		}
		joined = r.(*kmsg.JoinGroupResponse)
		join.MemberID = joined.MemberID
	}
	sync := kmsg.NewPtrSyncGroupRequest()
	sync.Group = "members"
	sync.MemberID = joined.MemberID
	sync.Generation = joined.Generation
	sync.ProtocolType = joined.ProtocolType
	sync.Protocol = joined.Protocol
	sync.GroupAssignment = []kmsg.SyncGroupRequestGroupAssignment{
		{MemberID: joined.MemberID, MemberAssignment: []byte("all")},
	}
	if r, err := broker.Request(t.Context(), sync); err != nil || r.(*kmsg.SyncGroupResponse).ErrorCode != 0 {
		t.Fatal(r, err)
	}
	return func() errcode.Code {
		req := kmsg.NewPtrHeartbeatRequest()
		req.Group = "members"
		req.MemberID = joined.MemberID
		req.Generation = joined.Generation
		r, err := broker.Request(t.Context(), req)
		if err != nil {
			t.Fatal(err)
		}
		return errcode.Code(r.(*kmsg.HeartbeatResponse).ErrorCode)
	}
}

// A power loss removes the record that added a partition to a transaction, and the transaction log
// is offline during the first restart. After the second restart, the coordinator must still reject
// the incomplete commit.
func TestPowerLossIsNotForgottenWhileTransactionsAreOffline(t *testing.T) {
	const state = "/data/__transaction_state-0"
	for name, missing := range map[string]string{
		"directory missing": state,
		"segment missing":   state + "/00000000000000000000.log",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			disk, _ := newFillableDisk(t)
			b, stop := startOnDisk(t, disk, "first", brokersUnsynced)
			createTopic(t, client(t, b), "orders", 1)
			createTopic(t, client(t, b), "copies", 1)
			c := copier{client(t, b, kgo.TransactionalID("copier")), t}
			c.copy("first", 1)
			if err := errors.Join(partition0(t, b, ident.TransactionTopic).Flush(), c.BeginTransaction()); err != nil {
				t.Fatal(err)
			}
			b.logs.CheckpointRecoveryPoints()
			produce(t, c.Client, "copies", "second")
			address, after := b.Info().Bootstrap, disk.Crash(memfs.None, 1)
			stop()

			if err := after.Rename(missing, "/away"); err != nil {
				t.Fatal(err)
			}
			b, stop = startOnDisk(t, after, "second")
			if err := b.logs.WaitLoaded(t.Context()); err != nil {
				t.Fatal(err)
			}
			stop()
			if err := after.Rename("/away", missing); err != nil {
				t.Fatal(err)
			}
			startOnDisk(t, after, "second", "listeners=PLAINTEXT://"+address)
			if c.end(2) {
				t.Error("committed the offset of a record that was lost")
			}
		})
	}
}
