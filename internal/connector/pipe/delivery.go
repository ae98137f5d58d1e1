package pipe

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/client/admin"
)

const (
	// sessionTimeout is how long the partitions of a dead copy wait.
	sessionTimeout = 10 * time.Second
	// transactionTimeout is how long the open transaction of a dead copy holds back the readers of its output.
	transactionTimeout = 15 * time.Second
	// deliveryTimeout limits the writing of one batch, which must fit into its transaction.
	deliveryTimeout = 12 * time.Second
	leaveTimeout    = 2 * time.Second
)

// delivery writes the results of a batch, and commits its offsets.
type delivery interface {
	consumer() *kgo.Client
	// commit returns false if a rebalance has made it discard the batch and rewind the consumer.
	commit(context.Context, *batch) (isCommitted bool, err error)
	close()
}

func fetchOptions() []kgo.Opt {
	return []kgo.Opt{
		kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.KeepControlRecords(), // so that the offsets pass the markers, and the lag reaches 0
		kgo.ConsumeStartOffset(kgo.NewOffset().AtStart()),
		kgo.ConsumeResetOffset(kgo.NoResetOffset()),
		kgo.FetchMaxBytes(firstFetchBytes),
	}
}

func (p *Pipe) groupOptions() []kgo.Opt {
	return append(fetchOptions(),
		kgo.ConsumerGroup(p.group()),
		kgo.ConsumeTopics(p.options.Topics...),
		kgo.DisableAutoCommit(),
		kgo.SessionTimeout(sessionTimeout),
		kgo.HeartbeatInterval(time.Second),
		kgo.MetadataMaxAge(destinationAgeMax), // finds new partitions
		kgo.WithHooks(&p.fetchSizer),
	)
}

// closeMember lets the other copies take over at once.
func closeMember(client *kgo.Client) {
	ctx, cancel := context.WithTimeout(context.Background(), leaveTimeout)
	defer cancel()
	client.AllowRebalance()
	_ = client.LeaveGroupContext(ctx) // otherwise the session expires
	client.Close()
}

// transactions is the delivery within one cluster.
type transactions struct {
	session *kgo.GroupTransactSession
	writer  writer
}

func (p *Pipe) openTransactions(ctx context.Context, c clusters, t *transformer) (delivery, error) {
	w := p.newWriter(t.outputs, t.rejects)
	session, err := kgo.NewGroupTransactSession(slices.Concat(
		c.source.Kafka.Opts(),
		p.groupOptions(),
		w.options(),
		[]kgo.Opt{kgo.TransactionalID(p.group() + "." + p.instance), kgo.TransactionTimeout(transactionTimeout)},
	)...)
	if err != nil {
		return nil, err
	}
	d := transactions{session, w}
	// This also aborts a transaction that the previous session has left open.
	if _, _, err := session.Client().ProducerID(ctx); err != nil {
		d.close()
		return nil, fmt.Errorf("begin the transactions of %s: %w", p.group(), admin.Translate(err))
	}
	return d, nil
}

func (t transactions) consumer() *kgo.Client { return t.session.Client() }
func (t transactions) close()                { closeMember(t.session.Client()) }

func (t transactions) commit(ctx context.Context, b *batch) (bool, error) {
	if len(b.last) == 0 {
		return true, nil
	}
	ctx, cancel := context.WithTimeout(ctx, deliveryTimeout)
	defer cancel()
	if err := t.session.Begin(); err != nil {
		return false, err
	}
	if err := t.writer.produce(ctx, t.session.Client(), b.outputs, b.rejects); err != nil {
		_, _ = t.session.End(ctx, kgo.TryAbort) // otherwise the next session or the timeout does
		return false, err
	}
	return t.session.End(kgo.PreTxnCommitFnContext(ctx, b.restrictCommit), kgo.TryCommit)
}

// restrictCommit replaces the offsets of all that was polled with those of what was processed.
func (b *batch) restrictCommit(req *kmsg.TxnOffsetCommitRequest) error {
	last := map[topicPartition]*kgo.Record{}
	for _, r := range b.last {
		last[topicPartition{r.Topic, r.Partition}] = r
	}
	for i := range req.Topics {
		topic := &req.Topics[i]
		topic.Partitions = slices.DeleteFunc(topic.Partitions, func(p kmsg.TxnOffsetCommitRequestTopicPartition) bool {
			return last[topicPartition{topic.Topic, p.Partition}] == nil
		})
		for j := range topic.Partitions {
			p := &topic.Partitions[j]
			r := last[topicPartition{topic.Topic, p.Partition}]
			p.Offset = r.Offset + 1
			p.LeaderEpoch = r.LeaderEpoch
			p.Metadata = new(b.metadata(r.Topic, r.Partition))
		}
	}
	isEmpty := func(t kmsg.TxnOffsetCommitRequestTopic) bool { return len(t.Partitions) == 0 }
	req.Topics = slices.DeleteFunc(req.Topics, isEmpty)
	return nil
}

// relay is the delivery to another cluster.
type relay struct {
	source, target   *kgo.Client
	outputs, rejects writer
}

func (p *Pipe) openRelay(_ context.Context, c clusters, t *transformer) (delivery, error) {
	outputs, rejects := p.newWriter(t.outputs), p.newWriter(t.rejects)
	target, err := kgo.NewClient(slices.Concat(c.target.Kafka.Opts(), outputs.options())...)
	if err != nil {
		return nil, err
	}
	source, err := kgo.NewClient(slices.Concat(
		c.source.Kafka.Opts(), p.groupOptions(), rejects.options(), []kgo.Opt{kgo.BlockRebalanceOnPoll()},
	)...)
	if err != nil {
		target.Close()
		return nil, err
	}
	return relay{source, target, outputs, rejects}, nil
}

func (r relay) consumer() *kgo.Client { return r.source }

func (r relay) close() {
	r.target.Close()
	closeMember(r.source)
}

func (r relay) commit(ctx context.Context, b *batch) (bool, error) {
	defer r.source.AllowRebalance()
	if len(b.last) == 0 {
		return true, nil
	}
	ctx, cancel := context.WithTimeout(ctx, deliveryTimeout)
	defer cancel()
	if err := r.outputs.produce(ctx, r.target, b.outputs); err != nil {
		return false, err
	}
	if err := r.rejects.produce(ctx, r.source, b.rejects); err != nil {
		return false, err
	}
	return true, r.source.CommitRecords(kgo.PreCommitFnContext(ctx, b.addMetadata), b.last...)
}

func (b *batch) addMetadata(req *kmsg.OffsetCommitRequest) error {
	for _, topic := range req.Topics {
		for i := range topic.Partitions {
			p := &topic.Partitions[i]
			p.Metadata = new(b.metadata(topic.Topic, p.Partition))
		}
	}
	return nil
}
