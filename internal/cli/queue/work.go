package queue

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/queue"
	"github.com/moldau/moldau/internal/client/queue/worker"
	"github.com/moldau/moldau/internal/connector"
	"github.com/moldau/moldau/internal/kit/humanize"
)

// exitDataError is EX_DATAERR of sysexits.h.
const exitDataError = 65

// concurrencyMax is half of the share sessions that a broker allows by default.
const concurrencyMax = 1000

// postTimeout replaces the lock duration as the default limit, because a request that hangs is common.
const postTimeout = time.Minute

// describeTimeout limits how long an unavailable broker can hold up the summary.
const describeTimeout = 5 * time.Second

func newQueueWork(c *command.CLI) *cobra.Command {
	var f WorkFlags
	var metricsAddress string
	options := &f.options
	cmd := &cobra.Command{
		Use:   "work NAME [-- COMMAND [ARG...]]",
		Short: "Run a command or post to a URL for each record of a queue",
		Long: `Runs COMMAND once per delivery, with the record's value on standard input, and renews
the record's lock while it runs. Its exit status decides what happens to the record:

  0         accepted
  65        rejected: it becomes a dead letter at once (see --reject-status)
  126, 127  the command could not be run: the record stays in the queue, and work fails
  other     released: it is delivered again after the backoff, or is dead after its last attempt

The environment has MOLDAU_QUEUE, and MOLDAU_RECORD_ followed by TOPIC, PARTITION,
OFFSET, TIMESTAMP (Unix milliseconds), ATTEMPT, KEY, KEY_BASE64 and HEADERS (JSON).

With --post, each value is the body of a request instead. 2xx accepts the record. A failure
spends an attempt only if other records succeed. While none does, or after 429, work slows
down and probes the endpoint. Retry-After is honored. After a redirect, 401 or another status
that shows wrong settings, the record stays in the queue and work fails.

On SIGINT or SIGTERM, work takes no more records and lets the running commands finish.`,
		Example: `  moldau queue work emails -- ./send-email
  moldau queue work thumbnails --concurrency 8 --command-timeout 2m -- python3 resize.py
  moldau queue work to-crm --post https://crm.example/hook --decode -H @headers.txt
  moldau queue work partner --post 'https://partner.example/orders/\(.key.id)' --method PUT --rate 100/m
  moldau queue work emails --idle 5s -- cat`,
		Args:              command.ArgsBetween(1, command.UnlimitedArgs),
		ValidArgsFunction: completeQueues(c),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			switch isPost := f.endpoint.hasAddress(); {
			case isPost && len(args) == 1:
				if options.Post, err = f.endpoint.parse(c.Env); err != nil {
					return err
				}
			case f.hasEndpointFlag() || cmd.ArgsLenAtDash() != 1 || len(args) == 1:
				return command.Usagef("expected NAME -- COMMAND [ARG...], or NAME --post URL [FLAG...]")
			}
			if metricsAddress != "" {
				options.Watch = metricsServer(c, metricsAddress)
			}
			options.Command = args[1:]
			if err := cmp.Or(f.check(), checkWorkFlags(cmd, *options)); err != nil {
				return err
			}
			f.complete(c, args[0])
			return work(cmd.Context(), c, *options)
		},
	}
	flags := cmd.Flags()
	flags.SortFlags = false
	f.Add(flags)
	flags.IntSliceVar(&options.RejectStatuses, "reject-status", []int{exitDataError},
		"exit statuses that make the record a dead letter at once")
	flags.Int64Var(&options.Max, "max", 0,
		"exit after this many deliveries, not counting postponed ones (default: no limit)")
	flags.DurationVar(&options.Idle, "idle", 0, "exit once no record has been ready for this long (default: never)")
	flags.StringVar(&metricsAddress, "metrics-address", "", "host:port on which to serve /metrics (default: none)")
	return cmd
}

// WorkFlags are the flags of a worker that runs until it is interrupted.
type WorkFlags struct {
	options  worker.Options
	endpoint endpointFlags
	timeout  time.Duration
	decodes  bool

	set, endpointSet *pflag.FlagSet
}

// Add defines the flags.
func (f *WorkFlags) Add(set *pflag.FlagSet) {
	f.set = set
	f.endpointSet = pflag.NewFlagSet("", pflag.ContinueOnError)
	f.endpointSet.SortFlags = false
	f.endpoint.add(f.endpointSet)
	set.AddFlagSet(f.endpointSet)
	set.BoolVarP(&f.decodes, "decode", "d", false, "decode keys and values, such as Avro to JSON")
	set.IntVarP(&f.options.Concurrency, "concurrency", "j", 1, "number of commands or requests that run at once")
	set.DurationVar(&f.timeout, "command-timeout", 0,
		"stop a command after this time, and release its record; 0 for no limit "+
			"(default: the queue's lock duration, or 1m with --post)")
	set.DurationVar(&f.options.Grace, "grace", 25*time.Second,
		"time that running commands have to finish after a signal")
	set.StringSliceVar(&f.options.Topics, "topic", nil, "topics to consume (default: those of the queue)")
	command.MarkField(set, "timeout", "command-timeout")
}

func (f *WorkFlags) hasEndpointFlag() (isFound bool) {
	f.endpointSet.VisitAll(func(flag *pflag.Flag) { isFound = isFound || flag.Changed })
	return isFound
}

func (f *WorkFlags) check() error {
	switch o := &f.options; {
	case o.Concurrency < 1 || o.Concurrency > concurrencyMax:
		return command.Usagef("--concurrency must be between 1 and %d", concurrencyMax)
	case min(o.Grace, o.Idle, f.timeout) < 0:
		return command.Usagef("--command-timeout, --grace and --idle must not be negative")
	}
	return nil
}

// complete sets the options that follow from the flags and from Post.
func (f *WorkFlags) complete(c *command.CLI, name string) {
	o := &f.options
	o.Queue = name
	if f.decodes {
		o.Schemas = c.Schemas
	}
	switch {
	case f.set.Changed("command-timeout"):
		o.Timeout = &f.timeout
	case o.Post != nil:
		o.Timeout = new(postTimeout)
	}
}

func metricsServer(c *command.CLI, address string) func(worker.Monitor) (func(), error) {
	return func(m worker.Monitor) (stop func(), err error) {
		url, stop, err := connector.ServeMetrics(address, m.WriteMetrics)
		if err == nil {
			fmt.Fprintln(c.Stderr, "moldau: serving metrics at", url)
		}
		return stop, err
	}
}

func checkWorkFlags(cmd *cobra.Command, o worker.Options) error {
	switch {
	case o.Post != nil && cmd.Flags().Changed("reject-status"):
		return command.Usagef("--reject-status applies only to a command")
	case cmd.Flags().Changed("max") && o.Max < 1:
		return command.Usagef("--max must be at least 1")
	}
	for _, status := range o.RejectStatuses {
		if status < 1 || status > 255 || worker.CannotRun(status) {
			return command.Usagef("--reject-status must be between 1 and 255, and not 126 or 127")
		}
	}
	return nil
}

func checkCommand(program string) error {
	_, err := exec.LookPath(program)
	if errors.Is(err, exec.ErrDot) {
		return command.Usagef("the command is in the current directory; write .%c%s", filepath.Separator, program)
	}
	if err != nil {
		return fmt.Errorf("cannot run the command: %w", err)
	}
	return nil
}

func work(ctx context.Context, c *command.CLI, options worker.Options) (err error) {
	if options.Post == nil {
		if err := checkCommand(options.Command[0]); err != nil {
			return err
		}
	}
	options.Topics, err = topicsToWork(ctx, c, options)
	if err != nil {
		return err
	}
	options.Env = c.Env
	options.Stdout = c.Stdout
	options.Stderr = c.Stderr
	if c.Output == "json" {
		options.Stdout = c.Stderr // standard output has only the result
	}
	options.Connect = connectWorker(c)
	var result workResult
	result.Result, err = worker.Run(ctx, options)
	if err == nil {
		err = result.checkRemainder(ctx, c, options.Queue)
	}
	if c.Output == "json" {
		return errors.Join(c.Print(result, nil /* text */), err)
	}
	summary := fmt.Sprintf("%s accepted, %s released, %s rejected",
		humanize.Count(result.Accepted), humanize.Count(result.Released), humanize.Count(result.Rejected))
	if result.Postponed > 0 {
		summary += fmt.Sprintf(", %s postponed", humanize.Count(result.Postponed))
	}
	if result.Exhausted > 0 {
		summary += fmt.Sprintf(", %s dead after the last attempt", humanize.Count(result.Exhausted))
	}
	if result.Unconfirmed > 0 {
		summary += fmt.Sprintf(", %s unconfirmed and possibly delivered again", humanize.Count(result.Unconfirmed))
	}
	if result.Delayed > 0 {
		summary += fmt.Sprintf("; the queue still has %s, to be delivered later",
			humanize.Plural(result.Delayed, "delayed record"))
	}
	fmt.Fprintf(c.Stderr, "%s: %s\n", options.Queue, summary)
	return err
}

// connectWorker returns a worker.Options.Connect. first precedes the options of each client.
func connectWorker(
	c *command.CLI, first ...kgo.Opt,
) func(context.Context, io.Writer, ...kgo.Opt) (*kgo.Client, error) {
	return func(ctx context.Context, warnings io.Writer, opts ...kgo.Opt) (*kgo.Client, error) {
		// The hook reports unreachable brokers on the writer that the worker has chosen.
		warner := command.WarnOfUnreachableBrokers(warnings)
		cl, err := c.ConnectQuietly(ctx, slices.Concat(first, opts, []kgo.Opt{warner})...)
		if err != nil {
			return nil, err
		}
		return cl.Client, nil
	}
}

type workResult struct {
	worker.Result
	// Delayed is the number of records that remain in the queue but are not ready, as in a backoff.
	Delayed int64 `json:"delayed,omitempty"`
}

// checkRemainder counts the delayed records, and fails if the worker has left records that it had postponed.
func (r *workResult) checkRemainder(ctx context.Context, c *command.CLI, name string) error {
	// The queue cannot be described after a signal or without the permission, which is no failure of the work.
	if q, err := describeBriefly(ctx, c, name); err == nil {
		r.Delayed = q.Delayed
		r.Undelivered = min(r.Undelivered, q.Ready+q.InFlight+q.Delayed) // other workers have done the rest
	}
	if r.Undelivered == 0 {
		return nil
	}
	return fmt.Errorf("--idle has ended the work, but the endpoint has not accepted %s, which the queue keeps",
		humanize.Plural(r.Undelivered, "postponed record"))
}

func describeBriefly(ctx context.Context, c *command.CLI, name string) (q queue.Description, err error) {
	ctx, cancel := context.WithTimeout(ctx, describeTimeout)
	defer cancel()
	cl, err := c.ConnectQuietly(ctx)
	if err != nil {
		return q, err
	}
	defer cl.Close()
	// The count of dead letters is not needed, so it gets as little time as possible.
	return queue.Describe(ctx, cl.Admin, name, c.Now(), 0 /* deadLetterBudget */)
}

func topicsToWork(ctx context.Context, c *command.CLI, options worker.Options) ([]string, error) {
	cl, err := c.Connect(ctx)
	if err != nil {
		return nil, err
	}
	defer cl.Close()
	return queue.TopicsToConsume(ctx, cl.Admin, options.Queue, options.Topics)
}
