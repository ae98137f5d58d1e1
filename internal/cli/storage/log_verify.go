package storage

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/store/logdir"
	"github.com/moldau/moldau/internal/tools/logtool"
)

// errProblemsFound makes a command exit with 1 after it has printed its findings.
var errProblemsFound = errors.New("problems were found")

// The manifest is the file moldau.manifest, in which a log directory lists its partitions.
func newLogVerify(c *command.CLI) *cobra.Command {
	return &cobra.Command{
		Use:   "verify DIR",
		Short: "Verify batches, indexes, checkpoints and the manifest",
		Long: `Check every batch (CRC, offsets, leader epochs, records), the indexes against the
batches, the checkpoints against the logs, the manifest against the directories, and
the metadata log. The broker must be stopped. Nothing is changed.

Each finding has a severity:
  lost    records or other irreplaceable data are unreadable
  repair  'moldau log repair' can rebuild the file from other files
  benign  the broker fixes it at the next startup

The exit code is 1 if there is a finding that is not benign.`,
		Example: `  moldau log verify moldau-data
  moldau log verify moldau-data/orders-0 -o json`,
		Args: command.ArgsBetween(1, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			isIntact := func(err error) bool { return errors.Is(err, logdir.ErrNotReplayed) }
			target, err := openLogPath(c, args[0], isIntact)
			if err != nil {
				return err
			}
			report, err := verify(cmd.Context(), c, target)
			if err = errors.Join(err, target.Close()); err != nil {
				return err
			}
			if err := c.Print(report, func(w io.Writer) { writeReport(w, report) }); err != nil {
				return err
			}
			// Worst is the highest severity among the findings. The help calls Harmless "benign".
			if report.Worst() != logtool.Harmless {
				return errProblemsFound
			}
			return nil
		},
	}
}

// verify checks all files of target and shows progress if that takes more than a second.
func verify(ctx context.Context, c *command.CLI, target *logtool.Target) (*logtool.Report, error) {
	const interval = time.Second
	line := command.NewProgress(c.Stderr)
	last := c.Now() // when the line was last updated
	report, err := target.Verify(func(done, total int64) error {
		if now := c.Now(); now.Sub(last) >= interval {
			last = now
			line.Show(fmt.Sprintf("%s of %s read", command.FormatBytes(float64(done)),
				command.FormatBytes(float64(total))))
		}
		return ctx.Err()
	})
	line.Clear()
	return report, err
}

// writeReport prints the totals, followed by each finding with its severity, location and remedy.
func writeReport(w io.Writer, r *logtool.Report) {
	var sum logtool.LogReport
	for _, l := range r.Logs {
		sum.Segments += l.Segments
		sum.Batches += l.Batches
		sum.Records += l.Records
		sum.Bytes += l.Bytes
	}
	origin := ""
	if r.Apache {
		origin = ", formatted by Apache Kafka"
	}
	fmt.Fprintf(w, "%s: %s, %s, %s, %s in %s%s\n",
		r.Path, humanize.Plural(int64(len(r.Logs)), "log"), humanize.Plural(int64(sum.Segments), "segment"),
		command.FormatBytes(float64(sum.Bytes)), humanize.Plural(sum.Records,
			"record"), formatBatchCount(sum.Batches), origin)
	writeFindings(w, r.Findings, r.Path)
	for _, l := range r.Logs {
		if len(l.Findings) > 0 {
			fmt.Fprintf(w, "\n%s: offsets %d to %d\n", filepath.Base(l.Dir), l.Start, l.End)
			writeFindings(w, l.Findings, l.Dir)
		}
	}
	switch all := r.All(); {
	case len(all) == 0:
		fmt.Fprintln(w, "no problems found")
	case r.Worst() == logtool.Harmless:
		fmt.Fprintln(w, "\nall findings are harmless and will be fixed at the next startup")
	}
}

func formatBatchCount(n int64) string {
	if n == 1 {
		return "1 batch"
	}
	return humanize.Count(n) + " batches"
}

// writeFindings prints the findings of the log in dir. From and To are the affected bytes, Offset
// is the first lost offset, and Next is the first readable one after it. Each is -1 if it does not
// apply.
func writeFindings(w io.Writer, list []logtool.Finding, dir string) {
	for _, f := range list {
		location := filepath.Base(f.File)
		if f.From >= 0 {
			location += fmt.Sprintf(" bytes %d to %d", f.From, f.To)
		}
		fmt.Fprintf(w, "  %-7s %s: %s\n", logtool.SeverityOf(f.Kind), location, f.Description)
		if f.Next > f.Offset && f.Offset >= 0 {
			fmt.Fprintf(w, "          offsets %d to %d cannot be read\n", f.Offset, f.Next-1)
		}
		fmt.Fprintf(w, "          %s\n", logtool.Advice(f.Kind, dir))
	}
}
