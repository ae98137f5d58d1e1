package mirrortask

import (
	"reflect"
	"testing"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

func TestSnapshotKeepsTheStateOfAQueue(t *testing.T) {
	stuck := moldau.TopicPartition{Topic: "t"}
	idle := moldau.TopicPartition{Topic: "t", Partition: 1}
	state := staterecord.ShareState{Start: 3, CompleteCount: 996, Batches: []staterecord.StateBatch{
		{First: 3, Last: 3, DeliveryCount: 4, HandBacks: 9},
		{First: 4, Last: 999, State: staterecord.Acknowledged, DeliveryCount: 1},
	}}
	inSource := state.Clone()
	inSource.Batches[0].Holder = 7
	inSource.LogEpochs = []staterecord.LogEpoch{{Epoch: 2, End: 1000}}
	starts := Positions{stuck: {Offset: 3}, idle: {Offset: 8}}.Pack()
	states := QueueStates{stuck: inSource, idle: staterecord.NewShareState(8)}

	snapshot := SnapshotQueues(map[string]Group{"q": {IsQueue: true, Offsets: starts, States: states}})[0]
	want := Group{IsQueue: true, Offsets: starts, States: QueueStates{stuck: state}}
	if got := GroupOf(&snapshot); !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}

	snapshot.Offsets = starts // as earlier releases store it
	if got := GroupOf(&snapshot); got.Offsets != starts || len(got.States) > 0 {
		t.Errorf("a snapshot without states gives %+v", got)
	}
}
