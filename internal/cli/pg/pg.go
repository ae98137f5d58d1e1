// Package pg has the commands of `moldau pg`.
package pg

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/moldau/moldau/internal/cli/command"
	cliconnector "github.com/moldau/moldau/internal/cli/connector"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/connector/postgres"
)

// New returns the command `moldau pg`.
func New(c *command.CLI) *cobra.Command {
	return command.NewParent("pg", "Copy PostgreSQL tables to topics and topics to tables, exactly once",
		`  moldau pg source shop --dsn-file shop.dsn --tables public.orders,public.customers
  moldau pg sink reports --dsn-file reports.dsn --topics revenue
  moldau pg status`,
		newPostgresSource(c),
		newPostgresSink(c),
		newPostgresResync(c),
		newPostgresDismiss(c),
		cliconnector.NewStatus(c, admin.Postgres),
		cliconnector.NewForget(c, admin.Postgres, "Its topics, its position and everything in the database stay.\n"+
			"The replication slot of a source retains WAL until you drop it."),
	)
}

// commandFlags are those that both commands have besides the flags of their workers.
type commandFlags struct {
	check          bool
	metricsAddress string
}

func (f *commandFlags) add(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.BoolVar(&f.check, "check", false, "only test the preconditions, and print the SQL that fixes each")
	flags.StringVar(&f.metricsAddress, "metrics-address", "", "host:port on which to serve /metrics (default: none)")
}

type checkedConnector interface {
	Run(context.Context) error
	Check(context.Context) (postgres.Findings, error)
}

func (f *commandFlags) run(ctx context.Context, c *command.CLI, runner *postgres.Runner, s checkedConnector) error {
	if !f.check {
		runner.MetricsAddress = f.metricsAddress
		return s.Run(ctx)
	}
	findings, err := s.Check(ctx)
	if err != nil {
		return err
	}
	return printFindings(c, findings)
}

func addDSNFlags(set *pflag.FlagSet, dsn *command.Secret) {
	dsn.AddFlags(set, "dsn", "the connection string, such as postgres://user:password@host/db")
}

func checkConnector(name string, dsn command.Secret) error {
	if err := cliconnector.CheckName(admin.Postgres, name); err != nil {
		return err
	}
	if (dsn.File == "") == (dsn.Variable == "") {
		return command.Usagef("--dsn-file is required, or else --dsn-env")
	}
	return nil
}

func openDatabase(env command.Environ, dsn command.Secret) (*postgres.Database, error) {
	if dsn.File != "" {
		return postgres.OpenDatabase(dsn.File)
	}
	text, err := dsn.Read(env)
	if err != nil {
		return nil, command.Usagef("the DSN: %v", err)
	}
	return postgres.OpenDatabaseAt(text)
}

// newRunner checks a connector's settings without connecting. It logs to standard error.
func newRunner(c *command.CLI, kind admin.ConnectorKind, name string, dsn command.Secret) (*postgres.Runner, error) {
	runner, err := cliconnector.NewRunner(c, admin.Postgres, kind, name)
	if err = cmp.Or(err, checkConnector(name, dsn)); err != nil {
		return nil, err
	}
	database, err := openDatabase(c.Env, dsn)
	if err != nil {
		return nil, command.BlameFlag("dsn-file", err)
	}
	runner.Location = database.String()
	runner.IsPermanent = postgres.IsPermanent
	return &postgres.Runner{Runner: runner, Database: database}, nil
}

// printFindings prints the result of --check, and fails unless all findings are warnings. The text is
// an SQL script, with the problems as comments.
func printFindings(c *command.CLI, findings postgres.Findings) error {
	err := c.Print(append(postgres.Findings{}, findings...), func(w io.Writer) {
		for _, f := range findings {
			level := "problem"
			if f.IsWarning {
				level = "warning"
			}
			fmt.Fprintf(w, "-- %s: %s\n", level, command.Printable(f.Problem))
			if f.Remedy != "" {
				fmt.Fprintf(w, "-- %s\n", command.Printable(f.Remedy))
			}
			if f.SQL != "" {
				fmt.Fprintln(w, f.SQL)
			}
			fmt.Fprintln(w)
		}
		if findings.Err() == nil {
			fmt.Fprintln(w, "-- all preconditions hold")
		}
	})
	if err == nil && findings.Err() != nil {
		return errors.New("some preconditions do not hold; fix the problems above")
	}
	return err
}
