package transactions

import (
	"testing"

	"github.com/moldau/moldau/internal/testkit/golden"
)

func TestEncodings(t *testing.T) {
	t.Parallel()
	var c Cluster
	all := golden.Encodings{}
	addSamples(all, c.participantQuery())
	addSamples(all, c.outcomesQuery())
	addSamples(all, lossQuery())
	golden.Check(t, all)
}

func addSamples[T, R any](all golden.Encodings, q queryType[T, R]) {
	all[q.key.String()+" request"] = golden.JSON[query[T]]()
	all[q.key.String()+" response"] = golden.JSON[map[int32]R]()
}
