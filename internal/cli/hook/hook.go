// Package hook has the command `moldau hook`.
package hook

import (
	"context"
	"errors"

	"github.com/spf13/cobra"

	"github.com/moldau/moldau/internal/cli/command"
	cliconnector "github.com/moldau/moldau/internal/cli/connector"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/connector"
	"github.com/moldau/moldau/internal/kit/metric"
)

// New returns the command `moldau hook`.
func New(c *command.CLI) *cobra.Command {
	var f Flags
	var port Port
	var metricsAddress string
	cmd := &cobra.Command{
		Use:   "hook NAME",
		Short: "Store signed webhooks in a topic",
		Long: `Serve POST /hooks/NAME until interrupted. The body of a request whose signature is right
becomes the value of a record, byte for byte, and the response follows once that is stored.
Any other request stores nothing. The sender needs no login.

Give two secrets during a rotation. Their files and the certificate are read again when they
change. Any number of processes can serve the same NAME.`,
		Example: `  moldau hook stripe --to payments --verify stripe --secret-env STRIPE_SECRET --key .value.id
  moldau hook ci --to builds --verify github --secret-file github.txt --address :8443 --certificate site.pem
  moldau hook status`,
		Args: command.ArgsBetween(1, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			job, err := f.Build(c, args[0])
			if err != nil {
				return err
			}
			job.Runner.MetricsAddress = metricsAddress
			command.TuneGCForRecords(cmd.Context(), c)
			return serve(cmd.Context(), job, port)
		},
	}
	set := cmd.Flags()
	set.SortFlags = false
	f.Add(set)
	port.Add(set)
	set.StringVar(&metricsAddress, "metrics-address", "", "host:port on which to serve /metrics (default: none)")
	cmd.AddCommand(
		cliconnector.NewStatus(c, admin.Hooks),
		cliconnector.NewForget(c, admin.Hooks, "Its topic stays."),
	)
	return cmd
}

// serve stops the hook after the server, so that the last requests are stored.
func serve(ctx context.Context, job connector.Job, port Port) error {
	server, err := port.Listen(job.Runner.Log)
	if err != nil {
		return err
	}
	server.Route(job.Runner.Name, job.Handler)
	ownMetrics := job.Runner.Metrics
	job.Runner.Metrics = func(w *metric.Writer) {
		ownMetrics(w)
		server.WriteMetrics(w)
	}
	serving, stopServing := context.WithCancel(ctx)
	working, stopWorking := context.WithCancel(context.WithoutCancel(ctx))
	served := make(chan error, 1)
	go func() {
		defer stopWorking()
		served <- server.Serve(serving)
	}()
	err = job.Run(working)
	stopServing()
	return errors.Join(err, <-served)
}
