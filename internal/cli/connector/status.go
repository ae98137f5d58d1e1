package connector

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/kit/humanize"
)

// NewStatus returns the subcommand status for the connectors of a system.
func NewStatus(c *command.CLI, system admin.ConnectorSystem) *cobra.Command {
	outdated := ""
	if system == admin.Postgres {
		outdated = "\nIt also fails while a migration has left a table of a source outdated."
	}
	return c.Watchable(&cobra.Command{
		Use:   "status [NAME]",
		Short: "Show what the connectors are doing",
		Long: `Show the state of each connector and its tables. It needs access only to the brokers,
because connectors report to the topic ` + system.StatusTopic() + ` every five seconds.

With a NAME, it fails unless that connector and all its tables are working.` + outdated,
		Example: fmt.Sprintf("  moldau %s status\n  moldau %[1]s status shop -o json", system),
		Args:    command.ArgsBetween(0, 1),
		RunE: c.WithClient(func(ctx context.Context, cl *command.Client, args []string) error {
			name := strings.Join(args, "") // of at most one
			connectors, err := cl.Admin.DescribeConnectors(ctx, system, name, c.Now())
			if err != nil {
				return err
			}
			if len(args) == 0 {
				return printConnectors(c, connectors)
			}
			if len(connectors) == 0 {
				return UnknownNameError(system, args[0])
			}
			if err := printConnectors(c, connectors); err != nil {
				return err
			}
			for _, s := range connectors {
				if s.Failure != "" {
					return fmt.Errorf("the %s %s %s", s.Kind, s.Name, s.Failure)
				}
			}
			return nil
		}),
	})
}

// UnknownNameError returns the error for a name under which no connector has reported.
func UnknownNameError(system admin.ConnectorSystem, name string) error {
	return &admin.Error{
		Message: fmt.Sprintf("no connector named %q has reported", name),
		Hint:    fmt.Sprintf("list connectors with: moldau %s status", commandOf(system)),
	}
}

func commandOf(system admin.ConnectorSystem) string {
	if system == admin.Deliveries {
		return "run"
	}
	return string(system)
}

func printConnectors(c *command.CLI, connectors []admin.ConnectorDescription) error {
	return c.PrintWithSuggestedCommands(connectors, func(w io.Writer) {
		if len(connectors) == 0 {
			fmt.Fprintln(w, "no connectors")
		}
		for i, s := range connectors {
			if i > 0 {
				fmt.Fprintln(w)
			}
			writeConnector(w, s, c.Now())
		}
	})
}

func writeConnector(w io.Writer, s admin.ConnectorDescription, now time.Time) {
	age := max(now.Sub(s.Time), 0).Round(time.Second)
	fields := []string{
		"Connector", fmt.Sprintf("%s (%s)", s.Name, s.Kind),
		"State", fmt.Sprintf("%s, reported %v ago by %s", s.State, age, s.Host),
		"Location", s.Database,
		"Copies", command.FormatOptional(s.Copies), // the processes that run the connector, of which one is active
	}
	if s.Kind == admin.ConnectorSource {
		fields = append(fields, "Position", command.OrDash(s.Position), "Retained WAL",
			command.FormatOptionalBytes(s.RetainedWALBytes))
	}
	if s.Lag != nil {
		fields = append(fields, "Lag", s.Phrase()+command.Printable(s.Remarks()))
	}
	if kept := s.RejectsKept; kept != nil {
		count := admin.Lag{Records: kept.Records, IsLowerBound: kept.IsLowerBound}
		fields = append(fields, "Rejects", count.Phrase()+" in "+s.Rejects)
	}
	if s.Expressions != "" {
		fields = append(fields, "Expressions", s.Expressions, "Digest", s.ExpressionsDigest)
	}
	if s.Error != "" {
		fields = append(fields, "Error", s.Error, "Hint", command.OrDash(s.Hint))
	}
	for _, warning := range s.Warnings {
		fields = append(fields, "Warning", warning)
	}
	command.WriteFields(w, fields...)
	var rows [][]string
	for _, t := range s.Tables {
		count := humanize.Count(t.Rows)
		if t.RowsEstimate > 0 {
			count += " of about " + humanize.Count(t.RowsEstimate)
		}
		if t.SecondsLeft > 0 {
			count += fmt.Sprintf(", %v left", time.Duration(t.SecondsLeft)*time.Second)
		}
		note := cmp.Or(t.Error, t.Warning)
		if note == "" && t.DeadLetters > 0 {
			note = humanize.Plural(t.DeadLetters, "dead letter")
		}
		rows = append(rows,
			[]string{t.Table, t.Topic, t.State, count, command.FormatOptional(t.Lag), command.OrDash(note)})
	}
	headings := []string{"TABLE", "TOPIC", "STATE", "ROWS", "LAG", "NOTE"}
	switch s.Kind {
	case admin.ConnectorPipe, admin.ConnectorDelivery:
		headings = []string{"TO", "FROM", "DELIVERY", "WRITTEN", "LAG", "NOTE"}
	case admin.ConnectorHook:
		headings = []string{"PATH", "TO", "VERIFY", "STORED", "LAG", "NOTE"}
	}
	if len(rows) > 0 {
		command.WriteTable(w, headings, rows)
	}
}

// NewForget returns the subcommand forget. whatStays is the sentence of its help on what it keeps.
func NewForget(c *command.CLI, system admin.ConnectorSystem, whatStays string) *cobra.Command {
	return &cobra.Command{
		Use:     "forget NAME",
		Short:   "Remove a retired connector from the status",
		Long:    "Remove the last report of a connector that no longer runs.\n" + whatStays,
		Example: fmt.Sprintf("  moldau %s forget reports", commandOf(system)),
		Args:    command.ArgsBetween(1, 1),
		RunE: c.WithClient(func(ctx context.Context, cl *command.Client, args []string) error {
			connectors, err := cl.Admin.ListConnectors(ctx, system, c.Now())
			if err != nil {
				return err
			}
			connectors = slices.DeleteFunc(connectors, func(s admin.ConnectorStatus) bool { return s.Name != args[0] })
			if len(connectors) == 0 {
				return UnknownNameError(system, args[0])
			}
			for _, s := range connectors {
				if err := cl.Admin.ForgetConnector(ctx, system, s.Kind, s.Name); err != nil {
					return err
				}
			}
			return c.Print(connectors, func(w io.Writer) { fmt.Fprintf(w, "forgot %s\n", args[0]) })
		}),
	}
}
