package cli

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/moldau/moldau/internal/admin"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/tools/importer"
)

// newImport returns the command that creates a Moldau log directory from Apache Kafka's.
func newImport(c *cli) *cobra.Command {
	var o importer.Options
	var dryRun bool
	cmd := &cobra.Command{
		Use:   "import DIR...",
		Short: "Import the data of a stopped Apache Kafka node",
		Long: `Import the log directories of a stopped Apache Kafka 4.3 or 4.4 (KRaft) node into a
new Moldau log directory. Topic IDs, configs, offsets, leader epochs, producer state,
ACLs, SCRAM users and quotas are preserved. Pass each of the node's log.dirs as DIR.

The source directories are never modified, so Kafka can be restarted on them.
Records produced after the import are not in the source; to roll back with them, see
docs/start/migrating-from-kafka.md. Metadata that this version does not support, such as
delegation tokens, is listed and skipped.`,
		Example: `  moldau import /var/lib/kafka --to /var/lib/moldau --dry-run
  moldau import /var/lib/kafka --to /var/lib/moldau
  moldau import /disk1/kafka /disk2/kafka --to /disk1/moldau --link`,
		Args: argsBetween(1, unlimitedArgs),
		RunE: func(cmd *cobra.Command, dirs []string) error {
			if o.To == "" {
				return usagef("--to is required: the directory to create, for use as log.dirs of 'moldau serve'")
			}
			o.Env = env.Real()
			o.Logger = newLogger(c.stderr, "text", "warn")
			// A broker that is started on an unfinished import shows this command line.
			o.Command = importCommand(dirs, o)
			plan, err := importer.NewPlan(o.Env.FS, dirs)
			if err != nil {
				return err
			}
			err = c.importPlan(cmd, plan, o, dryRun)
			return errors.Join(err, plan.Close())
		},
	}
	cmd.Flags().StringVar(&o.To, "to", "", "log directory to create; must be empty or not exist")
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "show what would be imported without changing anything")
	cmd.Flags().BoolVar(&o.Link, "link", false,
		"hard-link sealed segments instead of copying them; requires the same file system")
	cmd.Flags().BoolVar(&o.Recover, "recover", false,
		"recover the copy after an unclean Kafka shutdown, and accept logs that end below their high watermark")
	cmd.Flags().BoolVar(&o.Partial, "partial", false, "skip topics whose data in DIR is incomplete instead of failing")
	return cmd
}

// importCommand returns the command line that repeats an import.
func importCommand(dirs []string, o importer.Options) string {
	command := "moldau import"
	for _, dir := range dirs {
		command += " " + humanize.ShellWord(dir)
	}
	command += " --to " + humanize.ShellWord(o.To)
	if o.Link {
		command += " --link"
	}
	if o.Recover {
		command += " --recover"
	}
	if o.Partial {
		command += " --partial"
	}
	return command
}

// importResult is the JSON output of `import`: the plan and, unless it is a dry run, the report.
type importResult struct {
	*importer.Plan
	DryRun bool             `json:"dry_run"`
	Report *importer.Report `json:"report,omitempty"`
}

func (c *cli) importPlan(cmd *cobra.Command, plan *importer.Plan, o importer.Options, dryRun bool) error {
	checkErr := withImportHint(plan.Check(o))
	if dryRun || checkErr != nil {
		err := c.print(importResult{Plan: plan, DryRun: true}, func(w io.Writer) {
			writePlan(w, plan)
			fmt.Fprintf(w, "would import %s, %s, to %s; nothing was changed\n",
				humanize.Plural(int64(plan.Partitions), "partition"), formatBytes(float64(plan.Bytes)), o.To)
		})
		return errors.Join(err, checkErr)
	}
	status := c.newThrottledProgress()
	o.Progress = status.showBytes
	report, err := plan.Run(cmd.Context(), o)
	status.clear()
	if err != nil {
		remedy := "run the command again"
		if errors.Is(err, importer.ErrRecordsLost) {
			remedy = "restore the log in the source, or accept the loss with --recover"
		}
		return &admin.Error{
			Message: err.Error(),
			Hint:    remedy + ": " + o.To + " is marked as incomplete, and the source is unchanged",
			Err:     err,
		}
	}
	return c.print(importResult{Plan: plan, Report: &report}, func(w io.Writer) {
		writePlan(w, plan)
		writeImportReport(w, report)
		fmt.Fprintln(w, "start it with:", startCommand(c.program, o.To, plan.NodeID))
	})
}

// withImportHint adds a hint to the error of a rejected import plan.
func withImportHint(err error) error {
	hint := ""
	switch {
	case err == nil:
		return nil
	case errors.Is(err, importer.ErrUnclean):
		hint = "start Kafka and stop it cleanly with kafka-server-stop.sh, or use --recover"
	case errors.Is(err, importer.ErrPartial): // some topics cannot be imported completely
		hint = "specify all log directories of a node that is in sync for every partition, or skip these " +
			"topics with --partial"
	}
	return &admin.Error{Message: err.Error(), Hint: hint, Err: err}
}

func writePlan(w io.Writer, p *importer.Plan) {
	for _, s := range p.Sources {
		shutdown := "stopped cleanly"
		if !s.Clean {
			shutdown = "NOT stopped cleanly"
		}
		fmt.Fprintf(w, "%s: node %d of cluster %s, %s\n", s.Path, p.NodeID, p.ClusterID, shutdown)
	}
	var rows [][]string
	for _, t := range p.Topics {
		if t.SkipReason != "" {
			continue
		}
		var bytes int64
		for _, part := range t.Partitions {
			bytes += part.Bytes
		}
		rows = append(rows, []string{
			t.Name, strconv.Itoa(len(t.Partitions)), formatBytes(float64(bytes)), formatConfigs(t.Configs),
		})
	}
	writeTable(w, []string{"TOPIC", "PARTITIONS", "BYTES", "CONFIGS"}, rows)
	for _, r := range p.Configs {
		fmt.Fprintf(w, "configs of %s: %s\n", r.Name, formatConfigs(r.Set))
	}
	// The SCRAM users, ACLs and quotas are already formatted, one per line.
	writeLines := func(kind string, lines []string) {
		for _, line := range lines {
			fmt.Fprintln(w, kind, line)
		}
	}
	writeLines("user", p.Security.Users)
	writeLines("acl", p.Security.ACLs)
	writeLines("quota", p.Security.Quotas)
	if len(p.Skipped) > 0 {
		rows = nil
		for _, l := range p.Skipped {
			rows = append(rows, []string{l.Kind, l.Name, l.Reason})
		}
		writeTable(w, []string{"SKIPPED", "", "REASON"}, rows)
	}
	for _, warning := range p.Warnings {
		fmt.Fprintln(w, "note:", warning)
	}
}

func writeImportReport(w io.Writer, r importer.Report) {
	// Recovered describes each truncation or repair that log recovery made in the copy.
	for _, line := range r.Recovered {
		fmt.Fprintln(w, "recovered:", line)
	}
	for _, line := range r.Lost {
		fmt.Fprintln(w, "lost:", line)
	}
	for _, line := range r.Corrupt {
		fmt.Fprintln(w, "corrupt:", line)
	}
	writeOpenTransactions(w, r.Open,
		"read_committed consumers are blocked until these transactions time out; the broker aborts "+
			"hanging ones after 20 to 25 minutes by default (see: moldau txn find-hanging)")
	fmt.Fprintf(w, "imported %s, %s, to %s\n",
		humanize.Plural(int64(r.Partitions), "partition"), formatBytes(float64(r.Bytes)), r.To)
}

// writeOpenTransactions lists the transactions that are open in imported or restored data, followed
// by outcome if there are any.
func writeOpenTransactions(w io.Writer, transactions []string, outcome string) {
	for _, line := range transactions {
		fmt.Fprintln(w, "open transaction:", line)
	}
	if len(transactions) > 0 {
		fmt.Fprintln(w, outcome)
	}
}

// formatConfigs returns the configs as sorted key=value pairs, or "-" if there are none.
func formatConfigs(set map[string]string) string {
	if len(set) == 0 {
		return "-"
	}
	var all []string
	for _, k := range slices.Sorted(maps.Keys(set)) {
		all = append(all, k+"="+set[k])
	}
	return strings.Join(all, " ")
}

// startCommand returns the command that starts a broker with the given log directory and node ID.
func startCommand(program, dir string, node int32) string {
	if abs, err := filepath.Abs(dir); err == nil {
		dir = abs
	}
	command := fmt.Sprintf("%s serve --set log.dirs=%s", program, dir)
	if node != 1 { // the default
		command += fmt.Sprintf(" --set node.id=%d", node)
	}
	return command
}
