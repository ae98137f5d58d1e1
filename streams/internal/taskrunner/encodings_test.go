package taskrunner

import (
	"fmt"
	"math"
	"testing"

	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/testkit/golden"
)

func TestEncodings(t *testing.T) {
	t.Parallel()
	// These use each token and each base of the packed form.
	all := entries{"counts": 900, "=o": 7, "=0123abcd": -1, "=0123abce": 1001, "~{caf\xc3\xa9": math.MaxInt64}
	key := newSortKey(1000, 7)
	golden.Check(t, golden.Encodings{
		"offset metadata": []byte(encodeMetadata(1000, all, *golden.Sample[inputProgress]())),
		"sort key":        key[:],
		"sorted record":   encodeSortedRecord(golden.Sample[record.Record](), golden.Sample[tombstoneBounds]()),
		"header keys":     fmt.Append(nil, []string{writerHeaderKey, endHeaderKey, lanePositionsHeaderKey}),
	})
}
