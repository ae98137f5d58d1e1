package taskrunner

import (
	"testing"

	"github.com/moldau/moldau"
)

func TestFloorIgnoresAnOutlier(t *testing.T) {
	for name, c := range map[string]struct{ previous, last, want moldau.Timestamp }{
		"one record":   {previous: moldau.NoTimestamp, last: 5, want: moldau.NoTimestamp},
		"small step":   {previous: 1000, last: 1100, want: 1100},
		"jump":         {previous: 1000, last: 1101, want: 1000},
		"after a jump": {previous: maxTimestamp, last: 1001, want: 1001},
	} {
		p := inputPartition{recent: [2]moldau.Timestamp{c.previous, c.last}}
		if got := p.floor(); got != c.want {
			t.Errorf("%s: the floor is %d, want %d", name, got, c.want)
		}
	}
}
