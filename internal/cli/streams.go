package cli

import (
	"cmp"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func newStreams(c *cli) *cobra.Command {
	return newParentCommand("streams", "Inspect and reset stream processing applications", `  moldau streams describe wordcount
  moldau streams topology wordcount
  moldau streams lag wordcount
  moldau streams reset wordcount --dry-run`,
		newStreamsDescribe(c), newStreamsTopology(c), newStreamsLag(c), newStreamsReset(c))
}

// application is a Moldau streams or Kafka Streams application as seen from the cluster: a group,
// and the internal topics whose names start with its ID.
type application struct {
	group    describedGroup
	topics   kadm.TopicDetails // internal topics: repartition topics and changelogs
	topology topology          // as reported by the members; may be partial or empty
	tasks    map[string]int    // topic to ID of the sub-topology that reads it or uses it as a changelog
}

// Assignor names that identify the library of an application.
const (
	protocolMoldau = "moldau-streams"
	protocolKafka  = "stream"
)

// internalTopicSuffix matches the part of an internal topic's name after the application ID.
var internalTopicSuffix = regexp.MustCompile(`^-.+-(changelog|repartition|subscription-registration-topic|subscription-response-topic)$`)

// topicKind classifies a topic as "input", "repartition" or "changelog" for the application name.
func topicKind(name, topic string) string {
	rest, hasPrefix := strings.CutPrefix(topic, name)
	switch found := internalTopicSuffix.FindStringSubmatch(rest); {
	case !hasPrefix || found == nil:
		return "input"
	case found[1] == "changelog":
		return "changelog"
	}
	return "repartition"
}

// loadApplication returns the group, internal topics and topology of an application. It fails if
// the group is a plain consumer group. A missing group is not an error as long as internal topics
// exist.
func (cl *client) loadApplication(ctx context.Context, name string, now time.Time) (*application, error) {
	topics, err := cl.listInternalTopics(ctx, name)
	if err != nil {
		return nil, err
	}
	a := &application{topics: topics, tasks: make(map[string]int)}
	if a.group, err = cl.describeGroup(ctx, name, now); err != nil {
		if len(topics) == 0 || !errors.Is(err, kerr.GroupIDNotFound) {
			return nil, err
		}
		a.group = describedGroup{Name: name, State: "Dead"}
	}
	if p := a.group.Protocol; p != "" && p != protocolMoldau && p != protocolKafka {
		return nil, &userError{message: fmt.Sprintf("%s is a plain consumer group (assignor %s), not a streams application", name, p), hint: "moldau group describe " + name}
	}
	if err := cl.measureUncommittedLag(ctx, a, now); err != nil {
		return nil, err
	}
	return a, cl.loadTopology(ctx, a)
}

// listInternalTopics returns an application's internal topics. It excludes those of other
// applications whose ID starts with name and a dash.
func (cl *client) listInternalTopics(ctx context.Context, name string) (kadm.TopicDetails, error) {
	all, err := cl.admin.ListTopics(ctx)
	if err != nil {
		return nil, translateError(err, "", "")
	}
	groups, err := cl.listGroups(ctx, nil, nil)
	if err != nil {
		return nil, translateError(err, "", "")
	}
	internal := make(kadm.TopicDetails)
	for topic, d := range all {
		ownedByOther := slices.ContainsFunc(groups, func(g listedGroup) bool {
			return strings.HasPrefix(g.Name, name+"-") && topicKind(g.Name, topic) != "input"
		})
		if topicKind(name, topic) != "input" && !ownedByOther {
			internal[topic] = d
		}
	}
	return internal, nil
}

// loadTopology derives the topology and tasks from the members' subscription and assignment user
// data.
func (cl *client) loadTopology(ctx context.Context, a *application) error {
	if len(a.group.Members) == 0 {
		return nil
	}
	described, err := cl.admin.DescribeGroups(ctx, a.group.Name)
	if err != nil {
		return groupError(a.group.Name, err)
	}
	for _, m := range described[a.group.Name].Members {
		if joined, ok := m.Join.AsConsumer(); ok && a.group.Protocol == protocolMoldau {
			a.decodeSubscription(joined.UserData)
		}
		if assigned, ok := m.Assigned.AsConsumer(); ok && a.group.Protocol == protocolKafka {
			a.decodeAssignment(assigned)
		}
	}
	return nil
}

// decodeSubscription reads the topology from the subscription user data of a Moldau streams member.
func (a *application) decodeSubscription(b []byte) {
	var decoded topology
	if json.Unmarshal(b, &decoded) != nil || len(decoded.Subtopologies) == 0 {
		return // unknown format: the tasks remain unknown
	}
	a.topology = decoded
	for _, sub := range decoded.Subtopologies {
		for _, topic := range sub.Reads {
			a.tasks[topic] = sub.ID
		}
		for _, s := range sub.Stores {
			a.tasks[s.Topic] = sub.ID
		}
	}
}

// decodeAssignment reads the tasks from the assignment user data of a Kafka Streams member. The
// data starts with two version numbers and a task count. One task ID per partition follows, ordered
// by partition number and then topic. From version 10, each task ID ends with its topology name.
func (a *application) decodeAssignment(m *kmsg.ConsumerMemberAssignment) {
	type partition struct {
		topic  string
		number int32
	}
	var partitions []partition
	for _, t := range m.Topics {
		for _, p := range t.Partitions {
			partitions = append(partitions, partition{t.Topic, p})
		}
	}
	slices.SortFunc(partitions, func(x, y partition) int {
		return cmp.Or(cmp.Compare(x.number, y.number), strings.Compare(x.topic, y.topic))
	})
	b := m.UserData
	next := func() int {
		if len(b) < 4 {
			b = nil
			return -1
		}
		n := int32(binary.BigEndian.Uint32(b))
		b = b[4:]
		return int(n)
	}
	version, _, count := next(), next(), next()
	if count != len(partitions) {
		return // unknown format: the tasks remain unknown
	}
	for _, p := range partitions {
		sub, number := next(), next()
		if version >= 10 {
			b = b[min(len(b), 2*max(next(), 0)):]
		}
		if _, known := a.tasks[p.topic]; !known && number == int(p.number) {
			a.tasks[p.topic] = sub
			a.topology.addSourceTopic(sub, p.topic)
		}
	}
}

// taskID returns the ID of the task that owns a partition, such as "1_0", or "" if it is unknown.
func (a *application) taskID(topic string, partition int32) string {
	sub, ok := a.tasks[topic]
	if !ok {
		return ""
	}
	return fmt.Sprintf("%d_%d", sub, partition)
}
