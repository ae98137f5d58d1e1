package streamsadmin

import (
	"encoding/hex"
	"maps"
	"reflect"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// TestDecodeKafkaStreamsAssignment decodes an assignment captured from Kafka Streams 4.3.1: a word
// count with two partitions.
func TestDecodeKafkaStreamsAssignment(t *testing.T) {
	assigned, err := hex.DecodeString("0000000b0000000b00000004" + // versions, tasks
		"000000010000000000000000" + "000000000000000000000000" + "000000010000000100000000" +
		"000000000000000100000000" +
		"0000000000000000000000007fffffffffffffff")
	if err != nil {
		t.Fatal(err)
	}
	m := &kmsg.ConsumerMemberAssignment{UserData: assigned, Topics: []kmsg.ConsumerMemberAssignmentTopic{
		{Topic: "lines", Partitions: []int32{0, 1}}, {Topic: "app-counts-repartition", Partitions: []int32{1, 0}},
	}}
	a := &Application{tasks: make(map[string]int)}
	a.decodeAssignment(m)
	if want := map[string]int{"lines": 0, "app-counts-repartition": 1}; !maps.Equal(a.tasks, want) {
		t.Errorf("the tasks are %v, want %v", a.tasks, want)
	}
	want := Topology{
		Subtopologies: []Subtopology{
			{ID: 0, Reads: []string{"lines"}},
			{ID: 1, Reads: []string{"app-counts-repartition"}},
		},
	}
	if !reflect.DeepEqual(a.Topology, want) {
		t.Errorf("the topology is %+v, want %+v", a.Topology, want)
	}
	for n := range assigned { // truncated input must not cause a panic
		m.UserData = assigned[:n]
		a.decodeAssignment(m)
	}
}
