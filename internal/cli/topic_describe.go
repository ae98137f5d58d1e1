package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/moldau/moldau"
)

// describedTopic is the output of `topic describe` for one topic.
type describedTopic struct {
	Name        string               `json:"name"`
	ID          string               `json:"id"`
	Internal    bool                 `json:"internal"`
	Replication int                  `json:"replicationFactor"`
	Partitions  []describedPartition `json:"partitions"`
	Configs     []describedConfig    `json:"configs"`
}

// describedPartition is one partition of a describedTopic. Start and End are nil if the partition
// has no leader. Bytes is nil if the broker did not report the size.
type describedPartition struct {
	Partition   int32   `json:"partition"`
	Leader      int32   `json:"leader"`
	LeaderEpoch int32   `json:"leaderEpoch"`
	Replicas    []int32 `json:"replicas"`
	ISR         []int32 `json:"isr"`
	Start       *int64  `json:"startOffset"`
	End         *int64  `json:"endOffset"`
	Bytes       *int64  `json:"bytes"`
}

func newTopicDescribe(c *cli) *cobra.Command {
	var all bool
	cmd := &cobra.Command{
		Use:   "describe NAME...",
		Short: "Show the partitions and configuration of topics",
		Long: `Show the partitions and configuration of topics.

START is the log start offset, and END is the offset after the last record that
consumers can read. SIZE is the size of the leader's log on disk. Only configs
that differ from the defaults are shown, unless --all-configs is set.`,
		Example: `  moldau topic describe orders
  moldau topic describe orders --all-configs -o json`,
		Args:              argsBetween(1, unlimitedArgs),
		ValidArgsFunction: c.completeTopics,
		RunE: func(cmd *cobra.Command, args []string) error {
			cl, err := c.connect(cmd.Context())
			if err != nil {
				return err
			}
			defer cl.Close()
			details, errs := cl.topicDetails(cmd.Context(), args...)
			topics := []describedTopic{}
			for _, name := range args {
				if d, ok := details[name]; ok && d.Err == nil {
					t, err := cl.describeTopic(cmd.Context(), d, all)
					if err != nil {
						return err
					}
					topics = append(topics, t)
				}
			}
			err = c.print(topics, func(w io.Writer) {
				for i, t := range topics {
					if i > 0 {
						fmt.Fprintln(w)
					}
					t.write(w)
				}
			})
			return errors.Join(errs, err)
		},
	}
	cmd.Flags().BoolVar(&all, "all-configs", false, "include configs that have their default value")
	return cmd
}

// describeTopic adds offsets, log sizes and configs to a topic's metadata.
func (cl *client) describeTopic(ctx context.Context, d kadm.TopicDetail, allConfigs bool) (describedTopic, error) {
	t := describedTopic{
		Name:        d.Topic,
		ID:          moldau.TopicID(d.ID).String(),
		Internal:    d.IsInternal,
		Replication: d.Partitions.NumReplicas(),
	}
	withLeader := make(map[string][]int32, 1)
	for _, p := range d.Partitions.Sorted() {
		if p.Leader >= 0 {
			withLeader[d.Topic] = append(withLeader[d.Topic], p.Partition)
		}
	}
	starts, err := cl.listOffsets(ctx, withLeader, timestampEarliest, readUncommitted)
	if err != nil {
		return t, err
	}
	ends, err := cl.listOffsets(ctx, withLeader, timestampLatest, readUncommitted)
	if err != nil {
		return t, err
	}
	sizes := cl.logSizes(ctx, d)
	for _, p := range d.Partitions.Sorted() {
		described := describedPartition{
			Partition: p.Partition, Leader: p.Leader, LeaderEpoch: p.LeaderEpoch, Replicas: p.Replicas, ISR: p.ISR,
			Start: starts.lookup(d.Topic, p.Partition), End: ends.lookup(d.Topic, p.Partition),
		}
		if size, ok := sizes[p.Partition]; ok {
			described.Bytes = &size
		}
		t.Partitions = append(t.Partitions, described)
	}
	t.Configs, err = cl.describeConfigs(ctx, resourceTopic, d.Topic, nil, allConfigs)
	return t, err
}

// logSizes returns the size in bytes of each partition's log on its leader. It omits partitions
// whose size is unavailable instead of failing, because sizes are optional and DescribeLogDirs
// requires a separate permission.
func (cl *client) logSizes(ctx context.Context, d kadm.TopicDetail) map[int32]int64 {
	sizes := make(map[int32]int64)
	var topic kadm.TopicsSet
	topic.Add(d.Topic, d.Partitions.Numbers()...)
	brokers, _ := cl.admin.DescribeAllLogDirs(ctx, topic) // partial results are acceptable
	for _, dir := range brokers.Sorted() {
		for _, p := range dir.Topics[d.Topic] {
			if !p.IsFuture && d.Partitions[p.Partition].Leader == p.Broker {
				sizes[p.Partition] = p.Size
			}
		}
	}
	return sizes
}

func (t describedTopic) write(w io.Writer) {
	writeFields(w,
		"topic", t.Name,
		"id", t.ID,
		"partitions", strconv.Itoa(len(t.Partitions)),
		"replication", strconv.Itoa(t.Replication),
	)
	fmt.Fprintln(w)
	var rows [][]string
	for _, p := range t.Partitions {
		leader, size := "none", "-"
		if p.Leader >= 0 {
			leader = strconv.Itoa(int(p.Leader))
		}
		if p.Bytes != nil {
			size = formatBytes(float64(*p.Bytes))
		}
		rows = append(rows, []string{
			strconv.Itoa(int(p.Partition)), leader, strconv.Itoa(int(p.LeaderEpoch)), formatInts(p.Replicas), formatInts(p.ISR),
			formatOptional(p.Start), formatOptional(p.End), size,
		})
	}
	writeTable(w, []string{"PARTITION", "LEADER", "EPOCH", "REPLICAS", "ISR", "START", "END", "SIZE"}, rows)
	if len(t.Configs) > 0 {
		fmt.Fprintln(w)
		writeConfigs(w, t.Configs)
	}
}
