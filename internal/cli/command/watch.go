package command

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/moldau/moldau/internal/kit/env"
)

const (
	watchIntervalMin = 100 * time.Millisecond
	clearScreen      = "\x1b[H\x1b[2J"
)

// Watchable adds --watch and --interval to a command that changes nothing.
func (c *CLI) Watchable(cmd *cobra.Command) *cobra.Command {
	var isWatching bool
	var interval time.Duration
	cmd.Flags().BoolVarP(&isWatching, "watch", "w", false,
		"repeat until interrupted; with -o json, each result is one line")
	cmd.Flags().DurationVar(&interval, "interval", 2*time.Second, "pause between two results of --watch")
	once := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		switch {
		case !isWatching && cmd.Flags().Changed("interval"):
			return Usagef("--interval applies only to --watch")
		case !isWatching:
			return once(cmd, args)
		case interval < watchIntervalMin:
			return Usagef("--interval must be at least %s", watchIntervalMin)
		}
		return c.watch(cmd.Context(), cmd.CommandPath(), interval, func() error { return once(cmd, args) })
	}
	return cmd
}

// watch repeats run until ctx ends. It shows a failure and goes on, because an outage is what people
// watch. Each run connects anew, so it follows brokers that restart.
func (c *CLI) watch(ctx context.Context, title string, interval time.Duration, run func() error) error {
	for {
		output, messages, err := c.capture(run)
		if _, isUsage := errors.AsType[*usageError](err); isUsage {
			return err
		}
		if ctx.Err() != nil {
			return nil
		}
		if err := c.showWatched(title, output); err != nil {
			return err
		}
		fmt.Fprint(c.Stderr, messages)
		if err != nil {
			c.reportError(err)
		}
		if env.Sleep(ctx, env.RealClock{}, interval) != nil {
			return nil
		}
	}
}

// capture returns what run writes to the standard output and error, so that the screen keeps the last
// result until the next is complete.
func (c *CLI) capture(run func() error) (output []byte, messages string, err error) {
	stdout, stderr := c.Stdout, c.Stderr
	defer func() { c.Stdout, c.Stderr = stdout, stderr }()
	var outputBuffer, messageBuffer bytes.Buffer
	shared := &lockedWriter{w: &messageBuffer} // the goroutines of a client write warnings
	c.Stdout, c.Stderr = &outputBuffer, shared
	err = run()
	shared.mu.Lock()
	defer shared.mu.Unlock()
	shared.w = io.Discard // one of those goroutines may outlive run
	return outputBuffer.Bytes(), messageBuffer.String(), err
}

func (c *CLI) showWatched(title string, output []byte) error {
	if c.Output == "json" {
		var line bytes.Buffer
		if len(output) == 0 {
			return nil
		}
		if err := json.Compact(&line, output); err != nil {
			return err
		}
		_, err := fmt.Fprintln(c.Stdout, line.String())
		return err
	}
	heading := fmt.Sprintf("%s  %s\n", title, c.Now().Format(time.DateTime))
	if IsTerminal(c.Stdout) {
		heading = clearScreen + heading
	}
	_, err := fmt.Fprintf(c.Stdout, "%s\n%s\n", heading, output)
	return err
}

// lockedWriter lets several loggers share a writer.
type lockedWriter struct {
	mu sync.Mutex
	w  io.Writer
}

// NewLockedWriter returns a writer to w that is safe for concurrent use.
func NewLockedWriter(w io.Writer) io.Writer { return &lockedWriter{w: w} }

func (l *lockedWriter) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.w.Write(p)
}
