package snapshot

import (
	"fmt"
	"testing"

	"github.com/moldau/moldau/internal/core/failover"
	"github.com/moldau/moldau/internal/testkit/golden"
)

func TestEncodings(t *testing.T) {
	t.Parallel()
	golden.Check(t, golden.Encodings{
		"SnapshotStep request":    golden.JSON[request](),
		"SnapshotStep response":   golden.JSON[response](),
		"SnapshotStep operations": fmt.Append(nil, []op{opPause, opReadGroups, opReadEnds, opResume}),
		"TakeSnapshot payload":    golden.JSON[failover.Snapshot](),
	})
}
