// Package command has what all commands share: the global flags, connecting to a cluster, stored
// contexts, output, questions, completion and the wording of errors.
//
// The constructors of the commands share one [CLI], which holds the standard streams, the environment
// and the global flags, so tests can run a complete command line in process. No package outside
// internal/cli reads the program's arguments.
//
// A command prints its result as text or, with -o json, as JSON. Errors go to standard error, with
// a hint where there is a known remedy. The exit code is 0 on success, 1 on failure, 2 for a usage
// error, and 3 if `apply --check` finds a difference.
//
// The program moldau-iceberg imports this package, so it must not import the broker.
package command

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/resolver"
)

// ErrDrift makes the program exit with code 3, so that a script can tell a difference between the
// cluster and the files from a failure.
var ErrDrift = errors.New("the cluster differs from the files")

// Process exit codes.
const (
	exitOK     = 0
	exitFailed = 1
	exitUsage  = 2
	exitDrift  = 3 // `apply --check` found that the cluster differs from the files
)

// Environ holds key=value pairs in the format of os.Environ. The last entry for a key wins.
type Environ []string

// Get returns the value of key, or "" if it is not set.
func (e Environ) Get(key string) string {
	for _, kv := range slices.Backward(e) {
		if k, v, ok := strings.Cut(kv, "="); ok && k == key {
			return v
		}
	}
	return ""
}

// CLI holds the process environment and the global flags of one invocation.
type CLI struct {
	Env    Environ
	Stdin  io.Reader
	Stdout io.Writer
	Stderr io.Writer
	Now    func() time.Time

	Args    []string      // the command line, without the program
	Program string        // how to invoke this program, for suggested commands
	Version string        // release version; empty in a development build
	Output  string        // --output: text or json
	Timeout time.Duration // --timeout: limit for a single operation

	root        *cobra.Command // of the command tree, with the parsed flags
	bootstrap   []string       // --bootstrap-server
	context     string         // --context
	registry    string         // --registry
	credentials Credentials    // --command-config, --tls* and --sasl*

	principal *atomic.Pointer[string] // see rememberPrincipal; may be nil
	resolver  *resolver.Resolver      // of all connections to brokers; may be nil
	changes   *admin.SentChanges      // nil outside Execute
}

// InterruptContext returns a context that ends at SIGINT or SIGTERM.
func InterruptContext() (context.Context, context.CancelFunc) {
	ctx, stop := UntilNextInterrupt(context.Background())
	// Restore the default signal handling one second after the first signal, so that a second
	// signal kills a stuck command. The delay is needed because some senders, such as coreutils
	// timeout, deliver the same signal twice in quick succession.
	context.AfterFunc(ctx, func() { time.AfterFunc(time.Second, stop) })
	return ctx, stop
}

// UntilNextInterrupt returns a context that also ends at the next SIGINT or SIGTERM. Until it is
// canceled, those signals do not kill the process.
func UntilNextInterrupt(ctx context.Context) (context.Context, context.CancelFunc) {
	return signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM)
}

// New returns the state of an invocation. version may be empty, and env has the format of os.Environ.
func New(version string, environ []string, stdin io.Reader, stdout, stderr io.Writer) *CLI {
	return &CLI{
		Env:     environ,
		Stdin:   stdin,
		Stdout:  stdout,
		Stderr:  stderr,
		Now:     time.Now,
		Program: programName(),
		Version: version,

		principal: new(atomic.Pointer[string]),
		resolver:  resolver.New(env.Real()),
	}
}

// Execute runs a command line on a tree from NewRoot, reports its error, and returns the exit code.
func (c *CLI) Execute(ctx context.Context, root *cobra.Command, args []string) int {
	c.Args = args
	root.SetArgs(args)
	root.SetIn(c.Stdin)
	root.SetOut(c.Stdout)
	root.SetErr(c.Stderr)
	InitHelpAndCompletion(root) // after SetOut: cobra's completion command captures the writer
	if isCompletionRequest(args) {
		c.registerFlagCompletions(root)
	}
	started := trackRunStart(root)
	c.changes = new(admin.SentChanges)
	judge := c.changes.Watch()
	cmd, err := root.ExecuteContextC(ctx)
	if err == nil {
		return exitOK
	}
	if errors.Is(err, ErrDrift) {
		return exitDrift
	}
	var usage *usageError
	if !*started || errors.As(err, &usage) {
		fmt.Fprintf(c.Stderr, "%s: %v\n", cmd.CommandPath(), simplifyGroupError(err))
		if hinted, ok := errors.AsType[*admin.Error](err); ok && hinted.Hint != "" {
			fmt.Fprintln(c.Stderr, "  hint:", hinted.Hint)
		}
		// The hints translate the subcommands and flags of rpk, kcat and Kafka's scripts.
		for _, line := range hintsFor(cmd, args) {
			fmt.Fprintln(c.Stderr, " ", line)
		}
		fmt.Fprintf(c.Stderr, "Run '%s --help' for usage.\n", cmd.CommandPath())
		return exitUsage
	}
	if isDryRun, _ := cmd.Flags().GetBool("dry-run"); !isDryRun { // most commands lack the flag
		err = judge(err)
	}
	c.reportError(err)
	return exitFailed
}

// programName returns the command that invokes this program: the path as the user typed it, or the
// "go run" command if the binary is in Go's build cache.
func programName() string {
	exe, err := os.Executable()
	if err != nil {
		exe = ""
	}
	return invocationName(exe, os.Args[0])
}

func invocationName(executable, typed string) string {
	if strings.Contains(filepath.ToSlash(executable), "/go-build") {
		return "go run ./cmd/moldau"
	}
	return typed
}

// trackRunStart wraps every RunE in the tree and returns a flag that is set once one of them
// starts. Any earlier error is a usage error. Cobra has no error type for bad flags, bad arguments
// or unknown commands.
func trackRunStart(cmd *cobra.Command) *bool {
	started := new(bool)
	var wrap func(*cobra.Command)
	wrap = func(cmd *cobra.Command) {
		if inner := cmd.RunE; inner != nil {
			cmd.RunE = func(cmd *cobra.Command, args []string) error {
				*started = true
				return inner(cmd, args)
			}
		}
		for _, sub := range cmd.Commands() {
			wrap(sub)
		}
	}
	wrap(cmd)
	return started
}
