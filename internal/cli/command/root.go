package command

import (
	"errors"
	"fmt"
	"math"
	"math/big"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// NewRoot returns a root command with the global flags.
func NewRoot(c *CLI) *cobra.Command {
	root := &cobra.Command{
		Use:   "moldau",
		Short: "A Kafka-compatible streaming broker and command-line tools",
		Long: `Moldau is a streaming broker compatible with Apache Kafka clients. This binary
contains the broker and tools that work with any Kafka-compatible cluster.`,
		Example: `  moldau topic create orders -p 6
  echo 'hello' | moldau produce orders
  moldau consume orders --from start`,
		Version:       ReadVersion(c.Version).Version,
		SilenceErrors: true,
		SilenceUsage:  true,
		PersistentPreRunE: func(cmd *cobra.Command, _ []string) error {
			if cmd.Flags().Changed("bootstrap-server") && len(c.bootstrap) == 0 {
				return Usagef("--bootstrap-server is empty; expected a comma-separated list of host:port")
			}
			if c.Timeout <= 0 {
				return Usagef("--timeout must be greater than 0")
			}
			return checkNoEmptyLists(cmd)
		},
	}
	// Set none of cobra's templates. text/template calls methods by name, which makes the linker keep
	// every exported method: 5 MB of the binary.
	root.SetFlagErrorFunc(func(cmd *cobra.Command, err error) error {
		if TakesOnlySubcommands(cmd) && cmd.Flags().NArg() > 0 { // the flag may be right for the command that was meant
			return unknownCommand(cmd, cmd.Flags().Arg(0))
		}
		return explainOverflow(err)
	})
	flags := root.PersistentFlags()
	flags.SortFlags = false
	flags.StringSliceVarP(&c.bootstrap, "bootstrap-server", "b", nil,
		"comma-separated list of bootstrap brokers as host:port (env MOLDAU_BOOTSTRAP; default 127.0.0.1:9092)")
	flags.StringVar(&c.context, "context", "", "name of the context to use (env MOLDAU_CONTEXT; see 'moldau context')")
	flags.VarP(NewEnumFlag(&c.Output, "text", "text", "json"), "output", "o", "output format: text or json")
	flags.DurationVar(&c.Timeout, "timeout", 15*time.Second, "timeout for each operation, including retries")
	flags.StringVar(&c.registry, "registry", "",
		"URL of the schema registry (env MOLDAU_REGISTRY; default: the one that the brokers serve)")
	c.credentials.register(root)
	printHelp := root.HelpFunc()
	root.SetHelpFunc(func(cmd *cobra.Command, args []string) {
		for _, name := range credentialFlags {
			flags.Lookup(name).Hidden = cmd != root
		}
		cmd.InheritedFlags().VisitAll(showAsSwitch)
		cmd.LocalFlags().VisitAll(showAsSwitch)
		printHelp(cmd, args)
		if cmd != root && !flags.Lookup("bootstrap-server").Hidden {
			fmt.Fprintln(cmd.OutOrStdout(), "\nThe flags for TLS and SASL are listed in 'moldau --help'.")
		}
	})
	c.root = root
	return root
}

// showAsSwitch keeps the help from printing a boolean flag as --dry-run[=true|false]. pflag does that for
// a value with the method IsBoolFlag, which the wrapper hides.
func showAsSwitch(f *pflag.Flag) {
	if f.Value.Type() == "bool" {
		f.Value = struct{ pflag.Value }{f.Value}
	}
}

// checkNoEmptyLists rejects a flag such as --topic "$UNSET". Most such flags narrow a command, which
// would otherwise apply to everything.
func checkNoEmptyLists(cmd *cobra.Command) (err error) {
	cmd.Flags().Visit(func(f *pflag.Flag) {
		if list, ok := f.Value.(pflag.SliceValue); ok && len(list.GetSlice()) == 0 {
			err = Usagef("--%s is empty; give it a value, or leave it out", f.Name)
		}
	})
	return err
}

// WithoutClientFlags marks a command that does not connect to a broker. It hides the connection
// flags from the command's help and rejects them if they are set.
func WithoutClientFlags(cmd *cobra.Command) *cobra.Command {
	clientFlags := append([]string{"bootstrap-server", "context", "registry", "timeout"}, credentialFlags...)
	// A message that suggests such a command does not add the connection flags to it.
	cmd.Annotations = map[string]string{noBrokerConnectionAnnotation: "true"}
	cmd.SetHelpFunc(func(cmd *cobra.Command, args []string) {
		for _, name := range clientFlags {
			cmd.Flag(name).Hidden = true
		}
		cmd.Root().HelpFunc()(cmd, args)
	})
	cmd.PersistentPreRunE = func(cmd *cobra.Command, _ []string) error {
		for _, name := range clientFlags {
			if cmd.Flag(name).Changed {
				return Usagef("--%s is not supported: this command does not connect to a broker", name)
			}
		}
		return checkNoEmptyLists(cmd) // cobra runs this function instead of the root's
	}
	return cmd
}

// NewParent returns a command that only groups subcommands. It prints its help when run
// without arguments and suggests similar names for an unknown subcommand.
func NewParent(use, short, example string, sub ...*cobra.Command) *cobra.Command {
	group := &cobra.Command{
		Use:     use,
		Short:   short,
		Example: example,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				return cmd.Help()
			}
			return unknownCommand(cmd, args[0])
		},
		SuggestionsMinimumDistance: 2,
	}
	group.AddCommand(sub...)
	return group
}

// InitHelpAndCompletion adds the help and completion commands. It overrides cobra's defaults, which
// print help for an unknown argument instead of failing.
func InitHelpAndCompletion(root *cobra.Command) {
	root.InitDefaultCompletionCmd()
	if completion, _, err := root.Find([]string{"completion"}); err == nil && completion != root {
		group := NewParent("", "", "") // only its RunE is used
		completion.Args = nil
		completion.RunE = group.RunE
	}
	root.SetHelpCommand(&cobra.Command{
		Use:     "help [COMMAND]",
		Short:   "Show help for a command",
		Example: "  moldau help topic create",
		RunE: func(_ *cobra.Command, args []string) error {
			target, rest, err := root.Find(args)
			if err != nil || (target.HasSubCommands() && len(rest) > 0) {
				return Usagef("unknown command %q", strings.Join(args, " "))
			}
			target.InitDefaultHelpFlag()
			return target.Help()
		},
	})
}

// explainOverflow corrects pflag's error for an integer that is too large, which says that it is none.
func explainOverflow(err error) error {
	invalid, ok := errors.AsType[*pflag.InvalidValueError](err)
	prefix, isAboutInteger := strings.CutSuffix(err.Error(), "must be an integer")
	if !ok || !isAboutInteger {
		return err
	}
	if _, isInteger := new(big.Int).SetString(invalid.GetValue(), 10); !isInteger {
		return err
	}
	return errors.New(prefix + "value out of range")
}

// TakesOnlySubcommands is false for a command such as `pipe NAME`, which also has `pipe status`.
func TakesOnlySubcommands(cmd *cobra.Command) bool {
	return cmd.HasSubCommands() && (!cmd.HasParent() || !strings.Contains(cmd.Use, " "))
}

// UnlimitedArgs is the max argument of ArgsBetween for a command with no upper limit.
const UnlimitedArgs = math.MaxInt

// ArgsBetween returns a validator that accepts min to max positional arguments, inclusive.
func ArgsBetween(min, max int) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		_, usage, _ := strings.Cut(cmd.Use, " ")
		switch {
		case len(args) < min:
			return fmt.Errorf("missing argument: expected %s", usage)
		case len(args) > max && max == 0:
			return fmt.Errorf("unexpected argument %q: this command accepts only flags", args[0])
		case len(args) > max:
			return fmt.Errorf("unexpected argument %q: expected %s", args[max], usage)
		}
		return nil
	}
}
