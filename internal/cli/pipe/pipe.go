// Package pipe has the command `moldau pipe`.
package pipe

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/moldau/moldau/internal/cli/command"
	cliconnector "github.com/moldau/moldau/internal/cli/connector"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/connector"
	"github.com/moldau/moldau/internal/connector/pipe"
	"github.com/moldau/moldau/internal/kit/humanize"
)

// New returns the command `moldau pipe`.
func New(c *command.CLI) *cobra.Command {
	var f Flags
	var isDryRun bool
	var input, metricsAddress string
	cmd := &cobra.Command{
		Use:   "pipe NAME",
		Short: "Filter, change and route records from topics to topics",
		Long: `Copy the records of topics to other topics until interrupted, or up to --until. In one
cluster, each record has its effect exactly once for readers with read_committed. With
--to-context, a failure may repeat records. Processes with the same NAME share the work,
and continue where the pipe has stopped. A NAME keeps its destination and its --from.

--filter is an expression as for 'moldau consume'. --map is jq that returns the record
with changes to .value, .key, .headers, .timestamp or .topic, several times or not at all.
--to is a topic, or an expression for one. Each of the three also takes @FILE. What is not
changed keeps its bytes. Data is written with the destination's schema if it has one, and
otherwise with its own.

A record fails if it lacks a field that del or |= names, unless that path has a question
mark. A record that fails stops the pipe, or goes unchanged to --rejects. A tombstone passes
a filter on the value, and stays a tombstone. --from and --until are positions as for
'moldau consume --group'.

A pipe that filters or routes between compacted topics needs --mode.`,
		Example: `  moldau pipe mask --topics orders --to orders-masked --map 'del(.value.email)' --dry-run
  moldau pipe route --topics access --to '"access-\(.value.status)"' --rejects rejected
  moldau pipe replay --topics orders --to-context staging --from @-2h --until @-1h
  moldau pipe mask --map @mask.jq --input orders.jsonl
  moldau pipe status`,
		Args: command.ArgsBetween(1, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if cmd.Flags().Changed("input") {
				return f.Try(cmd.Context(), c, input)
			}
			runner, p, err := f.newPipe(c, args[0])
			if err != nil {
				return err
			}
			if isDryRun {
				return preview(cmd.Context(), c, p)
			}
			runner.MetricsAddress = metricsAddress
			command.TuneGCForRecords(cmd.Context(), c)
			return run(cmd.Context(), runner, p)
		},
	}
	set := cmd.Flags()
	set.SortFlags = false
	f.Add(set)
	set.BoolVar(&isDryRun, "dry-run", false, "print the first results, and write and commit nothing")
	set.StringVar(&input, "input", "",
		"print the results for the records in this file, which are as for 'produce --json'; needs no cluster")
	set.StringVar(&metricsAddress, "metrics-address", "", "host:port on which to serve /metrics (default: none)")
	cmd.AddCommand(
		cliconnector.NewStatus(c, admin.Pipes),
		cliconnector.NewForget(c, admin.Pipes,
			"The name may then get another destination. Its offsets stay in the group moldau-pipe-NAME."),
	)
	return cmd
}

func run(ctx context.Context, runner *connector.Runner, p *pipe.Pipe) error {
	err := p.Run(ctx)
	written, rejected := p.Totals()
	if err == nil || written+rejected > 0 {
		runner.Log.Info("the pipe has ended", "written", written, "rejected", rejected)
	}
	return err
}

func preview(ctx context.Context, c *command.CLI, p *pipe.Pipe) error {
	sample, err := p.Preview(ctx)
	if err != nil {
		return err
	}
	for _, result := range sample.Results {
		fmt.Fprintf(c.Stdout, "%s\n", result)
	}
	fmt.Fprintf(c.Stderr, "dry run: %s from %s, %s\n", humanize.Plural(int64(len(sample.Results)), "result"),
		humanize.Plural(int64(sample.Read), "record"), humanize.Plural(int64(len(sample.Failures)), "failure"))
	return errors.Join(sample.Failures...)
}
