package group

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/testkit/golden"
)

func TestEncodings(t *testing.T) {
	t.Parallel()
	earlier := golden.Sample[Offset]()
	golden.Fill(&earlier.topic)
	v := Offset{}.value()
	nestOffsets(v, []Offset{*earlier, {}})
	assignment := kmsg.ConsumerMemberAssignment{Topics: []kmsg.ConsumerMemberAssignmentTopic{{Topic: "t"}}}
	golden.Check(t, golden.Encodings{
		"earlierOffsetTag": v.AppendTo(nil),
		"memberTopicsTag": (&member{joinedMs: 300, topics: map[string]ident.TopicID{"t": earlier.topic}}).
			encodeTopics(metadata.Empty(), assignment.AppendTo(nil)),
		"overdueTag":    Offset{isOverdue: true}.value().AppendTo(nil),
		"firstCountTag": (&OffsetCommitRecord{Value: earlier.value(), firstCount: 300}).AppendValue(nil),
	})
}
