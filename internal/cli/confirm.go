package cli

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/client/admin"
)

// confirmation holds the flag of a command that asks before it acts.
type confirmation struct{ isGiven bool }

func (c *confirmation) addFlag(cmd *cobra.Command) {
	cmd.Flags().BoolVarP(&c.isGiven, "yes", "y", false, "do not ask for confirmation")
}

// askToProceed writes preview and asks whether to do action, such as "delete 3 topics". It returns nil
// if the user agrees. With --yes it asks nothing, and without a terminal it fails, so that neither a
// pipe nor the end of the input can agree.
func (c *cli) askToProceed(ctx context.Context, flag confirmation, action string, preview func(io.Writer)) error {
	if flag.isGiven {
		return nil
	}
	preview(c.stderr)
	if !isTerminal(c.stdin) {
		return &admin.Error{
			Message: "nothing was changed, because there is no terminal to ask for confirmation",
			Hint:    "add --yes to " + action,
		}
	}
	fmt.Fprintf(c.stderr, "%s%s? [y/N] ", strings.ToUpper(action[:1]), action[1:])
	answer := make(chan string, 1)
	go func() { // a read cannot be interrupted, so this ends with the process at the latest
		line, _ := bufio.NewReader(c.stdin).ReadString('\n') // an error leaves the answer incomplete
		answer <- line
	}()
	select {
	case line := <-answer:
		if slices.Contains([]string{"y", "yes"}, strings.ToLower(strings.TrimSpace(line))) {
			return nil
		}
	case <-ctx.Done():
		fmt.Fprintln(c.stderr)
	}
	return errors.New("nothing was changed")
}

// askBeforeDataLoss is askToProceed for a command that deletes records which its arguments name.
// Without a terminal it agrees, because a script has said exactly what it wants.
func (c *cli) askBeforeDataLoss(ctx context.Context, flag confirmation, action string, preview func(io.Writer)) error {
	if !c.canAsk(flag) {
		return nil
	}
	return c.askToProceed(ctx, flag, action, preview)
}

// canAsk reports whether there is a user who has not agreed yet.
func (c *cli) canAsk(flag confirmation) bool { return !flag.isGiven && isTerminal(c.stdin) }

// confirmConfigChanges asks on a terminal before changes that can delete records, such as a lower
// retention.
func (c *cli) confirmConfigChanges(
	ctx context.Context, cl *client, flag confirmation,
	kind kmsg.ConfigResourceType, names []string, changes []admin.ConfigChange,
) error {
	if !c.canAsk(flag) {
		return nil
	}
	risks := cl.admin.FindDataLoss(ctx, kind, names, changes)
	if len(risks) == 0 {
		return nil
	}
	return c.askToProceed(ctx, flag, "change the configuration", listNames(risks))
}

// listNames returns a preview with one name per line.
func listNames(names []string) func(io.Writer) {
	return func(w io.Writer) {
		for _, name := range names {
			fmt.Fprintln(w, printable(name))
		}
	}
}

// printDryRun prints the result of --dry-run for a command that would apply verb, such as "deleted", to
// names.
func (c *cli) printDryRun(verb string, names []string, preview func(io.Writer)) error {
	return c.print(map[string]any{verb: names, "dryRun": true}, func(w io.Writer) {
		preview(w)
		fmt.Fprintf(w, "\ndry run: nothing was %s\n", verb)
	})
}
