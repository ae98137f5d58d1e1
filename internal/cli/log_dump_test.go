package cli

import (
	"strings"
	"testing"

	"github.com/moldau/moldau/internal/tools/logtool"
)

func TestFormatBatchPrintsAttributesInFixedOrder(t *testing.T) {
	for range 200 { // repeated to detect a dependency on map order
		got := formatBatch(logtool.BatchItem{Transactional: true, Control: true})
		if !strings.HasSuffix(got, "  transactional  control") {
			t.Fatalf("got %q", got)
		}
	}
}
