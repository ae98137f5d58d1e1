package cli

import (
	"context"
	"fmt"
	"io"
	"strconv"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/streamsadmin"
	"github.com/moldau/moldau/internal/kit/humanize"
)

// listedTopic is one row of `topic list`.
type listedTopic struct {
	admin.TopicSummary // the name, and the numbers of partitions, replicas and problems
	admin.TopicUsage   // the numbers of records and bytes
}

// topicListOptions are the flags of `topic list`.
type topicListOptions struct {
	topics                             selection // the arguments: names or, with --regex, patterns
	internal, underReplicated, offline bool
}

func newTopicList(c *cli) *cobra.Command {
	var o topicListOptions
	cmd := &cobra.Command{
		Use:   "list [NAME...]",
		Short: "List topics with their sizes",
		Long: `List all topics, or those of the named ones that exist. The internal topics of the cluster and of
streams applications are hidden unless you name them or add --internal.

OFFSETS is the number of offsets in use, which includes transaction markers and records that
compaction has removed. SIZE is that of the leaders' logs on disk, without further replicas and
tiered segments. A dash means that a leader has not reported it.

` + patternHelp,
		Example: `  moldau topic list
  moldau topic list --regex 'orders-.*'
  moldau topic list --internal -o json
  moldau topic list --under-replicated --watch`,
		ValidArgsFunction: c.completeTopics,
		PreRunE:           func(_ *cobra.Command, args []string) error { return o.topics.parseTopics(args) },
		RunE: c.withClient(func(ctx context.Context, cl *client, _ []string) error {
			return c.listTopics(ctx, cl, o)
		}),
	}
	cmd.Flags().BoolVar(&o.internal, "internal", false, "include internal topics, also for --regex")
	cmd.Flags().BoolVar(&o.underReplicated, "under-replicated", false,
		"list only topics with under-replicated partitions")
	cmd.Flags().BoolVar(&o.offline, "offline", false, "list only topics with offline partitions")
	o.topics.addFlag(cmd)
	return cmd
}

func (c *cli) listTopics(ctx context.Context, cl *client, o topicListOptions) error {
	all, err := cl.kadm.ListTopicsWithInternal(ctx)
	if err != nil {
		return admin.Translate(err)
	}
	isNamed := len(o.topics.args) > 0 && !o.topics.isRegex // a named topic is listed even if it is internal
	selected := kadm.TopicDetails{}
	for name, d := range all {
		if o.topics.matches(name) && (o.internal || isNamed || !d.IsInternal) {
			selected[name] = d
		}
	}
	ofApplications := streamsadmin.FindTopics(ctx, cl.admin, selected.Names())
	showsAll := o.internal || isNamed || o.underReplicated || o.offline
	var hidden int64
	topics := []listedTopic{}
	for _, t := range cl.summarizeTopics(ctx, selected) {
		t.Internal = t.Internal || ofApplications[t.Name]
		if t.Internal && !showsAll {
			hidden++
			continue
		}
		lacksWantedFault := (o.underReplicated && t.UnderReplicated == 0) || (o.offline && t.Offline == 0)
		if !lacksWantedFault {
			topics = append(topics, t)
		}
	}
	return c.print(topics, func(w io.Writer) {
		writeTopicList(w, topics)
		if hidden > 0 {
			fmt.Fprintf(w, "\nNot shown: %s of streams applications. Add --internal to list all.\n",
				humanize.Plural(hidden, "internal topic"))
		}
	})
}

func (cl *client) summarizeTopics(ctx context.Context, details kadm.TopicDetails) (topics []listedTopic) {
	replicas := cl.admin.ReadReplicaHealth(ctx, details) // failures that the metadata may not show
	activity := cl.admin.ReadUsage(ctx, details)         // offsets and sizes
	for _, d := range details.Sorted() {
		topics = append(topics, listedTopic{admin.SummarizeTopic(d, replicas), activity.Usage(d)})
	}
	return topics
}

func writeTopicList(w io.Writer, topics []listedTopic) {
	if len(topics) == 0 {
		fmt.Fprintln(w, "no topics")
		return
	}
	var rows [][]string
	for _, t := range topics {
		rows = append(rows, []string{
			t.Name, strconv.Itoa(t.Partitions), t.Replication.Range(), topicHealth(t.TopicSummary),
			formatOptional(t.Records), formatOptionalBytes(t.Bytes),
		})
	}
	writeTable(w, []string{"TOPIC", "PARTITIONS", "REPLICATION", "HEALTH", "OFFSETS", "SIZE"}, rows)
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
