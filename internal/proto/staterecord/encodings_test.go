package staterecord

import (
	"fmt"
	"math"
	"reflect"
	"testing"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/testkit/golden"
)

func flagsOf(r Record) (flags []reflect.Value) {
	for _, value := range reflect.ValueOf(r).Elem().Fields() {
		if value.Kind() == reflect.Bool && value.CanSet() {
			flags = append(flags, value)
		}
	}
	return flags
}

func TestEncodings(t *testing.T) {
	t.Parallel()
	offsets := PackOffsets([]GroupOffset{
		{TopicPartition: moldau.TopicPartition{Topic: "a", Partition: 0}, Offset: 5, Metadata: "repeated"},
		{TopicPartition: moldau.TopicPartition{Topic: "a", Partition: 1}, Offset: 300, Metadata: "repeated"},
		*golden.Sample[GroupOffset](),
	})
	offsetsText, _ := offsets.MarshalText()
	all := golden.Encodings{
		"GroupOffsets":              offsetsText,
		"OffsetsDigestTag response": offsets.Digest(),
		"QueueStateTag response":    EncodeMessage(golden.Sample[ShareState]()),
		"AccessShareState request":  EncodeMessage(golden.Sample[ShareRequests]()),
		"AccessShareState response": EncodeMessage(golden.Sample[ShareResults]()),
		"ShareOp values": fmt.Appendf(nil, "%d", []ShareOp{InitializeShare, DeleteShare, ReadShare, UpdateShare,
			ReplaceShare, SummarizeShare, CreateShare, InspectShare, ImportShare}),
		"ResourceType values": fmt.Appendf(nil, "%d", []ResourceType{QuorumResource, OwnerResource,
			StaticUsersResource, RevokedResource, RegistryResource, BackupResource}),
		"AuthorizerResource": fmt.Appendf(nil, "%d", AuthorizerResource),
	}
	for typ, kind := range recordTypes {
		r := kind.newRecord()
		golden.Fill(r)
		for version := range kind.newest + 1 {
			all[fmt.Sprintf("metadata type %d version %d", typ, version)] = appendVersion(nil, r, version)
		}
		// A sample has only true values, so two flags could change places unnoticed.
		for i, flag := range flagsOf(r) {
			if i > 0 {
				flag.SetBool(false)
				all[fmt.Sprintf("metadata type %d without flag %d", typ, i)] = appendVersion(nil, r, kind.newest)
			}
		}
	}
	for kind := range GroupKind(math.MaxInt16) {
		if v := newGroupValue(kind); v != nil {
			golden.Fill(v)
			all[fmt.Sprintf("group kind %d key", kind)] = AppendGroupKey(nil, kind, "group", "name")
			all[fmt.Sprintf("group kind %d value", kind)] = AppendGroupValue(nil, v)
		}
	}
	for _, kind := range []ShareRecordKind{ShareSnapshotKind, ShareUpdateKind} {
		r := golden.Sample[ShareRecord]()
		r.Kind = kind
		all[fmt.Sprintf("share state kind %d key", kind)] = r.AppendKey(nil)
		all[fmt.Sprintf("share state kind %d value", kind)] = r.AppendValue(nil)
	}
	golden.Check(t, all)
}
