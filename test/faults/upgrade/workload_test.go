package upgrade

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/testkit/history"
)

const (
	inputTopic  = "input"
	outputTopic = "output"
	copyGroup   = "copiers"
	copyPrefix  = "copy of "
)

// workload writes to inputTopic in transactions, and copies that topic to outputTopic with the two
// members of a group. Every fifth transaction of each client aborts. Another producer writes to bulkTopic.
type workload struct {
	*history.History
	t       *testing.T
	options []kgo.Opt
	copies  atomic.Int64 // committed transactions of the group
	// bulkRounds counts the rounds whose records were all acknowledged.
	bulkRounds atomic.Int64

	stopWriter, stopCopiers, stopBulk func()
}

func startWorkload(t *testing.T, options []kgo.Opt) *workload {
	w := &workload{History: history.New(nil), t: t, options: options}
	w.ClientOptions = options
	w.stopWriter = w.start(w.write, "writer")
	w.stopCopiers = w.start(w.copy, "copier-1", "copier-2")
	w.stopBulk = w.start(w.writeBulk, "bulk")
	return w
}

// start runs a client for each transactional ID, and replaces it whenever it fails. A client
// completes its transaction when ctx ends.
func (w *workload) start(run func(ctx context.Context, id, name string) error, ids ...string) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var clients sync.WaitGroup
	for _, id := range ids {
		clients.Go(func() {
			for n := 1; ctx.Err() == nil; n++ {
				if err := run(ctx, id, fmt.Sprintf("%s.%d", id, n)); err != nil {
					w.t.Logf("replacing %s: %v", id, err)
					time.Sleep(50 * time.Millisecond)
				}
			}
		})
	}
	stop = func() {
		cancel()
		clients.Wait()
	}
	w.t.Cleanup(stop)
	return stop
}

func (w *workload) clientOptions(id string, extra ...kgo.Opt) []kgo.Opt {
	transactional := []kgo.Opt{kgo.TransactionalID(id), kgo.TransactionTimeout(20 * time.Second)}
	return slices.Concat(w.options, transactional, extra)
}

func locationOf(r *kgo.Record) history.Location {
	return history.Location{Topic: r.Topic, Partition: r.Partition, Offset: r.Offset}
}

func (w *workload) write(ctx context.Context, id, name string) error {
	client, err := kgo.NewClient(w.clientOptions(id)...)
	if err != nil {
		return err
	}
	defer client.Close()
	for n := 1; ctx.Err() == nil; n++ {
		if err := w.writeTransaction(client, history.Event{Client: name, ID: id, Txn: n}); err != nil {
			return err
		}
		time.Sleep(10 * time.Millisecond)
	}
	return nil
}

// writeTransaction writes one record to each partition. txn has the fields that all its events share.
func (w *workload) writeTransaction(client *kgo.Client, txn history.Event) error {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	if err := client.BeginTransaction(); err != nil {
		return err
	}
	for p := range int32(partitions) {
		sent := txn
		sent.Kind = history.Send
		sent.From = history.Now()
		sent.Value = fmt.Sprintf("%s/%d/%d", txn.Client, txn.Txn, p)
		r := &kgo.Record{Topic: inputTopic, Partition: p, Value: []byte(sent.Value)}
		err := client.ProduceSync(ctx, r).FirstErr()
		sent.Location = locationOf(r)
		if err != nil {
			w.Record(sent)
			return err
		}
		sent.Result = history.OK
		w.Record(sent)
	}
	end := txn
	end.Kind = history.End
	end.From = history.Now()
	end.Abort = txn.Txn%5 == 0
	err := client.EndTransaction(ctx, kgo.TransactionEndTry(!end.Abort))
	if err == nil {
		end.Result = history.OK
	}
	w.Record(end)
	return err
}

func (w *workload) copy(ctx context.Context, id, _ string) error {
	session, err := kgo.NewGroupTransactSession(w.clientOptions(id,
		kgo.ConsumerGroup(copyGroup), kgo.ConsumeTopics(inputTopic), kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.SessionTimeout(6*time.Second), kgo.HeartbeatInterval(500*time.Millisecond))...)
	if err != nil {
		return err
	}
	defer session.Close()
	if _, _, err := session.Client().ProducerID(ctx); err != nil { // ends the previous client's transaction
		return err
	}
	for n := 1; ctx.Err() == nil; n++ {
		records := session.PollRecords(ctx, 500).Records()
		if len(records) == 0 {
			continue
		}
		if err := w.copyTransaction(session, records, n%5 != 0); err != nil {
			return err
		}
	}
	return nil
}

func (w *workload) copyTransaction(session *kgo.GroupTransactSession, records []*kgo.Record, commit bool) error {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	if err := session.Begin(); err != nil {
		return err
	}
	var copies []*kgo.Record
	for _, r := range records {
		value := []byte(copyPrefix + string(r.Value))
		copies = append(copies, &kgo.Record{Topic: outputTopic, Partition: r.Partition, Value: value})
	}
	produced := session.ProduceSync(ctx, copies...).FirstErr() == nil
	committed, err := session.End(ctx, kgo.TransactionEndTry(commit && produced))
	if committed {
		w.copies.Add(1)
	}
	return err
}

// finish stops the writer, waits until the group has copied everything, and checks the history.
func (w *workload) finish(c *rollingCluster) {
	w.stopWriter()
	w.stopBulk()
	w.checkBulk(c)
	// A group does not commit past trailing markers, so each partition gets a plain last record.
	for p := range int32(partitions) {
		sent := history.Event{Kind: history.Send, Client: "last", From: history.Now(), Value: fmt.Sprint("last/", p)}
		c.await("the markers of the writer", func(ctx context.Context) error { return c.expectStable(ctx, inputTopic) })
		r := &kgo.Record{Topic: inputTopic, Partition: p, Value: []byte(sent.Value)}
		c.check(c.client.ProduceSync(w.t.Context(), r).FirstErr())
		sent.Location = locationOf(r)
		sent.Result = history.OK
		w.Record(sent)
	}
	c.await("the group to copy everything", func(ctx context.Context) error {
		offsets, err := c.admin.FetchOffsets(ctx, copyGroup)
		if err != nil {
			return err
		}
		return c.expectEnds(ctx, inputTopic, offsets.Offsets())
	})
	w.stopCopiers()

	ctx, cancel := context.WithTimeout(w.t.Context(), timeout)
	defer cancel()
	address := c.nodes[0].Address
	c.check(w.RecordFinalState(ctx, address, sourceOf, inputTopic, outputTopic))
	c.check(w.RecordPositions(ctx, address, copyGroup, inputTopic, partitions))
	for _, violation := range w.Check() {
		w.t.Error(violation)
	}
	written := w.Count(history.End, history.OK)
	w.t.Logf("checked %d transactions of the writer and %d of the group", written, w.copies.Load())
}

// expectStable returns an error if the topic has an open transaction.
func (c *rollingCluster) expectStable(ctx context.Context, topic string) error {
	stable, err := c.admin.ListCommittedOffsets(ctx, topic)
	if err := errors.Join(err, stable.Error()); err != nil {
		return err
	}
	return c.expectEnds(ctx, topic, stable.Offsets())
}

// sourceOf returns the value that a record of outputTopic was copied from, and "" for any other.
func sourceOf(value string) string {
	if source, ok := strings.CutPrefix(value, copyPrefix); ok {
		return source
	}
	return ""
}
