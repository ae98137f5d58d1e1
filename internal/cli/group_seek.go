package cli

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
)

// seekOptions are the flags of `group seek`.
type seekOptions struct {
	to     string
	file   string
	topics []string
	dryRun bool
}

// offsetChange is the committed offset of one partition before and after a seek.
type offsetChange struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Before    *int64 `json:"before"` // nil if no offset was committed
	After     int64  `json:"after"`
}

func newGroupSeek(c *cli) *cobra.Command {
	var o seekOptions
	cmd := &cobra.Command{
		Use:   "seek NAME",
		Short: "Set the committed offsets of a group",
		Long: `Set the committed offsets of a group. The group must have no active members.

--to selects a position in each partition: start, end, an offset (42), a distance
from the end (-10) or from the start (+10), or the first record at or after a time
(@2026-01-01T15:04:05Z, @-1h). It applies to the topics given with --topic or, by
default, to all topics for which the group has committed offsets.

--file reads lines of topic,partition,offset, as printed by 'moldau group offsets'.`,
		Example: `  moldau group seek billing --to start
  moldau group seek billing --to @-1h --topic orders --dry-run
  moldau group seek billing --file billing.csv`,
		Args:              argsBetween(1, 1),
		ValidArgsFunction: c.completeGroups,
		RunE: func(cmd *cobra.Command, args []string) error {
			if (o.to == "") == (o.file == "") {
				return usagef("specify exactly one of --to and --file")
			}
			if o.file != "" && len(o.topics) > 0 {
				return usagef("--file and --topic are mutually exclusive")
			}
			return c.seek(cmd.Context(), args[0], o)
		},
	}
	f := cmd.Flags()
	f.StringVar(&o.to, "to", "", "position to seek to")
	f.StringVar(&o.file, "file", "", "file with lines of topic,partition,offset, or - for standard input")
	f.StringSliceVar(&o.topics, "topic", nil, "seek in these topics, even if the group has no committed offsets for them")
	f.BoolVar(&o.dryRun, "dry-run", false, "show the new offsets without committing them")
	return cmd
}

func (c *cli) seek(ctx context.Context, group string, o seekOptions) error {
	var to position
	var err error
	if o.to != "" {
		if to, err = parsePosition(o.to, c.now()); err != nil {
			return usagef("--to: %v", err)
		}
	}
	cl, err := c.connect(ctx)
	if err != nil {
		return err
	}
	defer cl.Close()
	before, err := cl.fetchCommittedOffsets(ctx, group)
	if err != nil && o.file == "" && len(o.topics) == 0 {
		return err
	}
	var after offsets
	if o.file != "" {
		after, err = cl.loadSeekOffsets(ctx, c, o.file)
	} else {
		after, err = cl.resolveSeekOffsets(ctx, to, o.topics, before)
	}
	if err != nil {
		return err
	}
	list := []offsetChange{}
	for _, at := range after.toSortedList(group) {
		list = append(list, offsetChange{at.Topic, at.Partition, before.lookup(at.Topic, at.Partition), at.Offset})
	}
	if !o.dryRun {
		if err := cl.commitOffsets(ctx, group, after); err != nil {
			return err
		}
	}
	return c.print(list, func(w io.Writer) {
		var rows [][]string
		for _, s := range list {
			rows = append(rows, []string{s.Topic, strconv.Itoa(int(s.Partition)), formatOptional(s.Before), strconv.FormatInt(s.After, 10)})
		}
		writeTable(w, []string{"TOPIC", "PARTITION", "BEFORE", "AFTER"}, rows)
		if o.dryRun {
			fmt.Fprintln(w, "\ndry run: no offsets were committed")
		}
	})
}

// commitOffsets commits offsets for a group that has no active members.
func (cl *client) commitOffsets(ctx context.Context, group string, at offsets) error {
	responses, err := cl.admin.CommitOffsets(ctx, group, at.toCommitOffsets())
	if err == nil {
		err = responses.Error()
	}
	if err != nil {
		return groupError(group, err)
	}
	return nil
}

// resolveSeekOffsets resolves to in every partition of topics or, if topics is empty, of the topics
// in before. It returns an error if an offset is out of range.
func (cl *client) resolveSeekOffsets(ctx context.Context, to position, topics []string, before offsets) (offsets, error) {
	partitions := make(map[string][]int32)
	if len(topics) == 0 {
		topics = sortedKeys(before)
	}
	details, err := cl.topicDetails(ctx, topics...)
	if err != nil {
		return nil, err
	}
	for _, topic := range topics {
		partitions[topic] = details[topic].Partitions.Numbers()
	}
	b, err := cl.fetchOffsetBounds(ctx, partitions, readUncommitted)
	if err != nil {
		return nil, err
	}
	after, err := cl.resolvePosition(ctx, to, partitions, b)
	if err != nil {
		return nil, err
	}
	return after, b.checkInRange(after, "specify an offset that is valid in all partitions, or set offsets per partition with --file")
}

// loadSeekOffsets reads offsets from a file and validates them against the cluster. An offset below
// the log start offset is raised to it.
func (cl *client) loadSeekOffsets(ctx context.Context, c *cli, file string) (offsets, error) {
	saved, err := c.readOffsets(file)
	if err != nil {
		return nil, err
	}
	partitions := make(map[string][]int32)
	details, err := cl.topicDetails(ctx, sortedKeys(saved)...)
	if err != nil {
		return nil, err
	}
	for topic := range saved {
		partitions[topic] = sortedKeys(saved[topic])
		for _, p := range partitions[topic] {
			if _, ok := details[topic].Partitions[p]; !ok {
				return nil, &userError{message: fmt.Sprintf("%s: topic %s has no partition %d", file, topic, p), hint: "moldau topic describe " + topic}
			}
		}
	}
	b, err := cl.fetchOffsetBounds(ctx, partitions, readUncommitted)
	if err != nil {
		return nil, err
	}
	for topic := range saved {
		for p, at := range saved[topic] {
			saved.set(topic, p, max(at, b.start[topic][p]))
		}
	}
	return saved, b.checkInRange(saved, "correct the line in "+file)
}

// readOffsets reads lines of topic,partition,offset.
func (c *cli) readOffsets(name string) (offsets, error) {
	in := c.stdin
	if name != "-" {
		f, err := os.Open(name)
		if err != nil {
			return nil, err
		}
		defer f.Close()
		in = f
	}
	found := make(offsets)
	lines := bufio.NewScanner(in)
	for n := 1; lines.Scan(); n++ {
		line := strings.TrimSpace(lines.Text())
		if line == "" || strings.HasPrefix(line, "#") {
			continue
		}
		f := strings.Split(line, ",")
		if len(f) != 3 {
			return nil, fmt.Errorf("%s, line %d: expected topic,partition,offset but got %q", name, n, line)
		}
		p, badPartition := strconv.ParseInt(f[1], 10, 32)
		at, badOffset := strconv.ParseInt(f[2], 10, 64)
		if err := errors.Join(badPartition, badOffset); err != nil || p < 0 || at < 0 {
			return nil, fmt.Errorf("%s, line %d: expected topic,partition,offset but got %q", name, n, line)
		}
		found.set(f[0], int32(p), at)
	}
	if err := lines.Err(); err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	if len(found) == 0 {
		return nil, fmt.Errorf("%s has no offsets", name)
	}
	return found, nil
}
