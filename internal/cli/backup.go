package cli

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/admin"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/tools/backup"
)

func newBackup(c *cli) *cobra.Command {
	return newParentCommand("backup", "Create, verify and restore broker backups",
		`  moldau backup create /mnt/backups
  moldau backup verify /mnt/backups
  moldau backup restore /mnt/backups --to /var/lib/moldau`,
		newBackupCreate(c), withoutClientFlags(newBackupList(c)), withoutClientFlags(newBackupVerify(c)), withoutClientFlags(newBackupRestore(c)))
}

// createdBackup is the output of `backup create`.
type createdBackup struct {
	ID         string             `json:"id"`
	ClusterID  string             `json:"cluster_id"`
	NodeID     int32              `json:"node_id"`
	Partitions int                `json:"partitions"`
	Bytes      int64              `json:"bytes"`
	Copied     int64              `json:"copied"`
	Shared     int64              `json:"shared"`
	Missing    []missingPartition `json:"missing"`
	Corrupt    []string           `json:"corrupt"`
}

func newBackupCreate(c *cli) *cobra.Command {
	var from []string
	var limit float64
	cmd := &cobra.Command{
		Use:   "create REPO",
		Short: "Back up the broker running on this host",
		Long: `Back up the broker running on this host into the directory REPO.

The command asks the broker for the acknowledged end offset of each partition and
copies the log files up to that offset directly from disk. Sealed segments that are
in the previous backup are not copied again. Each backup is self-contained: to
delete one, remove its directory. To back up a stopped broker, specify its log
directories with --from.`,
		Example: `  moldau backup create /mnt/backups
  moldau backup create /mnt/backups -b 127.0.0.1:19092 --limit 50
  moldau backup create /mnt/backups --from /var/lib/moldau -o json`,
		Args: argsBetween(1, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if limit < 0 {
				return usagef("--limit must be at least 0")
			}
			return c.createBackup(cmd, backup.Options{
				Env: env.Real(), Repo: args[0], From: from, BytesPerSecond: int64(limit * (1 << 20)),
			})
		},
	}
	cmd.Flags().StringSliceVar(&from, "from", nil, "the broker's log.dirs, plus metadata.log.dir if it differs (default: query the broker)")
	cmd.Flags().Float64Var(&limit, "limit", 0, "maximum copy rate in MiB/s; 0 for no limit")
	return cmd
}

func (c *cli) createBackup(cmd *cobra.Command, o backup.Options) error {
	source := &backupSource{c: c}
	defer source.close()
	o.QueryBroker = source.fetchLiveState
	if len(o.From) == 0 {
		var err error
		if o.From, err = source.logDirs(cmd.Context()); err != nil {
			return err
		}
	}
	status := c.newThrottledProgress()
	o.Progress = func(done, total int, bytes int64) {
		status.show(func() string {
			return fmt.Sprintf("%d of %s, %s copied", done, plural(int64(total), "partition"), formatBytes(float64(bytes)))
		})
	}
	created, err := backup.Create(cmd.Context(), o)
	status.clear()
	if err != nil {
		return err
	}
	out := createdBackup{created.ID, created.ClusterID, created.NodeID, len(created.Partitions), created.Bytes(), created.Copied, created.Shared, missingPartitions(created.Missing), created.CorruptPartitions()}
	err = c.print(out, func(w io.Writer) {
		fmt.Fprintf(w, "backup %s of node %d of cluster %s: %s, %s; %s copied, %s shared with the previous backup\n", out.ID, out.NodeID, out.ClusterID,
			plural(int64(out.Partitions), "partition"), formatBytes(float64(out.Bytes)), formatBytes(float64(out.Copied)), formatBytes(float64(out.Shared)))
	})
	if len(out.Missing) > 0 {
		err = errors.Join(err, missingPartitionsError(out.ID, created.Missing))
	}
	return errors.Join(err, corruptPartitionsError(created.Manifest, "stop the broker, run 'moldau log repair' on these partitions and create a new backup; the "+
		"other partitions in this backup are intact"))
}

// missingPartition is backup.Missing in JSON output. The manifest stores the reason under another
// key.
type missingPartition struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	TopicID   string `json:"topic_id"`
	Reason    string `json:"reason"`
}

func missingPartitions(missing []backup.Missing) []missingPartition {
	list := make([]missingPartition, len(missing))
	for i, m := range missing {
		list[i] = missingPartition(m)
	}
	return list
}

// missingPartitionsError reports the partitions that are missing from a backup.
func missingPartitionsError(id string, missing []backup.Missing) error {
	var list []string
	caveat := "the other partitions in this backup are intact"
	for _, m := range missing {
		if m.Topic == moldau.TransactionTopic {
			caveat = "the most recent transactions in this backup may be only partially committed"
		}
		list = append(list, fmt.Sprintf("%s-%d: %s", m.Topic, m.Partition, m.Reason))
	}
	return &admin.Error{
		Message: fmt.Sprintf("backup %s is missing %s:\n  %s", id, plural(int64(len(missing)), "partition"), formatTruncatedList(list)),
		Hint:    "fix these partitions (see the broker logs) and create a new backup; " + caveat,
		Err:     backup.ErrIncomplete,
	}
}

// corruptPartitionsError reports the partitions that were already corrupt when they were backed up.
// It returns nil if there are none.
func corruptPartitionsError(m *backup.Manifest, hint string) error {
	list := m.CorruptPartitions()
	if len(list) == 0 {
		return nil
	}
	return &admin.Error{
		Message: fmt.Sprintf("backup %s contains %s, copied as is:\n  %s", m.ID, plural(int64(len(list)), "corrupt partition"), formatTruncatedList(list)),
		Hint:    hint,
	}
}

// formatTruncatedList returns the first ten items as indented lines, followed by a count of the
// rest.
func formatTruncatedList(list []string) string {
	const maxItems = 10
	if more := len(list) - maxItems; more > 0 {
		list = append(list[:maxItems:maxItems], fmt.Sprintf("and %d more", more))
	}
	return strings.Join(list, "\n  ")
}

// listedBackup is one row of `backup list`.
type listedBackup struct {
	ID         string    `json:"id"`
	Created    time.Time `json:"created"`
	ClusterID  string    `json:"cluster_id"`
	NodeID     int32     `json:"node_id"`
	Partitions int       `json:"partitions"`
	Missing    int       `json:"missing"`
	Corrupt    int       `json:"corrupt"`
	Bytes      int64     `json:"bytes"`
}

func newBackupList(c *cli) *cobra.Command {
	return &cobra.Command{
		Use:     "list REPO",
		Short:   "List the backups in a directory",
		Example: "  moldau backup list /mnt/backups",
		Args:    argsBetween(1, 1),
		RunE: func(_ *cobra.Command, args []string) error {
			fsys := env.ReadOnlyOS{}
			ids, err := backup.List(fsys, args[0])
			if err != nil {
				return err
			}
			list := []listedBackup{}
			var manifestErrs []error
			for _, id := range ids {
				m, err := backup.ReadManifest(fsys, args[0], id)
				if err != nil {
					manifestErrs = append(manifestErrs, err)
					continue
				}
				list = append(list, listedBackup{id, time.UnixMilli(m.CreatedMs).UTC(), m.ClusterID, m.NodeID, len(m.Partitions), len(m.Missing), len(m.CorruptPartitions()), m.Bytes()})
			}
			err = c.print(list, func(w io.Writer) {
				var rows [][]string
				for _, b := range list {
					rows = append(rows, []string{b.ID, b.Created.Format(time.RFC3339), b.ClusterID, strconv.Itoa(int(b.NodeID)),
						strconv.Itoa(b.Partitions), strconv.Itoa(b.Missing), strconv.Itoa(b.Corrupt), formatBytes(float64(b.Bytes))})
				}
				writeTable(w, []string{"BACKUP", "CREATED", "CLUSTER", "NODE", "PARTITIONS", "MISSING", "CORRUPT", "BYTES"}, rows)
			})
			return errors.Join(append([]error{err}, manifestErrs...)...)
		},
	}
}

// verifiedBackup is the output of `backup verify`.
type verifiedBackup struct {
	ID       string             `json:"id"`
	Bytes    int64              `json:"bytes"`
	Problems []backup.Problem   `json:"problems"`
	Missing  []missingPartition `json:"missing"`
	Corrupt  []string           `json:"corrupt"`
}

func newBackupVerify(c *cli) *cobra.Command {
	return &cobra.Command{
		Use:   "verify REPO [BACKUP]",
		Short: "Verify the checksums of a backup",
		Long: `Read every file of a backup and verify it against the checksums in its manifest.
BACKUP defaults to the most recent one. The exit code is 1 if a problem is found.`,
		Example: `  moldau backup verify /mnt/backups
  moldau backup verify /mnt/backups 20261127T110000Z -o json`,
		Args: argsBetween(1, 2),
		RunE: func(cmd *cobra.Command, args []string) error {
			m, err := backup.Newest(env.ReadOnlyOS{}, args[0], backupIDArg(args))
			if err != nil {
				return err
			}
			status := c.newThrottledProgress()
			problems, err := backup.Verify(cmd.Context(), env.ReadOnlyOS{}, args[0], m, status.showBytes)
			status.clear()
			if err != nil {
				return err
			}
			err = c.print(verifiedBackup{m.ID, m.Bytes(), problems, missingPartitions(m.Missing), m.CorruptPartitions()}, func(w io.Writer) {
				for _, p := range problems {
					fmt.Fprintf(w, "%s: %s\n", p.File, p.Description)
				}
				fmt.Fprintf(w, "backup %s: %s read, %s\n", m.ID, formatBytes(float64(m.Bytes())), plural(int64(len(problems)), "problem"))
			})
			if len(problems) > 0 {
				err = errors.Join(err, errProblemsFound)
			}
			if len(m.Missing) > 0 {
				err = errors.Join(err, missingPartitionsError(m.ID, m.Missing))
			}
			return errors.Join(err, corruptPartitionsError(m, "use an earlier backup, or run 'moldau log repair' on these partitions after restoring"))
		},
	}
}

// backupIDArg returns the optional BACKUP argument, or "" to select the most recent backup.
func backupIDArg(args []string) string {
	if len(args) > 1 {
		return args[1]
	}
	return ""
}

// restoredBackup is the output of `backup restore`.
type restoredBackup struct {
	ID         string             `json:"id"`
	To         string             `json:"to"`
	DryRun     bool               `json:"dry_run"`
	Partitions int                `json:"partitions"`
	Bytes      int64              `json:"bytes"`
	Missing    []missingPartition `json:"missing"`
	Corrupt    []string           `json:"corrupt"`
	Open       []string           `json:"open_transactions"` // empty in a dry run
}

func newBackupRestore(c *cli) *cobra.Command {
	var o backup.RestoreOptions
	var dryRun bool
	cmd := &cobra.Command{
		Use:   "restore REPO [BACKUP]",
		Short: "Restore a backup into a new log directory",
		Long: `Restore a backup into the log directory given by --to. BACKUP defaults to the most
recent one. A broker started on this directory has the cluster ID, node ID, topics
and records of the backup. Leader epochs and producer IDs are advanced, so that
clients that have seen data newer than the backup detect the loss.`,
		Example: `  moldau backup restore /mnt/backups --to /var/lib/moldau --dry-run
  moldau backup restore /mnt/backups 20261127T110000Z --to /var/lib/moldau`,
		Args: argsBetween(1, 2),
		RunE: func(cmd *cobra.Command, args []string) error {
			if o.To == "" {
				return usagef("--to is required: the directory to create, for use as log.dirs of 'moldau serve'")
			}
			m, err := backup.Newest(env.ReadOnlyOS{}, args[0], backupIDArg(args))
			if err != nil {
				return err
			}
			o.Env, o.Logger, o.Repo = env.Real(), newLogger(c.stderr, "text", "warn"), args[0]
			o.Command = fmt.Sprintf("moldau backup restore %s %s --to %s", args[0], m.ID, o.To)
			return c.restoreBackup(cmd, m, o, dryRun)
		},
	}
	cmd.Flags().StringVar(&o.To, "to", "", "log directory to create; must be empty or not exist")
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "show what would be restored without changing anything")
	cmd.Flags().BoolVar(&o.Incomplete, "incomplete", false, "restore even if partitions are missing from the backup; they will be offline")
	return cmd
}

func (c *cli) restoreBackup(cmd *cobra.Command, m *backup.Manifest, o backup.RestoreOptions, dryRun bool) error {
	open := []string{}
	o.OnOpenTransaction = func(line string) { open = append(open, line) }
	err := m.Check(o)
	if err == nil && !dryRun {
		status := c.newThrottledProgress()
		o.Progress = status.showBytes
		err = m.Restore(cmd.Context(), o)
		status.clear()
	}
	if errors.Is(err, backup.ErrIncomplete) {
		return &admin.Error{Message: err.Error(), Hint: "use another backup, or restore without these partitions with --incomplete", Err: err}
	}
	if err != nil {
		return err
	}
	out := restoredBackup{m.ID, o.To, dryRun, len(m.Partitions), m.Bytes(), missingPartitions(m.Missing), m.CorruptPartitions(), slices.Sorted(slices.Values(open))}
	err = c.print(out, func(w io.Writer) {
		summary := fmt.Sprintf("backup %s of node %d of cluster %s, %s, %s", m.ID, m.NodeID, m.ClusterID,
			plural(int64(out.Partitions), "partition"), formatBytes(float64(out.Bytes)))
		if dryRun {
			fmt.Fprintf(w, "would restore %s, to %s; nothing was changed\n", summary, o.To)
			return
		}
		writeOpenTransactions(w, out.Open, "the broker completes these transactions at startup; their clients are told to abort and can then continue")
		fmt.Fprintf(w, "restored %s, to %s\nstart it with: %s\n", summary, o.To, startCommand(c.program, o.To, m.NodeID))
	})
	return errors.Join(err, corruptPartitionsError(m, fmt.Sprintf("run 'moldau log repair' on these partitions in %s before starting the broker; the other partitions are intact", o.To)))
}
