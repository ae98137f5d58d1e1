package taskrunner

import (
	"testing"

	"github.com/moldau/moldau"
)

func TestFloorIgnoresAnOutlier(t *testing.T) {
	const now = 9000
	for name, c := range map[string]struct{ previous, last, want moldau.Timestamp }{
		"one record":          {previous: moldau.NoTimestamp, last: now, want: moldau.NoTimestamp},
		"live":                {previous: now - 20, last: now - 1, want: now - 1},
		"ahead of the clock":  {previous: now - 20, last: now + 1, want: now - 20},
		"replay":              {previous: 12, last: 90, want: 12},
		"present in a replay": {previous: 12, last: now, want: 12},
		"after an outlier":    {previous: maxTimestamp, last: 20, want: 20},
	} {
		in := Input{inputPartition: new(inputPartition), ownTime: c.last}
		in.recent[1] = c.previous
		in.observe(now)
		if got := in.floor(); got != c.want {
			t.Errorf("%s: the floor is %d, want %d", name, got, c.want)
		}
	}
}
