package streamsadmin

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/client/admin"
)

// standbyTasks returns the IDs of the standby and warm-up tasks of a member of a streams group.
func standbyTasks(d *admin.StreamsGroup, member string) (ids []string) {
	for _, m := range d.Members {
		if m.MemberID != member {
			continue
		}
		for _, tasks := range slices.Concat(m.Assignment.StandbyTasks, m.Assignment.WarmupTasks) {
			for _, p := range tasks.Partitions {
				ids = append(ids, tasks.SubtopologyID+"_"+strconv.Itoa(int(p)))
			}
		}
	}
	slices.Sort(ids)
	return ids
}

// convertTopology returns the topology of a streams group. The group's own topology has the sources
// and the internal topics. A description (KIP-1331) adds the sinks, the stores without a changelog
// and the global tables.
func convertTopology(d *admin.StreamsGroup) Topology {
	var t Topology
	nodes := map[string][]kmsg.TopologyDescriptionNode{}
	if description := d.TopologyDescription; description != nil {
		for _, sub := range description.Subtopologies {
			nodes[sub.SubtopologyID] = sub.Nodes
		}
		for _, global := range description.GlobalStores {
			t.GlobalTables = append(t.GlobalTables, StoreInfo{
				Store: strings.Join(global.Processor.Stores, ", "),
				Topic: strings.Join(global.Source.SourceTopics, ", "),
			})
		}
	}
	for i, from := range admin.SubtopologiesOf(d) {
		id, err := strconv.Atoi(from.SubtopologyID)
		if err != nil { // the protocol allows any text, but Kafka Streams uses numbers
			id = i
		}
		sub := Subtopology{ID: id, Reads: admin.SourceTopics(from), Writes: slices.Clone(from.RepartitionSinkTopics)}
		for _, changelog := range from.StateChangelogTopics {
			store := strings.TrimSuffix(strings.TrimPrefix(changelog.Topic, d.Group+"-"), "-changelog")
			sub.Stores = append(sub.Stores, StoreInfo{Store: store, Topic: changelog.Topic})
		}
		for _, node := range nodes[from.SubtopologyID] {
			sub.addNode(d.Group, node)
		}
		t.Subtopologies = append(t.Subtopologies, sub)
	}
	slices.SortFunc(t.Subtopologies, func(a, b Subtopology) int { return cmp.Compare(a.ID, b.ID) })
	return t
}

// sinkNodeType is the NodeType of a sink in a topology description.
const sinkNodeType = 3

// addNode adds the stores and the sink topic of a node, unless they are known.
func (s *Subtopology) addNode(application string, node kmsg.TopologyDescriptionNode) {
	for _, store := range node.Stores {
		if !slices.ContainsFunc(s.Stores, func(known StoreInfo) bool { return known.Store == store }) {
			s.Stores = append(s.Stores, StoreInfo{Store: store})
		}
	}
	if node.SinkTopic == nil {
		// A sink without a topic chooses one for each record.
		s.DynamicSink = s.DynamicSink || node.NodeType == sinkNodeType
		return
	}
	// A description may name a repartition topic without the application's prefix.
	topic := *node.SinkTopic
	if !slices.Contains(s.Writes, topic) && !slices.Contains(s.Writes, application+"-"+topic) {
		s.Writes = append(s.Writes, topic)
	}
}
