package share

import (
	"testing"

	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/testkit/golden"
)

func TestEncodings(t *testing.T) {
	t.Parallel()
	golden.Check(t, golden.Encodings{
		"LoadSharePartitions": encodeKeys(*golden.Sample[[]staterecord.ShareKey]()),
		"NotifyQueues":        golden.JSON[[]notice](),
	})
}
