package streamsadmin

import (
	"reflect"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/client/admin"
)

func TestConvertTopology(t *testing.T) {
	group := &admin.StreamsGroup{
		Group: "app",
		Topology: &kmsg.StreamsGroupDescribeResponseGroupTopology{Subtopologies: []admin.StreamsSubtopology{
			{
				SubtopologyID:           "10",
				RepartitionSourceTopics: []kmsg.TopicInfo{{Topic: "app-words-repartition"}},
				StateChangelogTopics:    []kmsg.TopicInfo{{Topic: "app-counts-changelog"}},
			},
			{
				SubtopologyID:         "2",
				SourceTopics:          []string{"lines"},
				RepartitionSinkTopics: []string{"app-words-repartition"},
			},
		}},
	}
	want := Topology{Subtopologies: []Subtopology{
		{ID: 2, Reads: []string{"lines"}, Writes: []string{"app-words-repartition"}},
		{ID: 10, Reads: []string{"app-words-repartition"}, Stores: []StoreInfo{{"counts", "app-counts-changelog"}}},
	}}
	if got := convertTopology(group); !reflect.DeepEqual(got, want) {
		t.Errorf("without a description: got %+v, want %+v", got, want)
	}

	type node = kmsg.TopologyDescriptionNode
	group.TopologyDescription = &kmsg.StreamsGroupDescribeResponseGroupTopologyDescription{
		Subtopologies: []kmsg.TopologyDescriptionSubtopology{
			{SubtopologyID: "2", Nodes: []node{{SinkTopic: new("words-repartition")}, {NodeType: sinkNodeType}}},
			{SubtopologyID: "10", Nodes: []node{{Stores: []string{"counts", "cache"}}, {SinkTopic: new("totals")}}},
		},
		GlobalStores: []kmsg.TopologyDescriptionGlobalStore{
			{Source: node{SourceTopics: []string{"users"}}, Processor: node{Stores: []string{"by-id"}}},
		},
	}
	want.Subtopologies[0].DynamicSink = true
	want.Subtopologies[1].Stores = append(want.Subtopologies[1].Stores, StoreInfo{Store: "cache"})
	want.Subtopologies[1].Writes = []string{"totals"}
	want.GlobalTables = []StoreInfo{{"by-id", "users"}}
	if got := convertTopology(group); !reflect.DeepEqual(got, want) {
		t.Errorf("with a description: got %+v, want %+v", got, want)
	}
}
