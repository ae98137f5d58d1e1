// Package storage has the commands for stored records: backup, tier and log.
package storage

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/store/objectstore"
	"github.com/moldau/moldau/internal/tools/backup"
)

// NewBackup returns the command `moldau backup`.
func NewBackup(c *command.CLI) *cobra.Command {
	return command.NewParent("backup", "Create, verify and restore backups of a cluster",
		`  moldau backup create /mnt/backups
  moldau backup verify /mnt/backups
  moldau backup restore /mnt/backups --to /var/lib/moldau
  moldau backup create s3://my-bucket/backups`,
		newBackupCreate(c), command.WithoutClientFlags(newBackupList(c)),
		command.WithoutClientFlags(newBackupVerify(c)),
		command.WithoutClientFlags(newBackupRestore(c)))
}

// withRepository makes cmd open the repository in its first argument and call run. It adds the
// flags for a bucket. A repository is the directory or the bucket prefix that holds backups.
func withRepository(cmd *cobra.Command, run repositoryCommand) *cobra.Command {
	return withRepositoryOptions(cmd, new(backup.RepositoryOptions), run)
}

type repositoryCommand func(cmd *cobra.Command, repo backup.Repository, args []string) error

// withRepositoryOptions is withRepository for a command that has further flags for o.
func withRepositoryOptions(cmd *cobra.Command, o *backup.RepositoryOptions, run repositoryCommand) *cobra.Command {
	o.TempDir = os.TempDir()
	registerS3Flags(cmd, &o.Options)
	cmd.Flags().StringVar(&o.Endpoint, "endpoint", "",
		"URL of the S3 server for an s3:// repository (default: $AWS_ENDPOINT_URL or Amazon S3)")
	cmd.Flags().StringVar(&o.Region, "region", "", "region of the bucket (default: $AWS_REGION)")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		repo, err := backup.OpenRepository(env.Real(), args[0], *o)
		if err != nil {
			return command.Usagef("%v", err)
		}
		defer repo.Close()
		return run(cmd, repo, args)
	}
	return cmd
}

// registerS3Flags adds the flags that say how to talk to an S3 server.
func registerS3Flags(cmd *cobra.Command, o *objectstore.Options) {
	cmd.Flags().StringVar(&o.AddressingStyle, "addressing-style", "",
		"where S3 requests name the bucket: path, virtual (in the host name) or auto")
	cmd.Flags().DurationVar(&o.Timeout, "s3-timeout", 0,
		"time after which a request to the bucket without progress fails (default 20s)")
}

// createdBackup is the output of `backup create`.
type createdBackup struct {
	ID         string             `json:"id"`
	ClusterID  string             `json:"clusterId"`
	Brokers    []int32            `json:"brokers"`
	Partitions int                `json:"partitions"`
	Bytes      int64              `json:"bytes"`
	Copied     int64              `json:"copied"` // bytes
	Shared     int64              `json:"shared"` // bytes that are reused from the previous backup
	Missing    []missingPartition `json:"missing"`
	Corrupt    []string           `json:"corrupt"`

	// StoppedMember is set if the backup has only what one node of a larger cluster had when it
	// stopped.
	StoppedMember *stoppedMember `json:"stoppedMember,omitempty"`
}

// stoppedMember is backup.StoppedMember with the keys of the output instead of those of the manifest.
type stoppedMember struct {
	NodeID            int32    `json:"nodeId"`
	MetadataChangedMs int64    `json:"metadataChangedMs"`
	OutOfSync         []string `json:"outOfSync"`
	Unknown           []string `json:"unknownLogs"`
}

func newBackupCreate(c *command.CLI) *cobra.Command {
	var from []string
	var throttle command.Rate
	var wait time.Duration
	cmd := &cobra.Command{
		Use:   "create REPO",
		Short: "Back up a running cluster or a stopped broker",
		Long: `Back up a running cluster of one or more brokers into REPO, which is a directory on this
machine, s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or
abfss://CONTAINER@ACCOUNT.dfs.core.windows.net/PREFIX. A bucket uses the default
credentials of its cloud, and needs 1 GiB in $TMPDIR, or more for a larger segment.

Each partition is copied once, from its leader, up to end offsets that split no
transaction. Unchanged segments are not read again, and trimmed records are left out.
Each backup is self-contained: to delete one, remove its directory. With ACLs, the
principal needs describe and cluster-action on the cluster.

To back up a stopped broker, specify its log directories with --from. For a node of a
larger cluster, the command lists the partitions that it lacks or had out of sync.`,
		Example: `  moldau backup create /mnt/backups
  moldau backup create /mnt/backups -b kafka1:9092 --throttle 50MB
  moldau backup create s3://my-bucket/backups --endpoint https://s3.example.com
  moldau backup create /mnt/backups --from /var/lib/moldau -o json`,
		Args: command.ArgsBetween(1, 1),
	}
	cmd.Flags().StringSliceVar(&from, "from", nil, "a stopped broker's log.dirs, plus metadata.log.dir if it differs")
	cmd.Flags().DurationVar(&wait, "wait", time.Minute,
		"how long to wait for partitions without a leader before reporting them as missing")
	cmd.Flags().Var(&throttle, "throttle", "maximum amount to copy per second, such as 50MB; 0 for no limit")
	var options backup.RepositoryOptions
	command.RegisterEncryptionFlags(cmd, &options.Encryption, &options.KMSKey)
	cmd.Flags().StringVar(&options.StorageClass, "storage-class", "",
		"storage class of the objects, such as STANDARD_IA")
	return withRepositoryOptions(cmd, &options, func(cmd *cobra.Command, repo backup.Repository, args []string) error {
		return createBackup(c, cmd, backup.Options{
			Env:            env.Real(),
			Repo:           repo,
			From:           from,
			Wait:           wait,
			BytesPerSecond: int64(throttle),
		})
	})
}

func createBackup(c *command.CLI, cmd *cobra.Command, o backup.Options) error {
	// The backup of a stopped broker must not connect, so the first request does.
	var cl *command.Client
	connect := sync.OnceValue(func() (err error) {
		const responseBytesMax = 1 << 30 // one response has all the metadata, including the schemas
		cl, err = c.ConnectQuietly(cmd.Context(), kgo.BrokerMaxReadBytes(responseBytesMax))
		return err
	})
	defer func() {
		if cl != nil {
			cl.Close()
		}
	}()
	o.Transport = func(ctx context.Context, broker ident.BrokerID, req kmsg.Request) (kmsg.Response, error) {
		if err := connect(); err != nil {
			return nil, err
		}
		if broker != ident.NoBroker { // otherwise any broker may serve the request
			return cl.Broker(int(broker)).Request(ctx, req)
		}
		resp, err := cl.Request(ctx, req)
		return resp, admin.Translate(err)
	}
	status := c.NewThrottledProgress()
	o.OnRestart = func(cause error) {
		status.Clear()
		fmt.Fprintf(c.Stderr, "warning: the backup starts again: %v\n", cause)
	}
	o.Progress = func(done, total int, bytes int64) {
		status.Show(func() string {
			return fmt.Sprintf("%d of %s, %s copied",
				done, humanize.Plural(int64(total), "partition"), command.FormatBytes(float64(bytes)))
		})
	}
	created, err := backup.Create(cmd.Context(), o)
	status.Clear()
	if err != nil {
		return err
	}
	out := createdBackup{
		ID:            created.ID,
		ClusterID:     created.ClusterID,
		Brokers:       created.Brokers,
		Partitions:    len(created.Partitions),
		Bytes:         created.Bytes(),
		Copied:        created.Copied,
		Shared:        created.Shared,
		Missing:       missingPartitions(created.Missing),
		Corrupt:       created.CorruptPartitions(),
		StoppedMember: (*stoppedMember)(created.StoppedMember),
	}
	err = c.Print(out, func(w io.Writer) {
		fmt.Fprintf(w, "backup %s of cluster %s: %s, %s; %s copied, %s shared with the previous backup\n",
			out.ID, out.ClusterID,
			humanize.Plural(int64(out.Partitions), "partition"), command.FormatBytes(float64(out.Bytes)),
			command.FormatBytes(float64(out.Copied)), command.FormatBytes(float64(out.Shared)))
		if out.StoppedMember != nil {
			writeStoppedMember(w, out.StoppedMember)
		}
	})
	if len(out.Missing) > 0 {
		err = errors.Join(err, missingPartitionsError(created.Manifest))
	}
	remedy := "stop the broker, run 'moldau log repair' on these partitions and create a new backup"
	if len(created.Brokers) > 1 {
		remedy = "the brokers now replace these replicas with intact ones, " +
			"so create a new backup when 'moldau cluster health' passes; " +
			"use 'moldau log repair' only for a partition without another replica"
	}
	return errors.Join(err,
		corruptPartitionsError(created.Manifest, remedy+"; the other partitions in this backup are intact"))
}

// writeStoppedMember says what a backup of one stopped node may lack.
func writeStoppedMember(w io.Writer, m *stoppedMember) {
	fmt.Fprintf(w, "It has what node %d had when it stopped, and its last transactions may be incomplete. "+
		"The metadata last changed %s.\n", m.NodeID, command.FormatAge(time.UnixMilli(m.MetadataChangedMs)))
	command.WriteListIfAny(w, m.OutOfSync, command.OutOfSyncHeading)
	command.WriteListIfAny(w, m.Unknown, "Logs that the metadata does not know, which are not in the backup")
}

// missingPartition is backup.Missing in JSON output. The manifest stores the reason under another
// key.
type missingPartition struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	TopicID   string `json:"topicId"`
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
func missingPartitionsError(manifest *backup.Manifest) error {
	id, missing := manifest.ID, manifest.Missing
	var list []string
	caveat := "the other partitions in this backup are intact"
	for _, m := range missing {
		// Without its coordinator's log, a commit that has reached only some partitions cannot be
		// completed.
		if m.Topic == ident.TransactionTopic {
			caveat = "the most recent transactions in this backup may be only partially committed"
		}
		list = append(list, fmt.Sprintf("%s-%d: %s", m.Topic, m.Partition, m.Reason))
	}
	remedy := "fix these partitions (see the broker logs) and create a new backup"
	if manifest.StoppedMember != nil {
		remedy = "the backup is kept, and restores with --allow-missing"
	}
	return &admin.Error{
		Message: fmt.Sprintf("backup %s is missing %s:\n  %s",
			id, humanize.Plural(int64(len(missing)), "partition"), command.FormatTruncatedList(list)),
		Hint: remedy + "; " + caveat,
		Err:  backup.ErrIncomplete,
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
		Message: fmt.Sprintf("backup %s contains %s, copied as is:\n  %s",
			m.ID, humanize.Plural(int64(len(list)), "corrupt partition"), command.FormatTruncatedList(list)),
		Hint: hint,
	}
}

// listedBackup is one row of `backup list`.
type listedBackup struct {
	ID         string    `json:"id"`
	Created    time.Time `json:"created,omitzero"`
	ClusterID  string    `json:"clusterId"`
	Brokers    []int32   `json:"brokers"`
	Partitions int       `json:"partitions"`
	Missing    int       `json:"missing"`
	Corrupt    int       `json:"corrupt"`
	Bytes      int64     `json:"bytes"`
	// If the manifest is archived too, only the ID is known.
	Archived bool `json:"archived,omitzero"`
}

func (b listedBackup) row() []string {
	if b.Created.IsZero() {
		return []string{b.ID, "-", "-", "-", "-", "-", "-", "archived"}
	}
	size := command.FormatBytes(float64(b.Bytes))
	if b.Archived {
		size += ", archived"
	}
	return []string{b.ID, b.Created.Format(time.RFC3339), b.ClusterID, formatNodeIDs(b.Brokers),
		strconv.Itoa(b.Partitions), strconv.Itoa(b.Missing), strconv.Itoa(b.Corrupt), size}
}

func newBackupList(c *command.CLI) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "list REPO",
		Short:   "List the backups in a directory or a bucket",
		Example: "  moldau backup list /mnt/backups",
		Args:    command.ArgsBetween(1, 1),
	}
	return withRepository(cmd, func(cmd *cobra.Command, repo backup.Repository, args []string) error {
		ids, err := backup.List(cmd.Context(), repo)
		if err != nil {
			return err
		}
		list := []listedBackup{}
		var manifestErrs []error
		for _, id := range ids {
			m, err := backup.ReadManifest(cmd.Context(), repo, id)
			if errors.Is(err, objectstore.ErrArchived) {
				list = append(list, listedBackup{ID: id, Brokers: []int32{}, Archived: true})
				continue
			}
			if err != nil {
				manifestErrs = append(manifestErrs, err)
				continue
			}
			list = append(list, listedBackup{
				ID:         id,
				Created:    time.UnixMilli(m.CreatedMs).UTC(),
				ClusterID:  m.ClusterID,
				Brokers:    m.Brokers,
				Partitions: len(m.Partitions),
				Missing:    len(m.Missing),
				Corrupt:    len(m.CorruptPartitions()),
				Bytes:      m.Bytes(),
				Archived:   backup.IsArchived(cmd.Context(), repo, m),
			})
		}
		err = c.Print(list, func(w io.Writer) {
			var rows [][]string
			for _, b := range list {
				rows = append(rows, b.row())
			}
			command.WriteTable(w, []string{
				"BACKUP", "CREATED", "CLUSTER", "BROKERS", "PARTITIONS", "MISSING", "CORRUPT", "BYTES",
			}, rows)
		})
		return errors.Join(append([]error{err}, manifestErrs...)...)
	})
}

// formatNodeIDs returns ids in the form that --brokers accepts.
func formatNodeIDs(ids []int32) string {
	return strings.ReplaceAll(strings.Trim(fmt.Sprint(ids), "[]"), " ", ",")
}

// verifiedBackup is the output of `backup verify`.
type verifiedBackup struct {
	ID       string             `json:"id"`
	Bytes    int64              `json:"bytes"`
	Problems []backup.Problem   `json:"problems"`
	Missing  []missingPartition `json:"missing"`
	Corrupt  []string           `json:"corrupt"`
}

func newBackupVerify(c *command.CLI) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "verify REPO [BACKUP]",
		Short: "Verify the checksums of a backup",
		Long: `Read every file of a backup and verify it against the checksums in its manifest.
BACKUP defaults to the most recent one. The exit code is 1 if a problem is found.`,
		Example: `  moldau backup verify /mnt/backups
  moldau backup verify /mnt/backups 20261127T110000Z -o json`,
		Args: command.ArgsBetween(1, 2),
	}
	return withRepository(cmd, func(cmd *cobra.Command, repo backup.Repository, args []string) error {
		m, err := backup.ReadManifestOrNewest(cmd.Context(), repo, backupIDArg(args))
		if err != nil {
			return err
		}
		status := c.NewThrottledProgress()
		problems, err := backup.Verify(cmd.Context(), repo, m, status.ShowBytes)
		status.Clear()
		if err != nil {
			return err
		}
		err = c.Print(verifiedBackup{m.ID, m.Bytes(), problems, missingPartitions(m.Missing), m.CorruptPartitions()},
			func(w io.Writer) {
				for _, p := range problems {
					fmt.Fprintf(w, "%s: %s\n", p.File, p.Description)
				}
				fmt.Fprintf(w, "backup %s: %s read, %s\n",
					m.ID, command.FormatBytes(float64(m.Bytes())), humanize.Plural(int64(len(problems)), "problem"))
			})
		if len(problems) > 0 {
			err = errors.Join(err, errProblemsFound)
		}
		if len(m.Missing) > 0 {
			err = errors.Join(err, missingPartitionsError(m))
		}
		return errors.Join(err, corruptPartitionsError(m,
			"use an earlier backup, or run 'moldau log repair' on these partitions after restoring"))
	})
}

// backupIDArg returns the optional BACKUP argument, or "" to select the most recent backup.
func backupIDArg(args []string) string {
	if len(args) > 1 {
		return args[1]
	}
	return ""
}
