package main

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
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/node/backup"
)

// newBackup takes, checks and brings back backups of a broker.
func newBackup(c *cli) *cobra.Command {
	return newParentCommand("backup", "Back up a running broker, and restore it",
		`  moldau backup create /mnt/backups
  moldau backup verify /mnt/backups
  moldau backup restore /mnt/backups --to /var/lib/moldau`,
		newBackupCreate(c), withoutClientFlags(newBackupList(c)), withoutClientFlags(newBackupVerify(c)), withoutClientFlags(newBackupRestore(c)))
}

// createdBackup is what `backup create` shows.
type createdBackup struct {
	ID         string           `json:"id"`
	ClusterID  string           `json:"cluster_id"`
	NodeID     int32            `json:"node_id"`
	Partitions int              `json:"partitions"`
	Bytes      int64            `json:"bytes"`
	Copied     int64            `json:"copied"`
	Shared     int64            `json:"shared"`
	Missing    []backup.Missing `json:"missing"`
	Corrupt    []string         `json:"damaged"`
}

func newBackupCreate(c *cli) *cobra.Command {
	var from []string
	var limit float64
	cmd := &cobra.Command{
		Use:   "create REPO",
		Short: "Take a backup of the broker on this machine",
		Long: `Take a backup of the broker on this machine into the directory REPO, while it runs.

The files are read beside the broker, which is asked once how far each partition is
acknowledged: each partition is taken up to there. Of what the backup before has too,
sealed segments are not copied again. Every backup is whole by itself: to delete one,
remove its directory. Of a broker that has stopped, name the directories with --from.`,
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
	cmd.Flags().StringSliceVar(&from, "from", nil, "log.dirs of the broker, with metadata.log.dir where that is another; default: the broker tells")
	cmd.Flags().Float64Var(&limit, "limit", 0, "copy at most so many MiB a second; 0: as fast as it goes")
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
	out := createdBackup{created.ID, created.ClusterID, created.NodeID, len(created.Partitions), created.Bytes(), created.Copied, created.Shared, created.Missing, created.CorruptPartitions()}
	err = c.print(out, func(w io.Writer) {
		fmt.Fprintf(w, "backup %s of node %d of cluster %s: %s, %s; %s copied, %s shared with the one before\n", out.ID, out.NodeID, out.ClusterID,
			plural(int64(out.Partitions), "partition"), formatBytes(float64(out.Bytes)), formatBytes(float64(out.Copied)), formatBytes(float64(out.Shared)))
	})
	if len(out.Missing) > 0 {
		err = errors.Join(err, missingPartitionsError(out.ID, out.Missing))
	}
	return errors.Join(err, corruptPartitionsError(created.Manifest, "stop the broker, run 'moldau log repair' on them, and take another; the rest of this one is good"))
}

// missingPartitionsError tells of partitions that a backup has not.
func missingPartitionsError(id string, missing []backup.Missing) error {
	var list []string
	caveat := "the rest of this one is good"
	for _, m := range missing {
		if m.Topic == moldau.TransactionTopic {
			caveat = "in the rest of this one the last transactions may be committed in part"
		}
		list = append(list, fmt.Sprintf("%s-%d: %s", m.Topic, m.Partition, m.Reason))
	}
	return &userError{
		message: fmt.Sprintf("backup %s lacks %s:\n  %s", id, plural(int64(len(missing)), "partition"), formatTruncatedList(list)),
		hint:    "mend what is wrong with them (see the broker's log) and take another; " + caveat,
		err:     backup.ErrIncomplete,
	}
}

// corruptPartitionsError tells of partitions that a backup has with their damage; nil where there are none.
func corruptPartitionsError(m *backup.Manifest, hint string) error {
	list := m.CorruptPartitions()
	if len(list) == 0 {
		return nil
	}
	return &userError{
		message: fmt.Sprintf("backup %s has %s, copied byte for byte:\n  %s", m.ID, plural(int64(len(list)), "damaged partition"), formatTruncatedList(list)),
		hint:    hint,
	}
}

// formatTruncatedList indents the first lines of a list, and counts the rest.
func formatTruncatedList(list []string) string {
	const maxItems = 10
	if more := len(list) - maxItems; more > 0 {
		list = append(list[:maxItems:maxItems], fmt.Sprintf("and %d more", more))
	}
	return strings.Join(list, "\n  ")
}

// listedBackup is a line of `backup list`.
type listedBackup struct {
	ID         string    `json:"id"`
	Created    time.Time `json:"created"`
	ClusterID  string    `json:"cluster_id"`
	NodeID     int32     `json:"node_id"`
	Partitions int       `json:"partitions"`
	Missing    int       `json:"missing"`
	Corrupt    int       `json:"damaged"`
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
				writeTable(w, []string{"BACKUP", "TAKEN", "CLUSTER", "NODE", "PARTITIONS", "MISSING", "DAMAGED", "BYTES"}, rows)
			})
			return errors.Join(append([]error{err}, manifestErrs...)...)
		},
	}
}

// verifiedBackup is what `backup verify` shows.
type verifiedBackup struct {
	ID       string           `json:"id"`
	Bytes    int64            `json:"bytes"`
	Problems []backup.Problem `json:"problems"`
	Missing  []backup.Missing `json:"missing"`
	Corrupt  []string         `json:"damaged"`
}

func newBackupVerify(c *cli) *cobra.Command {
	return &cobra.Command{
		Use:   "verify REPO [BACKUP]",
		Short: "Read a whole backup and compare it with its checksums",
		Long: `Read every file of a backup, the newest one unless another is named, and compare it with
the checksums of the manifest. The exit code is 1 where something is not as it was.`,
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
			err = c.print(verifiedBackup{m.ID, m.Bytes(), problems, m.Missing, m.CorruptPartitions()}, func(w io.Writer) {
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
			return errors.Join(err, corruptPartitionsError(m, "take an earlier backup of the list, or run 'moldau log repair' on them after a restore"))
		},
	}
}

func backupIDArg(args []string) string {
	if len(args) > 1 {
		return args[1]
	}
	return ""
}

// restoredBackup is what `backup restore` shows.
type restoredBackup struct {
	ID         string           `json:"id"`
	To         string           `json:"to"`
	DryRun     bool             `json:"dry_run"`
	Partitions int              `json:"partitions"`
	Bytes      int64            `json:"bytes"`
	Missing    []backup.Missing `json:"missing"`
	Corrupt    []string         `json:"damaged"`
	Open       []string         `json:"open_transactions"` // known once it is restored
}

func newBackupRestore(c *cli) *cobra.Command {
	var o backup.RestoreOptions
	var dryRun bool
	cmd := &cobra.Command{
		Use:   "restore REPO [BACKUP]",
		Short: "Make a log directory of a backup",
		Long: `Make the log directory --to of a backup, the newest one unless another is named. A broker
starts on it with the cluster id, the node id, the topics and every record that the
backup has. Leader epochs and producer ids go on from further up, so that clients which
saw more than the backup has notice.`,
		Example: `  moldau backup restore /mnt/backups --to /var/lib/moldau --dry-run
  moldau backup restore /mnt/backups 20261127T110000Z --to /var/lib/moldau`,
		Args: argsBetween(1, 2),
		RunE: func(cmd *cobra.Command, args []string) error {
			if o.To == "" {
				return usagef("--to is missing: the directory to be made, which is to be the log.dirs of 'moldau serve'")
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
	cmd.Flags().StringVar(&o.To, "to", "", "log directory to be made; it must be empty or absent")
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "print what would be done, and change nothing")
	cmd.Flags().BoolVar(&o.Incomplete, "incomplete", false, "go on although the backup lacks partitions; they are offline")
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
		return &userError{message: err.Error(), hint: "take another backup of the list, or go on without them with --incomplete", err: err}
	}
	if err != nil {
		return err
	}
	out := restoredBackup{m.ID, o.To, dryRun, len(m.Partitions), m.Bytes(), m.Missing, m.CorruptPartitions(), slices.Sorted(slices.Values(open))}
	err = c.print(out, func(w io.Writer) {
		summary := fmt.Sprintf("backup %s of node %d of cluster %s, %s, %s", m.ID, m.NodeID, m.ClusterID,
			plural(int64(out.Partitions), "partition"), formatBytes(float64(out.Bytes)))
		if dryRun {
			fmt.Fprintf(w, "would restore %s, to %s; nothing was changed\n", summary, o.To)
			return
		}
		writeOpenTransactions(w, out.Open, "the broker ends them when it starts; their clients are told to abort, and go on")
		fmt.Fprintf(w, "restored %s, to %s\nstart it with: %s\n", summary, o.To, startCommand(c.program, o.To, m.NodeID))
	})
	return errors.Join(err, corruptPartitionsError(m, fmt.Sprintf("before the broker starts, run 'moldau log repair' on them in %s; the rest is good", o.To)))
}
