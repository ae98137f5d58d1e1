package cli

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/admin"
)

func newBenchTxn(c *cli) *cobra.Command {
	o := benchOptions{acks: "all", compression: "none", payload: "random", batchBytes: 1 << 20}
	cmd := &cobra.Command{
		Use:   "txn",
		Short: "Measure how long a transaction takes, and how many there can be",
		Long: `Measure how long a transaction takes, and how many there can be.

Each client has a transactional id of its own and does nothing but begin a transaction, write one record, and
commit, again and again. The latency counts from the begin until the commit is acknowledged.`,
		Example: `  moldau bench txn
  moldau bench txn --clients 20 --duration 30s
  moldau bench txn -n 10000 --size 1024 -o json`,
		Args: argsBetween(0, 0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			return c.runBench(cmd.Context(), &o, func(ctx context.Context, topic string) (benchReport, error) {
				return c.benchTxn(ctx, &o, topic)
			})
		},
	}
	o.addTopicFlags(cmd)
	f := cmd.Flags()
	f.IntVar(&o.size, "size", 100, "bytes of a record's value")
	f.Int64VarP(&o.records, "records", "n", 0, "stop after this many transactions, of a record each; 0 for no limit")
	f.DurationVar(&o.duration, "duration", 10*time.Second, "how long to measure, where --records gives no limit")
	f.DurationVar(&o.warmup, "warmup", time.Second, "how long to run before anything is counted")
	return cmd
}

// benchTxn runs the clients of `bench txn` and sums them up.
func (c *cli) benchTxn(ctx context.Context, o *benchOptions, topic string) (benchReport, error) {
	meters := newMeters(o.clients)
	l := &load{o: o, meters: meters, payload: payload(o.payload, o.size)}
	l.left.Store(o.records)
	defer l.close()
	run := rand.Text()[:8]
	for i := range o.clients {
		opts := append(o.producerOptions(topic), kgo.TransactionalID(fmt.Sprintf("moldau-bench-%s-%d", run, i)))
		cl, err := c.connect(ctx, opts...)
		if err != nil {
			return benchReport{}, err
		}
		l.clients = append(l.clients, cl)
		if _, _, err := cl.ProducerID(ctx); err != nil { // it is fetched before the time counts
			return benchReport{}, admin.TranslateError(err, topic, "")
		}
	}
	watchCtx, stop := context.WithCancel(ctx)
	var watcher, working sync.WaitGroup
	watcher.Go(func() { watch(watchCtx, newProgress(c.stderr), meters) }) // ends with watchCtx, below
	l.begin()
	for i := range l.clients {
		working.Go(func() { // ends with the limit, an error, or ctx
			if err := l.commitAll(ctx, i); err != nil && ctx.Err() == nil {
				meters[i].fail(err)
			}
		})
	}
	working.Wait()
	stop()
	watcher.Wait()
	all := sum(meters)
	if all.records == 0 {
		return benchReport{}, errors.Join(errors.New("not one transaction was committed"), admin.TranslateError(all.err, topic, ""))
	}
	report := newReport("txn", all, all.last.Sub(l.counting))
	commit := all.latency.latencies()
	report.Commit = &commit
	return report, admin.TranslateError(all.err, topic, "")
}

// commitAll is one client: a transaction of one record after another, up to the limit.
func (l *load) commitAll(ctx context.Context, client int) error {
	cl, m := l.clients[client], l.meters[client]
	for ctx.Err() == nil {
		begun := time.Now()
		counted := !begun.Before(l.counting)
		if !l.end.IsZero() && !begun.Before(l.end) || counted && l.end.IsZero() && l.left.Add(-1) < 0 {
			return nil
		}
		if err := cl.BeginTransaction(); err != nil {
			return err
		}
		if err := cl.ProduceSync(ctx, &kgo.Record{Value: l.payload}).FirstErr(); err != nil {
			return err
		}
		if err := cl.EndTransaction(ctx, kgo.TryCommit); err != nil {
			return err
		}
		now := time.Now()
		m.done(now, len(l.payload), now.Sub(begun), counted)
	}
	return nil
}
