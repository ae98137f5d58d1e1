package load

import (
	"context"
	"fmt"
	"net"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// TransactionSpec describes clients that each commit single-record transactions back to back for
// Duration.
type TransactionSpec struct {
	Topic    string
	Clients  int
	Value    []byte
	Duration time.Duration
}

// Transactions runs the load and reports the committed transactions, with their latency from begin
// to commit. It uses franz-go, because a real client's behavior between transactions is a large
// part of their cost.
func (c Cluster) Transactions(ctx context.Context, s TransactionSpec) (*Report, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	all := make([]*kgo.Client, s.Clients)
	for i := range all {
		opts := []kgo.Opt{
			kgo.SeedBrokers(c.Address), kgo.ClientID(clientID), kgo.DefaultProduceTopic(s.Topic), kgo.ProducerLinger(0),
			kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.TransactionalID(fmt.Sprintf("%s-%d", s.Topic, i)),
		}
		if c.Dial != nil {
			opts = append(opts, kgo.Dialer(func(ctx context.Context, _, address string) (net.Conn, error) { return c.Dial(ctx, address) }))
		}
		cl, err := kgo.NewClient(opts...)
		if err != nil {
			return &Report{}, err
		}
		defer cl.Close()
		if _, _, err := cl.ProducerID(ctx); err != nil {
			return &Report{}, fmt.Errorf("transactional id %d of %s: %w", i, s.Topic, err)
		}
		all[i] = cl
	}
	end := time.Now().Add(s.Duration)
	return runConcurrently(ctx, cancel, len(all), func(i int) (*Report, error) {
		r := &Report{}
		for time.Now().Before(end) {
			if err := r.runTransaction(ctx, all[i], s.Value); err != nil {
				return r, err
			}
		}
		return r, nil
	})
}

// runTransaction commits one record in a transaction and adds it to the report.
func (r *Report) runTransaction(ctx context.Context, cl *kgo.Client, value []byte) error {
	start := time.Now()
	if err := cl.BeginTransaction(); err != nil {
		return err
	}
	if err := cl.ProduceSync(ctx, &kgo.Record{Value: value}).FirstErr(); err != nil {
		return err
	}
	if err := cl.EndTransaction(ctx, kgo.TryCommit); err != nil {
		return err
	}
	r.Latency.Add(time.Since(start))
	r.Requests++
	r.Records++
	r.Bytes += int64(len(value))
	return nil
}
