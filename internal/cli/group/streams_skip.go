package group

import (
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/streamsadmin"
)

const streamsSkipHelp = `Let an application of Moldau's streams library skip a record that has stopped it.
The application's error has this command with its flags. The application must be stopped.

At its next start, the application tries the record again, and skips it only if it
still fails. It processes all other records exactly once, and keeps its state.
"moldau streams describe" counts the record as skipped. A call that never returns is
no failure: give it a Timeout first.

With --to, the same holds for each record before a position: end, an offset (42), a
distance from the end (-10), or a time (@2026-01-01T15:04:05Z, @-1h). The range covers
all partitions unless you give --partition, and starts at --offset if you give that too.
Its records are skipped whatever makes them fail, so first make sure that the services
which the application calls are working.`

func newStreamsSkip(c *command.CLI) *cobra.Command {
	var r streamsadmin.SkippedRecord
	var to string
	var ranges *streamsadmin.SkipRangeOptions // nil for a single record
	cmd := &cobra.Command{
		Use:   "skip APPLICATION",
		Short: "Let an application continue after records that have stopped it",
		Long:  streamsSkipHelp,
		Example: `  moldau streams skip wordcount --topic lines --partition 0 --offset 5001
  moldau streams skip wordcount --topic lines --to end`,
		Args:              command.ArgsBetween(1, 1),
		ValidArgsFunction: c.CompleteGroups,
		PreRunE: func(cmd *cobra.Command, _ []string) error {
			isSet := cmd.Flags().Changed
			isRecord := isSet("partition") && isSet("offset")
			isRange := isSet("to") && (isSet("partition") || !isSet("offset"))
			if r.Topic == "" || (!isRecord && !isRange) {
				return command.Usagef("specify a record with --topic, --partition and --offset, " +
					"or a range with --topic and --to")
			}
			if !isRange {
				return nil
			}
			end, err := admin.ParsePosition(to, c.Now())
			if err != nil {
				return command.Usagef("--to: %v", err)
			}
			ranges = &streamsadmin.SkipRangeOptions{Topic: r.Topic, Start: r.Offset, End: end}
			if isSet("partition") {
				ranges.Partitions = []int32{r.Partition}
			}
			return nil
		},
		RunE: withApplication(c, func(ctx context.Context, cl *command.Client, a *streamsadmin.Application) error {
			if ranges != nil {
				return skipRange(ctx, c, cl, a, *ranges)
			}
			if err := streamsadmin.Skip(ctx, cl.Admin, a, r); err != nil {
				return err
			}
			return c.Print(r, func(w io.Writer) {
				fmt.Fprintf(w, "%s will skip offset %d of %s-%d if that record fails again\n",
					a.Group.Name, r.Offset, r.Topic, r.Partition)
			})
		}),
	}
	f := cmd.Flags()
	f.StringVar(&r.Topic, "topic", "", "input or repartition topic of the record")
	f.Int32VarP(&r.Partition, "partition", "p", 0, "partition of the record")
	f.Int64Var(&r.Offset, "offset", 0, "offset of the record, or the first one of the range")
	f.StringVar(&to, "to", "", "skip all records before this position that fail")
	return cmd
}

func skipRange(
	ctx context.Context, c *command.CLI, cl *command.Client, a *streamsadmin.Application,
	o streamsadmin.SkipRangeOptions,
) error {
	result, err := streamsadmin.SkipRange(ctx, cl.Admin, a, o)
	if err != nil {
		return err
	}
	return c.Print(result, func(w io.Writer) {
		for _, r := range result.Ranges {
			fmt.Fprintf(w, "%s will skip the records of %s-%d that fail, from offset %d through %d\n",
				a.Group.Name, result.Topic, r.Partition, r.Start, r.End-1)
		}
		for _, partition := range result.Omitted {
			fmt.Fprintf(w, "%s-%d has not been read since its offset was set; repeat the command if it stops %s\n",
				result.Topic, partition, a.Group.Name)
		}
	})
}
