package records

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/loadgen"
)

func newBenchTxn(c *command.CLI) *cobra.Command {
	o := benchOptions{batchBytes: 1 << 20} // txn has no such flag, so this only limits --size
	cmd := &cobra.Command{
		Use:   "txn",
		Short: "Measure transaction throughput and latency",
		Long: `Measure transaction throughput and latency.

Each client has its own transactional ID and repeatedly begins a transaction, writes
one record and commits. Latency is measured until the commit is acknowledged.`,
		Example: `  moldau bench txn
  moldau bench txn --clients 20 --duration 30s
  moldau bench txn -n 10000 --size 1024 -o json`,
		Args: command.ArgsBetween(0, 0),
		RunE: func(cmd *cobra.Command, _ []string) error { return runBench(cmd.Context(), c, &o, benchTxn) },
	}
	o.addTopicFlags(cmd, 6 /* partitions */)
	cmd.Flags().IntVar(&o.clients, "clients", 1, "number of transactional producers")
	cmd.Flags().IntVar(&o.size, "size", 100, "record value size in bytes")
	command.AcceptSizeUnits(cmd.Flags().Lookup("size"))
	o.addLimitFlags(cmd, "transactions")
	return cmd
}

func benchTxn(ctx context.Context, b benchmark) (benchReport, error) {
	r, err := b.cluster.Transactions(ctx, loadgen.TransactionSpec{
		Topic:    b.topic,
		Clients:  b.clients,
		Value:    loadgen.Payload("random", b.size),
		Duration: b.duration,
		Count:    b.records,
		Meter:    b.meter,
	})
	report := newReport("txn", r)
	report.Commit = summarizeLatency(&r.Latency)
	return report, err
}
