package cli

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
)

// describedApplication is the output of `streams describe`.
type describedApplication struct {
	Name       string              `json:"name"`
	State      string              `json:"state"`
	Library    string              `json:"library,omitempty"` // "moldau" or "kafka"; empty if the application is not running
	Members    []streamsMember     `json:"members"`
	Inputs     []string            `json:"inputs"`
	Topics     []internalTopicInfo `json:"internalTopics"`
	LagRecords int64               `json:"lagRecords"`
}

// streamsMember is one group member: a Moldau streams instance or a Kafka Streams thread.
type streamsMember struct {
	describedMember
	Tasks []string `json:"tasks"`
}

// internalTopicInfo describes a repartition topic or a changelog.
type internalTopicInfo struct {
	Name       string `json:"name"`
	Kind       string `json:"kind"` // repartition or changelog
	Partitions int    `json:"partitions"`
	Bytes      int64  `json:"bytes"`
}

func newStreamsDescribe(c *cli) *cobra.Command {
	return &cobra.Command{
		Use:   "describe APPLICATION",
		Short: "Show the members, tasks and internal topics of an application",
		Long: `Show the members, tasks and internal topics of an application.

APPLICATION is the application ID: Config.ApplicationID, or application.id in Kafka
Streams. A task ID has the form SUBTOPOLOGY_PARTITION; for example, 1_0 processes
partition 0 of sub-topology 1.`,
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

// withApplication returns a RunE that loads the application named by the first argument and calls
// f.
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
		"inputs", orDash(strings.Join(d.Inputs, ", ")),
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
