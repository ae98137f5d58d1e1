package compare

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
)

// useCubic sets the congestion control on the routes, because a namespace may choose as its default
// only one of those that the host allows to all users.
const useCubic = `ip link set lo up
for to in 127.0.0.1 127.0.0.0/8; do ip route replace local $to dev lo table local congctl cubic; done
exec "$@"`

// runWithCubic runs the benchmark again in a network namespace of its own, whose connections use
// CUBIC, and returns its exit code.
func runWithCubic(ctx context.Context, args []string, stdout, stderr io.Writer) int {
	self, err := os.Executable()
	if err == nil {
		c := exec.CommandContext(ctx, "unshare", "--map-root-user", "--net", "sh", "-ec", useCubic, "sh")
		c.Args = slices.Concat(c.Args, []string{self, "compare"}, args, []string{"-cubic=false"})
		c.Stdout, c.Stderr = stdout, stderr
		c.Cancel = func() error { return c.Process.Signal(os.Interrupt) } // so that it stops its brokers
		err = c.Run()
	}
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		return max(exit.ExitCode(), 1)
	}
	if err != nil {
		fmt.Fprintln(stderr, "compare: run in a network namespace:", err)
		return 1
	}
	return 0
}
