package broker

import (
	"fmt"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/moldau/moldau/internal/kit/env/memfs"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
)

// runWithFillableTopic is like runCoordinatorTest. After the test has called fill, writes to topic
// fail with ENOSPC on every node.
func runWithFillableTopic(t *testing.T, topic string, test func(c *coordinatorTest, fill func())) {
	synctest.Test(t, func(t *testing.T) {
		var full atomic.Bool
		c := &coordinatorTest{versions: kversion.V3_8_0(), testCluster: newCluster(t, 3,
			"offsets.topic.num.partitions=1", "transaction.state.log.num.partitions=1")}
		for _, n := range c.nodes {
			n.Disk.SetHook(func(op memfs.Op) error {
				if full.Load() && op.Kind == "write" && strings.HasPrefix(op.Name, "/data/"+topic) {
					return syscall.ENOSPC
				}
				return nil
			})
		}
		c.start(c.ids()...)
		c.awaitBrokers(3)
		c.createTopic("orders", 1, 3)
		commitOffset(t, c.client(), 0)
		c.producer = c.newProducer("copier")
		c.awaitInSync()
		c.setTopicConfig(topic, "min.insync.replicas", "3") // the leader cannot hand over
		test(c, func() { full.Store(true) })
	})
}

// sendTo sends a request to the leader of an internal topic, without retries.
func (c *coordinatorTest) sendTo(topic string, req kmsg.Request) kmsg.Response {
	cl := c.only(c.leader(topic, 0))
	defer cl.Close()
	resp, err := cl.SeedBrokers()[0].Request(c.context(), req)
	c.check(err)
	return resp
}

// The tests send proofRounds requests with proofsPerRound entries each. That many leadership proofs
// would fill the open batch of a stalled coordinator, which then rejects every request.
const proofRounds, proofsPerRound = 20, 1000

func TestStableOffsetFetchesDoNotBlockReadsOnFullDisk(t *testing.T) {
	runWithFillableTopic(t, ident.OffsetsTopic, func(c *coordinatorTest, fill func()) {
		heartbeat, _ := c.join()
		fetch := &kmsg.OffsetFetchRequest{RequireStable: true}
		for i := range proofsPerRound {
			fetch.Groups = append(fetch.Groups, kmsg.OffsetFetchRequestGroup{
				Group:       fmt.Sprint("g", i),
				MemberEpoch: -1,
			})
		}
		fill()
		for round := range proofRounds {
			code := errcode.Code(c.sendTo(ident.OffsetsTopic, fetch).(*kmsg.OffsetFetchResponse).Groups[0].ErrorCode)
			if code != errcode.NotCoordinator {
				c.t.Fatalf("stable offsets: %v, want NOT_COORDINATOR", code)
			}
			list := errcode.Code(c.sendTo(ident.OffsetsTopic,
				new(kmsg.ListGroupsRequest)).(*kmsg.ListGroupsResponse).ErrorCode)
			if h := heartbeat(); h != errcode.None || list != errcode.None {
				c.t.Fatalf("round %d: heartbeat %v, ListGroups %v", round, h, list)
			}
		}
	})
}

func TestRejectedVerificationsDoNotBlockReadsOnFullDisk(t *testing.T) {
	runWithFillableTopic(t, ident.TransactionTopic, func(c *coordinatorTest, fill func()) {
		verify := new(kmsg.AddPartitionsToTxnRequest)
		for i := range proofsPerRound {
			verify.Transactions = append(verify.Transactions, kmsg.AddPartitionsToTxnRequestTransaction{
				TransactionalID: fmt.Sprint("zombie", i),
				VerifyOnly:      true,
				Topics: []kmsg.AddPartitionsToTxnRequestTransactionTopic{
					{Topic: "orders", Partitions: []int32{0}},
				},
			})
		}
		fill()
		for round := range 2 * proofRounds { // these proofs are smaller
			result := c.sendTo(ident.TransactionTopic, verify).(*kmsg.AddPartitionsToTxnResponse).Transactions[0]
			if code := errcode.Code(result.Topics[0].Partitions[0].ErrorCode); code != errcode.CoordinatorNotAvailable {
				c.t.Fatalf("verification: %v, want COORDINATOR_NOT_AVAILABLE", code)
			}
			code := errcode.Code(c.sendTo(ident.TransactionTopic,
				kmsg.NewPtrListTransactionsRequest()).(*kmsg.ListTransactionsResponse).ErrorCode)
			if code != errcode.None {
				c.t.Fatalf("round %d: ListTransactions %v", round, code)
			}
		}
	})
}
