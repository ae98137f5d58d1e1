package cluster

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/term"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/cli/pipeline"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/apply"
	"github.com/moldau/moldau/internal/client/recordjson"
	"github.com/moldau/moldau/internal/client/schemas"
	"github.com/moldau/moldau/internal/kit/humanize"
)

// applyOptions are the flags of the apply command.
type applyOptions struct {
	apply.Options
	files       []string
	dryRun, yes bool
}

// NewApply returns the command `moldau apply`.
func NewApply(c *command.CLI) *cobra.Command {
	var o applyOptions
	cmd := &cobra.Command{
		Use:   "apply -f FILE",
		Short: "Make topics, queues, users, ACLs, quotas and schemas match YAML files",
		Long: `Compare the cluster with YAML files, print the plan, and make the changes. Mistakes are
reported with file and line before anything changes. The command can be repeated, also
after a failure. 'moldau export' writes such a file, and docs/operate/apply/file.md has the format:

  topics:
    - name: orders
      partitions: 6
      configs:
        retention.ms: 30d

For the workers of 'moldau run', it creates the topics, queues and ACLs that they need.

Nothing is deleted without --prune and --scope. A deletion, or more partitions for a topic
with records, needs a confirmation or --yes. A change that can delete records, such as a
shorter retention, also needs --allow-data-loss with the name of the topic. More partitions
for the input of a stateful streams application need --allow-breaking with its name.`,
		Example: `  moldau apply -f shop.yaml --dry-run
  moldau apply -f shop.yaml
  moldau apply -f cluster/ --check
  moldau apply -f shop.yaml --prune topics,acls --scope 'shop*'`,
		Args: command.ArgsBetween(0, 0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := o.check(); err != nil {
				return err
			}
			return runApply(cmd.Context(), c, o)
		},
	}
	flags := cmd.Flags()
	flags.SortFlags = false
	flags.StringArrayVarP(&o.files, "file", "f", nil,
		"YAML file, directory of such files, or - for standard input (repeatable)")
	flags.BoolVar(&o.dryRun, "dry-run", false, "print and validate the plan, and change nothing")
	flags.BoolVar(&o.CompareOnly, "check", false,
		"only compare, which needs no permission to change; the exit code is 3 if the cluster differs")
	flags.Var(command.NewEnumListFlag(&o.Prune, apply.PruneKinds()...), "prune",
		"delete what the files lack, of these kinds: "+strings.Join(apply.PruneKinds(), ", "))
	flags.StringSliceVar((*[]string)(&o.Scope), "scope", nil,
		"names or patterns that --prune may delete, such as 'shop-*' or '*'; an ACL has its principal's name")
	flags.IntVar(&o.DeletionsMax, "max-deletions", 10, "refuse a plan with more deletions")
	flags.StringSliceVar((*[]string)(&o.AllowDataLoss), "allow-data-loss", nil,
		"names or patterns of the topics whose records a change may delete")
	flags.StringSliceVar(&o.AllowBreaking, "allow-breaking", nil,
		"streams applications whose state may become unusable through added partitions")
	flags.BoolVarP(&o.yes, "yes", "y", false, "do not ask for a confirmation")
	return cmd
}

func (o applyOptions) check() error {
	switch {
	case len(o.files) == 0 || slices.Contains(o.files, ""):
		return command.Usagef("name a file with -f FILE, or standard input with -f -")
	case len(o.Prune) > 0 && len(o.Scope) == 0:
		return command.Usagef("--prune needs --scope with the names that it may delete, such as 'shop-*' or '*'")
	case len(o.Prune) == 0 && len(o.Scope) > 0:
		return command.Usagef("--scope only limits --prune; everything in the files is applied")
	case o.DeletionsMax < 0:
		return command.Usagef("--max-deletions must be at least 0")
	}
	return checkApplyPatterns(slices.Concat(o.Scope, o.AllowDataLoss))
}

func checkApplyPatterns(patterns []string) error {
	for _, pattern := range patterns {
		if _, err := path.Match(pattern, ""); err != nil || pattern == "" {
			return command.Usagef("%q is not a name or a pattern such as 'shop-*'", pattern)
		}
		// Other syntax of regular expressions is valid here, in a pattern or in a principal's name.
		if err := command.CheckWildcard(pattern); err != nil && strings.Contains(pattern, ".*") {
			return err
		}
	}
	return nil
}

func runApply(ctx context.Context, c *command.CLI, o applyOptions) error {
	sources := apply.Sources{Paths: o.files, Stdin: c.Stdin, Getenv: c.Env.Get, Workers: new(pipeline.File).Add}
	manifest, err := apply.Load(sources)
	if err != nil {
		return err
	}
	defer c.ShowWaiting()()
	cluster, err := connectToApply(ctx, c)
	if err != nil {
		return err
	}
	defer cluster.Admin.Kafka.Close()
	plan, err := apply.NewPlan(ctx, cluster, manifest, o.Options)
	if err != nil {
		return err
	}
	var text strings.Builder
	writeApplyPlan(c, &text, plan, cluster.Address)
	if c.Output != "json" {
		if _, err := io.WriteString(c.Stdout, text.String()); err != nil {
			return err
		}
	}
	switch {
	case o.CompareOnly && plan.HasDrift():
		err = command.ErrDrift
	case o.CompareOnly, o.dryRun:
		// This fails if the plan deletes more, or loses more data, than the flags allow.
		err = plan.CheckAllowed()
	default:
		err = confirmAndApply(ctx, c, plan, o, text.String())
	}
	printErr := c.Print(plan, func(w io.Writer) { writeApplyOutcome(w, plan) })
	if err != nil {
		return err
	}
	return printErr
}

func confirmAndApply(ctx context.Context, c *command.CLI, plan *apply.Plan, o applyOptions, planText string) error {
	if err := plan.CheckAllowed(); err != nil {
		return err
	}
	if plan.NeedsConfirmation() && !o.yes {
		if err := confirmPlan(ctx, c, planText); err != nil {
			return err
		}
	}
	status := command.NewProgress(c.Stderr)
	defer status.Clear()
	return plan.Apply(ctx, func(done int) {
		if status.Terminal {
			status.Show(fmt.Sprintf("%d of %d changes are done", done, len(plan.Changes)))
		}
	})
}

// confirmPlan asks on the terminal. It shows the plan there unless standard output has done so.
func confirmPlan(ctx context.Context, c *command.CLI, planText string) error {
	if in, isFile := c.Stdin.(*os.File); !isFile || !term.IsTerminal(int(in.Fd())) {
		return &admin.Error{
			Message: "nothing was changed, because the plan has deletions or risks that need a confirmation",
			Hint:    "read the plan, and add --yes",
		}
	}
	if c.Output == "json" || !command.IsTerminal(c.Stdout) {
		fmt.Fprint(c.Stderr, planText)
	}
	fmt.Fprint(c.Stderr, "This cannot be undone. Type yes to apply the plan: ")
	answers := make(chan string, 1)
	go func() { // ends with the process if ctx ends first
		line, _ := bufio.NewReader(c.Stdin).ReadString('\n') // a failure is no consent
		answers <- strings.TrimSpace(line)
	}()
	select {
	case answer := <-answers:
		if answer == "yes" {
			return nil
		}
	case <-ctx.Done():
	}
	return errors.New("nothing was changed")
}

// connectToApply returns the cluster for package apply. The caller must close its Kafka client.
func connectToApply(ctx context.Context, c *command.CLI) (apply.Cluster, error) {
	// The target has the addresses and credentials from the flags and from the settings that
	// `moldau context` has saved.
	t, err := c.Target()
	if err != nil {
		return apply.Cluster{}, err
	}
	cl, err := c.Connect(ctx)
	if err != nil {
		return apply.Cluster{}, err
	}
	return apply.Cluster{
		Admin:    cl.Admin,
		Registry: func(ctx context.Context) (*schemas.Client, error) { return connectToRegistry(ctx, c, cl) },
		Dialer:   cl.Dialer,
		Address:  cl.OptValue(kgo.SeedBrokers).([]string)[0],
		Username: t.Login.Username,
	}, nil
}

func connectToRegistry(ctx context.Context, c *command.CLI, cl *command.Client) (*schemas.Client, error) {
	config, err := c.RegistryConfig(ctx, cl)
	// Package apply has an error of its own for a cluster without a schema registry.
	if hinted, ok := errors.AsType[*admin.Error](err); ok && errors.Is(err, recordjson.ErrNoRegistry) {
		hinted.Err = apply.ErrNoRegistry
	}
	if err != nil {
		return nil, err
	}
	return command.NewSchemaClient(config)
}

var actionSigns = map[apply.Action]string{apply.Create: "+", apply.Update: "~", apply.Delete: "-"}

func writeApplyPlan(c *command.CLI, w io.Writer, plan *apply.Plan, address string) {
	counts := map[apply.Action]int{}
	for _, change := range plan.Changes {
		counts[change.Action]++
		fmt.Fprintln(w, actionSigns[change.Action], change.Kind, change.Name)
		for _, detail := range change.Details {
			fmt.Fprintln(w, "   ", detail)
		}
		for _, risk := range change.Risks {
			fmt.Fprintln(w, "    warning:", risk.Text)
		}
	}
	for _, note := range plan.Notes {
		// A note may suggest a command, which needs flags such as --bootstrap-server too.
		fmt.Fprintln(w, "note:", c.AddFlagsToSuggestions(note))
	}
	summary := "no changes"
	if len(plan.Changes) > 0 {
		summary = fmt.Sprintf("%d to create, %d to update, %d to delete",
			counts[apply.Create], counts[apply.Update], counts[apply.Delete])
	}
	fmt.Fprintf(w, "%s in cluster %s at %s\n", summary, plan.ClusterID, address)
}

// writeApplyOutcome says what was done. It writes nothing if no change was attempted.
func writeApplyOutcome(w io.Writer, plan *apply.Plan) {
	byStatus := map[apply.Status][]*apply.Change{}
	for _, change := range plan.Changes {
		byStatus[change.Status] = append(byStatus[change.Status], change)
	}
	done, failed := byStatus[apply.Done], byStatus[apply.Failed]
	if len(failed) == 0 {
		if len(done) > 0 {
			fmt.Fprintln(w, "applied", humanize.Plural(int64(len(done)), "change"))
		}
		// A change is overtaken if another client has changed the same thing first.
		if overtaken := byStatus[apply.Overtaken]; len(overtaken) > 0 {
			fmt.Fprintln(w, "another client was first with", humanize.Plural(int64(len(overtaken)), "change"))
		}
		return
	}
	for _, change := range slices.Concat(done, failed) {
		fmt.Fprintf(w, "%s: %s\n", change.Status, change)
	}
	fmt.Fprintf(w, "%d done, %d failed, %d not started; repeat the command to finish\n",
		len(done), len(failed), len(byStatus[apply.Planned]))
}
