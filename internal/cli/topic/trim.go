package topic

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/ownership"
	"github.com/moldau/moldau/internal/client/undelete"
	"github.com/moldau/moldau/internal/kit/humanize"
)

// trimOptions are the flags of `topic trim-prefix`.
type trimOptions struct {
	before     string
	partitions []string
	dryRun     bool
	topics     command.Selection    // the argument: a name or, with --regex, a pattern
	yes        command.Confirmation // --yes, which skips the question before the deletion
	breaking   command.Breaking
}

func newTopicTrimPrefix(c *command.CLI) *cobra.Command {
	var o trimOptions
	cmd := &cobra.Command{
		Use:   "trim-prefix NAME --before POSITION",
		Short: "Delete the oldest records of a topic",
		Long: `Delete the records before a position in each partition. On a terminal, the command asks first.
The position becomes the partition's log start offset. Deleted records cannot be restored.

--before is an offset (42), end (delete all records), -10 (keep the last ten offsets),
+10 (delete the first ten offsets), or the first record at or after a time (@2026-01-01, @-7d).
If an offset is beyond the end of any selected partition, or a time is in the future,
nothing is deleted.

The topic's cleanup.policy must include delete. An internal topic that a streams application
uses needs --allow-breaking with the application's name.

` + command.PatternHelp + `
Without a terminal, a pattern needs --yes.`,
		Example: `  moldau topic trim-prefix orders --before @-7d --dry-run
  moldau topic trim-prefix orders --before 1200 --partition 0
  moldau topic trim-prefix orders --before end -o json
  moldau topic trim-prefix --regex 'logs-.*' --before @-1d --yes`,
		Args:              command.ArgsBetween(1, 1),
		ValidArgsFunction: c.CompleteTopics,
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := o.topics.ParseTopics(args); err != nil {
				return err
			}
			return trimPrefix(cmd.Context(), c, o)
		},
	}
	f := cmd.Flags()
	f.StringVar(&o.before, "before", "", "the position of the first record to keep")
	f.StringSliceVarP(&o.partitions, "partition", "p", nil, "trim only these partitions, such as 0,2-4")
	f.BoolVar(&o.dryRun, "dry-run", false, "show the new start offsets and delete nothing")
	o.topics.AddFlag(cmd)
	o.yes.AddFlag(cmd)
	o.breaking.AddFlag(cmd)
	return cmd
}

func trimPrefix(ctx context.Context, c *command.CLI, o trimOptions) error {
	if o.before == "" {
		return command.Usagef("--before is required")
	}
	before, err := admin.ParsePosition(o.before, c.Now())
	if err != nil {
		return command.Usagef("--before: %v", err)
	}
	selected, err := command.ParsePartitions(o.partitions)
	if err != nil {
		return command.Usagef("--partition: %v", err)
	}
	defer c.ShowWaiting()()
	cl, err := c.Connect(ctx)
	if err != nil {
		return err
	}
	defer cl.Close()
	topics, err := c.SelectTopics(ctx, cl, &o.topics, command.ToChange)
	if err != nil {
		return err
	}
	var trimmed []admin.TrimmedPartition
	for _, topic := range topics {
		// The plan has the old and the new start offset of each partition. Nothing is deleted yet.
		plan, err := cl.Admin.PlanTrim(ctx, topic, selected, before)
		if err == nil { // before a question, and before other topics are trimmed
			err = cl.Admin.CheckTrimPolicy(ctx, topic)
		}
		if err != nil {
			return err
		}
		trimmed = append(trimmed, plan...)
	}
	if err := c.CheckConflicts(ownership.FindTrimConflicts(ctx, cl.Admin, topics), o.breaking); err != nil {
		return err
	}
	write := func(w io.Writer) { writeTrimmed(w, trimmed, o.dryRun) }
	if o.dryRun {
		return c.Print(trimmed, write)
	}
	if o.topics.IsRegex || c.CanAsk(o.yes) {
		action := "delete these records of " + humanize.Plural(int64(len(topics)), "topic")
		if err := c.AskToProceed(ctx, o.yes, action, write); err != nil {
			return err
		}
	}
	trimmed, err = cl.Admin.DeleteRecords(ctx, trimmed)
	if len(trimmed) == 0 {
		return err
	}
	printErr := c.Print(trimmed, write)
	noteKeptRecords(ctx, c, cl, topics)
	return errors.Join(err, printErr)
}

// noteKeptRecords tells a user who erases a secret that an earlier deletion has left a copy.
func noteKeptRecords(ctx context.Context, c *command.CLI, cl *command.Client, topics []string) {
	listing, err := undelete.List(ctx, cl.Admin, topics...)
	if err != nil { // the caller may lack DESCRIBE on the cluster
		return
	}
	for _, name := range listing.Names() {
		if slices.Contains(topics, name) {
			fmt.Fprintf(c.Stderr, "note: records of %s that were deleted earlier can still be restored; "+
				"to erase those too, run: moldau topic delete %[1]s --deleted-only\n", humanize.ShellWord(name))
		}
	}
}

func writeTrimmed(w io.Writer, trimmed []admin.TrimmedPartition, dryRun bool) {
	var rows [][]string
	for _, t := range trimmed {
		rows = append(rows, []string{
			t.Topic, strconv.Itoa(int(t.Partition)), command.FormatOptional(&t.OldStart),
			command.FormatOptional(&t.NewStart),
		})
	}
	command.WriteTable(w, []string{"TOPIC", "PARTITION", "OLD START", "NEW START"}, rows)
	if dryRun {
		fmt.Fprintln(w, "\ndry run: no records were deleted")
	}
}
