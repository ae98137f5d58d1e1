package logmanager

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env"
)

// The scrubber keeps to its rate limit.
func TestScrubIsThrottled(t *testing.T) {
	s := &scrubber{lm: &Manager{env: env.Real()}, rate: 1 << 20}
	begun := time.Now()
	for range 8 {
		if err := s.throttleRead(t.Context(), 16<<10); err != nil {
			t.Fatal(err)
		}
	}
	if err := s.throttleRead(t.Context(), 128<<10); err != nil { // completes 256 KiB, which takes a quarter of a second
		t.Fatal(err)
	}
	if took := time.Since(begun); took < 200*time.Millisecond {
		t.Errorf("256 KiB took %v at 1 MiB a second", took)
	}
}

func TestScrubPosition(t *testing.T) {
	positions := []scrubPosition{
		{},
		{moldau.TopicPartition{Topic: "a", Partition: 2}, 70},
		{moldau.TopicPartition{Topic: "a", Partition: 10}, 0},
		{moldau.TopicPartition{Topic: "b-c"}, 1},
	}
	if !slices.IsSortedFunc(positions, scrubPosition.compare) {
		t.Error("positions are not ordered by topic and partition number")
	}
	for _, p := range positions[1:] {
		if got, ok := parseScrubPosition(p.String()); !ok || got != p {
			t.Errorf("%v became %v", p, got)
		}
	}
	page, err := os.ReadFile(filepath.Join("..", "..", "..", "docs", "internals", "format", "directory.md"))
	if err != nil {
		t.Fatal(err)
	}
	orders := func(i int32, base moldau.Offset) scrubPosition {
		return scrubPosition{moldau.TopicPartition{Topic: "orders", Partition: i}, base}
	}
	example := "    moldau.scrub\n"
	for line := range strings.Lines(encodeScrubFile(orders(0, 40), []scrubPosition{orders(1, 7)})) {
		example += "    | " + line
	}
	if !strings.Contains(string(page), example) {
		t.Errorf("docs/internals/format/directory.md does not show the file as written:\n%s", example)
	}
	for _, text := range []string{"", "a-1", "a 1", "a-1 x", positions[0].String()} {
		if p, ok := parseScrubPosition(text); ok {
			t.Errorf("%q was parsed as %v", text, p)
		}
	}
}
