package group

import (
	"testing"

	"github.com/moldau/moldau/internal/testkit/golden"
)

func TestEncodings(t *testing.T) {
	t.Parallel()
	earlier := golden.Sample[Offset]()
	golden.Fill(&earlier.topic)
	v := Offset{}.value()
	nestOffsets(v, []Offset{*earlier, {}})
	golden.Check(t, golden.Encodings{
		"earlierOffsetTag": v.AppendTo(nil),
		"overdueTag":       Offset{isOverdue: true}.value().AppendTo(nil),
		"firstCountTag":    (&OffsetCommitRecord{Value: earlier.value(), firstCount: 300}).AppendValue(nil),
	})
}
