package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/moldau/moldau/internal/admin"
	"github.com/moldau/moldau/internal/proto/ident"
)

func newTopic(c *cli) *cobra.Command {
	return newParentCommand("topic", "Create, list, describe, alter, trim and delete topics", `  moldau topic create orders -p 6 -c retention.ms=86400000
  moldau topic list
  moldau topic describe orders`,
		newTopicCreate(c), newTopicList(c), newTopicDescribe(c), newTopicAlter(c), newTopicTrimPrefix(c),
		newTopicDelete(c))
}

// createdTopic is the output of `topic create` for one topic.
type createdTopic struct {
	Name        string `json:"name"`
	ID          string `json:"id,omitempty"`
	Partitions  int32  `json:"partitions"`
	Replication int16  `json:"replicationFactor"`
	Existed     bool   `json:"existed"`
}

func newTopicCreate(c *cli) *cobra.Command {
	var (
		partitions  int32
		replication int16
		configs     []string
		ifNotExists bool
	)
	cmd := &cobra.Command{
		Use:   "create NAME...",
		Short: "Create topics",
		Example: `  moldau topic create orders
  moldau topic create payments refunds -p 6 -c retention.ms=86400000 -c compression.type=zstd
  moldau topic create orders --if-not-exists`,
		Args: argsBetween(1, unlimitedArgs),
		RunE: func(cmd *cobra.Command, args []string) error {
			settings, err := parseTopicConfigs(configs)
			if err != nil {
				return err
			}
			for _, name := range args {
				if err := ident.CheckTopicName(name); err != nil {
					return &admin.Error{Message: err.Error(), Err: err}
				}
			}
			return c.createTopics(cmd.Context(), args, partitions, replication, settings, ifNotExists)
		},
	}
	cmd.Flags().Int32VarP(&partitions, "partitions", "p", -1,
		"number of partitions; -1 uses the broker's num.partitions")
	cmd.Flags().Int16VarP(&replication, "replication-factor", "r", -1,
		"number of replicas per partition; -1 uses the broker's default.replication.factor")
	cmd.Flags().StringArrayVarP(&configs, "config", "c", nil, "topic config as key=value (repeatable)")
	cmd.Flags().BoolVar(&ifNotExists, "if-not-exists", false, "do not fail if the topic already exists")
	return cmd
}

// parseTopicConfigs parses the --config values for a new topic.
func parseTopicConfigs(configs []string) (map[string]*string, error) {
	settings := make(map[string]*string, len(configs))
	for _, kv := range configs {
		change, err := parseConfigChange(kv)
		if err != nil || change.op != opSet {
			return nil, usagef("--config %q is not of the form key=value", kv)
		}
		settings[change.key] = &change.value
	}
	return settings, nil
}

// inRequestOrder returns the responses in the order of names, without duplicates.
func inRequestOrder[M ~map[string]R, R any](responses M, names []string) (ordered []R) {
	for i, name := range names {
		if r, ok := responses[name]; ok && !slices.Contains(names[:i], name) {
			ordered = append(ordered, r)
		}
	}
	return ordered
}

func (c *cli) createTopics(
	ctx context.Context,
	names []string,
	partitions int32,
	replication int16,
	configs map[string]*string,
	ifNotExists bool,
) error {
	cl, err := c.connect(ctx)
	if err != nil {
		return err
	}
	defer cl.Close()
	responses, err := cl.kadm.CreateTopics(ctx, partitions, replication, configs, names...)
	if err != nil {
		return admin.TranslateFor(err, names[0])
	}
	cl.admin.AwaitPropagation(ctx)
	created := []createdTopic{}
	var errs []error
	for _, r := range inRequestOrder(responses, names) {
		existed := errors.Is(r.Err, kerr.TopicAlreadyExists)
		if r.Err != nil && !(existed && ifNotExists) {
			message := r.ErrMessage
			if existed {
				message = "" // it only repeats the error code
			}
			errs = append(errs, admin.TranslateError(r.Err, r.Topic, message))
			continue
		}
		t := createdTopic{
			Name:        r.Topic,
			Partitions:  r.NumPartitions,
			Replication: r.ReplicationFactor,
			Existed:     existed,
		}
		detail, err := cl.awaitTopic(ctx, r.Topic, c.timeout)
		if err != nil {
			errs = append(errs,
				fmt.Errorf("topic %s was created but is not yet visible in the metadata: %w", r.Topic, err))
			continue
		}
		t.ID = ident.TopicID(detail.ID).String()
		t.Partitions = int32(len(detail.Partitions))
		t.Replication = int16(detail.Partitions.NumReplicas())
		created = append(created, t)
	}
	err = c.print(created, func(w io.Writer) {
		for _, t := range created {
			verb := "created"
			if t.Existed {
				verb = "already exists"
			}
			fmt.Fprintf(w, "%s %s: %s, replication factor %d\n",
				t.Name, verb, plural(int64(t.Partitions), "partition"), t.Replication)
		}
	})
	return errors.Join(append(errs, err)...)
}

// awaitTopic polls the metadata until every partition of the topic has a leader. Apache Kafka responds
// to CreateTopics before any broker has applied the change.
func (cl *client) awaitTopic(ctx context.Context, name string, timeout time.Duration) (kadm.TopicDetail, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for {
		details, err := cl.admin.TopicDetails(ctx, name)
		if d := details[name]; err == nil && allHaveLeaders(d.Partitions) {
			return d, nil
		}
		select {
		case <-time.After(20 * time.Millisecond):
		case <-ctx.Done():
			if err == nil {
				err = fmt.Errorf("not every partition of %s has a leader: %w", name, ctx.Err())
			}
			return kadm.TopicDetail{}, err
		}
	}
}

func allHaveLeaders(partitions kadm.PartitionDetails) bool {
	for _, p := range partitions {
		if p.Leader < 0 || p.Err != nil {
			return false
		}
	}
	return len(partitions) > 0
}

func newTopicList(c *cli) *cobra.Command {
	var internal, underReplicated, offline bool
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List topics",
		Example: `  moldau topic list
  moldau topic list --internal -o json
  moldau topic list --under-replicated`,
		Args: argsBetween(0, 0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			cl, err := c.connect(cmd.Context())
			if err != nil {
				return err
			}
			defer cl.Close()
			details, err := cl.kadm.ListTopicsWithInternal(cmd.Context())
			if err != nil {
				return admin.Translate(err)
			}
			topics := []admin.TopicSummary{}
			faults := cl.admin.Faults(cmd.Context(), details)
			for _, d := range details.Sorted() {
				t := admin.SummarizeTopic(d, faults)
				isHidden := t.Internal && !internal
				lacksWantedFault := (underReplicated && t.UnderReplicated == 0) || (offline && t.Offline == 0)
				if isHidden || lacksWantedFault {
					continue
				}
				topics = append(topics, t)
			}
			return c.print(topics, func(w io.Writer) {
				if len(topics) == 0 {
					fmt.Fprintln(w, "no topics")
					return
				}
				var rows [][]string
				for _, t := range topics {
					rows = append(rows, []string{
						t.Name, strconv.Itoa(t.Partitions), t.Replication.Range(), topicHealth(t),
					})
				}
				writeTable(w, []string{"TOPIC", "PARTITIONS", "REPLICATION", "HEALTH"}, rows)
			})
		},
	}
	cmd.Flags().BoolVar(&internal, "internal", false, "include internal topics")
	cmd.Flags().BoolVar(&underReplicated, "under-replicated", false,
		"list only topics with under-replicated partitions")
	cmd.Flags().BoolVar(&offline, "offline", false, "list only topics with offline partitions")
	return cmd
}

func topicHealth(t admin.TopicSummary) string {
	switch {
	case t.Offline > 0:
		return fmt.Sprintf("%d offline", t.Offline)
	case t.Corrupt > 0:
		return fmt.Sprintf("%d corrupt", t.Corrupt)
	case t.UnderReplicated > 0:
		return fmt.Sprintf("%d under-replicated", t.UnderReplicated)
	}
	return "ok"
}

func newTopicAlter(c *cli) *cobra.Command {
	var (
		partitions int
		factor     int
		configs    []string
		deletes    []string
		moves      moveOptions
	)
	cmd := &cobra.Command{
		Use:   "alter NAME...",
		Short: "Add partitions to topics, or change their configuration or replication factor",
		Long: `Add partitions to topics, or change their configuration or replication factor.

Existing records are not moved. After partitions are added, new records with the
same key may be written to a different partition than before.

--replication-factor copies or removes replicas as moldau cluster balance does, and
waits until that has finished. It cannot be combined with other changes.`,
		Example: `  moldau topic alter orders --partitions 12
  moldau topic alter orders --replication-factor 3
  moldau topic alter orders -c retention.ms=3600000 -c cleanup.policy+=compact
  moldau topic alter orders --delete-config retention.ms`,
		Args:              argsBetween(1, unlimitedArgs),
		ValidArgsFunction: c.completeTopics,
		RunE: func(cmd *cobra.Command, args []string) error {
			if cmd.Flags().Changed("replication-factor") {
				return c.changeReplicationFactor(cmd.Context(), args, factor, moves)
			}
			if cmd.Flags().Changed("dry-run") || cmd.Flags().Changed("throttle") {
				return usagef("--dry-run and --throttle apply only to --replication-factor")
			}
			changes, err := parseConfigChanges(configs, deletes)
			if err != nil {
				return err
			}
			if len(changes) == 0 && !cmd.Flags().Changed("partitions") {
				return usagef("nothing to alter: specify --partitions, --replication-factor, " +
					"--config or --delete-config")
			}
			cl, err := c.connect(cmd.Context())
			if err != nil {
				return err
			}
			defer cl.Close()
			if len(changes) > 0 {
				if err := cl.alterConfigs(cmd.Context(), resourceTopic, args, changes); err != nil {
					return err
				}
			}
			if cmd.Flags().Changed("partitions") {
				if err := cl.setPartitions(cmd.Context(), partitions, args); err != nil {
					return err
				}
			}
			return c.print(map[string][]string{"altered": args}, func(w io.Writer) {
				for _, name := range args {
					fmt.Fprintf(w, "%s altered\n", name)
				}
			})
		},
	}
	cmd.Flags().IntVarP(&partitions, "partitions", "p", 0, "new total number of partitions")
	cmd.Flags().StringArrayVarP(&configs, "config", "c", nil,
		"config to set as key=value; use key+=value or key-=value to edit a list (repeatable)")
	cmd.Flags().StringArrayVar(&deletes, "delete-config", nil, "config key to reset to its default (repeatable)")
	cmd.Flags().IntVarP(&factor, "replication-factor", "r", 0, "new number of replicas of each partition")
	moves.addFlags(cmd)
	for _, other := range []string{"partitions", "config", "delete-config"} {
		cmd.MarkFlagsMutuallyExclusive("replication-factor", other)
	}
	return cmd
}

func (cl *client) setPartitions(ctx context.Context, n int, topics []string) error {
	responses, err := cl.kadm.UpdatePartitions(ctx, n, topics...)
	if err != nil {
		return admin.TranslateFor(err, topics[0])
	}
	cl.admin.AwaitPropagation(ctx)
	var errs []error
	for _, r := range responses.Sorted() {
		errs = append(errs, admin.TranslateError(r.Err, r.Topic, r.ErrMessage))
	}
	return errors.Join(errs...)
}

func newTopicDelete(c *cli) *cobra.Command {
	var ifExists, internal bool
	cmd := &cobra.Command{
		Use:   "delete NAME...",
		Short: "Delete topics and their records without confirmation",
		Example: `  moldau topic delete orders
  moldau topic delete orders payments --if-exists`,
		Args:              argsBetween(1, unlimitedArgs),
		ValidArgsFunction: c.completeTopics,
		RunE: func(cmd *cobra.Command, args []string) error {
			if i := slices.IndexFunc(args, ident.IsInternalTopic); i >= 0 && !internal {
				return &admin.Error{
					Message: fmt.Sprintf("no topics were deleted: %s is an internal topic that stores the state of "+
						"all groups or transactions", args[i]),
					Hint: "use --internal to delete it anyway; that state will be lost",
				}
			}
			cl, err := c.connect(cmd.Context())
			if err != nil {
				return err
			}
			defer cl.Close()
			responses, err := cl.kadm.DeleteTopics(cmd.Context(), args...)
			if err != nil {
				return admin.TranslateFor(err, args[0])
			}
			cl.admin.AwaitPropagation(cmd.Context())
			deleted := []string{}
			var errs []error
			for _, r := range inRequestOrder(responses, args) {
				switch {
				case r.Err == nil:
					deleted = append(deleted, r.Topic)
				case ifExists && errors.Is(r.Err, kerr.UnknownTopicOrPartition):
				case errors.Is(r.Err, kerr.UnknownTopicOrPartition):
					errs = append(errs, &admin.Error{
						Message: fmt.Sprintf("topic %s does not exist (%s)",
							r.Topic, kerr.UnknownTopicOrPartition.Message),
						Hint: "list topics with: moldau topic list (use --if-exists to ignore this error)",
						Err:  r.Err,
					})
				default:
					errs = append(errs, admin.TranslateError(r.Err, r.Topic, r.ErrMessage))
				}
			}
			err = c.print(map[string][]string{"deleted": deleted}, func(w io.Writer) {
				for _, name := range deleted {
					fmt.Fprintf(w, "%s deleted\n", name)
				}
			})
			return errors.Join(append(errs, err)...)
		},
	}
	cmd.Flags().BoolVar(&ifExists, "if-exists", false, "do not fail if the topic does not exist")
	cmd.Flags().BoolVar(&internal, "internal", false,
		"allow deleting internal topics, which discards all group or transaction state")
	return cmd
}

// completeTopics provides shell completion for topic names, with a one-second timeout.
func (c *cli) completeTopics(cmd *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
	ctx, cancel := context.WithTimeout(cmd.Context(), time.Second)
	defer cancel()
	cl, err := c.connect(ctx)
	if err != nil {
		return nil, cobra.ShellCompDirectiveError
	}
	defer cl.Close()
	details, err := cl.kadm.ListTopics(ctx)
	if err != nil {
		return nil, cobra.ShellCompDirectiveError
	}
	return details.Names(), cobra.ShellCompDirectiveNoFileComp
}
