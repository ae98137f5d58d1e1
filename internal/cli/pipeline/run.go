package pipeline

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/moldau/moldau/internal/cli/command"
	cliconnector "github.com/moldau/moldau/internal/cli/connector"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/apply"
	"github.com/moldau/moldau/internal/connector"
	"github.com/moldau/moldau/internal/connector/supervisor"
)

// New returns the command `moldau run`.
func New(c *command.CLI) *cobra.Command {
	var tried, input string
	overrides := pflag.NewFlagSet("", pflag.ContinueOnError)
	overrides.SortFlags = false
	new(settings).Add(overrides)
	cmd := &cobra.Command{
		Use:   "run FILE",
		Short: "Run the sources, hooks, pipes, deliveries and sinks of a file",
		Long: `Run the workers of a file of 'moldau apply', or of a directory, until interrupted. Apply it
first, which creates the topics, queues and ACLs. docs/develop/records/run.md has the format:

  hooks:
    - {name: stripe, to: payments, verify: stripe, secret: {env: STRIPE_SECRET}}
  pipes:
    - {name: mask, topics: payments, to: masked, map: del(.value.email)}
  deliveries:
    - {name: crm, topic: masked, url: "https://crm.example/payments"}

The fields of a worker are the flags of its command. A worker that stops is started again,
and stops no other. Several processes with the same file share the work or stand by.
The flags for the ports override the section run.`,
		Example: `  moldau run shop.yaml
  moldau run shop.yaml --sasl-username shop --sasl-password-file shop.txt --metrics-address :9645
  moldau run shop.yaml --try mask --input payments.jsonl
  moldau run status shop.yaml`,
		Args: command.ArgsBetween(1, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if (tried == "") != (input == "") {
				return command.Usagef("--try and --input need each other")
			}
			f, err := load(args[0], c.Stdin)
			if err != nil {
				return err
			}
			if tried != "" {
				return f.try(cmd.Context(), c, tried, input)
			}
			p, err := f.prepare(c, overrides)
			if err != nil {
				return err
			}
			defer p.Close()
			command.TuneGCForRecords(cmd.Context(), c)
			return p.Run(cmd.Context())
		},
	}
	set := cmd.Flags()
	set.SortFlags = false
	set.StringVar(&tried, "try", "", "only print what this hook, pipe or delivery makes of --input; needs no cluster")
	set.StringVar(&input, "input", "", "file with records as for 'produce --json', or - for standard input")
	set.AddFlagSet(overrides)
	cmd.AddCommand(newStatus(c), cliconnector.NewForget(c, admin.Deliveries, "This one is for deliveries, "+
		"whose queues stay. The other workers have 'pg forget', 'hook forget' and 'pipe forget'."))
	return cmd
}

// Process is a pipeline whose secrets are read, and whose port for hooks is open.
type Process struct{ supervisor supervisor.Supervisor }

// Prepare returns the pipeline of a file, or nil if it has no workers. The caller must call Close.
func Prepare(c *command.CLI, path string) (*Process, error) {
	f, err := load(path, nil /* stdin */)
	if f.IsEmpty() {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	return f.prepare(c, new(pflag.FlagSet))
}

// Run works until ctx ends, or all workers have finished.
func (p *Process) Run(ctx context.Context) error { return p.supervisor.Run(ctx) }

// Close closes the port of the hooks.
func (p *Process) Close() {
	if hooks := p.supervisor.Hooks; hooks != nil {
		hooks.Close()
	}
}

func (f *File) prepare(c *command.CLI, overrides *pflag.FlagSet) (*Process, error) {
	c = new(*c)
	c.Stderr = command.NewLockedWriter(c.Stderr)
	target, err := c.Target()
	if err != nil {
		return nil, err
	}
	p := new(Process)
	s := &p.supervisor
	s.Log = cliconnector.NewLog(c)
	chosen, user, err := f.settings(overrides)
	mistakes := []error{err}
	for _, w := range f.workers {
		mistakes = append(mistakes, s.Add(func() (connector.Job, error) { return w.build(c) }))
	}
	if err := errors.Join(mistakes...); err != nil {
		return nil, err
	}
	if login := target.Login.Username; login != "" && user != "" && login != user {
		s.Log.Warn("the login is not that of the section run, which has the ACLs", "login", login, "user", user)
	}
	s.MetricsAddress = chosen.metricsAddress
	if slices.ContainsFunc(f.workers, func(w worker) bool { return w.needs.Kind == admin.ConnectorHook }) {
		s.Hooks, err = chosen.port.Listen(s.Log)
	}
	return p, err
}

// settings returns the section run, with the flags of the command line in the place of its fields.
func (f *File) settings(overrides *pflag.FlagSet) (_ *settings, user string, err error) {
	s := &overridden{overrides: overrides}
	d := &apply.Declaration{Section: apply.RunSection}
	if len(f.runs) > 1 {
		return nil, "", f.runs[1].Mistake("", errors.New("one process can have only one section run"))
	}
	if len(f.runs) == 1 {
		d = f.runs[0]
	}
	return &s.settings, d.Name, withFields(d, s, s.override)
}

type overridden struct {
	settings
	set, overrides *pflag.FlagSet
}

func (o *overridden) Add(set *pflag.FlagSet) {
	o.set = set
	o.settings.Add(set)
}

func (o *overridden) override() (err error) {
	o.overrides.VisitAll(func(flag *pflag.Flag) {
		if flag.Changed {
			err = errors.Join(err, o.set.Set(flag.Name, flag.Value.String()))
		}
	})
	return err
}

// try takes a name, or a kind and a name with a slash between them.
func (f *File) try(ctx context.Context, c *command.CLI, name, input string) error {
	var names []string
	var chosen []worker
	for _, w := range f.workers {
		if _, canTry := newWorkerFlags(w.Section).(triedFlags); canTry {
			names = append(names, string(w.needs.Kind)+"/"+w.Name)
			if w.Name == name || names[len(names)-1] == name {
				chosen = append(chosen, w)
			}
		}
	}
	if len(chosen) != 1 {
		return command.Usagef("--try must name one of %s", strings.Join(names, ", "))
	}
	flags := newWorkerFlags(chosen[0].Section)
	if err := withFields(chosen[0].Declaration, flags, func() error { return nil }); err != nil {
		return err
	}
	return flags.(triedFlags).Try(ctx, c, input)
}
