package group

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/ownership"
	"github.com/moldau/moldau/internal/client/queue"
	"github.com/moldau/moldau/internal/kit/humanize"
)

// seekOptions are the flags of `group seek`.
type seekOptions struct {
	to         string
	file       string
	topics     []string
	partitions []string
	dryRun     bool
}

func newGroupSeek(c *command.CLI) *cobra.Command {
	var o seekOptions
	cmd := &cobra.Command{
		Use:   "seek NAME",
		Short: "Set the committed offsets of a group",
		Long: `Set the committed offsets of a group. The group must have no active members.
With --topic or --file, a group that does not exist is created, and the command says so.

--to selects a position in each partition: start, end, an offset (42), a distance
from the end (-10) or from the start (+10), or the first record at or after a time
(@2026-01-01T15:04:05Z, @-1h). It applies to the topics given with --topic or, by
default, to all topics for which the group has committed offsets. --topic orders:0,2-4
or --partition selects partitions.

--file reads lines of topic,partition,offset, as printed by 'moldau group offsets'.`,
		Example: `  moldau group seek billing --to start
  moldau group seek billing --to @-1h --topic orders --dry-run
  moldau group seek billing --to 7 --topic orders:3
  moldau group seek billing --file billing.csv`,
		Args:              command.ArgsBetween(1, 1),
		ValidArgsFunction: c.CompleteGroups,
		RunE: func(cmd *cobra.Command, args []string) error {
			if (o.to == "") == (o.file == "") {
				return command.Usagef("specify exactly one of --to and --file")
			}
			if o.file != "" && len(o.topics) > 0 {
				return command.Usagef("--file and --topic are mutually exclusive")
			}
			return seek(cmd.Context(), c, args[0], o)
		},
	}
	f := cmd.Flags()
	f.StringVar(&o.to, "to", "", "position to seek to")
	f.StringVar(&o.file, "file", "",
		"file of up to 32 MiB with lines of topic,partition,offset, or - for standard input")
	f.StringSliceVar(&o.topics, "topic", nil,
		"seek in these topics, even if the group has no committed offsets for them")
	f.StringSliceVarP(&o.partitions, "partition", "p", nil, "seek only in these partitions, such as 0,2-4")
	f.BoolVar(&o.dryRun, "dry-run", false, "show the new offsets without committing them")
	cmd.MarkFlagsMutuallyExclusive("file", "partition")
	return cmd
}

func seek(ctx context.Context, c *command.CLI, group string, o seekOptions) error {
	// Source only names the origin of the offsets in error messages.
	seek := admin.SeekOptions{Source: o.file, DryRun: o.dryRun}
	var err error
	if seek.Topics, seek.PartitionsOf, err = parseTopicPartitions(o.topics); err != nil {
		return command.Usagef("--topic: %v", err)
	}
	if seek.Partitions, err = command.ParsePartitions(o.partitions); err != nil {
		return command.Usagef("--partition: %v", err)
	}
	if o.file != "" {
		if seek.Offsets, err = readOffsets(c, o.file); err != nil {
			return err
		}
	} else if seek.To, err = admin.ParsePosition(o.to, c.Now()); err != nil {
		return command.Usagef("--to: %v", err)
	}
	defer c.ShowWaiting()()
	cl, err := c.Connect(ctx)
	if err != nil {
		return err
	}
	defer cl.Close()
	isNew := cl.Admin.IsUnknownGroup(ctx, group)
	if isNew && o.file == "" && len(o.topics) == 0 {
		return &admin.Error{
			Message: fmt.Sprintf("group %s does not exist", group),
			Hint:    "to create it, add --topic; list groups with: moldau group list",
		}
	}
	list, err := cl.Admin.SeekGroup(ctx, group, seek)
	if err != nil {
		return err
	}
	if o.dryRun {
		queue.CountRedriven(ctx, cl.Admin, group, list)
	}
	if warning := ownership.WarnOfSeek(ctx, cl.Admin, group, list); warning != "" {
		fmt.Fprintln(c.Stderr, "warning:", warning)
	}
	name := command.Printable(group)
	switch {
	case isNew && o.dryRun:
		fmt.Fprintf(c.Stderr, "would create group %s, which does not exist\n", name)
	case isNew:
		fmt.Fprintf(c.Stderr, "created group %s; if the name is a mistake, run: %s %s\n",
			name, c.AddFlagsToSuggestions("moldau group delete"), humanize.ShellWord(group))
	}
	return c.Print(list, func(w io.Writer) {
		var rows [][]string
		for _, s := range list {
			rows = append(rows, []string{
				s.Topic, strconv.Itoa(int(s.Partition)), command.FormatOptional(s.Before),
				strconv.FormatInt(s.After, 10),
			})
		}
		command.WriteTable(w, []string{"TOPIC", "PARTITION", "BEFORE", "AFTER"}, rows)
		if n := countUnfinished(list); n > 0 {
			fmt.Fprintf(w, "\nthese partitions had %s; those before the new offsets are dropped, "+
				"as are all redriven ones, and all later records are delivered anew\n",
				humanize.Plural(n, "unfinished record"))
		}
		if o.dryRun {
			fmt.Fprintln(w, "\ndry run: no offsets were committed")
		}
	})
}

func countUnfinished(changes []admin.OffsetChange) (n int64) {
	for _, c := range changes {
		if c.Unfinished != nil {
			n += *c.Unfinished
		}
	}
	return n
}

// parseTopicPartitions parses a list such as "orders:0,2-4,payments" that was split at its commas.
func parseTopicPartitions(items []string) (topics []string, partitions map[string][]int32, err error) {
	lists := make(map[string][]string)
	var topic string
	for _, item := range items {
		if lists[topic] != nil && strings.Trim(item, "0123456789-") == "" {
			lists[topic] = append(lists[topic], item)
			continue
		}
		name, first, hasPartitions := strings.Cut(item, ":")
		topic = name
		topics = append(topics, topic)
		if hasPartitions {
			lists[topic] = append(lists[topic], first)
		}
	}
	partitions = make(map[string][]int32)
	for _, topic := range topics {
		if partitions[topic], err = command.ParsePartitions(lists[topic]); err != nil {
			return nil, nil, err
		}
	}
	return topics, partitions, nil
}

const offsetsBytesMax = 32 << 20

// readOffsets reads lines of topic,partition,offset.
func readOffsets(c *command.CLI, name string) (admin.Offsets, error) {
	in := c.Stdin
	if name != "-" {
		file, err := os.Open(name)
		if err != nil {
			return nil, err
		}
		defer file.Close()
		in = file
	}
	content, err := io.ReadAll(io.LimitReader(command.DecodeByteOrderMark(in), offsetsBytesMax+1))
	switch {
	case err != nil:
		return nil, fmt.Errorf("%s: %w", name, err)
	case len(content) > offsetsBytesMax:
		return nil, fmt.Errorf("%s is larger than the limit of %d MiB", name, offsetsBytesMax>>20)
	}
	found := make(admin.Offsets)
	n := 0
	for line := range strings.Lines(string(content)) {
		n++
		line = strings.TrimSpace(line)
		if line == "" || strings.HasPrefix(line, "#") {
			continue
		}
		fields := strings.Split(line, ",")
		if len(fields) != 3 {
			return nil, fmt.Errorf("%s, line %d: expected topic,partition,offset but got %.300q", name, n, line)
		}
		p, badPartition := strconv.ParseInt(fields[1], 10, 32)
		offset, badOffset := strconv.ParseInt(fields[2], 10, 64)
		if err := errors.Join(badPartition, badOffset); err != nil || p < 0 || offset < 0 {
			return nil, fmt.Errorf("%s, line %d: expected topic,partition,offset but got %.300q", name, n, line)
		}
		found.Set(fields[0], int32(p), offset)
	}
	if len(found) == 0 {
		return nil, fmt.Errorf("%s has no offsets", name)
	}
	return found, nil
}
