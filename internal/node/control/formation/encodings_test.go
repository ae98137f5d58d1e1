package formation

import (
	"testing"

	"github.com/moldau/moldau/internal/core/formation"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/testkit/golden"
)

func TestEncodings(t *testing.T) {
	t.Parallel()
	golden.Check(t, golden.Encodings{
		"formation.json":        golden.JSON[record](),
		"ProbeCluster request":  golden.JSON[probeRequest](),
		"ProbeCluster response": golden.JSON[envelope[formation.Report]](),
		"AssignNodeID request":  golden.JSON[assignRequest](),
		"AssignNodeID response": golden.JSON[envelope[ident.BrokerID]](),
		"PromoteVoter request":  golden.JSON[promoteRequest](),
		"PromoteVoter response": golden.JSON[envelope[bool]](),
	})
}
