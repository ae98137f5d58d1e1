package cli

import (
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/moldau/moldau/internal/cli/demo"
	"github.com/moldau/moldau/internal/node/broker"
)

func newDemo(c *cli) *cobra.Command {
	var o demo.Options
	cmd := &cobra.Command{
		Use:   "demo",
		Short: "Run a broker and an exactly-once page view counter",
		Long: `Start a broker, produce a web access log to it, and count the views per page with a
stream processing application in a separate process. Halfway through, that process
is killed with SIGKILL and restarted. The final counts are compared with a direct
count of the same log. The broker and the counter then keep running, so that you
can connect your own clients.`,
		Example: `  moldau demo
  moldau demo --lines 1000000 --dir ./demo-data`,
		Args: argsBetween(0, 0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if o.Lines < 1 {
				return usagef("--lines must be at least 1")
			}
			o.Program, o.Stdout, o.Serve = c.program, c.stdout, c.serve
			o.Ready = func(info broker.Info) { c.printDemoIntro(info, o.Lines) }
			return demo.Run(cmd.Context(), o)
		},
	}
	cmd.Flags().IntVar(&o.Lines, "lines", 300_000, "number of access log lines to generate")
	cmd.Flags().StringVar(&o.Dir, "dir", "", "data directory (default: a temporary directory that is removed on exit)")
	cmd.Flags().BoolVar(&o.Once, "once", false, "exit after counting instead of continuing to serve")
	cmd.AddCommand(newDemoCount(c))
	return cmd
}

// newDemoCount returns the hidden command that runs the demo's streams application. It runs in a
// separate process so that the demo can kill it.
func newDemoCount(c *cli) *cobra.Command {
	return &cobra.Command{
		Use:     "count ADDRESS",
		Short:   "Count the demo's page views until standard input is closed",
		Example: "  moldau demo count 127.0.0.1:9092",
		Args:    argsBetween(1, 1),
		Hidden:  true,
		RunE: func(cmd *cobra.Command, args []string) error {
			// Ctrl-C also reaches this process. Ignore it and exit when the parent closes stdin, so
			// that the broker is still running during shutdown.
			ctx, cancel := context.WithCancel(context.WithoutCancel(cmd.Context()))
			defer cancel()
			go func() { // stdin also closes if the parent is killed
				_, _ = io.Copy(io.Discard, c.stdin)
				cancel()
			}()
			return demo.CountViews(ctx, args[0])
		},
	}
}

// printDemoIntro prints the broker's addresses and what the demo is about to do.
func (c *cli) printDemoIntro(info broker.Info, lines int) {
	fmt.Fprintf(c.stdout, "broker ready in %s at %s, data in %s\n", info.StartupTime.Round(100*time.Microsecond), info.Bootstrap, strings.Join(info.LogDirs, ","))
	fmt.Fprintf(c.stdout, "metrics at http://%s/metrics\n", info.HTTP)
	fmt.Fprintf(c.stdout, "writing a web access log (%s) to topic %s, and counting its views by page in another process\n\n", plural(int64(lines), "line"), demo.Topic)
}
