package subject

import (
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestWarmup(t *testing.T) {
	for _, c := range []struct {
		name, subject string
		limit         time.Duration
		costs         []float64 // one for each round that must run
		report        string
	}{
		{"levels off", "kafka", time.Hour, []float64{8, 4, 2, 1, 1, 1, 1, 1}, "stable after round 8 (40 s)"},
		{"one outlier", "kafka", time.Hour, []float64{1, 1, 1, 1, 9, 1}, "stable after round 6"},
		{"keeps falling", "kafka", 40 * time.Second, []float64{9, 8, 7, 6, 5, 4, 3, 2}, "NOT STABLE after round 8"},
		{"no CPU measured", "kafka", 30 * time.Second, make([]float64, 6), "NOT STABLE"},
		{"skipped", "kafka", 0, nil, "SKIPPED"},
		{"no JIT compiler", "moldau", time.Hour, []float64{1}, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var ws Warmups
				rounds := 0
				err := ws.Run(&Subject{Name: c.subject}, WarmupSpec{
					Limit:    c.limit,
					Progress: io.Discard,
					Round: func(d time.Duration) (float64, error) {
						time.Sleep(d)
						rounds++
						if rounds > len(c.costs) {
							return 0, io.EOF
						}
						return c.costs[rounds-1], nil
					},
				})
				var report strings.Builder
				ws.Write(&report)
				if err != nil || rounds != len(c.costs) || !strings.Contains(report.String(), c.report) ||
					(c.report == "") != (len(ws) == 0) {
					t.Errorf("%d rounds, error %v, report %q; want %d rounds and %q",
						rounds, err, report.String(), len(c.costs), c.report)
				}
			})
		})
	}
}
