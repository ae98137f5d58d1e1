package topic

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/undelete"
	"github.com/moldau/moldau/internal/kit/humanize"
)

// topicUndeleteOptions are the flags of `topic undelete`.
type topicUndeleteOptions struct {
	undelete.Options
	topics  command.Selection
	configs []string
	as      string
	yes     command.Confirmation
}

func newTopicUndelete(c *command.CLI) *cobra.Command {
	var o topicUndeleteOptions
	cmd := &cobra.Command{
		Use:   "undelete NAME...",
		Short: "Restore deleted topics, or the records that a wrong config has deleted",
		Long: `Restore deleted topics with their IDs, configs and offsets. Groups and queues continue where they
were. By default, a topic can be restored for three days; see 'moldau topic list --deleted'.
If a producer has created a new topic with the same name, --replace deletes that newer topic.

--as instead copies the committed records to a new topic, where they may get other offsets. Use
--as to restore records after retention was shortened or compaction was turned on. Producers cannot
write to the new topic until the copy is complete. After an interruption, run the command again.

` + command.PatternHelp,
		Example: `  moldau topic undelete orders
  moldau topic undelete orders --replace
  moldau topic undelete --regex 'orders-.*'
  moldau topic undelete orders --as orders-restored -c retention.ms=-1`,
		Args:    command.ArgsBetween(1, command.UnlimitedArgs),
		PreRunE: func(_ *cobra.Command, args []string) error { return o.parse(args) },
		RunE: c.WithClient(func(ctx context.Context, cl *command.Client, args []string) error {
			if o.as != "" {
				return copyDeleted(ctx, c, cl, args[0], o)
			}
			return restoreDeleted(ctx, c, cl, o)
		}),
	}
	f := cmd.Flags()
	f.BoolVar(&o.Replace, "replace", false, "delete a newer topic of the same name; its records can be restored")
	f.StringVar(&o.as, "as", "", "copy the records to a new topic with this name")
	f.StringVar(&o.ID, "id", "", "ID from 'moldau topic list --deleted', if the name is listed more than once")
	f.StringArrayVarP(&o.configs, "config", "c", nil, "topic config as key=value, replacing the old value (repeatable)")
	f.BoolVar(&o.AllowMissing, "allow-missing", false, "restore the available records even if others are missing")
	f.BoolVar(&o.Force, "force", false, "with --as, copy even if a lack of disk space may erase uncopied records")
	f.BoolVar(&o.DryRun, "dry-run", false, "make all checks, and change nothing")
	o.topics.AddFlag(cmd)
	o.yes.AddFlag(cmd)
	return cmd
}

func (o *topicUndeleteOptions) parse(args []string) error {
	isOneTopic := len(args) == 1 && !o.topics.IsRegex
	switch {
	case !isOneTopic && (o.as != "" || o.ID != ""):
		return command.Usagef("--as and --id need the name of one topic")
	case o.as == args[0]:
		return command.Usagef("to restore a topic under its own name, leave out --as")
	case o.as != "" && o.Replace:
		return command.Usagef("--replace cannot be combined with --as")
	}
	settings, err := command.ParseTopicConfigs(o.configs)
	o.Configs = map[string]string{}
	for key, value := range settings {
		o.Configs[key] = *value
	}
	return cmp.Or(err, o.topics.ParseTopics(args))
}

func restoreDeleted(ctx context.Context, c *command.CLI, cl *command.Client, o topicUndeleteOptions) error {
	names := o.topics.Args
	if o.topics.IsRegex {
		listing, err := undelete.List(ctx, cl.Admin)
		if err != nil {
			return err
		}
		names = nil
		for _, d := range listing.Deletions {
			if d.Cause == undelete.CauseDeleted && o.topics.Matches(d.Topic) {
				names = append(names, d.Topic)
			}
		}
	}
	if len(names) == 0 {
		return &admin.Error{
			Message: "no deleted topic matches",
			Hint:    "a pattern must match a whole name, as in 'orders-.*'; see: moldau topic list --deleted",
		}
	}
	if o.topics.IsRegex && o.Replace && !o.DryRun {
		newer, err := cl.Admin.Kadm.ListTopics(ctx)
		if err != nil {
			return admin.Translate(err)
		}
		maps.DeleteFunc(newer, func(name string, _ kadm.TopicDetail) bool { return !slices.Contains(names, name) })
		preview := func(w io.Writer) { previewTopics(ctx, cl, w, newer) }
		if err := c.AskToProceed(ctx, o.yes, "replace these newer topics", preview); err != nil {
			return err
		}
	}
	restored, err := undelete.Restore(ctx, cl.Admin, names, o.Options)
	if len(restored) == 0 {
		return err
	}
	output := map[string]any{"restored": restored, "dryRun": o.DryRun}
	return errors.Join(err, c.PrintWithSuggestedCommands(output, func(w io.Writer) {
		if o.DryRun {
			writeRestorable(w, restored)
			return
		}
		for _, r := range restored {
			writeRestored(w, r)
		}
	}))
}

func writeRestorable(w io.Writer, restorable []*undelete.Restored) {
	for _, r := range restorable {
		d := r.Deletion
		fmt.Fprintf(w, "would restore %s, which was deleted at %s\n", d.Topic, formatTime(d.Time))
		writeMissing(w, d)
		if r.Replaced != nil {
			fmt.Fprintf(w, "would delete the newer topic %s\n", d.Topic)
		}
	}
	fmt.Fprintln(w, "\ndry run: nothing was restored")
}

func writeRestored(w io.Writer, r *undelete.Restored) {
	topic := r.Deletion.Topic
	fmt.Fprintf(w, "restored %s with its offsets; existing groups and queues continue where they were\n", topic)
	writeMissing(w, r.Deletion)
	for _, a := range r.Aborted {
		fmt.Fprintln(w, a)
	}
	newer := r.Replaced
	if newer == nil {
		return
	}
	fmt.Fprintf(w, "deleted the newer topic %s, which had %s; restart its consumers, and the producers that now fail\n",
		topic, command.FormatBytes(float64(newer.Bytes)))
	if !newer.IsEmpty() {
		fmt.Fprintf(w, "to copy its records to another topic, run before %s:\n", formatTime(newer.Until))
		fmt.Fprintf(w, "  moldau topic undelete %s --id %s --as %[1]s-newer\n", humanize.ShellWord(topic),
			humanize.ShellWord(newer.ID))
	}
}

func writeMissing(w io.Writer, d *undelete.Deletion) {
	for _, sentence := range d.Missing {
		fmt.Fprintf(w, "INCOMPLETE: %s\n", sentence)
	}
}

func copyDeleted(ctx context.Context, c *command.CLI, cl *command.Client, topic string, o topicUndeleteOptions) error {
	progress := c.NewThrottledProgress()
	o.Progress = progress.ShowBytes
	result, err := undelete.Copy(ctx, cl.Admin, topic, o.as, o.Options)
	progress.Clear()
	if err != nil {
		return err
	}
	return c.PrintWithSuggestedCommands(result, func(w io.Writer) { writeCopied(w, result) })
}

func writeCopied(w io.Writer, r undelete.Result) {
	if r.DryRun {
		fmt.Fprintf(w, "would copy about %s to %s\n", command.FormatBytes(float64(r.Deletion.Bytes)), r.Topic)
		writeMissing(w, r.Deletion)
		fmt.Fprintln(w, "\ndry run: nothing was copied")
		return
	}
	fmt.Fprintf(w, "copied %s to %s\n", humanize.Plural(r.Records, "record"), r.Topic)
	if r.Uncommitted > 0 {
		fmt.Fprintf(w, "left out %s of aborted or unfinished transactions\n", humanize.Plural(r.Uncommitted, "record"))
	}
	writeMissing(w, r.Deletion)
}

func formatTime(t time.Time) string { return t.UTC().Format(time.RFC3339) }

// listDeleted is `topic list --deleted`.
func listDeleted(ctx context.Context, c *command.CLI, cl *command.Client, topics *command.Selection) error {
	listing, err := undelete.List(ctx, cl.Admin)
	if err != nil {
		return err
	}
	isOther := func(d *undelete.Deletion) bool { return !topics.Matches(d.Topic) }
	listing.Deletions = slices.DeleteFunc(listing.Deletions, isOther)
	for _, clause := range listing.DescribeUnasked() {
		fmt.Fprintln(c.Stderr, clause)
	}
	return c.Print(listing.Deletions, func(w io.Writer) {
		writeDeletions(w, listing.Deletions)
		if reason := listing.WhyNotKept(); reason != "" {
			fmt.Fprintf(w, "records that are deleted now may not be restorable, because %s\n", reason)
		}
	})
}

func writeDeletions(w io.Writer, deletions []*undelete.Deletion) {
	if len(deletions) == 0 {
		fmt.Fprintln(w, "there are no deleted records to restore")
		return
	}
	var rows [][]string
	for _, d := range deletions {
		size := command.FormatBytes(float64(d.Bytes))
		if d.Tiered {
			size += ", tiered"
		}
		rows = append(rows, []string{d.Topic, d.ID, d.Cause, size, formatTime(d.Time), formatTime(d.Until)})
	}
	command.WriteTable(w, []string{"TOPIC", "ID", "CAUSE", "SIZE", "DELETED", "RESTORABLE UNTIL"}, rows)
	for _, d := range deletions {
		for _, sentence := range d.Missing {
			fmt.Fprintf(w, "%s (%s): %s\n", d.Topic, d.ID, sentence)
		}
	}
}
