package share

import (
	"slices"
	"testing"
	"time"
)

func TestPace(t *testing.T) {
	const instant, slow = 0, 8 * time.Second
	for name, c := range map[string]struct {
		jobTime func(job int) time.Duration
		want    []int32
	}{
		"instant": {func(int) time.Duration { return instant }, []int32{1, 2, 4, 8, 16, 32, 64, 100, 100}},
		"200 ms":  {func(int) time.Duration { return 200 * time.Millisecond }, []int32{1, 2, 4, 5, 5}},
		"slow":    {func(int) time.Duration { return slow }, []int32{1, 1, 1}},
		"every tenth is slow": {
			func(job int) time.Duration { return slow * time.Duration(job%10/9) },
			append([]int32{1, 2, 4, 8}, slices.Repeat([]int32{1}, 40)...),
		},
	} {
		var p Pace
		var got []int32
		now := time.Unix(1_000_000_000, 0)
		for job := 0; len(got) < len(c.want); {
			limit := p.Limit(now)
			got = append(got, limit)
			p.NoteAcquired(now, 0 /* held */, int64(limit))
			for range limit {
				now = now.Add(c.jobTime(job))
				job++
			}
			p.NoteFinished(now, int64(limit))
		}
		if afterPause := p.Limit(now.Add(time.Minute)); !slices.Equal(got, c.want) || afterPause != 1 {
			t.Errorf("%s: the limits are %v, and %d after a pause", name, got, afterPause)
		}
	}
}
