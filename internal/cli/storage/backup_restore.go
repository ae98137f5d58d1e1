package storage

import (
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/tools/backup"
)

// restoredBackup is the output of `backup restore`.
type restoredBackup struct {
	ID         string             `json:"id"`
	To         string             `json:"to"`
	NodeID     int32              `json:"nodeId"`
	Brokers    []int32            `json:"brokers"`
	Controller int32              `json:"controller"`
	DryRun     bool               `json:"dryRun"`
	Partitions int                `json:"partitions"`
	Bytes      int64              `json:"bytes"`
	Missing    []missingPartition `json:"missing"`
	Corrupt    []string           `json:"corrupt"`
	Open       []string           `json:"openTransactions"` // empty in a dry run
	ReadOnly   []string           `json:"readOnlyTopics"`   // the tiered topics
	Copy       bool               `json:"copy"`
	Topics     []string           `json:"topics,omitempty"` // of a copy
	Defaults   []string           `json:"restoredDefaults"` // the original's retention settings, as key=value
}

func newBackupRestore(c *command.CLI) *cobra.Command {
	var o backup.RestoreOptions
	var dryRun bool
	var node, controller int32
	cmd := &cobra.Command{
		Use:   "restore REPO [BACKUP]",
		Short: "Restore a node of a cluster, or a copy of some topics, from a backup",
		Long: `Restore a backup into the log directory given by --to. BACKUP defaults to the most
recent one. The new cluster has the cluster ID, topics, records, offsets, users, ACLs
and quotas of the backup. Leader epochs and producer IDs are advanced, so that
clients that have seen data newer than the backup detect the loss.

For a cluster of several nodes, run the command on each node with its --node-id and
otherwise the same arguments. Each node gets only its own replicas. With --brokers,
the new cluster can have other node IDs or another size than the original.

The new cluster only reads the bucket of its tiered topics, so a rehearsal is safe. To let
it upload and delete objects, start it and run 'moldau tier take-ownership'.

With --copy, the command writes a single node with a new cluster ID, which can run beside
the original. It deletes nothing by retention or compaction, runs none of the original's
mirrors, and never changes the bucket. Use it to rehearse, to read old records, or to bring
a deleted topic back with 'moldau mirror'.`,
		Example: `  moldau backup restore /mnt/backups --to /var/lib/moldau --dry-run
  moldau backup restore /mnt/backups 20261127T110000Z --to /var/lib/moldau --node-id 2
  moldau backup restore /mnt/backups 20261127T110000Z --to /var/lib/moldau --brokers 1,2,3,4,5 --node-id 4
  moldau backup restore /mnt/backups --to copy --copy --topics orders`,
		Args: command.ArgsBetween(1, 2),
	}
	cmd.Flags().StringVar(&o.To, "to", "", "log directory to create; must be empty or not exist")
	cmd.Flags().Int32Var(&node, "node-id", 0, "node to restore; required if the new cluster has several")
	cmd.Flags().Int32SliceVar(&o.Layout.Brokers, "brokers", nil,
		"node IDs of all brokers of the new cluster (default: those of the backup)")
	cmd.Flags().Int32Var(&controller, "controller", 0,
		"node that gets the metadata; it must have the controller role (default: the lowest broker)")
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "show what would be restored without changing anything")
	cmd.Flags().BoolVar(&o.Incomplete, "allow-missing", false,
		"restore even if partitions are missing from the backup; they will be offline")
	cmd.Flags().BoolVar(&o.Copy, "copy", false, "write one node with a new cluster ID, to run beside the original")
	cmd.Flags().StringArrayVar(&o.Topics, "topics", nil,
		"with --copy, a regular expression for the whole names of the topics to restore (repeatable; default: all)")
	return withRepository(cmd, func(cmd *cobra.Command, repo backup.Repository, args []string) error {
		if err := checkRestoreFlags(cmd, o); err != nil {
			return err
		}
		m, err := backup.ReadManifestOrNewest(cmd.Context(), repo, backupIDArg(args))
		if err != nil {
			return err
		}
		o.Env = env.Real()
		o.Logger = command.NewLogger(c.Stderr, "text", "warn")
		o.Repo = repo
		if cmd.Flags().Changed("node-id") {
			o.Layout.Node = &node
		}
		if cmd.Flags().Changed("controller") {
			o.Layout.Controller = &controller
		}
		if o.Copy {
			o.Layout = backup.CopyLayout()
		}
		plan, err := m.Plan(o.Layout)
		if err != nil {
			return command.Usagef("%v", err)
		}
		// A broker that is started on an unfinished restore shows this command line.
		o.Command = restoreCommand(cmd, o, m.ID, plan, fmt.Sprint(plan.Node))
		return restoreBackup(c, cmd, m, o, plan, dryRun)
	})
}

func checkRestoreFlags(cmd *cobra.Command, o backup.RestoreOptions) error {
	hasLayout := slices.ContainsFunc([]string{"node-id", "brokers", "controller"}, cmd.Flags().Changed)
	switch {
	case o.To == "":
		return command.Usagef("--to is required: the directory to create, for use as log.dirs of 'moldau serve'")
	case len(o.Topics) > 0 && !o.Copy:
		return command.Usagef("--topics needs --copy, because a restore that replaces the cluster has all topics")
	case o.Copy && hasLayout:
		return command.Usagef("a copy is always the single node 1; leave out --node-id, --brokers and --controller")
	}
	return command.CheckRegexps(o.Topics...)
}

// restoreCommand returns the command line that restores a node with the same backup and layout.
func restoreCommand(cmd *cobra.Command, o backup.RestoreOptions, id string, plan backup.Plan, node string) string {
	command := fmt.Sprintf("moldau backup restore %s %s --to %s",
		humanize.ShellWord(o.Repo.Path("")), humanize.ShellWord(id), humanize.ShellWord(o.To))
	for _, name := range []string{"endpoint", "region", "addressing-style", "s3-timeout"} {
		if flag := cmd.Flag(name); flag.Changed {
			command += fmt.Sprintf(" --%s %s", name, humanize.ShellWord(flag.Value.String()))
		}
	}
	if o.Layout.Controller != nil {
		command += fmt.Sprintf(" --controller %d", plan.Controller)
	}
	if o.Incomplete {
		command += " --allow-missing"
	}
	if !o.Copy {
		return fmt.Sprintf("%s --brokers %s --node-id %s", command, formatNodeIDs(plan.Brokers), node)
	}
	for _, pattern := range o.Topics {
		command += " --topics " + humanize.ShellWord(pattern)
	}
	return command + " --copy"
}

func restoreBackup(
	c *command.CLI, cmd *cobra.Command, m *backup.Manifest, o backup.RestoreOptions, plan backup.Plan, dryRun bool,
) error {
	// The restore describes each transaction that was open when the backup was made.
	open := []string{}
	o.OnOpenTransaction = func(line string) { open = append(open, line) }
	nodePart, err := m.Check(cmd.Context(), o)
	if err == nil && !dryRun {
		status := c.NewThrottledProgress()
		o.Progress = status.ShowBytes
		err = m.Restore(cmd.Context(), o)
		status.Clear()
	}
	if err != nil {
		return withRestoreHint(err)
	}
	slices.Sort(open)
	out := restoredBackup{
		ID:         m.ID,
		To:         o.To,
		NodeID:     plan.Node,
		Brokers:    plan.Brokers,
		Controller: plan.Controller,
		DryRun:     dryRun,
		Partitions: len(nodePart.Partitions),
		Bytes:      nodePart.Bytes(),
		Missing:    missingPartitions(m.Missing),
		Corrupt:    nodePart.CorruptPartitions(),
		Open:       open,
		ReadOnly:   append([]string{}, nodePart.ReadOnlyTopics...),
		Copy:       o.Copy,
		Defaults:   append([]string{}, nodePart.RestoredDefaults...),
	}
	if o.Copy {
		out.Missing = missingPartitions(nodePart.Missing)
		out.Topics = userTopics(nodePart)
	}
	start := startCommand(c.Program, o.To, plan.Node)
	if nodePart.RemoteURL != "" {
		start += " --set " + humanize.ShellWord(config.RemoteStorageURLKey+"="+nodePart.RemoteURL)
	}
	err = c.Print(out, func(w io.Writer) {
		out.writeSummary(w, m.ClusterID)
		switch {
		case dryRun:
		case o.Copy:
			fmt.Fprintf(w, "start it with: %s %s\n", start, copyListeners)
		case len(plan.Nodes()) == 1:
			fmt.Fprintf(w, "start it with: %s\n", start)
		default:
			fmt.Fprintf(w, "restore each of the nodes %s with: %s\n",
				formatNodeIDs(plan.Nodes()), restoreCommand(cmd, o, m.ID, plan, "ID"))
			fmt.Fprintf(w, "then start them with their cluster configuration, "+
				"or start node %d and give the others --join with its address\n", plan.Controller)
		}
		out.writeTierNote(w)
	})
	return errors.Join(err, corruptPartitionsError(nodePart, fmt.Sprintf("run 'moldau log repair' on these partitions "+
		"in %s before starting the broker; the other partitions are intact", o.To)))
}

// userTopics returns the sorted names of the topics in m, without the internal ones.
func userTopics(m *backup.Manifest) (names []string) {
	for _, p := range m.Partitions {
		if !ident.IsInternalTopic(p.Topic) {
			names = append(names, p.Topic)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// copyListeners keeps a copy off the default ports, on which its original or that one's clients may be,
// and off those that `moldau security init` gives further nodes on the same host.
const copyListeners = "--set listeners=PLAINTEXT://127.0.0.1:9742 --set moldau.http.listener=127.0.0.1:9744"

func withRestoreHint(err error) error {
	var hint string
	switch {
	case errors.Is(err, backup.ErrIncomplete):
		hint = "use another backup, or restore without these partitions with --allow-missing"
	case errors.Is(err, backup.ErrNoTopic):
		hint = "--topics is a regular expression, such as 'orders|payments' or 'orders.*'; " +
			"a topic that was deleted before this backup needs an earlier one from 'moldau backup list'"
	default:
		return err
	}
	return &admin.Error{Message: err.Error(), Hint: hint, Err: err}
}

func (r restoredBackup) writeSummary(w io.Writer, clusterID string) {
	what := fmt.Sprintf("node %d", r.NodeID)
	if r.Copy {
		what = "a copy"
	}
	summary := fmt.Sprintf("%s of cluster %s from backup %s, %s, %s", what, clusterID, r.ID,
		humanize.Plural(int64(r.Partitions), "partition"), command.FormatBytes(float64(r.Bytes)))
	if r.Copy {
		fmt.Fprintln(w, "topics:", command.FormatTruncatedList(r.Topics))
	}
	if r.DryRun {
		fmt.Fprintf(w, "would restore %s, to %s; nothing was changed\n", summary, r.To)
		return
	}
	for _, line := range r.Open {
		fmt.Fprintln(w, "open transaction:", line)
	}
	if len(r.Open) > 0 {
		fmt.Fprintln(w, "the broker completes these transactions at startup; "+
			"their clients are told to abort and can then continue")
	}
	fmt.Fprintf(w, "restored %s, to %s\n", summary, r.To)
	if r.Copy {
		fmt.Fprintln(w, "it has a new cluster ID, and deletes nothing by retention or compaction")
	}
	if len(r.Defaults) > 0 {
		fmt.Fprintf(w, "unless its config says otherwise, it keeps the original's %s\n", strings.Join(r.Defaults, ", "))
	}
}

func (r restoredBackup) writeTierNote(w io.Writer) {
	topics := humanize.Plural(int64(len(r.ReadOnly)), "tiered topic")
	switch {
	case len(r.ReadOnly) == 0:
	case r.Copy:
		fmt.Fprintf(w, "it needs the original's access to the bucket, to read the objects of %s\n", topics)
	default:
		fmt.Fprintf(w, "the brokers need moldau.remote.storage.url, and only read the objects of %s; "+
			"unless this is a rehearsal, run before producers connect: moldau tier take-ownership --replace\n", topics)
	}
}

// startCommand returns the command that starts a broker with the given log directory and node ID.
func startCommand(program, dir string, node int32) string {
	if abs, err := filepath.Abs(dir); err == nil {
		dir = abs
	}
	command := fmt.Sprintf("%s serve --set log.dirs=%s", program, humanize.ShellWord(filepath.ToSlash(dir)))
	if node != 1 { // the default
		command += fmt.Sprintf(" --set node.id=%d", node)
	}
	return command
}
