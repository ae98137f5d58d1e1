package topic

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/kit/units"
)

type countOptions struct{ per, from, until string }

func newTopicCount(c *command.CLI) *cobra.Command {
	var o countOptions
	cmd := &cobra.Command{
		Use:   "count NAME",
		Short: "Estimate the records of a topic over time",
		Long: `Print how many records a topic has for each step of time, without reading them. The numbers
are differences of offsets, so they include transaction markers and compacted records, and
a late record counts in the step in which it was written. A range has at most 2,000 steps.`,
		Example: `  moldau topic count orders
  moldau topic count access --per 1m --from @-6h`,
		Args:              command.ArgsBetween(1, 1),
		ValidArgsFunction: c.CompleteTopics,
		RunE:              func(cmd *cobra.Command, args []string) error { return count(cmd.Context(), c, args[0], o) },
	}
	f := cmd.Flags()
	f.StringVar(&o.per, "per", "", "the length of a step, such as 1m or 1d (default: about 24 steps)")
	f.StringVar(&o.from, "from", "", "the first time, such as @-6h (default: that of the oldest record)")
	f.StringVar(&o.until, "until", "", "the time at which the last step ends (default: now)")
	return cmd
}

func (o countOptions) parse(topic string, now time.Time) (q admin.CountQuery, err error) {
	q.Topic = topic
	if q.From, err = parseTime("--from", o.from, now, time.Time{}); err != nil {
		return q, err
	}
	if q.Until, err = parseTime("--until", o.until, now, now); err != nil {
		return q, err
	}
	if !q.From.Before(q.Until) {
		return q, command.Usagef("--from must be before --until")
	}
	if o.per == "" {
		return q, nil
	}
	if q.Step, err = units.ParseDuration(o.per); err != nil || q.Step < time.Second {
		return q, command.Usagef("--per must be a duration of at least 1s, such as 5m or 1d")
	}
	return q, nil
}

func parseTime(flag, text string, now, otherwise time.Time) (time.Time, error) {
	if text == "" {
		return otherwise, nil
	}
	position, err := admin.ParsePosition(text, now)
	if err != nil || position.Kind != admin.PositionTime {
		return otherwise, command.Usagef("%s must be a time, such as @2026-01-01 or @-6h", flag)
	}
	return time.UnixMilli(position.N).In(now.Location()), nil
}

func count(ctx context.Context, c *command.CLI, topic string, o countOptions) error {
	q, err := o.parse(topic, c.Now())
	if err != nil {
		return err
	}
	defer c.ShowWaiting()()
	cl, err := c.Connect(ctx)
	if err != nil {
		return err
	}
	defer cl.Close()
	counts, err := cl.Admin.CountOverTime(ctx, q)
	if err != nil {
		return err
	}
	if counts.Unplaced > 0 {
		fmt.Fprintf(c.Stderr, "warning: %s at or after a timestamp in the future cannot be placed in a step\n",
			humanize.Plural(counts.Unplaced, "record"))
	}
	return c.Print(counts, func(w io.Writer) {
		if len(counts.Steps) == 0 {
			fmt.Fprintln(w, "no records")
			return
		}
		var rows [][]string
		for _, step := range counts.Steps {
			rows = append(rows, []string{step.Start.Format(time.RFC3339), humanize.Count(step.Records)})
		}
		command.WriteTable(w, []string{"FROM", "RECORDS (ESTIMATE)"}, rows)
	})
}
