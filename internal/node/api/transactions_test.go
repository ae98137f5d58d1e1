package api

import (
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/core/txn"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
)

// transactionalClient is a producer with the transactional ID x, together with its broker.
type transactionalClient struct {
	*harness
	rsm.Producer
	sequences map[moldau.TopicPartition]ident.Sequence
}

func newTransactionalClient(t *testing.T) *transactionalClient {
	h := newHarness(t)
	h.runFlusher()
	h.createTopic("t", 2)
	x := &transactionalClient{harness: h, Producer: rsm.NoProducer()}
	x.findCoordinators(txnCoordinator, groupCoordinator)
	return x
}

// runFlusher runs the flusher until the test ends, because some records and markers wait for a
// sync.
func (h *harness) runFlusher() {
	stop := make(chan struct{})
	var flusher sync.WaitGroup
	flusher.Go(func() { h.flusher.Run(stop, func() {}) })
	h.t.Cleanup(func() { close(stop); flusher.Wait() })
}

// findCoordinators creates the coordinators' topics and waits until they are loaded.
func (c *transactionalClient) findCoordinators(kinds ...int8) {
	c.t.Helper()
	for _, kind := range kinds {
		req := kmsg.NewPtrFindCoordinatorRequest()
		req.CoordinatorType, req.CoordinatorKeys = kind, []string{"x"}
		r := call[*kmsg.FindCoordinatorResponse](c.harness, req, 4)
		if r.Coordinators[0].ErrorCode != 0 || r.Coordinators[0].NodeID != 1 {
			c.t.Fatalf("the coordinator of kind %d is %+v", kind, r.Coordinators[0])
		}
	}
	for c.Groups.Stats().Loading+c.Transactions.Stats().Loading > 0 {
	}
}

// initProducer sends InitProducerId. expected is the current producer, or NoProducer for a new
// session.
func (c *transactionalClient) initProducer(expected rsm.Producer) errcode.Code {
	c.t.Helper()
	req := kmsg.NewPtrInitProducerIDRequest()
	req.TransactionalID, req.TransactionTimeoutMillis = kmsg.StringPtr("x"), 60_000
	req.ProducerID, req.ProducerEpoch = int64(expected.ID), int16(expected.Epoch)
	r := retry(c.harness, req, 5, func(r *kmsg.InitProducerIDResponse) int16 { return r.ErrorCode })
	if r.ErrorCode == 0 {
		c.setProducer(producerOf(r.ProducerID, r.ProducerEpoch))
	}
	return errcode.Code(r.ErrorCode)
}

func (c *transactionalClient) setProducer(p rsm.Producer) {
	if p != c.Producer {
		c.sequences = map[moldau.TopicPartition]ident.Sequence{}
	}
	c.Producer = p
}

func (c *transactionalClient) batch(index int32, value string) []byte {
	c.t.Helper()
	b := record.NewBuilder(0)
	b.ProducerID = c.ID
	b.ProducerEpoch = c.Epoch
	b.Transactional = true
	b.BaseSequence = c.sequences[moldau.TopicPartition{Topic: "t", Partition: index}]
	b.Add(record.Record{Timestamp: moldau.Timestamp(c.Env.Clock.Now().UnixMilli()), Value: []byte(value)})
	batch, err := b.Build(nil)
	if err != nil {
		c.t.Fatal(err)
	}
	return batch
}

// send produces a record to a partition of t.
func (c *transactionalClient) send(index int32, value string, version int16) errcode.Code {
	c.t.Helper()
	req := produceRequest("t", index, -1, c.batch(index, value))
	req.TransactionID = kmsg.StringPtr("x")
	p := call[*kmsg.ProduceResponse](c.harness, req, version).Topics[0].Partitions[0]
	if p.ErrorCode == 0 {
		c.sequences[moldau.TopicPartition{Topic: "t", Partition: index}]++
	}
	return errcode.Code(p.ErrorCode)
}

// addPartitions sends AddPartitionsToTxn.
func (c *transactionalClient) addPartitions(version int16, partitions ...int32) []errcode.Code {
	c.t.Helper()
	req := kmsg.NewPtrAddPartitionsToTxnRequest()
	req.TransactionalID = "x"
	req.ProducerID = int64(c.ID)
	req.ProducerEpoch = int16(c.Epoch)
	req.Topics = []kmsg.AddPartitionsToTxnRequestTopic{{Topic: "t", Partitions: partitions}}
	var codes []errcode.Code
	for _, p := range call[*kmsg.AddPartitionsToTxnResponse](c.harness, req, version).Topics[0].Partitions {
		codes = append(codes, errcode.Code(p.ErrorCode))
	}
	return codes
}

// endTxn commits or aborts, and adopts the producer ID and epoch from the response.
func (c *transactionalClient) endTxn(commit bool, version int16) errcode.Code {
	c.t.Helper()
	req := kmsg.NewPtrEndTxnRequest()
	req.TransactionalID = "x"
	req.ProducerID = int64(c.ID)
	req.ProducerEpoch = int16(c.Epoch)
	req.Commit = commit
	r := call[*kmsg.EndTxnResponse](c.harness, req, version)
	if r.ErrorCode == 0 && version >= 5 {
		c.setProducer(producerOf(r.ProducerID, r.ProducerEpoch))
	}
	return errcode.Code(r.ErrorCode)
}

// addOffsets sends AddOffsetsToTxn for group g, as transaction v1 clients do.
func (c *transactionalClient) addOffsets() errcode.Code {
	c.t.Helper()
	req := kmsg.NewPtrAddOffsetsToTxnRequest()
	req.TransactionalID = "x"
	req.Group = "g"
	req.ProducerID = int64(c.ID)
	req.ProducerEpoch = int16(c.Epoch)
	return errcode.Code(call[*kmsg.AddOffsetsToTxnResponse](c.harness, req, 3).ErrorCode)
}

// commit sends TxnOffsetCommit with offset next for group g and partition t-0. It commits as a
// non-member unless modify changes the request.
func (c *transactionalClient) commit(
	next int64, version int16, modify ...func(*kmsg.TxnOffsetCommitRequest),
) errcode.Code {
	c.t.Helper()
	req := kmsg.NewPtrTxnOffsetCommitRequest()
	req.TransactionalID = "x"
	req.Group = "g"
	req.ProducerID = int64(c.ID)
	req.ProducerEpoch = int16(c.Epoch)
	req.Generation = -1
	p := kmsg.NewTxnOffsetCommitRequestTopicPartition()
	p.Offset = next
	req.Topics = []kmsg.TxnOffsetCommitRequestTopic{
		{Topic: "t", TopicID: c.Image().Topic("t").ID, Partitions: []kmsg.TxnOffsetCommitRequestTopicPartition{p}},
	}
	for _, fn := range modify {
		fn(req)
	}
	code := func(r *kmsg.TxnOffsetCommitResponse) int16 { return r.Topics[0].Partitions[0].ErrorCode }
	return errcode.Code(code(retry(c.harness, req, version, code)))
}

// committedOffset returns group g's committed offset for t-0.
func (c *transactionalClient) committedOffset(stable bool) (int64, errcode.Code) {
	c.t.Helper()
	req := kmsg.NewPtrOffsetFetchRequest()
	req.RequireStable = stable
	g := kmsg.NewOffsetFetchRequestGroup()
	g.Group = "g"
	g.Topics = []kmsg.OffsetFetchRequestGroupTopic{{Topic: "t", Partitions: []int32{0}}}
	req.Groups = []kmsg.OffsetFetchRequestGroup{g}
	p := call[*kmsg.OffsetFetchResponse](c.harness, req, 9).Groups[0].Topics[0].Partitions[0]
	return p.Offset, errcode.Code(p.ErrorCode)
}

// readCommitted returns the values that a read_committed consumer sees in a partition, and its last
// stable offset.
func (c *transactionalClient) readCommitted(index int32) (values []string, stable int64) {
	c.t.Helper()
	req := kmsg.NewPtrFetchRequest()
	req.MaxBytes = 1 << 20
	req.IsolationLevel = 1
	req.SessionEpoch = -1
	p := kmsg.NewFetchRequestTopicPartition()
	p.Partition, p.PartitionMaxBytes = index, 1<<20
	req.Topics = []kmsg.FetchRequestTopic{{Topic: "t", Partitions: []kmsg.FetchRequestTopicPartition{p}}}
	r := call[*kmsg.FetchResponse](c.harness, req, 11).Topics[0].Partitions[0]
	if r.ErrorCode != 0 || r.AbortedTransactions == nil {
		c.t.Fatalf("unexpected fetch response %+v", r)
	}
	abortedFrom := map[int64]int64{} // first offsets of aborted transactions
	for _, a := range r.AbortedTransactions {
		abortedFrom[a.ProducerID] = a.FirstOffset
	}
	rest := r.RecordBatches
	for len(rest) > 0 {
		b, after, err := record.Split(rest)
		if err != nil {
			c.t.Fatal(err)
		}
		rest = after
		first, aborted := abortedFrom[int64(b.ProducerID())]
		if b.IsControl() {
			if aborted && int64(b.BaseOffset()) > first {
				delete(abortedFrom, int64(b.ProducerID()))
			}
			continue
		}
		if aborted && int64(b.BaseOffset()) >= first {
			continue
		}
		for rec, err := range b.Records(&c.codecs) {
			if err != nil {
				c.t.Fatal(err)
			}
			values = append(values, string(rec.Value))
		}
	}
	return values, r.LastStableOffset
}

func (c *transactionalClient) describeTxn() kmsg.DescribeTransactionsResponseTransactionState {
	c.t.Helper()
	req := kmsg.NewPtrDescribeTransactionsRequest()
	req.TransactionalIDs = []string{"x"}
	return call[*kmsg.DescribeTransactionsResponse](c.harness, req, 0).TransactionStates[0]
}

func (c *transactionalClient) expectCode(step string, got, want errcode.Code) {
	c.t.Helper()
	if got != want {
		c.t.Errorf("%s: %s, want %s", step, got, want)
	}
}

// TestTransactionsV2 checks that the first record adds its partition, every commit or abort bumps
// the epoch, and the next transaction can begin immediately (T-6, T-7, T-9).
func TestTransactionsV2(t *testing.T) {
	x := newTransactionalClient(t)
	x.expectCode("init", x.initProducer(rsm.NoProducer()), errcode.None)
	initial := x.Producer
	for round, commit := range []bool{true, false, true} {
		for index := range int32(2) {
			x.expectCode("produce", x.send(index, string(rune('a'+round)), 12), errcode.None)
		}
		x.expectCode("produce again", x.send(0, string(rune('A'+round)), 12), errcode.None)
		if _, stable := x.readCommitted(0); stable != int64(3*round) {
			t.Errorf("in transaction %d the last stable offset is %d", round, stable)
		}
		x.expectCode("end", x.endTxn(commit, 5), errcode.None)
	}
	if want := (rsm.Producer{ID: initial.ID, Epoch: initial.Epoch + 3}); x.Producer != want {
		t.Errorf("after three transactions the producer is %v, want %v", x.Producer, want)
	}
	// success implies that the markers are written
	x.expectCode("the next transaction", x.send(0, "open", 12), errcode.None)
	if values, stable := x.readCommitted(0); !slices.Equal(values, []string{"a", "A", "c", "C"}) || stable != 9 {
		t.Errorf("read_committed returned %q up to %d", values, stable)
	}
	if values, _ := x.readCommitted(1); !slices.Equal(values, []string{"a", "c"}) {
		t.Errorf("read_committed returned %q for the other partition", values)
	}
}

// TestTransactionsV1 checks that partitions are added explicitly and that a record for any other
// partition is rejected (L-23).
func TestTransactionsV1(t *testing.T) {
	x := newTransactionalClient(t)
	x.expectCode("init", x.initProducer(rsm.NoProducer()), errcode.None)
	codes := x.addPartitions(3, 0, 7)
	if !slices.Equal(codes, []errcode.Code{errcode.OperationNotAttempted, errcode.UnknownTopicOrPartition}) {
		t.Errorf("a partition that does not exist: %s", codes)
	}
	if codes := x.addPartitions(3, 0); codes[0] != errcode.None {
		t.Errorf("AddPartitionsToTxn: %s", codes)
	}
	x.expectCode("produce", x.send(0, "a", 11), errcode.None)
	x.expectCode("produce to a partition that was not added", x.send(1, "a", 11), errcode.TransactionAbortable)
	x.expectCode("the same, from an older client", x.send(1, "a", 9), errcode.InvalidTxnState)
	x.expectCode("commit", x.endTxn(true, 4), errcode.None)
	if codes := x.addPartitions(3, 1); codes[0] != errcode.None { // waits for the markers
		t.Errorf("AddPartitionsToTxn for the next transaction: %s", codes)
	}
	x.expectCode("produce to the previous transaction's partition", x.send(0, "late", 11), errcode.TransactionAbortable)
	x.expectCode("abort", x.endTxn(false, 4), errcode.None)
	x.expectCode("commit an aborted transaction", x.endTxn(true, 4), errcode.InvalidTxnState)
	if values, _ := x.readCommitted(0); !slices.Equal(values, []string{"a"}) {
		t.Errorf("committed records: %q", values)
	}
}

// TestTxnOffsetCommit checks that offsets take effect on commit in both transaction versions (T-10,
// T-11).
func TestTxnOffsetCommit(t *testing.T) {
	x := newTransactionalClient(t)
	x.expectCode("init", x.initProducer(rsm.NoProducer()), errcode.None)
	expect := func(next int64, code errcode.Code) {
		t.Helper()
		if n, c := x.committedOffset(true); n != next || c != code {
			t.Errorf("stable offset is %d, %s; want %d, %s", n, c, next, code)
		}
	}
	x.expectCode("offsets", x.commit(5, 5), errcode.None)
	expect(-1, errcode.UnstableOffsetCommit)
	if n, c := x.committedOffset(false); n != -1 || c != errcode.None {
		t.Errorf("committed offset is %d, %s", n, c)
	}
	x.expectCode("end", x.endTxn(true, 5), errcode.None)
	x.expectCode("offsets of the next transaction", x.commit(6, 5), errcode.None)
	if n, _ := x.committedOffset(false); n != 5 {
		t.Errorf("committed offset is %d after the commit", n)
	}
	x.expectCode("end", x.endTxn(false, 5), errcode.None)

	for strings.HasPrefix(x.describeTxn().State, "Prepare") { // until the markers are written
	}
	x.expectCode("offsets without AddOffsetsToTxn", x.commit(7, 3), errcode.InvalidTxnState)
	x.expectCode("AddOffsetsToTxn", x.addOffsets(), errcode.None)
	expect(5, errcode.None)
	x.expectCode("offsets", x.commit(7, 3), errcode.None)
	x.expectCode("end", x.endTxn(true, 4), errcode.None)
	x.expectCode("second AddOffsetsToTxn", x.addOffsets(), errcode.None)
	expect(7, errcode.None)
	x.expectCode("end", x.endTxn(true, 4), errcode.None)
}

// TestTxnOffsetCommitWithStaleMemberEpoch checks the error code by version. Older producers abort
// and continue after ILLEGAL_GENERATION, but treat STALE_MEMBER_EPOCH as fatal (T-11). Producers
// that send v6 handle both.
func TestTxnOffsetCommitWithStaleMemberEpoch(t *testing.T) {
	x := newTransactionalClient(t)
	x.expectCode("init", x.initProducer(rsm.NoProducer()), errcode.None)
	joined := x.consumerHeartbeat("g", "m", 0, nil)
	for _, c := range []struct {
		member string
		epoch  int32
		want   errcode.Code
	}{{"m", joined.MemberEpoch, errcode.None}, {"m", joined.MemberEpoch - 1, errcode.IllegalGeneration},
		{"m", joined.MemberEpoch + 1, errcode.IllegalGeneration},
		{"stranger", joined.MemberEpoch, errcode.UnknownMemberID}} {
		got := x.commit(5, 5, func(r *kmsg.TxnOffsetCommitRequest) { r.MemberID, r.Generation = c.member, c.epoch })
		x.expectCode(c.member+"'s offsets", got, c.want)
	}
	got := x.commit(5, 6, func(r *kmsg.TxnOffsetCommitRequest) { r.MemberID, r.Generation = "m", joined.MemberEpoch-1 })
	x.expectCode("offsets with a stale epoch in version 6", got, errcode.StaleMemberEpoch)
}

// TestFencing checks that a new producer with the same transactional ID aborts its predecessor's
// transaction (T-3, INV-T4).
func TestFencing(t *testing.T) {
	x := newTransactionalClient(t)
	x.expectCode("init", x.initProducer(rsm.NoProducer()), errcode.None)
	x.expectCode("produce", x.send(0, "lost", 12), errcode.None)
	fenced := *x
	x.expectCode("init", x.initProducer(rsm.NoProducer()), errcode.None) // it waits for the abort
	fenced.expectCode("produce by the fenced producer", fenced.send(0, "late", 12), errcode.InvalidProducerEpoch)
	fenced.expectCode("produce by the fenced producer to another partition", fenced.send(1, "late", 12),
		errcode.InvalidProducerEpoch)
	fenced.expectCode("EndTxn by the fenced producer", fenced.endTxn(true, 5), errcode.ProducerFenced)
	fenced.expectCode("EndTxn v1 by the fenced producer", fenced.endTxn(true, 1), errcode.InvalidProducerEpoch)
	fenced.expectCode("TxnOffsetCommit by the fenced producer", fenced.commit(1, 5), errcode.InvalidProducerEpoch)
	if codes := fenced.addPartitions(3, 0); codes[0] != errcode.ProducerFenced {
		t.Errorf("AddPartitionsToTxn by the fenced producer: %s", codes)
	}
	x.expectCode("produce of the new owner", x.send(0, "a", 12), errcode.None)
	x.expectCode("end", x.endTxn(true, 5), errcode.None)
	x.expectCode("the next transaction", x.send(0, "b", 12), errcode.None)
	if values, _ := x.readCommitted(0); !slices.Equal(values, []string{"a"}) {
		t.Errorf("committed records: %q", values)
	}
}

// TestOperatorAbortsHangingTransaction checks that an operator can find a hanging transaction and
// abort it in a partition (T-14). The partition's end offset must then be after the marker
// (Redpanda 13364, Redpanda 17966).
func TestOperatorAbortsHangingTransaction(t *testing.T) {
	x := newTransactionalClient(t)
	x.withhold = func(*txn.Markers) bool { return true }
	x.expectCode("init", x.initProducer(rsm.NoProducer()), errcode.None)
	x.expectCode("produce", x.send(0, "a", 12), errcode.None)
	d := x.describeTxn()
	if d.State != "Ongoing" || len(d.Topics) != 1 || d.ProducerID != int64(x.ID) || d.TimeoutMillis != 60_000 {
		t.Errorf("described as %+v", d)
	}
	x.expectCode("end", x.endTxn(true, 5), errcode.None)
	if d := x.describeTxn(); d.State != "PrepareCommit" {
		t.Errorf("described as %+v", d)
	}
	listed := func(pattern string, states ...string) int {
		req := kmsg.NewPtrListTransactionsRequest()
		req.StateFilters, req.TransactionalIDPattern = states, &pattern
		r := call[*kmsg.ListTransactionsResponse](x.harness, req, 2)
		if r.ErrorCode != 0 {
			return -int(r.ErrorCode)
		}
		return len(r.TransactionStates)
	}
	for _, c := range []struct {
		pattern string
		states  []string
		want    int
	}{
		{"", nil, 1}, {"x|y", nil, 1}, {"y", nil, 0}, {"(", nil, -int(errcode.InvalidRegularExpression)},
		{"", []string{"PrepareCommit"}, 1}, {"", []string{"Ongoing"}, 0}, {"", []string{"Nonsense"}, 0},
	} {
		if got := listed(c.pattern, c.states...); got != c.want {
			t.Errorf("listed with %q %q: %d, want %d", c.pattern, c.states, got, c.want)
		}
	}
	writeAbortMarker := func(coordinatorEpoch int32) errcode.Code {
		req := kmsg.NewPtrWriteTxnMarkersRequest()
		req.Markers = []kmsg.WriteTxnMarkersRequestMarker{{
			ProducerID:         int64(x.ID),
			ProducerEpoch:      int16(x.Epoch),
			CoordinatorEpoch:   coordinatorEpoch,
			TransactionVersion: 2,
			Topics:             []kmsg.WriteTxnMarkersRequestMarkerTopic{{Topic: "t", Partitions: []int32{0}}},
		}}
		return errcode.Code(call[*kmsg.WriteTxnMarkersResponse](x.harness, req,
			2).Markers[0].Topics[0].Partitions[0].ErrorCode)
	}
	x.expectCode("the operator's abort marker", writeAbortMarker(5), errcode.None)
	x.expectCode("a marker with a stale coordinator epoch", writeAbortMarker(4), errcode.TransactionCoordinatorFenced)
	if values, stable := x.readCommitted(0); len(values) != 0 || stable != 2 {
		t.Errorf("after the operator's abort, read_committed returned %q up to %d", values, stable)
	}
}

// TestNextTransactionWaitsForMarkers checks that the next transaction blocks while the previous
// one's markers cannot be written, and proceeds once they are.
func TestNextTransactionWaitsForMarkers(t *testing.T) {
	x := newTransactionalClient(t)
	withheld := make(chan *txn.Markers, 1)
	x.withhold = func(m *txn.Markers) bool { withheld <- m; return true }
	x.expectCode("init", x.initProducer(rsm.NoProducer()), errcode.None)
	x.expectCode("produce", x.send(0, "a", 12), errcode.None)
	x.expectCode("end", x.endTxn(true, 5), errcode.None)
	m := <-withheld
	next := make(chan errcode.Code)
	go func() { next <- x.send(0, "b", 12) }() // ends with the response
	index, _ := x.coordinatorPartition(ident.TransactionTopic, "x")
	for deferred := 0; deferred == 0; { // until the coordinator has queued the request
		x.Transactions.Each(func(_ int32, s *txn.Transactions) { deferred += s.Count().Deferred })
	}
	x.Markers.WriteMarkers(index, 0, m)
	x.expectCode("the next transaction", <-next, errcode.None)
	if values, _ := x.readCommitted(0); !slices.Equal(values, []string{"a"}) {
		t.Errorf("committed records: %q", values)
	}
}

// TestAddOffsetsBeforeOffsetsTopicExists covers a transaction v1 producer, which sends
// AddOffsetsToTxn before the FindCoordinator request that creates __consumer_offsets.
func TestAddOffsetsBeforeOffsetsTopicExists(t *testing.T) {
	x := &transactionalClient{harness: newHarness(t), Producer: rsm.NoProducer()}
	x.runFlusher()
	x.createTopic("t", 1)
	x.findCoordinators(txnCoordinator)
	x.expectCode("init", x.initProducer(rsm.NoProducer()), errcode.None)
	x.expectCode("AddOffsetsToTxn", x.addOffsets(), errcode.None)
	x.findCoordinators(groupCoordinator)
	x.expectCode("offsets", x.commit(7, 3), errcode.None)
	x.expectCode("end", x.endTxn(true, 4), errcode.None)
	x.expectCode("second AddOffsetsToTxn", x.addOffsets(), errcode.None) // waits for the markers
	if n, code := x.committedOffset(true); n != 7 || code != errcode.None {
		t.Errorf("committed offset is %d, %s", n, code)
	}
}

// TestVerificationDisabled turns off transaction.partition.verification.enable. A transaction v1
// client can then write to a partition that it has not added, which leaves a hanging transaction
// (see AbortHanging). Writes of v2 clients still reach the coordinator.
func TestVerificationDisabled(t *testing.T) {
	x := newUnverifiedClient(t)
	x.expectCode("produce", x.send(0, "a", 11), errcode.None)
	x.expectCode("offsets", x.commit(7, 3), errcode.None)
	if d := x.describeTxn(); d.State != "Empty" {
		t.Errorf("the coordinator knows the unverified transaction: %+v", d)
	}
	x.expectCode("produce that adds its partition", x.send(1, "a", 12), errcode.None)
	d := x.describeTxn()
	if d.State != "Ongoing" || len(d.Topics) != 1 || !slices.Equal(d.Topics[0].Partitions, []int32{1}) {
		t.Errorf("unexpected coordinator state %+v", d)
	}
}

// TestMarkersThatCannotBeWritten checks that a deleted topic needs no marker, that a failed log
// directory keeps the transaction from completing, and that neither blocks the markers of other
// partitions (T-9, T-10).
func TestMarkersThatCannotBeWritten(t *testing.T) {
	x := newTransactionalClient(t)
	x.createTopic("u", 1)
	x.expectCode("init", x.initProducer(rsm.NoProducer()), errcode.None)
	x.expectCode("produce", x.send(0, "a", 12), errcode.None)
	x.expectCode("produce", x.send(1, "a", 12), errcode.None)
	req := kmsg.NewPtrAddPartitionsToTxnRequest()
	req.TransactionalID = "x"
	req.ProducerID = int64(x.ID)
	req.ProducerEpoch = int16(x.Epoch)
	req.Topics = []kmsg.AddPartitionsToTxnRequestTopic{{Topic: "u", Partitions: []int32{0}}}
	call[*kmsg.AddPartitionsToTxnResponse](x.harness, req, 3)
	x.deleteTopic("u")
	x.Partitions.Get(x.Image().Topic("t").ID, 1).Fail(errors.New("the disk has failed"))
	x.expectCode("end", x.endTxn(true, 5), errcode.None)
	// until only one of the three partitions lacks its marker
	for len(x.describeTxn().Topics) != 1 || !slices.Equal(x.describeTxn().Topics[0].Partitions, []int32{1}) {
	}
	if values, stable := x.readCommitted(0); !slices.Equal(values, []string{"a"}) || stable != 2 {
		t.Errorf("read_committed returned %q up to %d", values, stable)
	}
	x.deleteTopic("t")
	for x.describeTxn().State != "CompleteCommit" {
	}
}

func (h *harness) deleteTopic(name string) {
	h.t.Helper()
	req := kmsg.NewPtrDeleteTopicsRequest()
	req.TopicNames = []string{name}
	if r := call[*kmsg.DeleteTopicsResponse](h, req, 5); r.Topics[0].ErrorCode != 0 {
		h.t.Fatalf("%s is not deleted: %s", name, errcode.Code(r.Topics[0].ErrorCode))
	}
}

// TestProduceRejectsMixedProducers sends a valid batch together with one that has a later epoch.
// Accepting the latter would begin a transaction that no marker can end (L-25).
func TestProduceRejectsMixedProducers(t *testing.T) {
	x := newTransactionalClient(t)
	x.expectCode("init", x.initProducer(rsm.NoProducer()), errcode.None)
	req := produceRequest("t", 0, -1, x.batch(0, "a"))
	req.TransactionID = kmsg.StringPtr("x")
	x.Epoch += 5
	later := kmsg.NewProduceRequestTopicPartition()
	later.Partition, later.Records = 1, x.batch(1, "a")
	req.Topics[0].Partitions = append(req.Topics[0].Partitions, later)
	for _, p := range call[*kmsg.ProduceResponse](x.harness, req, 12).Topics[0].Partitions {
		x.expectCode("a request with two epochs", errcode.Code(p.ErrorCode), errcode.InvalidProducerIDMapping)
	}
}

// TestMarkerSkippedAfterLaterEpoch writes with the client's producer ID and a later epoch to a
// partition that is in the transaction but has no records yet. The marker has nothing to end there,
// so the transaction completes without it.
func TestMarkerSkippedAfterLaterEpoch(t *testing.T) {
	x := newTransactionalClient(t)
	x.expectCode("init", x.initProducer(rsm.NoProducer()), errcode.None)
	x.expectCode("produce", x.send(0, "a", 12), errcode.None)
	if codes := x.addPartitions(3, 1); codes[0] != errcode.None {
		t.Fatal(codes)
	}
	b := record.NewBuilder(0)
	b.ProducerID = x.ID
	b.ProducerEpoch = x.Epoch + 9
	b.BaseSequence = 0
	b.Add(record.Record{Timestamp: 1, Value: []byte("somebody else's")})
	foreign, err := b.Build(nil)
	if err != nil {
		t.Fatal(err)
	}
	x.expectCode("foreign record", errcode.Code(call[*kmsg.ProduceResponse](x.harness,
		produceRequest("t", 1, -1, foreign), 12).Topics[0].Partitions[0].ErrorCode), errcode.None)
	x.expectCode("end", x.endTxn(true, 5), errcode.None)
	x.expectCode("the next transaction", x.send(0, "b", 12), errcode.None) // waits for the markers
	if values, _ := x.readCommitted(0); !slices.Equal(values, []string{"a"}) {
		t.Errorf("committed records: %q", values)
	}
}

// TestLoadingErrorCodeByVersion checks the code that each version receives while the coordinator is
// loading (W-11).
func TestLoadingErrorCodeByVersion(t *testing.T) {
	for version, want := range []errcode.Code{
		errcode.CoordinatorNotAvailable, errcode.CoordinatorNotAvailable,
		errcode.CoordinatorLoadInProgress, errcode.CoordinatorLoadInProgress,
	} {
		op := &txnOffsetCommitOp{
			version:         int16(version),
			resp:            kmsg.NewPtrTxnOffsetCommitResponse(),
			responseIndexes: []responsePosition{{0, 0}},
		}
		op.resp.Topics = []kmsg.TxnOffsetCommitResponseTopic{
			{Partitions: make([]kmsg.TxnOffsetCommitResponseTopicPartition, 1)},
		}
		op.setResults(nil, errcode.CoordinatorLoadInProgress)
		if got := errcode.Code(op.resp.Topics[0].Partitions[0].ErrorCode); got != want {
			t.Errorf("version %d returned %s, want %s", version, got, want)
		}
	}
}
