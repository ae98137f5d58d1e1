package main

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
	return newParentCommand("streams", "Look at applications that process streams, and have them start again", `  moldau streams describe wordcount
  moldau streams topology wordcount
  moldau streams lag wordcount
  moldau streams reset wordcount --dry-run`,
		newStreamsDescribe(c), newStreamsTopology(c), newStreamsLag(c), newStreamsReset(c))
}

// application is one of the library streams, or of Kafka Streams, as the cluster sees it: a group, and topics that bear its name.
type application struct {
	group    describedGroup
	topics   kadm.TopicDetails // its own: repartition topics and changelogs
	topology topology          // as far as the members tell
	tasks    map[string]int    // the sub-topology that reads a topic, or writes a changelog
}

// The ways in which the members of applications share their work.
const (
	protocolMoldau = "moldau-streams"
	protocolKafka  = "stream"
)

// internalTopicSuffix is what follows an application's name in those of its own topics.
var internalTopicSuffix = regexp.MustCompile(`^-.+-(changelog|repartition|subscription-registration-topic|subscription-response-topic)$`)

// topicKind says what a topic is to an application.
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

// loadApplication looks for everything that an application has in the cluster. A group that is none is an error; one that there is not is none
// as long as there are topics.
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
		return nil, &userError{message: fmt.Sprintf("%s is a group of plain consumers (%s), and no application of streams", name, p), hint: "moldau group describe " + name}
	}
	if err := cl.measureUncommittedLag(ctx, a, now); err != nil {
		return nil, err
	}
	return a, cl.loadTopology(ctx, a)
}

// listInternalTopics are the topics that an application has made for itself. Those of another one whose name begins with this one's and a dash are
// not among them.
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

// loadTopology learns from what members told each other which tasks there are.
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

// decodeSubscription reads what members of the library streams say of their topology.
func (a *application) decodeSubscription(b []byte) {
	var decoded topology
	if json.Unmarshal(b, &decoded) != nil || len(decoded.Subtopologies) == 0 {
		return // of another version: the tasks stay unknown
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

// decodeAssignment reads what Kafka Streams assigns: behind two versions and a number there is a task for each partition, in the order of the
// partitions by number and topic; from version 10 on each ends in the name of its topology.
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
		return // of another version: the tasks stay unknown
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

// taskID names the one that has a partition, as far as that is known.
func (a *application) taskID(topic string, partition int32) string {
	sub, ok := a.tasks[topic]
	if !ok {
		return ""
	}
	return fmt.Sprintf("%d_%d", sub, partition)
}
