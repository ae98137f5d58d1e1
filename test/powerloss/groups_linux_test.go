package powerloss

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// offsetWorkload is how far a group has read, which it commits again and again, one further each time.
type offsetWorkload struct {
	acknowledged int64 // the last that was
	attempted    int64 // the last one that was sent
}

const readersGroup = "readers"

// commit goes on until the broker is gone.
func (p *offsetWorkload) commit(ctx context.Context, w *harness) {
	cl := w.client()
	defer cl.Close()
	admin := kadm.NewClient(cl)
	for ctx.Err() == nil {
		p.attempted++
		var offsets kadm.Offsets
		offsets.AddOffset("pageviews", 0, p.attempted, -1)
		if resps, err := admin.CommitOffsets(ctx, readersGroup, offsets); errors.Join(err, resps.Error()) != nil {
			return // it may hold or not
		}
		p.acknowledged = p.attempted
	}
}

// check sees that the group goes on from the last position that was acknowledged, or from one that was sent after it.
func (p *offsetWorkload) check(w *harness, fail func(string, ...any)) {
	w.t.Helper()
	cl := w.client()
	defer cl.Close()
	at, err := committedOffset(w.t.Context(), cl, readersGroup, "pageviews")
	if err != nil || at < p.acknowledged || at > p.attempted {
		fail("the group's offset is %d (%v); %d was acknowledged, and the last that was sent is %d", at, err, p.acknowledged, p.attempted)
	}
}

// committedOffset is a group's offset of partition 0, 0 where it has none.
func committedOffset(ctx context.Context, cl *kgo.Client, group, topic string) (int64, error) {
	resps, err := kadm.NewClient(cl).FetchOffsets(kadm.RequireStable(ctx), group)
	if errors.Is(err, kerr.GroupIDNotFound) {
		return 0, nil
	}
	o, _ := resps.Lookup(topic, 0)
	return o.At, errors.Join(err, resps.Error())
}

// txnWorkload is a client with transactions. The n-th that is committed puts n into both partitions of a durable topic, and makes n the
// offset of a group; between them are some that are taken back.
type txnWorkload struct {
	committed int // that are known to be
	attempted int // this one more, or the same
}

const transfersTopic, tellersGroup = "transfers", "tellers"

// client begins with the transactional id, and so ends what is open under it.
func (x *txnWorkload) client(w *harness) *kgo.Client {
	w.t.Helper()
	return w.client(kgo.TransactionalID("teller"), kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerLinger(0))
}

// run makes one transaction after another until the broker is gone.
func (x *txnWorkload) run(ctx context.Context, w *harness) {
	cl := x.client(w)
	defer cl.Close()
	for n := 1; ctx.Err() == nil; n++ {
		if err := x.runTransaction(ctx, cl, n%4 != 0); err != nil {
			return
		}
	}
}

// runTransaction is one transaction. After an error nobody knows whether it was committed.
func (x *txnWorkload) runTransaction(ctx context.Context, cl *kgo.Client, commit bool) error {
	if err := cl.BeginTransaction(); err != nil {
		return err
	}
	n, value := x.committed+1, "taken back"
	if commit {
		value = fmt.Sprint(n)
	}
	outcome := make(chan error, 2)
	for p := range int32(2) {
		cl.Produce(ctx, &kgo.Record{Topic: transfersTopic, Partition: p, Value: []byte(value)}, func(_ *kgo.Record, err error) { outcome <- err })
	}
	for range 2 {
		select {
		case err := <-outcome:
			if err != nil {
				return err
			}
		case <-ctx.Done(): // the client itself does not give up a record that was sent
			return ctx.Err()
		}
	}
	if err := commitOffsetInTxn(ctx, cl, int64(n)); err != nil {
		return err
	}
	if !commit {
		return cl.EndTransaction(ctx, kgo.TryAbort)
	}
	x.attempted = n
	err := cl.EndTransaction(ctx, kgo.TryCommit)
	if err == nil {
		x.committed = n
	}
	return err
}

// commitOffsetInTxn makes at the group's offset as a part of the transaction.
func commitOffsetInTxn(ctx context.Context, cl *kgo.Client, offset int64) error {
	id, epoch, err := cl.ProducerID(ctx)
	if err != nil {
		return err
	}
	topics, err := kadm.NewClient(cl).ListTopics(ctx, transfersTopic)
	if err != nil {
		return err
	}
	req := kmsg.NewPtrTxnOffsetCommitRequest()
	req.TransactionalID, req.Group, req.ProducerID, req.ProducerEpoch = "teller", tellersGroup, id, epoch
	p := kmsg.NewTxnOffsetCommitRequestTopicPartition()
	p.Offset = offset
	req.Topics = []kmsg.TxnOffsetCommitRequestTopic{{TopicID: topics[transfersTopic].ID, Partitions: []kmsg.TxnOffsetCommitRequestTopicPartition{p}}}
	resp, err := req.RequestWith(ctx, cl)
	if err != nil {
		return err
	}
	return kerr.ErrorForCode(resp.Topics[0].Partitions[0].ErrorCode)
}

// check sees that each transaction is there as a whole or not at all, those whose commit was acknowledged as a whole, and that the
// next one can be made.
func (x *txnWorkload) check(w *harness, fail func(string, ...any)) {
	w.t.Helper()
	ctx, cancel := context.WithTimeout(w.t.Context(), 30*time.Second)
	defer cancel()
	cl := x.client(w)
	defer cl.Close()
	if _, _, err := cl.ProducerID(ctx); err != nil { // behind it the outcome of the last one is certain
		fail("the client with transactions cannot begin again: %v", err)
	}
	at, err := committedOffset(ctx, cl, tellersGroup, transfersTopic)
	if n := int(at); err != nil || n < x.committed || n > x.attempted {
		fail("the offset within transactions is %d (%v); %d were acknowledged as committed, and %d tried", n, err, x.committed, x.attempted)
	}
	x.committed = int(at)
	if err := x.runTransaction(ctx, cl, true); err != nil {
		fail("the transaction behind the last: %v", err)
	}
	reader := w.client(kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.FetchMaxWait(100*time.Millisecond),
		kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{transfersTopic: {0: kgo.NewOffset().AtStart(), 1: kgo.NewOffset().AtStart()}}))
	defer reader.Close()
	for read := [2]int{}; min(read[0], read[1]) < x.committed; {
		fetches := reader.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			fail("of %d transactions %v are read in the two partitions: %v", x.committed, read, err)
		}
		fetches.EachRecord(func(r *kgo.Record) {
			read[r.Partition]++
			if string(r.Value) != fmt.Sprint(read[r.Partition]) {
				fail("%s-%d has %q at offset %d, where the record of transaction %d should be", r.Topic, r.Partition, r.Value, r.Offset, read[r.Partition])
			}
		})
	}
}
