// Package hook has the command `moldau hook`.
package hook

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/moldau/moldau/internal/cli/command"
	cliconnector "github.com/moldau/moldau/internal/cli/connector"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/webhook"
	"github.com/moldau/moldau/internal/connector"
	"github.com/moldau/moldau/internal/connector/hook"
	"github.com/moldau/moldau/internal/kit/metric"
	"github.com/moldau/moldau/internal/proto/ident"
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

// Flags say what a hook accepts and stores.
type Flags struct {
	to, key, timestamp           string
	sender                       webhook.Sender
	secretFiles, secretVariables []string
	headers                      []string
}

// Add defines the flags.
func (f *Flags) Add(set *pflag.FlagSet) {
	set.StringVar(&f.to, "to", "", "topic to write")
	set.Var(command.NewEnumFlag((*string)(&f.sender.Scheme), "", webhook.SchemeNames()...), "verify",
		"how the sender signs; none stores the requests of anybody")
	set.StringArrayVar(&f.secretFiles, "secret-file", nil, "file with the signing secret; repeatable")
	set.StringArrayVar(&f.secretVariables, "secret-env", nil, "environment variable with the same; repeatable")
	set.StringVar(&f.sender.Header, "signature-header", "", "header with the body's HMAC-SHA256, for --verify hmac")
	set.StringVar(&f.key, "key", "", "expression for the key, such as .value.id")
	set.StringVar(&f.timestamp, "timestamp", "", "expression for the timestamp (default: the time of arrival)")
	set.StringSliceVar(&f.headers, "headers", nil, "further headers of the request that the record gets")
}

func (f *Flags) check(name string) (webhook.Shape, error) {
	scheme := f.sender.Scheme
	hasSecret := len(f.secretFiles)+len(f.secretVariables) > 0
	err := cliconnector.CheckName(admin.Hooks, name)
	switch {
	case err != nil:
	case ident.CheckTopicName(f.to) != nil:
		err = command.Usagef("--to needs the name of a topic")
	case scheme == "":
		err = command.Usagef("--verify is required: one of %s", strings.Join(webhook.SchemeNames(), ", "))
	case scheme == webhook.Unsigned && hasSecret:
		err = command.Usagef("--verify none would ignore the secret")
	case scheme != webhook.Unsigned && !hasSecret:
		err = command.Usagef("--verify %s needs --secret-file or --secret-env", scheme)
	case (scheme == webhook.HMAC) != (f.sender.Header != ""):
		err = command.Usagef("--verify hmac and --signature-header need each other")
	}
	if err != nil {
		return webhook.Shape{}, err
	}
	shape, err := webhook.NewShape(f.key, f.timestamp, slices.Concat(f.headers, f.sender.UsualHeaders()))
	if err != nil {
		return shape, command.AsUsageError(err)
	}
	return shape, nil
}

// Build checks the flags and reads the secrets.
func (f *Flags) Build(c *command.CLI, name string) (connector.Job, error) {
	shape, err := f.check(name)
	if err != nil {
		return connector.Job{}, err
	}
	runner, err := cliconnector.NewRunner(c, admin.Hooks, admin.ConnectorHook, name)
	if err != nil {
		return connector.Job{}, err
	}
	keys := func() ([][]byte, error) { return f.readKeys(c.Env) }
	h, err := hook.New(runner, hook.Options{Topic: f.to, Sender: f.sender, Keys: keys, Shape: shape})
	if err != nil {
		return connector.Job{}, command.AsUsageError(err)
	}
	return connector.Job{Runner: runner, Run: h.Run, Handler: h}, nil
}

func (f *Flags) readKeys(env command.Environ) (keys [][]byte, err error) {
	for i, name := range slices.Concat(f.secretFiles, f.secretVariables) {
		secret, flag := command.Secret{Variable: name}, "--secret-env"
		if i < len(f.secretFiles) {
			secret, flag = command.Secret{File: name}, "--secret-file"
		}
		text, err := secret.Read(env)
		var key []byte
		if err == nil {
			key, err = f.sender.Key(text)
		}
		if err != nil {
			return nil, fmt.Errorf("%s: %w", flag, err)
		}
		keys = append(keys, key)
	}
	return keys, nil
}
