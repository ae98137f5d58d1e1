package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/admin"
	"github.com/moldau/moldau/internal/tools/tiertool"
)

type tierRestoreOptions struct {
	bucket        bucketFlags
	configs       map[string]string
	replication   int16
	wait          time.Duration
	dryRun        bool
	takeOwnership bool
	allowMissing  bool
	replace       bool
}

func newTierRestore(c *cli) *cobra.Command {
	var o tierRestoreOptions
	var configs []string
	cmd := &cobra.Command{
		Use:   "restore [TOPIC...]",
		Short: "Rebuild topics in a new cluster from the bucket alone",
		Long: `Create the topics that a lost cluster has left in remote storage, or those with the given
names or IDs. The brokers must use the same bucket and prefix as the lost cluster.

Nothing is copied, so a restore takes seconds. The topics keep their IDs, offsets and
configs, and end with their last uploaded segment. Transactions whose markers were not
uploaded are aborted. Consumer offsets, users and ACLs are not in the bucket.

This cluster then owns the objects, and deletes them by retention or with the topic.
Confirm with --take-ownership that no other cluster uses them. To rehearse a restore,
use a copy of the bucket. An interrupted restore can be run again.

` + bucketHelp,
		Example: `  moldau tier restore --dry-run
  moldau tier restore --take-ownership
  moldau tier restore orders --take-ownership -r 1 -c retention.ms=-1`,
		Args: argsBetween(0, unlimitedArgs),
		RunE: func(cmd *cobra.Command, args []string) error {
			settings, err := parseTopicConfigs(configs)
			if err != nil {
				return err
			}
			o.configs = map[string]string{}
			for key, value := range settings {
				o.configs[key] = *value
			}
			return c.restoreTier(cmd.Context(), o, args)
		},
	}
	o.bucket.register(cmd)
	f := cmd.Flags()
	f.BoolVar(&o.dryRun, "dry-run", false, "show what would be restored without changing anything")
	f.BoolVar(&o.takeOwnership, "take-ownership", false, "confirm that the cluster that wrote the objects is gone")
	f.Int16VarP(&o.replication, "replication-factor", "r", 0, "number of replicas per partition (default: as before)")
	f.StringArrayVarP(&configs, "config", "c", nil, "topic config as key=value, replacing the former value (repeatable)")
	f.BoolVar(&o.allowMissing, "allow-missing", false, "restore a topic although some of its objects are missing; "+
		"reading them fails, and each partition ends with its last object that exists")
	f.BoolVar(&o.replace, "replace", false, "update existing topics whose bucket is ahead, as after 'moldau backup restore'; "+
		"this discards the records that were produced since")
	f.DurationVar(&o.wait, "wait", 2*time.Minute, "how long to wait for the partitions of each topic to serve clients")
	return cmd
}

// restoredTopic is the output of `tier restore` for one topic.
type restoredTopic struct {
	tiertool.RestorePlan
	Existed             bool `json:"existed"`
	Restored            bool `json:"restored"`
	AbortedTransactions int  `json:"abortedTransactions"`

	stored *tiertool.Topic
}

func (c *cli) restoreTier(ctx context.Context, o tierRestoreOptions, names []string) error {
	cl, err := c.connect(ctx)
	if err != nil {
		return err
	}
	defer cl.Close()
	topics, err := c.planTierRestore(ctx, cl, o, names)
	if err != nil {
		return err
	}
	switch {
	case o.dryRun:
	case !o.takeOwnership:
		err = &admin.Error{
			Message: "nothing was restored: two clusters must not share these objects",
			Hint:    "make sure that the cluster that wrote them is gone, and add --take-ownership",
		}
	default:
		err = c.attachTopics(ctx, cl, o, topics)
	}
	return errors.Join(c.print(topics, func(w io.Writer) { writeRestoredTopics(w, topics) }), err)
}

// planTierRestore reads the bucket and checks that all selected topics can be restored.
func (c *cli) planTierRestore(ctx context.Context, cl *client, o tierRestoreOptions, names []string) ([]restoredTopic, error) {
	store, inventory, err := c.readBucket(ctx, o.bucket, cl)
	if err != nil {
		return nil, err
	}
	store.Close()
	selected, err := tiertool.SelectTopics(inventory, names)
	if err != nil {
		return nil, err
	}
	if len(selected) == 0 {
		return nil, &admin.Error{Message: "the bucket has no topics", Hint: "check the bucket and the prefix in moldau.remote.storage.url"}
	}
	existing, err := cl.kadm.ListTopics(ctx)
	if err != nil {
		return nil, admin.TranslateError(err, "", "")
	}
	var topics []restoredTopic
	var errs []error
	for i, t := range selected {
		plan, err := t.PlanRestore(o.configs, c.now())
		if o.replication != 0 {
			plan.ReplicationFactor = int(o.replication)
		}
		other, exists := existing[plan.Name]
		switch {
		case err != nil:
			err = &admin.Error{Message: err.Error(), Hint: "restore the other topics by name", Err: err}
		case i > 0 && selected[i-1].Name() == t.Name():
			err = &admin.Error{
				Message: fmt.Sprintf("the bucket has two topics named %s, with the IDs %s and %s", plan.Name, selected[i-1].ID, t.ID),
				Hint:    "compare them with --dry-run, and select one by its ID",
			}
		case exists && moldau.TopicID(other.ID) != t.ID:
			err = &admin.Error{Message: "the cluster already has a different topic named " + plan.Name, Hint: "delete it, or restore the other topics by name"}
		case plan.Missing > 0 && !o.allowMissing && !o.dryRun:
			err = &admin.Error{
				Message: fmt.Sprintf("topic %s lacks the objects of %s", plan.Name, plural(int64(plan.Missing), "segment")),
				Hint:    "list them with 'moldau tier verify --offline --quick', or add --allow-missing",
			}
		}
		topics, errs = append(topics, restoredTopic{RestorePlan: plan, Existed: exists, stored: t}), append(errs, err)
	}
	return topics, errors.Join(errs...)
}

// attachTopics creates all topics before it waits for any, so that the brokers load them together.
func (c *cli) attachTopics(ctx context.Context, cl *client, o tierRestoreOptions, topics []restoredTopic) (err error) {
	status := c.newThrottledProgress()
	defer status.clear()
	for i, t := range topics {
		status.show(func() string { return fmt.Sprintf("created %d of %d topics", i, len(topics)) })
		if t.Existed && !o.replace {
			continue
		}
		if err := cl.admin.AttachTopic(ctx, t.attachRequest()); err != nil {
			return fmt.Errorf("restore topic %s: %w", t.Name, err)
		}
		topics[i].Restored = true
	}
	cl.admin.AwaitPropagation(ctx) // a lagging broker would describe the remote logs that were replaced
	for i, t := range topics {
		status.show(func() string { return fmt.Sprintf("%d of %d topics are ready", i, len(topics)) })
		aborted, err := cl.admin.FinishAttach(ctx, t.Name, o.wait)
		if err != nil {
			return &admin.Error{
				Message: fmt.Sprintf("topic %s exists but is not ready: %v", t.Name, err),
				Hint:    "check that the brokers can read the bucket (see their /healthz), and run this command again", Err: err,
			}
		}
		topics[i].AbortedTransactions = len(aborted)
	}
	return nil
}

func (t restoredTopic) attachRequest() admin.AttachRequest {
	req := admin.AttachRequest{
		Name: t.Name, TopicID: t.stored.ID, ReplicationFactor: int16(t.ReplicationFactor), Configs: t.Configs, Replace: t.Existed,
		Partitions: make([]admin.AttachPartition, t.Partitions),
	}
	for i, p := range t.stored.Partitions {
		if m := p.Manifest; m != nil {
			req.NextProducerID = max(req.NextProducerID, m.NextProducerID)
			req.Partitions[i] = admin.AttachPartition{LeaderEpoch: m.LeaderEpoch, Start: m.Start, Version: m.Version, Segments: m.Segments, Epochs: m.Epochs}
			if !t.Existed { // the local logs of an existing topic may continue after a missing object
				req.Partitions[i].Segments = t.stored.SegmentsToRestore(i)
			}
		}
	}
	return req
}

func writeRestoredTopics(w io.Writer, topics []restoredTopic) {
	var rows [][]string
	for _, t := range topics {
		state := "not restored"
		switch {
		case t.Restored:
			state = "restored"
		case t.Existed:
			state = "exists"
		}
		rows = append(rows, []string{
			t.Name, t.ID, strconv.Itoa(t.Partitions), strconv.Itoa(t.ReplicationFactor), formatCount(int64(t.Segments)), formatBytes(float64(t.Bytes)),
			formatRecordTime(t.NewestTimestamp), state,
		})
	}
	writeTable(w, []string{"TOPIC", "ID", "PARTITIONS", "REPLICAS", "SEGMENTS", "SIZE", "NEWEST RECORD", "STATE"}, rows)
	for _, t := range topics {
		note := func(n int, noun, format string) {
			if n > 0 {
				fmt.Fprintf(w, "%s: %s\n", t.Name, fmt.Sprintf(format, plural(int64(n), noun)))
			}
		}
		note(t.Expired, "segment", "retention.ms has expired for %s, which the cluster deletes after the restore; -c retention.ms=-1 prevents that")
		note(t.Missing, "segment", "the bucket lacks %s")
		note(t.Uncommitted, "object", "no manifest lists the last %s, which the cluster deletes after the restore")
		note(t.AbortedTransactions, "transaction", "aborted %s without an uploaded marker")
	}
}
