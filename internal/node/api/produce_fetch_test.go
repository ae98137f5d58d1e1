package api

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
)

// fetchRequest returns a Fetch for one topic with the given offset per partition.
func fetchRequest(id ident.TopicID, session, epoch int32, offsets map[int32]moldau.Offset) *kmsg.FetchRequest {
	r := kmsg.NewPtrFetchRequest()
	r.MaxWaitMillis = 0
	r.MinBytes = 1
	r.MaxBytes = 1 << 20
	r.SessionID = session
	r.SessionEpoch = epoch
	if len(offsets) > 0 {
		t := kmsg.NewFetchRequestTopic()
		t.TopicID = id
		for i := range int32(100) {
			if o, ok := offsets[i]; ok {
				p := kmsg.NewFetchRequestTopicPartition()
				p.Partition = i
				p.FetchOffset = int64(o)
				p.PartitionMaxBytes = 1 << 20
				t.Partitions = append(t.Partitions, p)
			}
		}
		r.Topics = append(r.Topics, t)
	}
	return r
}

// summarizeFetch returns a short description of each partition's result.
func summarizeFetch(resp *kmsg.FetchResponse) map[int32]string {
	m := make(map[int32]string)
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			m[p.Partition] = fmt.Sprintf("%s %d records", errcode.Code(p.ErrorCode), countRecords(p.RecordBatches))
		}
	}
	return m
}

func countRecords(raw []byte) int {
	n := 0
	for len(raw) > 0 {
		b, rest, err := record.Split(raw)
		if err != nil {
			return -1
		}
		n += int(b.Count())
		raw = rest
	}
	return n
}

func TestProduceThenFetch(t *testing.T) {
	h := newHarness(t)
	id := h.createTopic("t", 1)
	if base := h.produce("t", 0, "a", "b"); base != 0 {
		t.Fatalf("base offset %d", base)
	}
	if base := h.produce("t", 0, "c"); base != 2 {
		t.Fatalf("base offset %d", base)
	}
	resp := call[*kmsg.FetchResponse](h, fetchRequest(id, 0, -1, map[int32]moldau.Offset{0: 1}), 13)
	p := resp.Topics[0].Partitions[0]
	if got := countRecords(p.RecordBatches); got != 3 { // whole batches, from the one that contains the offset (L-10)
		t.Errorf("%d records", got)
	}
	if p.HighWatermark != 3 || p.LastStableOffset != 3 || p.LogStartOffset != 0 {
		t.Errorf("offsets %d %d %d", p.HighWatermark, p.LastStableOffset, p.LogStartOffset)
	}
}

// W-40, W-41: an incremental response includes only partitions that changed.
func TestFetchSession(t *testing.T) {
	h := newHarness(t)
	id := h.createTopic("t", 3)
	h.produce("t", 0, "a")
	full := call[*kmsg.FetchResponse](h, fetchRequest(id, 0, 0, map[int32]moldau.Offset{0: 0, 1: 0, 2: 0}), 13)
	if full.SessionID == 0 || len(full.Topics[0].Partitions) != 3 {
		t.Fatalf("session %d, %v", full.SessionID, summarizeFetch(full))
	}
	next := int32(1)
	step := func(offsets map[int32]moldau.Offset) map[int32]string {
		t.Helper()
		resp := call[*kmsg.FetchResponse](h, fetchRequest(id, full.SessionID, next, offsets), 13)
		if resp.ErrorCode != 0 {
			t.Fatalf("epoch %d: %s", next, errcode.Code(resp.ErrorCode))
		}
		next++
		return summarizeFetch(resp)
	}
	// The client has not advanced its offset, so it receives the same records again.
	if got := step(nil); got[0] != "NONE 1 records" || len(got) != 1 {
		t.Errorf("unchanged fetch offset: %v", got)
	}
	if got := step(map[int32]moldau.Offset{0: 1}); len(got) != 0 {
		t.Errorf("no new records, but got %v", got)
	}
	h.produce("t", 2, "x", "y")
	if got := step(nil); got[2] != "NONE 2 records" || len(got) != 1 {
		t.Errorf("partition 2: %v", got)
	}
	if got := step(map[int32]moldau.Offset{2: 2}); len(got) != 0 {
		t.Errorf("no new records, but got %v", got)
	}
	bad := call[*kmsg.FetchResponse](h, fetchRequest(id, full.SessionID, next+5, nil), 13)
	if errcode.Code(bad.ErrorCode) != errcode.InvalidFetchSessionEpoch || bad.SessionID != 0 || len(bad.Topics) != 0 {
		t.Errorf("wrong epoch: %s session %d", errcode.Code(bad.ErrorCode), bad.SessionID)
	}
	gone := call[*kmsg.FetchResponse](h, fetchRequest(id, full.SessionID+1, 1, nil), 13)
	if errcode.Code(gone.ErrorCode) != errcode.FetchSessionIDNotFound {
		t.Errorf("unknown session: %s", errcode.Code(gone.ErrorCode))
	}
	byName := fetchRequest(id, full.SessionID, next, nil)
	resp := call[*kmsg.FetchResponse](h, byName, 12)
	// A session uses either topic IDs or topic names (W-43).
	if errcode.Code(resp.ErrorCode) != errcode.FetchSessionTopicIDError {
		t.Errorf("topic name in a session that uses topic IDs: %s", errcode.Code(resp.ErrorCode))
	}
}

// Records that exceed the byte limit are returned by later responses, even without further appends.
func TestFetchSessionResumesAfterByteLimit(t *testing.T) {
	h := newHarness(t)
	const partitions = 5
	id := h.createTopic("t", partitions)
	offsets := make(map[int32]moldau.Offset)
	for i := range int32(partitions) {
		h.produce("t", i, "some value", "another value")
		offsets[i] = 0
	}
	size := int32(len(batchOf(t, "some value", "another value")))
	session := int32(0)
	epoch := int32(0)
	got := make(map[int32]int)
	for range 4 * partitions {
		req := fetchRequest(id, session, epoch, offsets)
		req.MaxBytes = size
		resp := call[*kmsg.FetchResponse](h, req, 13)
		session, epoch = resp.SessionID, epoch+1
		offsets = make(map[int32]moldau.Offset) // the next request lists only changed offsets
		for _, topic := range resp.Topics {
			for _, p := range topic.Partitions {
				if n := countRecords(p.RecordBatches); n > 0 {
					got[p.Partition] += n
					offsets[p.Partition] = moldau.Offset(p.HighWatermark)
				}
			}
		}
	}
	for i := range int32(partitions) {
		if got[i] != 2 {
			t.Errorf("partition %d: %d of 2 records", i, got[i])
		}
	}
}

// W-44: a session that loses its last partition is closed.
func TestFetchSessionForgets(t *testing.T) {
	h := newHarness(t)
	id := h.createTopic("t", 2)
	full := call[*kmsg.FetchResponse](h, fetchRequest(id, 0, 0, map[int32]moldau.Offset{0: 0, 1: 0}), 13)
	forget := func(epoch int32, partitions ...int32) *kmsg.FetchResponse {
		r := fetchRequest(id, full.SessionID, epoch, nil)
		// A client may forget a topic that is not in the session.
		r.ForgottenTopics = []kmsg.FetchRequestForgottenTopic{
			{TopicID: id, Partitions: partitions},
			{Partitions: []int32{7}},
		}
		return call[*kmsg.FetchResponse](h, r, 13)
	}
	if resp := forget(1, 0); resp.SessionID != full.SessionID || resp.ErrorCode != 0 {
		t.Fatalf("session %d, %s", resp.SessionID, errcode.Code(resp.ErrorCode))
	}
	h.produce("t", 0, "unseen")
	if resp := forget(2, 1); resp.SessionID != 0 || len(resp.Topics) != 0 {
		t.Errorf("session %d, %v", resp.SessionID, summarizeFetch(resp))
	}
	if count, _, _ := h.FetchSessions(); count != 0 {
		t.Errorf("%d sessions are left", count)
	}
	if p := h.Partitions.Get(id, 0); p == nil {
		t.Error("no partition")
	}
}

// W-43, X-31: a session reports a topic that was deleted, or recreated with another ID.
func TestFetchSessionDeletedTopic(t *testing.T) {
	h := newHarness(t)
	id := h.createTopic("t", 1)
	full := call[*kmsg.FetchResponse](h, fetchRequest(id, 0, 0, map[int32]moldau.Offset{0: 0}), 13)
	del := kmsg.NewPtrDeleteTopicsRequest()
	del.Topics = []kmsg.DeleteTopicsRequestTopic{{Topic: kmsg.StringPtr("t")}}
	call[*kmsg.DeleteTopicsResponse](h, del, 6)
	for epoch := range int32(2) {
		resp := call[*kmsg.FetchResponse](h, fetchRequest(id, full.SessionID, epoch+1, nil), 13)
		if got := summarizeFetch(resp); got[0] != "UNKNOWN_TOPIC_OR_PARTITION 0 records" {
			t.Errorf("deleted topic: %v", got)
		}
	}
	h.createTopic("t", 1)
	got := summarizeFetch(call[*kmsg.FetchResponse](h, fetchRequest(id, full.SessionID, 3, nil), 13))
	if got[0] != "INCONSISTENT_TOPIC_ID 0 records" {
		t.Errorf("recreated topic: %v", got)
	}
	if got := summarizeFetch(call[*kmsg.FetchResponse](h,
		fetchRequest(id, 0, 0, map[int32]moldau.Offset{0: 0}), 13)); got[0] != "UNKNOWN_TOPIC_ID 0 records" {
		t.Errorf("unknown topic ID in a new session: %v", got)
	}
}

// W-45: a long poll completes once min_bytes are available, and not before.
func TestFetchWaitsForBytes(t *testing.T) {
	h := newHarness(t)
	id := h.createTopic("t", 2)
	for _, session := range []bool{false, true} {
		t.Run(fmt.Sprint("session ", session), func(t *testing.T) {
			end0, end1 := h.endOffset(id, 0), h.endOffset(id, 1)
			req := fetchRequest(id, 0, -1, map[int32]moldau.Offset{0: end0, 1: end1})
			if session {
				req.SessionEpoch = 0
			}
			one := batchOf(t, "0123456789")
			req.MaxWaitMillis, req.MinBytes = 120_000, int32(2*len(one))
			req.SetVersion(13)
			pending := h.start(req)
			done := make(chan *kmsg.FetchResponse, 1)
			go func() { done <- h.finish(pending, req).(*kmsg.FetchResponse) }()
			h.produce("t", 0, "0123456789")
			select {
			case resp := <-done:
				t.Fatalf("responded with only half of min_bytes: %v", summarizeFetch(resp))
			case <-time.After(30 * time.Millisecond):
			}
			h.produce("t", 1, "0123456789")
			select {
			case resp := <-done:
				if got := summarizeFetch(resp); got[0] != "NONE 1 records" || got[1] != "NONE 1 records" {
					t.Errorf("%v", got)
				}
			case <-time.After(time.Minute):
				t.Fatal("min_bytes are available but the fetch did not complete")
			}
		})
	}
}

func (h *harness) endOffset(id ident.TopicID, index int32) moldau.Offset {
	return h.Partitions.Get(id, index).HighWatermark()
}

// A long poll without data returns an empty response at its deadline.
func TestFetchTimesOut(t *testing.T) {
	h := newHarness(t)
	id := h.createTopic("t", 1)
	req := fetchRequest(id, 0, -1, map[int32]moldau.Offset{0: 0})
	req.MaxWaitMillis = 30
	start := time.Now()
	resp := call[*kmsg.FetchResponse](h, req, 13)
	if took := time.Since(start); took < 25*time.Millisecond {
		t.Errorf("responded after %s, before max_wait_ms", took)
	}
	if got := summarizeFetch(resp); got[0] != "NONE 0 records" {
		t.Errorf("%v", got)
	}
}

// Closing the connection during a long poll unregisters its watches.
func TestFetchAbandoned(t *testing.T) {
	h := newHarness(t)
	id := h.createTopic("t", 1)
	req := fetchRequest(id, 0, 0, map[int32]moldau.Offset{0: 0})
	req.MaxWaitMillis = 120_000
	req.SetVersion(13)
	pending := h.start(req)
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { _, err := pending.Await(ctx.Done()); ended <- err }()
	cancel()
	select {
	case <-ended:
	case <-time.After(time.Minute):
		t.Fatal("the poll did not notice that its connection ended")
	}
}

// While a log is loading, Produce and Fetch wait until their timeout and then return a retriable
// error.
func TestRequestsWaitForRecovery(t *testing.T) {
	h := newHarness(t)
	h.deferLogOpen = true
	id := h.createTopic("t", 1)
	early := produceRequest("t", 0, -1, batchOf(t, "a"))
	early.TimeoutMillis = 20
	p := call[*kmsg.ProduceResponse](h, early, 9).Topics[0].Partitions[0]
	if errcode.Code(p.ErrorCode) != errcode.NotLeaderOrFollower {
		t.Errorf("produce during recovery: %s", errcode.Code(p.ErrorCode))
	}
	poll := fetchRequest(id, 0, -1, map[int32]moldau.Offset{0: 0})
	poll.MaxWaitMillis = 20
	if got := summarizeFetch(call[*kmsg.FetchResponse](h, poll, 13)); got[0] != "NOT_LEADER_OR_FOLLOWER 0 records" {
		t.Errorf("fetch during recovery: %v", got)
	}
	produced := make(chan int16, 1)
	go func() {
		p := call[*kmsg.ProduceResponse](h, produceRequest("t", 0, -1, batchOf(t, "b")), 9).Topics[0].Partitions[0]
		produced <- p.ErrorCode
	}()
	fetched := make(chan map[int32]string, 1)
	wait := fetchRequest(id, 0, -1, map[int32]moldau.Offset{0: 0})
	wait.MaxWaitMillis = 60_000
	wait.SetVersion(13)
	pending := h.start(wait)
	go func() { fetched <- summarizeFetch(h.finish(pending, wait).(*kmsg.FetchResponse)) }()
	for _, open := range h.deferredOpens {
		open()
	}
	if code := <-produced; code != 0 {
		t.Errorf("produce after recovery: %s", errcode.Code(code))
	}
	if got := <-fetched; got[0] != "NONE 1 records" {
		t.Errorf("fetch after recovery: %v", got)
	}
}

// With flush.messages=1, acks=all waits for the sync, and consumers cannot read the batch before
// it.
func TestDurableProduceWaitsForFlush(t *testing.T) {
	h := newHarness(t)
	h.enableDurableMode()
	id := h.createTopic("t", 1)
	req := produceRequest("t", 0, -1, batchOf(t, "a"))
	req.SetVersion(9)
	pending := h.start(req)
	if hw := h.endOffset(id, 0); hw != 0 {
		t.Fatalf("high watermark %d before any sync", hw)
	}
	stop := make(chan struct{})
	go h.flusher.Run(stop, func() {})
	defer close(stop)
	resp := h.finish(pending, req).(*kmsg.ProduceResponse)
	if p := resp.Topics[0].Partitions[0]; p.ErrorCode != 0 || p.BaseOffset != 0 {
		t.Errorf("%s at %d", errcode.Code(p.ErrorCode), p.BaseOffset)
	}
	if hw := h.endOffset(id, 0); hw != 1 {
		t.Errorf("high watermark %d after the sync", hw)
	}
}

// after a restart, ListOffsets never returns a lower end offset than before.
func TestEndOffsetNotAvailableUntilSynced(t *testing.T) {
	h := newHarness(t)
	p := h.createRecoveredTopic(0 /* hw */, "a")
	listOffset := func(version int16, timestamp int64) kmsg.ListOffsetsResponseTopicPartition {
		part := kmsg.NewListOffsetsRequestTopicPartition()
		part.Timestamp, part.CurrentLeaderEpoch = timestamp, -1
		topic := kmsg.NewListOffsetsRequestTopic()
		topic.Topic, topic.Partitions = "t", append(topic.Partitions, part)
		req := kmsg.NewPtrListOffsetsRequest()
		req.Topics = append(req.Topics, topic)
		return call[*kmsg.ListOffsetsResponse](h, req, version).Topics[0].Partitions[0]
	}
	for _, timestamp := range []int64{latestTimestamp, maxTimestamp, 1 << 60} {
		got := listOffset(7, timestamp)
		if errcode.Code(got.ErrorCode) != errcode.OffsetNotAvailable || got.Offset != -1 {
			t.Errorf("timestamp %d before the sync: %s, %d", timestamp, errcode.Code(got.ErrorCode), got.Offset)
		}
	}
	if got := listOffset(4, latestTimestamp); errcode.Code(got.ErrorCode) != errcode.LeaderNotAvailable {
		t.Errorf("version 4 before the sync: %s", errcode.Code(got.ErrorCode))
	}
	if got := listOffset(7, earliestTimestamp); got.ErrorCode != 0 || got.Offset != 0 {
		t.Errorf("earliest offset before the sync: %s, %d", errcode.Code(got.ErrorCode), got.Offset)
	}
	if err := p.Flush(); err != nil {
		t.Fatal(err)
	}
	if got := listOffset(7, latestTimestamp); got.ErrorCode != 0 || got.Offset != 1 {
		t.Errorf("after the sync: %s, %d", errcode.Code(got.ErrorCode), got.Offset)
	}
}

// Without a flush the request times out with an unknown outcome. This also applies to acks=1.
func TestDurableProduceTimesOut(t *testing.T) {
	h := newHarness(t)
	h.enableDurableMode()
	h.createTopic("t", 1)
	for _, acks := range []int16{acksAll, acksOne} {
		req := produceRequest("t", 0, acks, batchOf(t, "a"))
		req.TimeoutMillis = 20
		p := call[*kmsg.ProduceResponse](h, req, 9).Topics[0].Partitions[0]
		if errcode.Code(p.ErrorCode) != errcode.RequestTimedOut {
			t.Errorf("acks=%d: %s", acks, errcode.Code(p.ErrorCode))
		}
	}
}

// W-7: acks=0 has no response, and an error closes the connection.
func TestProduceWithoutAcks(t *testing.T) {
	h := newHarness(t)
	h.createTopic("t", 1)
	req := produceRequest("t", 0, 0, batchOf(t, "a"))
	req.SetVersion(9)
	if body, err := h.start(req).Await(nil); body != nil || err != nil {
		t.Errorf("got response %x and error %v, want neither", body, err)
	}
	bad := produceRequest("absent", 0, 0, batchOf(t, "a"))
	bad.SetVersion(9)
	if _, err := h.start(bad).Await(nil); err == nil {
		t.Error("the connection stayed open after an acks=0 error")
	}
}

func TestProduceRejections(t *testing.T) {
	h := newHarness(t)
	h.createTopic("t", 1)
	h.createTopic(ident.OffsetsTopic, 1)
	good := batchOf(t, "a")
	corrupt := slices.Clone(good)
	corrupt[len(corrupt)-1] ^= 1
	txn := record.NewBuilder(0)
	txn.ProducerID = 5
	txn.ProducerEpoch = 0
	txn.BaseSequence = 0
	txn.Transactional = true
	txn.Add(record.Record{Timestamp: 1, Value: []byte("x")})
	transactional, err := txn.Build(new(record.Codecs))
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		name string
		req  *kmsg.ProduceRequest
		want errcode.Code
	}{
		{"absent topic", produceRequest("absent", 0, -1, good), errcode.UnknownTopicOrPartition},
		{"absent partition", produceRequest("t", 9, -1, good), errcode.UnknownTopicOrPartition},
		{"internal topic (L-11)", produceRequest(ident.OffsetsTopic, 0, -1, good), errcode.InvalidTopicException},
		{"acks 2", produceRequest("t", 0, 2, good), errcode.InvalidRequiredAcks},
		{"corrupt batch (L-2)", produceRequest("t", 0, -1, corrupt), errcode.CorruptMessage},
		{"no batch", produceRequest("t", 0, -1, nil), errcode.InvalidRecord},
		{"two batches", produceRequest("t", 0, -1, append(slices.Clone(good), good...)), errcode.InvalidRecord},
		{"transactional without an id (L-23)", produceRequest("t", 0, -1, transactional),
			errcode.TransactionalIDAuthorizationFailed},
	} {
		p := call[*kmsg.ProduceResponse](h, c.req, 9).Topics[0].Partitions[0]
		if got := errcode.Code(p.ErrorCode); got != c.want || p.BaseOffset != -1 {
			t.Errorf("%s: %s at %d, want %s", c.name, got, p.BaseOffset, c.want)
		}
	}
}

// X-21, L-20: a retried batch returns the offsets of the original.
func TestProduceIdempotent(t *testing.T) {
	h := newHarness(t)
	id := h.createTopic("t", 1)
	send := func(sequence ident.Sequence) kmsg.ProduceResponseTopicPartition {
		b := record.NewBuilder(0)
		b.ProducerID = 7
		b.ProducerEpoch = 0
		b.BaseSequence = sequence
		b.Add(record.Record{Timestamp: moldau.Timestamp(time.Now().UnixMilli()), Value: []byte("v")})
		batch, err := b.Build(new(record.Codecs))
		if err != nil {
			t.Fatal(err)
		}
		return call[*kmsg.ProduceResponse](h, produceRequest("t", 0, -1, batch), 9).Topics[0].Partitions[0]
	}
	for i := range 3 {
		if p := send(ident.Sequence(i)); p.ErrorCode != 0 || p.BaseOffset != int64(i) {
			t.Fatalf("%d: %s at %d", i, errcode.Code(p.ErrorCode), p.BaseOffset)
		}
	}
	if p := send(1); p.ErrorCode != 0 || p.BaseOffset != 1 {
		t.Errorf("retry: %s at %d", errcode.Code(p.ErrorCode), p.BaseOffset)
	}
	if p := send(9); errcode.Code(p.ErrorCode) != errcode.OutOfOrderSequenceNumber {
		t.Errorf("gap: %s", errcode.Code(p.ErrorCode))
	}
	if end := h.endOffset(id, 0); end != 3 {
		t.Errorf("end %d", end)
	}
}

func TestProduceAllocations(t *testing.T) {
	h := newHarness(t)
	h.createTopic("t", 1)
	h.auth.deny = nil
	req := produceRequest("t", 0, -1, batchOf(t, "some value"))
	req.SetVersion(9)
	if n := testing.AllocsPerRun(200, func() {
		if _, err := h.start(req).Await(nil); err != nil {
			t.Fatal(err)
		}
	}); n > 25 { // mostly the harness: request encoding, the Call and the authorizer
		t.Errorf("%v allocations for one Produce", n)
	}
}

func TestFetchAllocations(t *testing.T) {
	h := newHarness(t)
	id := h.createTopic("t", 2)
	call[*kmsg.ProduceResponse](h, produceRequest("t", 0, acksOne, batchOf(t, "some value")), 9)
	offsets := map[int32]moldau.Offset{0: 0, 1: 0}
	session := call[*kmsg.FetchResponse](h, fetchRequest(id, 0, 0, offsets), 18).SessionID
	h.peer = h.connection()
	// The limits include the harness: request encoding, the Call and the authorizer.
	for _, c := range []struct {
		name  string
		req   *kmsg.FetchRequest
		limit float64
	}{
		{name: "sessionless", req: fetchRequest(id, 0, -1, offsets), limit: 28},
		{name: "incremental", req: fetchRequest(id, session, 0, offsets), limit: 28},
	} {
		c.req.SetVersion(18)
		n := testing.AllocsPerRun(200, func() {
			if c.req.SessionID != 0 {
				c.req.SessionEpoch++
			}
			if _, err := h.start(c.req).Await(nil); err != nil {
				t.Fatal(err)
			}
		})
		if n > c.limit {
			t.Errorf("%v allocations for one %s Fetch, want at most %v", n, c.name, c.limit)
		}
	}
}
