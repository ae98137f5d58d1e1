package partition

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/moldau/moldau/internal/kit/env"
)

func TestGatherer(t *testing.T) {
	for name, c := range map[string]struct {
		first, during int32         // the appends in the first commit, and those that arrive during it
		idle          time.Duration // until the first of those writers returns
		isQuick       bool
		wantPauses    int // in each of them, another writer returns
	}{
		"one writer":           {first: 1},
		"two groups":           {first: 3, during: 2, wantPauses: 2},
		"writers are late":     {first: 20, wantPauses: gatherSteps},
		"few on a quick disk":  {first: 3, during: 2, isQuick: true},
		"many on a quick disk": {first: 20, isQuick: true, wantPauses: gatherSteps},
		"after a while":        {first: 20, idle: time.Millisecond},
	} {
		synctest.Test(t, func(t *testing.T) {
			var g gatherer
			pauses := 0
			pause := func(time.Duration) {
				pauses++
				g.waiting.Add(1)
			}
			g.waiting.Store(c.first)
			g.await(env.Real().Clock, pause, c.isQuick)
			g.commit(env.Real().Clock, func() {
				time.Sleep(2 * time.Millisecond)
				g.waiting.Add(c.during)
			})
			time.Sleep(c.idle)
			g.waiting.Add(1)
			g.await(env.Real().Clock, pause, c.isQuick)
			if pauses != c.wantPauses {
				t.Errorf("%s: %d pauses, want %d", name, pauses, c.wantPauses)
			}
		})
	}
}
