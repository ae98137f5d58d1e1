package pipeline

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/kit/humanize"
)

func newStatus(c *command.CLI) *cobra.Command {
	return c.Watchable(&cobra.Command{
		Use:   "status [FILE]",
		Short: "Show the state and the lag of all workers",
		Long: `Show the sources, hooks, pipes, deliveries and sinks that have reported to the cluster.
With a FILE, show only its workers, and fail unless all of them are working.`,
		Example: "  moldau run status\n  moldau run status shop.yaml -o json",
		Args:    command.ArgsBetween(0, 1),
		RunE: c.WithClient(func(ctx context.Context, cl *command.Client, args []string) error {
			if len(args) == 0 {
				systems := []admin.ConnectorSystem{admin.Postgres, admin.Hooks, admin.Pipes, admin.Deliveries}
				all, err := listReports(ctx, c, cl.Admin, systems)
				return cmp.Or(err, printStatus(c, all))
			}
			f, err := load(args[0], c.Stdin)
			if err != nil {
				return err
			}
			return f.showStatus(ctx, c, cl.Admin)
		}),
	})
}

func listReports(
	ctx context.Context, c *command.CLI, cl *admin.Client, systems []admin.ConnectorSystem,
) ([]admin.ConnectorDescription, error) {
	all := []admin.ConnectorDescription{}
	for _, system := range systems {
		reports, err := cl.DescribeConnectors(ctx, system, "" /* name */, c.Now())
		if err != nil {
			return all, err
		}
		all = append(all, reports...)
	}
	return all, nil
}

func (f *File) showStatus(ctx context.Context, c *command.CLI, cl *admin.Client) error {
	var systems []admin.ConnectorSystem
	for _, w := range f.workers {
		if !slices.Contains(systems, w.needs.System) {
			systems = append(systems, w.needs.System)
		}
	}
	all, err := listReports(ctx, c, cl, systems)
	if err != nil {
		return err
	}
	var own []admin.ConnectorDescription
	var failing []string
	for _, w := range f.workers {
		silent := admin.ConnectorStatus{Kind: w.needs.Kind, Name: w.Name, State: admin.ConnectorDown}
		s := silent.Describe(w.needs.System)
		isOwn := func(other admin.ConnectorDescription) bool { return other.Kind == s.Kind && other.Name == s.Name }
		if i := slices.IndexFunc(all, isOwn); i >= 0 {
			s = all[i]
		}
		own = append(own, s)
		if s.Failure != "" {
			failing = append(failing, fmt.Sprintf("%s %s", s.Kind, s.Name))
		}
	}
	if err := printStatus(c, own); err != nil || failing == nil {
		return err
	}
	return fmt.Errorf("not working: %s", strings.Join(failing, ", "))
}

func printStatus(c *command.CLI, workers []admin.ConnectorDescription) error {
	return c.PrintWithSuggestedCommands(workers, func(w io.Writer) {
		var rows [][]string
		var notes []string
		for _, s := range workers {
			var written int64
			for _, t := range s.Tables {
				written += t.Rows
			}
			copies, lag := command.FormatOptional(s.Copies), "-"
			if s.Lag != nil {
				lag = s.Count() + s.Remarks()
			}
			rows = append(rows, []string{string(s.Kind), s.Name, string(s.State), copies, humanize.Count(written), lag})
			notes = append(notes, notesOf(s)...)
		}
		command.WriteTable(w, []string{"KIND", "NAME", "STATE", "COPIES", "RECORDS", "LAG"}, rows)
		for _, note := range notes {
			fmt.Fprintln(w, command.Printable(note))
		}
	})
}

func notesOf(s admin.ConnectorDescription) (notes []string) {
	texts := append([]string{s.Error, s.Hint}, s.Warnings...)
	for _, t := range s.Tables {
		texts = append(texts, t.Error, t.Warning)
		if t.DeadLetters > 0 {
			texts = append(texts, humanize.Plural(t.DeadLetters, "record")+" of "+t.Topic+" failed")
		}
	}
	for _, text := range texts {
		if text != "" {
			notes = append(notes, fmt.Sprintf("%s %s: %s", s.Kind, s.Name, text))
		}
	}
	return notes
}
