package staterecord

import (
	"errors"
	"reflect"
	"testing"
)

func remoteSamples() []Message {
	change := RemoteLogChange{idA, 1, 2, 3, []RemoteSegment{
		{4, 5, 6, 7, 8, 1<<64 - 1, 10, 1<<32 - 1, 12, 13, 11}, {Base: 5},
	}, []EpochStart{{14, 15}}, false, []RemoteExpiry{{1, 17}}}
	return []Message{
		&RemoteLog{change, 16, true, false}, &RemoteLog{Staged: true},
		&RemoteTombstone{idA, "t", []int64{0, 9}}, &RemoteTombstone{Name: "t"},
		&RemoveRemoteTombstone{idB},
		&RemoveTopic{idA, 1}, &Topic{"t", idA, &Restoration{1, 2, 3, 4, []Truncation{{5, 6, 7}}}, 8},
		&AttachRemoteLogs{idA, []AttachedPartition{{1, 2, 3}}},
		&RegistrySchema{".c", 1, idA, SchemaContent{"AVRO", `"int"`, []SchemaReference{{"n", "s", 2}}, "{}"}},
		&RegistrySchema{SchemaContent: SchemaContent{References: make([]SchemaReference, 50)}},
		&RegistryVersion{"s", 1, 2, 3, true, false},
		&RegistrySettings{"s", "{}", "IMPORT"},
		&RegistryContext{".c", -5},
		&Mirror{Name: "m", SourceClusterID: "c", ProducerMask: 7, Topics: []string{".*"}, Groups: []string{"g"}},
		&MirrorTopic{Mirror: "m", State: Promoting, Failover: true, ChangedMs: 3, Stopped: "why"},
		&MirrorTopic{State: Promoted, CommonEnds: []CommonEnd{{Offset: 7, Epoch: 2}}, Reversals: 1},
		&MirrorPartition{Partition: 2, Stopped: "why", Skipped: []OffsetRange{{Start: 1, End: 4}}},
		&MirrorPartition{Skipped: []OffsetRange{{Start: 1, End: 4}}, CheckpointMs: 5, CheckpointEnd: 6},
		&MirrorSnapshot{Mirror: "m", Number: 2, TakenMs: 3, Topics: []string{"t"}},
		&GroupSnapshot{Mirror: "m", Group: "g", IsQueue: true, Offsets: PackOffsets(sampleOffsets())},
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
