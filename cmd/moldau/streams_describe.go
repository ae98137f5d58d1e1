package main

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
)

// describedApplication is what `streams describe` shows.
type describedApplication struct {
	Name       string              `json:"name"`
	State      string              `json:"state"`
	Library    string              `json:"library,omitempty"` // moldau or kafka; not known while nobody runs it
	Members    []streamsMember     `json:"members"`
	Inputs     []string            `json:"inputs"`
	Topics     []internalTopicInfo `json:"internalTopics"`
	LagRecords int64               `json:"lagRecords"`
}

// streamsMember is a process of the application, or a thread of one of Kafka Streams.
type streamsMember struct {
	describedMember
	Tasks []string `json:"tasks"`
}

// internalTopicInfo is one that the application has made for itself.
type internalTopicInfo struct {
	Name       string `json:"name"`
	Kind       string `json:"kind"` // repartition or changelog
	Partitions int    `json:"partitions"`
	Bytes      int64  `json:"bytes"`
}

func newStreamsDescribe(c *cli) *cobra.Command {
	return &cobra.Command{
		Use:   "describe APPLICATION",
		Short: "Show who runs an application, with which tasks, and the topics that it has made",
		Long: `Show who runs an application, with which tasks, and the topics that it has made.

A task is a partition of a sub-topology: 1_0 is the first one of the second. An application is known by its
id, that of Config.ApplicationID or, with Kafka Streams, application.id.`,
		Example: `  moldau streams describe wordcount
  moldau streams describe wordcount -o json`,
		Args:              argsBetween(1, 1),
		ValidArgsFunction: c.completeGroups,
		RunE: c.withApplication(func(ctx context.Context, cl *client, a *application) error {
			d := cl.describeApplication(ctx, a)
			return c.print(d, func(w io.Writer) { d.write(w, a) })
		}),
	}
}

// withApplication runs a command on the application that its argument names.
func (c *cli) withApplication(f func(context.Context, *client, *application) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		cl, err := c.connect(cmd.Context())
		if err != nil {
			return err
		}
		defer cl.Close()
		a, err := cl.loadApplication(cmd.Context(), args[0], c.now())
		if err != nil {
			return err
		}
		return f(cmd.Context(), cl, a)
	}
}

func (cl *client) describeApplication(ctx context.Context, a *application) describedApplication {
	d := describedApplication{Name: a.group.Name, State: a.group.State, Members: []streamsMember{}, Inputs: []string{}, Topics: []internalTopicInfo{}, LagRecords: a.group.LagRecords}
	switch a.group.Protocol {
	case protocolMoldau:
		d.Library = "moldau"
	case protocolKafka:
		d.Library = "kafka"
	}
	tasks := make(map[string][]string) // by member
	for _, p := range a.group.Partitions {
		if t := a.taskID(p.Topic, p.Partition); p.Member != "" && t != "" && !slices.Contains(tasks[p.Member], t) {
			tasks[p.Member] = append(tasks[p.Member], t)
		}
		if topicKind(a.group.Name, p.Topic) == "input" && !slices.Contains(d.Inputs, p.Topic) {
			d.Inputs = append(d.Inputs, p.Topic)
		}
	}
	for _, m := range a.group.Members {
		slices.Sort(tasks[m.ID])
		d.Members = append(d.Members, streamsMember{m, append([]string{}, tasks[m.ID]...)})
	}
	for _, name := range sortedKeys(a.topics) {
		t := internalTopicInfo{Name: name, Kind: topicKind(a.group.Name, name), Partitions: len(a.topics[name].Partitions)}
		for _, size := range cl.logSizes(ctx, a.topics[name]) {
			t.Bytes += size
		}
		d.Topics = append(d.Topics, t)
	}
	return d
}

func (d describedApplication) write(w io.Writer, a *application) {
	writeFields(w,
		"application", d.Name,
		"state", d.State,
		"library", orDash(d.Library),
		"reads", orDash(strings.Join(d.Inputs, ", ")),
		"lag", a.group.formatLag(),
	)
	if len(d.Members) > 0 {
		fmt.Fprintln(w)
		var rows [][]string
		for _, m := range d.Members {
			rows = append(rows, []string{m.ID, orDash(m.Instance), m.ClientID, m.Host, orDash(strings.Join(m.Tasks, " "))})
		}
		writeTable(w, []string{"MEMBER", "INSTANCE", "CLIENT", "HOST", "TASKS"}, rows)
	}
	if len(d.Topics) > 0 {
		fmt.Fprintln(w)
		var rows [][]string
		for _, t := range d.Topics {
			rows = append(rows, []string{t.Name, t.Kind, strconv.Itoa(t.Partitions), formatBytes(float64(t.Bytes))})
		}
		writeTable(w, []string{"INTERNAL TOPIC", "KIND", "PARTITIONS", "SIZE"}, rows)
	}
}
