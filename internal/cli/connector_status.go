package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/kit/humanize"
)

func newConnectorStatus(c *cli, system admin.ConnectorSystem) *cobra.Command {
	return c.watchable(&cobra.Command{
		Use:   "status [NAME]",
		Short: "Show what the connectors are doing",
		Long: `Show the state of each connector and its tables. It needs access only to the brokers,
because connectors report to the topic ` + system.StatusTopic() + ` every five seconds.

With a NAME, it fails unless that connector and all its tables are working.`,
		Example: fmt.Sprintf("  moldau %s status\n  moldau %[1]s status shop -o json", system),
		Args:    argsBetween(0, 1),
		RunE: c.withClient(func(ctx context.Context, cl *client, args []string) error {
			connectors, err := cl.admin.ListConnectors(ctx, system, c.now())
			if err != nil {
				return err
			}
			if len(args) == 0 {
				return c.printConnectors(connectors)
			}
			connectors = slices.DeleteFunc(connectors, func(s admin.ConnectorStatus) bool { return s.Name != args[0] })
			if len(connectors) == 0 {
				return unknownConnector(system, args[0])
			}
			if err := c.printConnectors(connectors); err != nil {
				return err
			}
			for _, s := range connectors {
				if !s.IsWorking() {
					return fmt.Errorf("the %s %s is not working", s.Kind, s.Name)
				}
			}
			return nil
		}),
	})
}

func unknownConnector(system admin.ConnectorSystem, name string) error {
	return &admin.Error{
		Message: fmt.Sprintf("no connector named %q has reported", name),
		Hint:    fmt.Sprintf("list connectors with: moldau %s status", system),
	}
}

func (c *cli) printConnectors(connectors []admin.ConnectorStatus) error {
	return c.printWithSuggestedCommands(connectors, func(w io.Writer) {
		if len(connectors) == 0 {
			fmt.Fprintln(w, "no connectors")
		}
		for i, s := range connectors {
			if i > 0 {
				fmt.Fprintln(w)
			}
			writeConnector(w, s, c.now())
		}
	})
}

func writeConnector(w io.Writer, s admin.ConnectorStatus, now time.Time) {
	age := max(now.Sub(s.Time), 0).Round(time.Second)
	fields := []string{
		"Connector", fmt.Sprintf("%s (%s)", s.Name, s.Kind),
		"State", fmt.Sprintf("%s, reported %v ago by %s", s.State, age, s.Host),
		"Location", s.Database,
		"Copies", formatOptional(s.Copies), // the processes that run the connector, of which one is active
	}
	if s.Kind == admin.ConnectorSource {
		fields = append(fields, "Position", orDash(s.Position), "Retained WAL", formatOptionalBytes(s.RetainedWALBytes))
	}
	if s.Error != "" {
		fields = append(fields, "Error", s.Error, "Hint", orDash(s.Hint))
	}
	writeFields(w, fields...)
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
		rows = append(rows, []string{t.Table, t.Topic, t.State, count, formatOptional(t.Lag), orDash(note)})
	}
	if len(rows) > 0 {
		writeTable(w, []string{"TABLE", "TOPIC", "STATE", "ROWS", "LAG", "NOTE"}, rows)
	}
}

func newConnectorForget(c *cli, system admin.ConnectorSystem, whatStays string) *cobra.Command {
	return &cobra.Command{
		Use:     "forget NAME",
		Short:   "Remove a retired connector from the status",
		Long:    "Remove the last report of a connector that no longer runs.\n" + whatStays,
		Example: fmt.Sprintf("  moldau %s forget reports", system),
		Args:    argsBetween(1, 1),
		RunE: c.withClient(func(ctx context.Context, cl *client, args []string) error {
			connectors, err := cl.admin.ListConnectors(ctx, system, c.now())
			if err != nil {
				return err
			}
			connectors = slices.DeleteFunc(connectors, func(s admin.ConnectorStatus) bool { return s.Name != args[0] })
			if len(connectors) == 0 {
				return unknownConnector(system, args[0])
			}
			for _, s := range connectors {
				if err := cl.admin.ForgetConnector(ctx, system, s.Kind, s.Name); err != nil {
					return err
				}
			}
			return c.print(connectors, func(w io.Writer) { fmt.Fprintf(w, "forgot %s\n", args[0]) })
		}),
	}
}
