package schema

import (
	"errors"
	"reflect"
	"testing"

	"github.com/moldau/moldau/internal/proto/ident"
)

func remoteSamples() []Message {
	change := RemoteLogChange{idA, 1, 2, 3, []RemoteSegment{
		{4, 5, 6, 7, 8, 1<<64 - 1, 10, 1<<32 - 1, 12, 13},
	}, []EpochStart{{14, 15}}, false}
	cursor := RemoteCursor{"t", 1, 2}
	heartbeat := Heartbeat{idB, 1, 1<<64 - 1, 2}
	owner := &OwnerChange{
		Owner:          idA,
		Next:           heartbeat,
		Rival:          heartbeat,
		RivalAppeared:  true,
		Lost:           []Claim{{idA, 3, idB}},
		Grace:          GraceStep{true, true, 4, 5},
		LostTo:         []Claim{{idA, 4, idA}},
		DisputeWritten: idB,
	}
	return []Message{
		&RemoteLog{change, 16, true, false}, &RemoteLog{Staged: true},
		&RemoteTombstone{idA, "t", []int64{0, 9}}, &RemoveRemoteTombstone{idB},
		&AttachRemoteLogs{idA, []AttachedPartition{{1, 2, 3}}},
		&RemoteCommit{[]RemoteLogChange{change}, []ident.TopicID{idB}, owner},
		&RemoteCommit{Changes: make([]RemoteLogChange, 50)},
		&RemoteCommitResponse{[]RemoteCommitResult{{1, 2}}, true},
		&RemoteAttach{idA, true, false, []RemoteLogChange{change}, []RemoteAttachPartition{{1, 2, 3, 4}}, 5,
			Ownership{ReadOnly: true, Generation: 6, Former: heartbeat}, true},
		&RemoteDescribe{"u", true, cursor},
		&RemoteDescribeResponse{1, []RemoteLogDescription{
			{change, "t", true, 1, 2, 3, 4, 5, 6, true, idA, idB},
		}, cursor},
		&RemoteDescribeResponse{Logs: make([]RemoteLogDescription, 50)},
		&RegistrySchema{".c", 1, idA, SchemaContent{"AVRO", `"int"`, []SchemaReference{{"n", "s", 2}}, "{}"}},
		&RegistrySchema{SchemaContent: SchemaContent{References: make([]SchemaReference, 50)}},
		&RegistryVersion{"s", 1, 2, 3, true, false},
		&RegistrySettings{"s", "{}", "IMPORT"},
		&RegistryContext{".c", -5},
		&Mirror{Name: "m", SourceClusterID: "c", ProducerMask: 7, Topics: []string{".*"}, Groups: []string{"g"}},
		&MirrorTopic{Mirror: "m", State: Promoting, Failover: true, ChangedMs: 3, Stopped: "why"},
		&MirrorPartition{Partition: 2, Stopped: "why", Skipped: []OffsetRange{{Start: 1, End: 4}}},
		&MirrorPartition{Skipped: []OffsetRange{{Start: 1, End: 4}}, CheckpointMs: 5, CheckpointEnd: 6},
		&MirrorSnapshot{Mirror: "m", Topics: []string{"t"}, Offsets: []SnapshotOffset{{Group: "g", Offset: 3}}},
		&TopicSnapshot{Partitions: []PartitionSnapshot{{Start: 1, Stable: 2, End: 3, Epoch: 4, FailoverEpoch: 5}}},
	}
}

func newLike(m Message) Message { return reflect.New(reflect.TypeOf(m).Elem()).Interface().(Message) }

func TestRemoteRoundTrip(t *testing.T) {
	for _, want := range remoteSamples() {
		value, got := EncodeMessage(want), newLike(want)
		if err := DecodeMessage(value, got); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("read back %+v (%v), want %+v", got, err, want)
		}
		if err := DecodeMessage(value[:len(value)-1], newLike(want)); !errors.Is(err, ErrCorrupt) {
			t.Errorf("truncated %T: %v", want, err)
		}
		if r, ok := want.(Record); ok {
			if got, err := Decode(Append(nil, r)); err != nil || !reflect.DeepEqual(got, r) {
				t.Errorf("read back the record %+v (%v), want %+v", got, err, r)
			}
		}
	}
}

func FuzzRemoteMessage(f *testing.F) {
	samples := remoteSamples()
	for i, m := range samples {
		f.Add(uint8(i), EncodeMessage(m))
	}
	f.Fuzz(func(t *testing.T, kind uint8, value []byte) {
		m := newLike(samples[int(kind)%len(samples)])
		if DecodeMessage(value, m) != nil {
			return
		}
		if again := newLike(m); DecodeMessage(EncodeMessage(m), again) != nil || !reflect.DeepEqual(m, again) {
			t.Fatalf("%+v became %+v", m, again)
		}
	})
}
