package topic

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"strconv"
	"sync"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/ownership"
	"github.com/moldau/moldau/internal/kit/humanize"
)

// listedTopic is one row of `topic list`.
type listedTopic struct {
	admin.TopicSummary // the name, and the numbers of partitions, replicas and problems
	admin.TopicUsage   // the numbers of records and bytes
	ownership.Label
}

// topicListOptions are the flags of `topic list`.
type topicListOptions struct {
	topics                             command.Selection // the arguments: names or, with --regex, patterns
	internal, underReplicated, offline bool
	deleted                            bool
}

func newTopicList(c *command.CLI) *cobra.Command {
	var o topicListOptions
	cmd := &cobra.Command{
		Use:   "list [NAME...]",
		Short: "List topics with their sizes",
		Long: `List all topics, or those of the named ones that exist. The internal topics of the cluster, of
streams applications and of connectors are hidden unless you name them or add --internal. A
mirror's copy of a topic is marked as read-only.

OFFSETS is the number of offsets in use, which includes transaction markers and records that
compaction has removed. SIZE is that of the leaders' logs on disk, without further replicas, and
for a tiered topic also that in remote storage. A dash means that a leader has not
reported it.

` + command.PatternHelp,
		Example: `  moldau topic list
  moldau topic list --regex 'orders-.*'
  moldau topic list --internal -o json
  moldau topic list --deleted
  moldau topic list --under-replicated --watch`,
		ValidArgsFunction: c.CompleteTopics,
		PreRunE:           func(_ *cobra.Command, args []string) error { return o.topics.ParseTopics(args) },
		RunE: c.WithClient(func(ctx context.Context, cl *command.Client, _ []string) error {
			if o.deleted {
				return listDeleted(ctx, c, cl, &o.topics)
			}
			return listTopics(ctx, c, cl, o)
		}),
	}
	cmd.Flags().BoolVar(&o.internal, "internal", false, "include internal topics, also for --regex")
	cmd.Flags().BoolVar(&o.underReplicated, "under-replicated", false,
		"list only topics with under-replicated partitions")
	cmd.Flags().BoolVar(&o.offline, "offline", false, "list only topics with offline partitions")
	cmd.Flags().BoolVar(&o.deleted, "deleted", false, "list the deleted topics and records that can be restored")
	o.topics.AddFlag(cmd)
	return cmd
}

func listTopics(ctx context.Context, c *command.CLI, cl *command.Client, o topicListOptions) error {
	all, err := cl.Admin.Kadm.ListTopicsWithInternal(ctx)
	if err != nil {
		return admin.Translate(err)
	}
	maps.DeleteFunc(all, func(name string, _ kadm.TopicDetail) bool { return !o.topics.Matches(name) })
	listed, owners := summarizeTopics(ctx, cl, all)
	if !errors.Is(owners.Unread[ownership.Application], kerr.GroupAuthorizationFailed) { // that is no fault
		c.WarnOfUnknownOwners(owners)
	}
	isNamed := len(o.topics.Args) > 0 && !o.topics.IsRegex // a named topic is listed even if it is internal
	showsAll := o.internal || isNamed || o.underReplicated || o.offline
	var hidden int64
	isWorthANote := false // nearly every cluster has topics of its own
	topics := []listedTopic{}
	for _, t := range listed {
		lacksWantedFault := (o.underReplicated && t.UnderReplicated == 0) || (o.offline && t.Offline == 0)
		switch {
		case t.Internal && !showsAll:
			hidden++
			isWorthANote = isWorthANote || t.Owner.Kind != ownership.Cluster
		case !lacksWantedFault:
			topics = append(topics, t)
		}
	}
	return c.Print(topics, func(w io.Writer) {
		writeTopicList(w, topics)
		if isWorthANote {
			fmt.Fprintf(w, "\nNot shown: %s. Add --internal to list all.\n", humanize.Plural(hidden, "internal topic"))
		}
	})
}

func summarizeTopics(
	ctx context.Context, cl *command.Client, details kadm.TopicDetails,
) (topics []listedTopic, owners ownership.Owners) {
	var replicas admin.ReplicaHealth // failures that the metadata may not show
	var wg sync.WaitGroup
	wg.Go(func() { replicas = cl.Admin.ReadReplicaHealth(ctx, details) })
	wg.Go(func() { owners = ownership.Find(ctx, cl.Admin, ownership.Query{Topics: details.Names()}) })
	activity := cl.Admin.ReadUsage(ctx, details) // offsets and sizes
	wg.Wait()
	for _, d := range details.Sorted() {
		topics = append(topics, listedTopic{
			TopicSummary: admin.SummarizeTopic(d, replicas),
			TopicUsage:   activity.Usage(d),
			Label:        owners.Topics[d.Topic].Label(),
		})
	}
	return topics, owners
}

func writeTopicList(w io.Writer, topics []listedTopic) {
	if len(topics) == 0 {
		fmt.Fprintln(w, "no topics")
		return
	}
	var rows [][]string
	for _, t := range topics {
		health := topicHealth(t.TopicSummary)
		if t.ReadOnly {
			health += ", read-only"
		}
		rows = append(rows, []string{
			t.Name, strconv.Itoa(t.Partitions), t.Replication.Range(), health,
			command.FormatOptional(t.Offsets), formatSize(t.Bytes, t.RemoteBytes),
		})
	}
	command.WriteTable(w, []string{"TOPIC", "PARTITIONS", "REPLICATION", "HEALTH", "OFFSETS", "SIZE"}, rows)
}

// formatSize takes nil as remote if the topic is not tiered.
func formatSize(local, remote *int64) string {
	if remote == nil {
		return command.FormatOptionalBytes(local)
	}
	return command.FormatOptionalBytes(local) + " local, " + command.FormatOptionalBytes(remote) + " remote"
}

func topicHealth(t admin.TopicSummary) string {
	switch {
	case t.Offline > 0:
		return fmt.Sprintf("%d offline", t.Offline)
	case t.Corrupt > 0:
		return fmt.Sprintf("%d corrupt", t.Corrupt)
	case t.UnderMinISR > 0:
		return fmt.Sprintf("%d under-min-isr", t.UnderMinISR)
	case t.UnderReplicated > 0:
		return fmt.Sprintf("%d under-replicated", t.UnderReplicated)
	}
	return "ok"
}
