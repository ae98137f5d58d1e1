package env_test

import (
	"testing"
	"time"

	"github.com/moldau/moldau/internal/kit/env"
)

// ReadTracker distinguishes the leading reader from trailing ones.
func TestReadTracker(t *testing.T) {
	begun := time.Unix(1000, 0)
	var tracker env.ReadTracker
	for i, c := range []struct {
		after time.Duration
		pos   int64
		first bool
	}{
		{0, 500, true},
		{time.Second, 600, true},      // the leading reader continues
		{time.Second, 500, false},     // a trailing reader
		{2 * time.Second, 600, false}, // the trailing reader continues
		{30 * time.Second, 700, true}, // the leading reader again
		{31 * time.Second, 2000, true},
		{32 * time.Second, 800, false}, // far below the leading reader
		{92 * time.Second, 0, true},    // the earlier reads have expired
		{92 * time.Second, 100, true},
	} {
		if first := tracker.RecordRead(c.pos, 100, begun.Add(c.after)); first != c.first {
			t.Errorf("read %d at position %d: RecordRead returned %v", i, c.pos, first)
		}
	}
}
