package storage

import (
	"slices"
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

func TestHeaderKeyCannotForgeALine(t *testing.T) {
	var r logtool.RecordItem
	r.Headers = slices.Grow(r.Headers, 1)[:1]
	r.Headers[0].Key = logtool.Content("a\nb")
	if got := formatRecord(r); strings.Contains(got, "\n") {
		t.Errorf("got %q", got)
	}
}
