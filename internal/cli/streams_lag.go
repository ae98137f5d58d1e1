package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/moldau/moldau/internal/kit/saturate"
)

// streamsLag is the output of `streams lag`.
type streamsLag struct {
	Name       string               `json:"name"`
	Lag        int64                `json:"lagRecords"` // sum over the partitions with a known lag
	LagSeconds float64              `json:"lagSeconds"` // maximum over the partitions, in event time
	Partitions []sourcePartition    `json:"partitions"`
	Changelogs []changelogPartition `json:"changelogs"`
}

// sourcePartition is the application's progress in a partition that it consumes.
type sourcePartition struct {
	Task string `json:"task,omitempty"` // empty if the application is not running
	Kind string `json:"kind"`           // input or repartition
	groupPartition
}

// changelogPartition holds the offsets and size of the changelog partition of one state store.
type changelogPartition struct {
	Task      string `json:"task,omitempty"`
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Start     *int64 `json:"startOffset"`
	End       *int64 `json:"endOffset"`
	Bytes     *int64 `json:"bytes"`
}

func newStreamsLag(c *cli) *cobra.Command {
	return &cobra.Command{
		Use:   "lag APPLICATION",
		Short: "Show the lag of each task of an application",
		Long: `Show the lag of each task of an application, and the size of its changelogs.

LAG is the number of records that a task has yet to consume, counted from the log
start offset if nothing is committed. LAG TIME is in event time: the age of the first
such record according to its timestamp. Lag on a repartition topic is pending work
between two sub-topologies. For a changelog, RECORDS is the maximum number of records
to replay when the state store is restored.`,
		Example: `  moldau streams lag wordcount
  moldau streams lag wordcount -o json`,
		Args:              argsBetween(1, 1),
		ValidArgsFunction: c.completeGroups,
		RunE: c.withApplication(func(ctx context.Context, cl *client, a *application) error {
			lag, err := cl.streamsLag(ctx, a)
			if err != nil {
				return err
			}
			return c.print(lag, lag.write)
		}),
	}
}

// measureUncommittedLag fills in the lag of partitions without a committed offset, which the
// application consumes from the start. If a partition's offsets are unavailable, for example
// because it has no leader, its lag remains unknown and the command still succeeds.
func (cl *client) measureUncommittedLag(ctx context.Context, a *application, now time.Time) error {
	g := &a.group
	if g.State != "Stable" {
		if err := cl.addUnassignedPartitions(ctx, a); err != nil {
			return err
		}
	}
	partitions := make(map[string][]int32)
	for _, p := range g.Partitions {
		if p.Offset == nil {
			partitions[p.Topic] = append(partitions[p.Topic], p.Partition)
		}
	}
	starts, _ := cl.listOffsets(ctx, partitions, timestampEarliest, readUncommitted)
	ends, _ := cl.listOffsets(ctx, partitions, timestampLatest, readUncommitted)
	for i := range g.Partitions {
		p := &g.Partitions[i]
		start, end := starts.lookup(p.Topic, p.Partition), ends.lookup(p.Topic, p.Partition)
		if start == nil || end == nil {
			continue
		}
		lag := max(*end-*start, 0)
		p.End, p.Lag = end, &lag
		p.LagSeconds = cl.lagSeconds(ctx, *p, *start, now)
		g.LagRecords += lag
	}
	return nil
}

// addUnassignedPartitions adds the partitions of input and repartition topics that have neither a
// member nor a committed offset.
func (cl *client) addUnassignedPartitions(ctx context.Context, a *application) error {
	g, known, topics := &a.group, make(offsets), make(map[string]bool)
	for _, p := range g.Partitions {
		known.set(p.Topic, p.Partition, 0)
		topics[p.Topic] = true
	}
	for topic := range a.topics {
		if topicKind(g.Name, topic) == "repartition" {
			topics[topic] = true
		}
	}
	if len(topics) == 0 {
		return nil
	}
	details, err := cl.admin.ListTopics(ctx, sortedKeys(topics)...)
	if err != nil {
		return translateError(err, "", "")
	}
	for topic, d := range details { // a deleted topic has no partitions
		for _, p := range d.Partitions.Numbers() {
			if known.lookup(topic, p) == nil {
				g.Partitions = append(g.Partitions, groupPartition{Topic: topic, Partition: p})
			}
		}
	}
	slices.SortFunc(g.Partitions, func(x, y groupPartition) int {
		return cmp.Or(cmp.Compare(x.Topic, y.Topic), cmp.Compare(x.Partition, y.Partition))
	})
	return nil
}

func (cl *client) streamsLag(ctx context.Context, a *application) (streamsLag, error) {
	lag := streamsLag{Name: a.group.Name, Lag: a.group.LagRecords, Partitions: []sourcePartition{}, Changelogs: []changelogPartition{}}
	for _, p := range a.group.Partitions {
		lag.Partitions = append(lag.Partitions, sourcePartition{a.taskID(p.Topic, p.Partition), topicKind(a.group.Name, p.Topic), p})
		if p.LagSeconds != nil {
			lag.LagSeconds = max(lag.LagSeconds, *p.LagSeconds)
		}
	}
	slices.SortStableFunc(lag.Partitions, func(x, y sourcePartition) int { return cmp.Compare(x.Kind, y.Kind) })
	partitions := make(map[string][]int32)
	for topic, d := range a.topics {
		if topicKind(a.group.Name, topic) == "changelog" {
			partitions[topic] = d.Partitions.Numbers()
		}
	}
	b, err := cl.fetchOffsetBounds(ctx, partitions, readUncommitted)
	if err != nil {
		return lag, err
	}
	for _, topic := range sortedKeys(partitions) {
		sizes := cl.logSizes(ctx, a.topics[topic])
		for _, p := range partitions[topic] {
			c := changelogPartition{Task: a.taskID(topic, p), Topic: topic, Partition: p, Start: b.start.lookup(topic, p), End: b.end.lookup(topic, p)}
			if size, ok := sizes[p]; ok {
				c.Bytes = &size
			}
			lag.Changelogs = append(lag.Changelogs, c)
		}
	}
	return lag, nil
}

func (l streamsLag) write(w io.Writer) {
	longest := saturate.Seconds(l.LagSeconds).Round(time.Millisecond)
	writeFields(w, "application", l.Name, "lag", fmt.Sprintf("%s, %v", plural(l.Lag, "record"), longest))
	if len(l.Partitions) > 0 {
		fmt.Fprintln(w)
		var rows [][]string
		for _, p := range l.Partitions {
			rows = append(rows, []string{orDash(p.Task), p.Topic, p.Kind, strconv.Itoa(int(p.Partition)), formatOptional(p.Offset), formatOptional(p.End), formatOptional(p.Lag), p.lagTime()})
		}
		writeTable(w, []string{"TASK", "TOPIC", "KIND", "PARTITION", "OFFSET", "END", "LAG", "LAG TIME"}, rows)
	}
	if len(l.Changelogs) > 0 {
		fmt.Fprintln(w)
		var rows [][]string
		for _, c := range l.Changelogs {
			records, size := "-", "-"
			if c.Start != nil && c.End != nil {
				records = strconv.FormatInt(*c.End-*c.Start, 10)
			}
			if c.Bytes != nil {
				size = formatBytes(float64(*c.Bytes))
			}
			rows = append(rows, []string{orDash(c.Task), c.Topic, strconv.Itoa(int(c.Partition)), records, size})
		}
		writeTable(w, []string{"TASK", "CHANGELOG", "PARTITION", "RECORDS", "SIZE"}, rows)
	}
}
