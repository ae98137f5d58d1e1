package storage

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/tieradmin"
	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/store/objectstore"
)

// tierRestoreOptions are the flags of `tier restore` and `tier take-ownership`. Only the cluster
// that owns a topic's objects may upload and delete them. For any other the topic is read-only.
type tierRestoreOptions struct {
	bucket        bucketFlags
	configs       map[string]string
	replication   int16
	wait          time.Duration
	dryRun        bool
	takeOwnership bool
	force         bool
	allowMissing  bool
	replace       bool
	keepLocal     bool // where the bucket is ahead, keep this cluster's records
	// onlyExisting selects among the topics of the cluster instead of those in the bucket.
	onlyExisting bool
}

// register adds the flags that `tier restore` and `tier take-ownership` share.
func (o *tierRestoreOptions) register(cmd *cobra.Command) {
	o.bucket.register(cmd)
	f := cmd.Flags()
	f.BoolVar(&o.dryRun, "dry-run", false, "make all checks and show the result, without changing anything")
	f.BoolVar(&o.force, "force", false,
		"take ownership from a cluster that has left no heartbeat; "+
			"first make sure that it has stopped")
	f.BoolVar(&o.allowMissing, "allow-missing", false, "continue although some objects are missing; "+
		"reading them fails, and each partition of a new topic ends with its last object that exists")
	// --replace removes from an existing topic the records that it has not uploaded, if the bucket
	// is ahead. Where the bucket has others at their offsets, the brokers set them aside: they keep
	// them on disk for an operator to export or delete.
	f.BoolVar(&o.replace, "replace", false,
		"update existing topics whose bucket is ahead, as after 'moldau backup restore'; "+
			"this sets aside the records that were produced to them since the restore")
	f.DurationVar(&o.wait, "wait", 2*time.Minute, "how long to wait for the partitions of each topic to serve clients")
}

func newTierRestore(c *command.CLI) *cobra.Command {
	var o tierRestoreOptions
	var configs []string
	cmd := &cobra.Command{
		Use:   "restore [TOPIC...]",
		Short: "Rebuild topics in a new cluster from the bucket alone",
		Long: `Create the topics that another cluster has left in remote storage, or those with the given
names or IDs. The brokers must use the same bucket and prefix as that cluster.

Nothing is copied, so a restore takes seconds. The topics keep their IDs, offsets and
configs, and end with their last uploaded segment. Transactions whose markers were not
uploaded are aborted. Consumer offsets, users and ACLs are not in the bucket.

The bucket is read-only for the restored topics, so a rehearsal is safe and needs no
permission to write. To upload and delete, add --take-ownership, or later run
'moldau tier take-ownership'. An interrupted restore can be run again.

For a topic that this cluster has deleted in the last three days, use 'moldau topic undelete'.

` + bucketHelp,
		Example: `  moldau tier restore --dry-run
  moldau tier restore
  moldau tier restore orders --take-ownership -r 1 -c retention.ms=-1`,
		Args: command.ArgsBetween(0, command.UnlimitedArgs),
		RunE: func(cmd *cobra.Command, args []string) error {
			settings, err := command.ParseTopicConfigs(configs)
			if err != nil {
				return err
			}
			o.configs = map[string]string{}
			for key, value := range settings {
				o.configs[key] = *value // --config cannot express a null value
			}
			return restoreTier(cmd.Context(), c, o, args)
		},
	}
	o.register(cmd)
	f := cmd.Flags()
	f.BoolVar(&o.takeOwnership, "take-ownership", false,
		"also take the objects over, unless their owner shows signs of life")
	f.Int16VarP(&o.replication, "replication-factor", "r", 0, "number of replicas per partition (default: as before)")
	f.StringArrayVarP(&configs, "config", "c", nil,
		"topic config as key=value, replacing the former value (repeatable)")
	return cmd
}

// tierRestorer holds the state of `tier restore` or `tier take-ownership`.
type tierRestorer struct {
	tierRestoreOptions
	c      *command.CLI
	cl     *command.Client
	store  objectstore.Store
	topics []*restoredTopic
	// absent names the topics in the bucket that `tier take-ownership` leaves out, because the cluster
	// lacks them.
	absent []string
}

// restoreTier changes nothing unless all topics pass all checks. A dry run makes the same checks.
func restoreTier(ctx context.Context, c *command.CLI, o tierRestoreOptions, names []string) error {
	cl, err := c.Connect(ctx)
	if err != nil {
		return err
	}
	defer cl.Close()
	store, inventory, err := readBucket(ctx, c, o.bucket, cl)
	if err != nil {
		return err
	}
	defer store.Close()
	r := tierRestorer{tierRestoreOptions: o, c: c, cl: cl, store: store, topics: []*restoredTopic{}}
	if err := r.plan(ctx, inventory, names); err != nil {
		return err
	}
	for _, t := range r.topics {
		err = errors.Join(err, t.problem) // why a check has refused the topic, or nil
	}
	if err == nil && !o.dryRun {
		err = r.attach(ctx)
	}
	return errors.Join(c.PrintWithSuggestedCommands(r.topics, r.write), err)
}

// attach creates or updates the topics from the bucket's records. It does so for all before it
// waits for any, so that the brokers load them together.
func (r *tierRestorer) attach(ctx context.Context) error {
	status := r.c.NewThrottledProgress()
	defer status.Clear()
	for i, t := range r.topics {
		status.Show(func() string { return fmt.Sprintf("attached %d of %d topics", i, len(r.topics)) })
		if !t.needsChange { // the topic exists and needs no update
			continue
		}
		if err := tieradmin.AttachTopic(ctx, r.cl.Admin, t.attachRequest(r.keepLocal)); err != nil {
			return fmt.Errorf("restore topic %s: %w", t.Name, err)
		}
		t.Restored = true
		t.ReadOnly = true // awaitClaims clears it after a successful takeover
	}
	r.cl.Admin.AwaitPropagation(ctx) // a lagging broker would describe the remote logs that were replaced
	// The brokers complete a takeover by writing a claim, an object that names their cluster as the
	// owner.
	claimErr := r.awaitClaims(ctx)
	for i, t := range r.topics {
		status.Show(func() string { return fmt.Sprintf("%d of %d topics are ready", i, len(r.topics)) })
		// FinishAttach waits until the partitions serve clients, and aborts the transactions whose
		// markers were not uploaded.
		aborted, err := tieradmin.FinishAttach(ctx, r.cl.Admin, t.Name, r.wait)
		if err != nil {
			return errors.Join(claimErr, &admin.Error{
				Message: fmt.Sprintf("topic %s exists but is not ready: %v", t.Name, err),
				Hint:    "check that the brokers can read the bucket (see their /healthz), and run this command again",
				Err:     err,
			})
		}
		t.AbortedTransactions = len(aborted)
	}
	return claimErr
}

func (r *tierRestorer) write(w io.Writer) {
	defer r.writeAbsentTopics(w)
	if len(r.topics) == 0 {
		fmt.Fprintln(w, "no topic uses tiered storage")
		return
	}
	var rows [][]string
	hasReadOnly := false
	for _, t := range r.topics {
		hasReadOnly = hasReadOnly || t.ReadOnly
		rows = append(rows, []string{
			t.Name, t.ID, strconv.Itoa(t.Partitions), strconv.Itoa(t.ReplicationFactor),
			humanize.Count(int64(t.Segments)),
			command.FormatBytes(float64(t.Bytes)), formatRecordTime(t.NewestTimestamp), t.writer(), t.state(r.dryRun),
		})
	}
	command.WriteTable(w, []string{
		"TOPIC", "ID", "PARTITIONS", "REPLICAS", "SEGMENTS", "SIZE", "NEWEST RECORD", "WRITTEN BY", "STATE",
	}, rows)
	for _, t := range r.topics {
		t.writeNotes(w)
	}
	if hasReadOnly && !r.takeOwnership {
		fmt.Fprintln(w, "a read-only topic uploads and deletes no objects; "+
			"once its owner is gone, run: moldau tier take-ownership")
	}
}

func (r *tierRestorer) writeAbsentTopics(w io.Writer) {
	for _, name := range r.absent {
		fmt.Fprintf(w, "topic %s is only in the bucket; if it was created after the backup, "+
			"run: moldau tier restore %[1]s --take-ownership\n", humanize.ShellWord(name))
	}
}

// writer returns the ID of the cluster that wrote the topic's manifests, the objects that list the
// segments of each partition.
func (t *restoredTopic) writer() string {
	if t.Cluster == "" {
		return "-"
	}
	return t.Cluster
}

func (t *restoredTopic) state(dryRun bool) string {
	action := "restore"
	if t.WasInCluster {
		action = "update"
	}
	switch {
	case t.problem != nil:
		return "refused"
	case t.Restored:
		return action + "d, " + formatAccess(t.ReadOnly)
	case t.needsChange && dryRun:
		// takeover is nil unless the command is to make this cluster the owner.
		return "would " + action + ", " + formatAccess(t.takeover == nil)
	case t.WasInCluster:
		return "exists, " + formatAccess(t.ReadOnly)
	}
	return "not restored"
}

func formatAccess(isReadOnly bool) string {
	if isReadOnly {
		return "read-only"
	}
	return "owned"
}

func (t *restoredTopic) writeNotes(w io.Writer) {
	note := func(n int, noun, format string) {
		if n > 0 {
			fmt.Fprintf(w, "%s: %s\n", t.Name, fmt.Sprintf(format, humanize.Plural(int64(n), noun)))
		}
	}
	// Each note is printed only if its count is positive.
	note(t.Expired, "segment",
		"retention.ms has expired for %s, which the cluster drops after the restore; "+
			"-c retention.ms=-1 prevents that")
	note(t.Missing, "segment", "the bucket lacks %s")
	if t.DiscardedLocal > 0 || t.UncountedPartitions > 0 {
		fmt.Fprintf(w, "%s: --replace discards %s; "+
			"if the bucket has others in their place, 'moldau cluster set-aside' can export them\n",
			t.Name, describeDiscarded(t.DiscardedLocal, t.UncountedPartitions))
	}
	note(int(t.DiscardedRemote), "record", "--keep-local deletes up to %s from the bucket")
	// Uncommitted counts the objects that follow the last segment of their partition's manifest.
	if t.takeover == nil {
		note(t.Uncommitted, "object",
			"no manifest lists the last %s yet; a takeover includes those that continue the log")
	} else if t.problem == nil {
		note(t.Uncommitted, "object", "the log is not continued by %s, which the cluster deletes after the takeover")
	}
	note(t.AbortedTransactions, "transaction", "aborted %s without an uploaded marker")
}
