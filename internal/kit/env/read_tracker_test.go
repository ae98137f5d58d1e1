package env_test

import (
	"testing"
	"time"

	"github.com/moldau/moldau/internal/kit/env"
)

// The first reader of a part is told from those behind it.
func TestReadTracker(t *testing.T) {
	begun := time.Unix(1000, 0)
	var tracker env.ReadTracker
	for i, c := range []struct {
		after time.Duration
		pos   int64
		first bool
	}{
		{0, 500, true},
		{time.Second, 600, true},      // it goes on
		{time.Second, 500, false},     // another one behind it
		{2 * time.Second, 600, false}, // which goes on
		{30 * time.Second, 700, true}, // the first again
		{31 * time.Second, 2000, true},
		{32 * time.Second, 800, false}, // somewhere behind one that is far ahead
		{92 * time.Second, 0, true},    // that was long ago
		{92 * time.Second, 100, true},
	} {
		if first := tracker.RecordRead(c.pos, 100, begun.Add(c.after)); first != c.first {
			t.Errorf("read %d, at %d, is the first: %v", i, c.pos, first)
		}
	}
}
