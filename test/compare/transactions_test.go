package compare

import (
	"fmt"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// txnScript exercises the transaction APIs. Producer IDs differ between brokers, so only their sign
// is compared; epochs are compared exactly.
type txnScript struct {
	*runner
	w writer
}

// producer is the producer ID and epoch assigned to a transactional ID.
type producer struct {
	id    int64
	epoch int16
}

// scriptTransactions must run after scriptCoordinators, which creates __transaction_state.
func scriptTransactions(r *runner) {
	x := txnScript{r, writer{r, map[string][16]byte{}}}
	x.awaitCoordinator()
	x.w.addTopic("x", 3)
	x.initProducerIDs()
	x.addPartitionsAndOffsets()
	x.endTransactions()
	x.produceRecords()
	x.groupOffsets()
	x.memberCommits()
	x.writeMarkers()
	x.describeAndList()
	x.sequences()
}

// awaitCoordinator waits until the transaction coordinator has loaded.
func (x txnScript) awaitCoordinator() {
	for start := time.Now(); ; time.Sleep(20 * time.Millisecond) {
		x.sendUnrecorded(4, &kmsg.FindCoordinatorRequest{CoordinatorType: 1, CoordinatorKeys: []string{"any"}})
		served := true
		for i := range 60 { // sample many partitions of __transaction_state
			d := x.sendUnrecorded(0, &kmsg.DescribeTransactionsRequest{TransactionalIDs: []string{fmt.Sprint("name-", i)}}).(*kmsg.DescribeTransactionsResponse)
			served = served && d.TransactionStates[0].ErrorCode == 105
		}
		if served {
			return
		}
		if time.Since(start) > setupTimeout {
			x.Fatal("timed out waiting for the transaction coordinator to load")
		}
	}
}

// awaitMarkers waits until the markers of a transactional ID have been written.
func (x txnScript) awaitMarkers(id string) {
	for start := time.Now(); time.Since(start) < setupTimeout; time.Sleep(5 * time.Millisecond) {
		d := x.sendUnrecorded(0, &kmsg.DescribeTransactionsRequest{TransactionalIDs: []string{id}}).(*kmsg.DescribeTransactionsResponse)
		if !strings.HasPrefix(d.TransactionStates[0].State, "Prepare") {
			return
		}
	}
	x.Fatalf("timed out waiting for the transaction markers of %s", id)
}

func newInitProducerID(id string, p producer) *kmsg.InitProducerIDRequest {
	return &kmsg.InitProducerIDRequest{TransactionalID: &id, TransactionTimeoutMillis: 60_000, ProducerID: p.id, ProducerEpoch: p.epoch}
}

var noProducer = producer{-1, -1}

// initProducer obtains a producer ID and epoch for a transactional ID.
func (x txnScript) initProducer(id string) producer {
	for start := time.Now(); ; time.Sleep(20 * time.Millisecond) {
		r := x.sendUnrecorded(5, newInitProducerID(id, noProducer)).(*kmsg.InitProducerIDResponse)
		switch {
		case r.ErrorCode == 0:
			return producer{r.ProducerID, r.ProducerEpoch}
		case r.ErrorCode != 14 || time.Since(start) > setupTimeout: // 14: the broker is still allocating its first producer IDs
			x.Fatalf("init of %s: code %d", id, r.ErrorCode)
		}
	}
}

func (p producer) nextEpoch() producer { return producer{p.id, p.epoch + 1} }

func (x txnScript) initProducerIDs() {
	for _, v := range commonVersions(kmsg.InitProducerID) {
		id := fmt.Sprint("init-", v)
		x.recordOne("init", v, newInitProducerID(id, noProducer))
		x.recordOne("init a new producer", v, newInitProducerID(id, noProducer))
	}
	for _, timeout := range []int32{0, -1, 900_000, 900_001} {
		req := newInitProducerID("timed", noProducer)
		req.TransactionTimeoutMillis = timeout
		x.recordAll(fmt.Sprint("init with a timeout of ", timeout), req)
	}
	x.recordAll("init as a producer of an unknown id", newInitProducerID("unheard-of", producer{123456, 3}), 3, 5)
	p := x.initProducer("going-on")
	x.recordAll("init with only an id", newInitProducerID("going-on", producer{p.id, -1}), 3, 5)
	x.recordAll("init with only an epoch", newInitProducerID("going-on", producer{-1, p.epoch}), 3, 5)
	x.recordAll("init as the current producer", newInitProducerID("going-on", p), 5)
	x.recordAll("init as the current producer, again", newInitProducerID("going-on", p), 5)
	x.recordAll("init with a later epoch", newInitProducerID("going-on", producer{p.id, 7}), 3, 4, 5)
	x.recordAll("init as another producer", newInitProducerID("going-on", producer{p.id + 5000, 0}), 3, 4, 5)
	x.recordAll("init without a producer id", newInitProducerID("going-on", noProducer), 5)
	x.recordAll("init as the previous producer", newInitProducerID("going-on", p), 3, 4, 5)
}

func newAddPartitions(id string, p producer, topic string, partitions ...int32) *kmsg.AddPartitionsToTxnRequest {
	return &kmsg.AddPartitionsToTxnRequest{
		TransactionalID: id, ProducerID: p.id, ProducerEpoch: p.epoch, Topics: []kmsg.AddPartitionsToTxnRequestTopic{{Topic: topic, Partitions: partitions}},
		Transactions: []kmsg.AddPartitionsToTxnRequestTransaction{{
			TransactionalID: id, ProducerID: p.id, ProducerEpoch: p.epoch, Topics: []kmsg.AddPartitionsToTxnRequestTransactionTopic{{Topic: topic, Partitions: partitions}},
		}},
	}
}

func newVerifyPartitions(id string, p producer, topic string, partitions ...int32) *kmsg.AddPartitionsToTxnRequest {
	req := newAddPartitions(id, p, topic, partitions...)
	req.Transactions[0].VerifyOnly = true
	return req
}

func (x txnScript) addPartitionsAndOffsets() {
	p := x.initProducer("adding")
	x.recordAll("add to an unknown id", newAddPartitions("unheard-of", p, "x", 0))
	x.recordAll("add to an empty id", newAddPartitions("", p, "x", 0))
	x.recordAll("add as another producer", newAddPartitions("adding", producer{p.id + 5000, 0}, "x", 0))
	x.recordAll("add with a later epoch", newAddPartitions("adding", p.nextEpoch(), "x", 0))
	x.recordAll("add an unknown topic", newAddPartitions("adding", p, "unheard-of", 0), 0, 3)
	x.recordAll("add an unknown partition", newAddPartitions("adding", p, "x", 0, 7), 0, 3)
	x.recordAll("verify before the transaction", newVerifyPartitions("adding", p, "x", 0), 4, 5)
	x.recordAll("add", newAddPartitions("adding", p, "x", 0, 1))
	x.recordAll("verify", newVerifyPartitions("adding", p, "x", 0, 2), 4, 5)
	x.recordAll("verify as another producer", newVerifyPartitions("adding", producer{p.id + 5000, 0}, "x", 0), 4, 5)
	x.recordAll("verify with a later epoch", newVerifyPartitions("adding", p.nextEpoch(), "x", 0), 4, 5)
	x.recordAll("verify an unknown id", newVerifyPartitions("unheard-of", p, "x", 0), 4, 5)
	offsets := func(step, id string, p producer, vs ...int16) {
		x.recordAll(step, &kmsg.AddOffsetsToTxnRequest{TransactionalID: id, ProducerID: p.id, ProducerEpoch: p.epoch, Group: "g"}, vs...)
	}
	offsets("add offsets to an unknown id", "unheard-of", p)
	offsets("add offsets to an empty id", "", p)
	offsets("add offsets as another producer", "adding", producer{p.id + 5000, 0})
	offsets("add offsets with a later epoch", "adding", p.nextEpoch())
	offsets("add offsets", "adding", p)
}

func newEndTxn(id string, p producer, commit bool) *kmsg.EndTxnRequest {
	return &kmsg.EndTxnRequest{TransactionalID: id, ProducerID: p.id, ProducerEpoch: p.epoch, Commit: commit}
}

// commitThenAbort sends EndTxn first as a commit and then as an abort.
func (x txnScript) commitThenAbort(step, id string, p producer, vs ...int16) {
	for _, commit := range []bool{true, false} {
		x.recordAll(fmt.Sprintf("%s, commit %t", step, commit), newEndTxn(id, p, commit), vs...)
	}
}

func (x txnScript) endTransactions() {
	x.commitThenAbort("end an unknown id", "unheard-of", producer{5, 0})
	x.commitThenAbort("end an empty id", "", producer{5, 0})
	for _, v := range []int16{0, 2, 4} { // these versions do not bump the epoch
		id := fmt.Sprint("ending-", v)
		p := x.initProducer(id)
		x.commitThenAbort("end without a transaction", id, p, v)
		x.commitThenAbort("end as another producer", id, producer{p.id + 5000, 0}, v)
		x.commitThenAbort("end with a later epoch", id, p.nextEpoch(), v)
		for _, commit := range []bool{true, false} {
			x.sendUnrecorded(3, newAddPartitions(id, p, "x", 0))
			x.recordOne(fmt.Sprintf("end, %t", commit), v, newEndTxn(id, p, commit))
			x.awaitMarkers(id)
			x.commitThenAbort(fmt.Sprintf("end after an end, %t", commit), id, p, v)
		}
	}
	id := "ending-5"
	p := x.initProducer(id)
	x.commitThenAbort("end with an old epoch and no transaction", id, producer{p.id, -1}, 5)
	x.recordAll("commit without a transaction", newEndTxn(id, p, true), 5)
	x.recordAll("abort without a transaction", newEndTxn(id, p, false), 5)
	x.awaitMarkers(id)
	for _, commit := range []bool{true, false} {
		p = x.initProducer(id)
		x.sendUnrecorded(3, newAddPartitions(id, p, "x", 0))
		before := fmt.Sprintf("before an end, %t: ", commit)
		x.commitThenAbort(before+"a later epoch", id, p.nextEpoch(), 5)
		x.commitThenAbort(before+"an old epoch", id, producer{p.id, p.epoch - 1}, 5)
		x.commitThenAbort(before+"another producer", id, producer{p.id + 5000, 0}, 5)
		x.recordAll(fmt.Sprintf("end, %t", commit), newEndTxn(id, p, commit), 5)
		x.awaitMarkers(id)
		x.commitThenAbort(fmt.Sprintf("end again after an end, %t", commit), id, p, 5)
		x.recordAll(fmt.Sprintf("commit the next transaction after an end, %t", commit), newEndTxn(id, p.nextEpoch(), true), 5)
		x.recordAll(fmt.Sprintf("abort the next transaction after an end, %t", commit), newEndTxn(id, p.nextEpoch(), false), 5)
		x.awaitMarkers(id)
	}
}

// newTxnProduce returns a request with a transactional batch for a partition of the topic "x".
func (x txnScript) newTxnProduce(id string, partition int32, p producer, sequence int32, values ...string) *kmsg.ProduceRequest {
	req := x.w.newProduce("x", -1, toPartition(partition, newBatch(values...).withAttributes(transactional).withProducer(p.id, p.epoch, sequence).bytes()))
	req.TransactionID = &id
	return req
}

func (x txnScript) produceRecords() {
	id := "producing"
	p := x.initProducer(id)
	x.recordAll("produce outside of a transaction", x.newTxnProduce(id, 0, p, 0, "a"), 3, 10, 11)
	x.recordAll("produce for an unknown id", x.newTxnProduce("unheard-of", 0, p, 0, "a"), 3, 11, 12, 13)
	x.recordAll("produce with a later epoch", x.newTxnProduce(id, 0, p.nextEpoch(), 0, "a"), 3, 11, 12, 13)
	x.recordAll("produce as another producer", x.newTxnProduce(id, 0, producer{p.id + 5000, 0}, 0, "a"), 3, 11, 12, 13)
	x.sendUnrecorded(3, newAddPartitions(id, p, "x", 0))
	x.recordAll("produce", x.newTxnProduce(id, 0, p, 0, "a"), 11)
	x.recordAll("produce again", x.newTxnProduce(id, 0, p, 0, "a"), 11)
	x.recordAll("produce with a gap", x.newTxnProduce(id, 0, p, 5, "a"), 11)
	x.recordAll("produce to a partition that was not added", x.newTxnProduce(id, 1, p, 0, "a"), 9, 11)
	x.recordAll("produce to an implicitly added partition", x.newTxnProduce(id, 2, p, 0, "b"), 12)
	x.fetchCommitted("while it is open")
	x.listMaxTimestamp("while it is open")
	x.recordAll("abort", newEndTxn(id, p, false), 5)
	x.awaitMarkers(id)
	x.fetchCommitted("after the abort")
	x.listMaxTimestamp("after the abort")
	x.recordAll("produce with the previous epoch", x.newTxnProduce(id, 0, p, 1, "late"), 9, 11, 12, 13)
	p = p.nextEpoch()
	x.recordAll("produce with a first sequence above 0", x.newTxnProduce(id, 0, p, 3, "c"), 12, 13)
	x.recordAll("produce in the next transaction", x.newTxnProduce(id, 0, p, 0, "c"), 12)
	x.recordAll("commit", newEndTxn(id, p, true), 5)
	x.awaitMarkers(id)
	x.fetchCommitted("after the commit")
	two := x.w.newProduce("x", -1, toPartition(0, newBatch("d").withAttributes(transactional).withProducer(p.id, p.epoch+1, 0).bytes()), toPartition(1, newBatch("d").withAttributes(transactional).withProducer(p.id+1, 0, 0).bytes()))
	two.TransactionID = &id
	x.recordAll("produce as two producers", two, 3, 12, 13)
	plain := x.w.newProduce("x", -1, toPartition(0, newBatch("plain").bytes()))
	plain.TransactionID = &id
	x.recordAll("produce a non-transactional batch with a transactional id", plain, 12)
}

// fetchCommitted records a read_committed fetch and the last stable offset of each partition.
func (x txnScript) fetchCommitted(when string) {
	for partition := range int32(3) {
		req := fetchAll(x.w.ids["x"], partition)
		req.Topics[0].Topic, req.IsolationLevel = "x", 1
		x.recordAll(fmt.Sprintf("fetch %d %s", partition, when), req, 4, 11, 12, 13, 18)
		p := kmsg.NewListOffsetsRequestTopicPartition()
		p.Partition, p.Timestamp = partition, -1
		x.recordAll(fmt.Sprintf("end of %d %s", partition, when), &kmsg.ListOffsetsRequest{ReplicaID: -1, IsolationLevel: 1,
			Topics: []kmsg.ListOffsetsRequestTopic{{Topic: "x", Partitions: []kmsg.ListOffsetsRequestTopicPartition{p}}}}, 2, 6, 11)
	}
}

// listMaxTimestamp looks up the highest timestamp in a partition whose only record is
// transactional.
func (x txnScript) listMaxTimestamp(when string) {
	for _, isolation := range []int8{0, 1} {
		req := newListOffsets("x", atTimestamp(2, -3))
		req.IsolationLevel = isolation
		x.recordAll(fmt.Sprintf("max timestamp %s, isolation %d", when, isolation), req, 7, 11)
	}
}

func (x txnScript) newTxnOffsetCommit(id, group string, p producer, generation int32, topic string, partition int32) *kmsg.TxnOffsetCommitRequest {
	req := kmsg.NewPtrTxnOffsetCommitRequest()
	req.TransactionalID, req.Group, req.ProducerID, req.ProducerEpoch, req.Generation = id, group, p.id, p.epoch, generation
	o := kmsg.NewTxnOffsetCommitRequestTopicPartition()
	o.Partition, o.Offset, o.Metadata = partition, 5, ptr("note")
	topicID, ok := x.w.ids[topic]
	if !ok {
		topicID = absentID
	}
	req.Topics = []kmsg.TxnOffsetCommitRequestTopic{{Topic: topic, TopicID: topicID, Partitions: []kmsg.TxnOffsetCommitRequestTopicPartition{o}}}
	return req
}

func (x txnScript) groupOffsets() {
	id := "committing"
	p := x.initProducer(id)
	x.recordAll("offsets outside of a transaction", x.newTxnOffsetCommit(id, "xg", p, -1, "x", 0), 0, 1, 2, 3, 4)
	x.recordAll("offsets for an unknown id", x.newTxnOffsetCommit("unheard-of", "xg", p, -1, "x", 0))
	x.recordAll("offsets for an empty id", x.newTxnOffsetCommit("", "xg", p, -1, "x", 0))
	x.recordAll("offsets for a group without a name", x.newTxnOffsetCommit(id, "", p, -1, "x", 0))
	x.recordAll("offsets as another producer", x.newTxnOffsetCommit(id, "xg", producer{p.id + 5000, 0}, -1, "x", 0))
	x.recordAll("offsets with a later epoch", x.newTxnOffsetCommit(id, "xg", p.nextEpoch(), -1, "x", 0))
	x.recordAll("offsets in an unknown topic", x.newTxnOffsetCommit(id, "xg", p, -1, "unheard-of", 0))
	x.recordAll("offsets in an unknown partition", x.newTxnOffsetCommit(id, "xg", p, -1, "x", 9))
	x.sendUnrecorded(3, &kmsg.AddOffsetsToTxnRequest{TransactionalID: id, ProducerID: p.id, ProducerEpoch: p.epoch, Group: "xg"})
	x.recordAll("offsets", x.newTxnOffsetCommit(id, "xg", p, -1, "x", 0))
	mixed := x.newTxnOffsetCommit(id, "xg", p, -1, "x", 0)
	mixed.Topics = append(mixed.Topics, x.newTxnOffsetCommit(id, "xg", p, -1, "unheard-of", 0).Topics...)
	x.recordAll("offsets in a known and an unknown topic", mixed, 5, 6)
	zero := x.newTxnOffsetCommit(id, "xg", p, -1, "x", 0)
	zero.Topics[0].TopicID = [16]byte{}
	x.recordAll("offsets with a zero topic id", zero, 6)
	x.recordAll("offsets of a generation that does not exist", x.newTxnOffsetCommit(id, "xg", p, 3, "x", 0), 3, 4, 5, 6)
	x.recordAll("offsets of a group that does not exist", x.newTxnOffsetCommit(id, "xg-other", p, 3, "x", 0), 3, 5, 6)
	fetch := func(when string) {
		x.recordEach("fetch offsets "+when, func(v int16) kmsg.Request {
			req := kmsg.NewPtrOffsetFetchRequest()
			req.RequireStable, req.Group = v%2 == 1, "xg"
			req.Topics = []kmsg.OffsetFetchRequestTopic{{Topic: "x", Partitions: []int32{0, 1}}}
			g := kmsg.NewOffsetFetchRequestGroup()
			g.Group, g.Topics = "xg", []kmsg.OffsetFetchRequestGroupTopic{{Topic: "x", Partitions: []int32{0, 1}}}
			req.Groups = []kmsg.OffsetFetchRequestGroup{g}
			return req
		}, 6, 7, 8, 9)
	}
	fetch("while it is open")
	x.recordAll("commit the offsets", newEndTxn(id, p, true), 5)
	x.awaitMarkers(id)
	fetch("after the commit")
	x.recordAll("offsets of the next transaction, without AddOffsetsToTxn", x.newTxnOffsetCommit(id, "xg", p.nextEpoch(), -1, "x", 1), 6)
	fetch("in the next transaction")
	x.recordAll("abort the offsets", newEndTxn(id, p.nextEpoch(), false), 5)
	x.awaitMarkers(id)
	fetch("after the abort")
	x.recordAll("offsets with the previous epoch", x.newTxnOffsetCommit(id, "xg", p, -1, "x", 0), 3, 4, 5, 6)
}

// memberCommits commits offsets in a transaction with valid and invalid member IDs and generations,
// for both group types.
func (x txnScript) memberCommits() {
	const id = "members"
	p := x.initProducer(id)
	classic := groupScript{x.runner, x.w.ids["x"]}
	member, generation := classic.joinNewMember("a classic member joins", "xg-classic", 9)
	x.sendUnrecorded(5, newSync("xg-classic", member, generation, nil, member))
	joined := x.sendUnrecorded(1, newHeartbeat("xg-consumers", "m", 0)).(*kmsg.ConsumerGroupHeartbeatResponse)
	for _, target := range []struct {
		group, member string
		generation    int32
	}{{"xg-classic", member, generation}, {"xg-consumers", "m", joined.MemberEpoch}} {
		x.sendUnrecorded(3, &kmsg.AddOffsetsToTxnRequest{TransactionalID: id, ProducerID: p.id, ProducerEpoch: p.epoch, Group: target.group})
		commit := func(step, member string, generation int32, vs ...int16) {
			req := x.newTxnOffsetCommit(id, target.group, p, generation, "x", 0)
			req.MemberID = member
			x.recordAll(fmt.Sprintf("offsets for %s of %s", target.group, step), req, vs...)
		}
		commit("its member", target.member, target.generation, 3, 4, 5, 6)
		commit("its member with the previous generation", target.member, target.generation-1, 3, 4, 5, 6)
		commit("its member with the next generation", target.member, target.generation+1, 3, 4, 5, 6)
		commit("its member without a generation", target.member, -1, 3, 4, 5, 6)
		commit("an unknown member", "stranger", target.generation, 3, 4, 5, 6)
		commit("nobody", "", -1)
	}
	x.sendUnrecorded(4, newEndTxn(id, p, false))
	x.awaitMarkers(id)
}

func newWriteTxnMarkers(p producer, commit bool, epoch int32, version int8, topic string, partitions ...int32) *kmsg.WriteTxnMarkersRequest {
	return &kmsg.WriteTxnMarkersRequest{Markers: []kmsg.WriteTxnMarkersRequestMarker{{
		ProducerID: p.id, ProducerEpoch: p.epoch, Committed: commit, CoordinatorEpoch: epoch, TransactionVersion: version,
		Topics: []kmsg.WriteTxnMarkersRequestMarkerTopic{{Topic: topic, Partitions: partitions}},
	}}}
}

func (x txnScript) writeMarkers() {
	x.w.addTopic("x-marked", 2)
	x.recordAll("markers for an unknown topic", newWriteTxnMarkers(producer{200001, 0}, true, 0, 0, "unheard-of", 0))
	x.recordAll("markers for an unknown partition", newWriteTxnMarkers(producer{200001, 0}, true, 0, 0, "x-marked", 0, 7))
	x.recordAll("no markers", &kmsg.WriteTxnMarkersRequest{})
	x.recordAll("markers without partitions", newWriteTxnMarkers(producer{200001, 0}, false, 3, 0, "x-marked"))
	x.recordAll("a marker of an unknown producer", newWriteTxnMarkers(producer{200001, 4}, false, 3, 0, "x-marked", 0))
	x.recordAll("a marker with an older coordinator epoch", newWriteTxnMarkers(producer{200001, 4}, false, 2, 0, "x-marked", 0))
	x.recordAll("a marker with an older epoch", newWriteTxnMarkers(producer{200001, 3}, false, 3, 0, "x-marked", 0))
	x.recordAll("a marker again, of version 2", newWriteTxnMarkers(producer{200001, 4}, false, 3, 2, "x-marked", 0), 2)
	x.recordAll("producers after the markers", &kmsg.DescribeProducersRequest{Topics: []kmsg.DescribeProducersRequestTopic{{Topic: "x-marked", Partitions: []int32{0, 1}}}})
}

func (x txnScript) describeAndList() {
	p := x.initProducer("looked-at")
	describe := func(when string) {
		x.recordAll("describe "+when, &kmsg.DescribeTransactionsRequest{TransactionalIDs: []string{"looked-at", "unheard-of", ""}})
	}
	describe("before the transaction")
	x.sendUnrecorded(3, newAddPartitions("looked-at", p, "x", 0, 2))
	describe("in the transaction")
	list := func(step string, change func(*kmsg.ListTransactionsRequest), vs ...int16) {
		req := kmsg.NewPtrListTransactionsRequest()
		change(req)
		x.recordAll(step, req, vs...)
	}
	list("list", func(*kmsg.ListTransactionsRequest) {})
	list("list open transactions", func(r *kmsg.ListTransactionsRequest) { r.StateFilters = []string{"Ongoing"} })
	list("list an unknown state", func(r *kmsg.ListTransactionsRequest) { r.StateFilters = []string{"Nonsense"} })
	list("list a state in lower case", func(r *kmsg.ListTransactionsRequest) { r.StateFilters = []string{"ongoing"} })
	list("list a dead state", func(r *kmsg.ListTransactionsRequest) { r.StateFilters = []string{"Dead", "PrepareEpochFence"} })
	list("list by producer", func(r *kmsg.ListTransactionsRequest) { r.ProducerIDFilters = []int64{p.id, 999_999_999} })
	list("list transactions open for an hour", func(r *kmsg.ListTransactionsRequest) {
		r.StateFilters, r.DurationFilterMillis = []string{"Ongoing"}, 3_600_000
	})
	list("list transactions open for 0 ms", func(r *kmsg.ListTransactionsRequest) { r.StateFilters, r.DurationFilterMillis = []string{"Ongoing"}, 0 })
	for _, pattern := range []string{"looked.*", "looked", "", "("} {
		list(fmt.Sprintf("list by the pattern %q", pattern), func(r *kmsg.ListTransactionsRequest) {
			r.StateFilters, r.TransactionalIDPattern = []string{"Ongoing"}, &pattern
		}, 2)
	}
	x.sendUnrecorded(5, newEndTxn("looked-at", p, true))
	x.awaitMarkers("looked-at")
	describe("after the transaction")
}
