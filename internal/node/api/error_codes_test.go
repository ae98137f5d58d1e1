package api

import (
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/proto/errcode"
)

// TestForEachErrorCode checks that error codes are found at every nesting level.
func TestForEachErrorCode(t *testing.T) {
	commit := &kmsg.OffsetCommitResponse{Topics: []kmsg.OffsetCommitResponseTopic{
		{Partitions: []kmsg.OffsetCommitResponseTopicPartition{{ErrorCode: 22}, {}}},
		{Partitions: []kmsg.OffsetCommitResponseTopicPartition{{ErrorCode: 3}}},
	}}
	metadata := &kmsg.MetadataResponse{
		Brokers: make([]kmsg.MetadataResponseBroker, 3), // brokers have no error code
		Topics: []kmsg.MetadataResponseTopic{
			{ErrorCode: 5, Partitions: []kmsg.MetadataResponseTopicPartition{{ErrorCode: 6}}},
		},
	}
	for _, c := range []struct {
		resp kmsg.Response
		want []errcode.Code
	}{
		{&kmsg.HeartbeatResponse{ErrorCode: 27}, []errcode.Code{27}},
		{commit, []errcode.Code{22, 0, 3}},
		{metadata, []errcode.Code{0, 5, 6}}, // the first is the top-level code
	} {
		var got []errcode.Code
		forEachErrorCode(c.resp, func(code errcode.Code) { got = append(got, code) })
		if !slices.Equal(got, c.want) {
			t.Errorf("%T: %v, want %v", c.resp, got, c.want)
		}
	}
}

func BenchmarkForEachErrorCode(b *testing.B) {
	resp := &kmsg.MetadataResponse{
		Topics: []kmsg.MetadataResponseTopic{{Partitions: make([]kmsg.MetadataResponseTopicPartition, 100)}},
	}
	b.ReportAllocs()
	for b.Loop() {
		forEachErrorCode(resp, func(errcode.Code) {})
	}
}
