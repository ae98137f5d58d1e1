package worker

import (
	"context"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

func TestPostponementIsNoActivity(t *testing.T) {
	w := &worker{Options: Options{Max: 1}}
	w.mu.postponed = map[recordID]bool{}
	w.polling, w.stop = context.WithCancel(t.Context())
	defer w.stop()
	for i := range 3 {
		if !w.reserve() || !w.begin() {
			t.Fatalf("%d postponements have used up the deliveries", i)
		}
		d := &delivery{Record: new(kgo.Record)}
		w.end(d, d.postpone(time.Second), false /* isExhausted */)
	}
	w.stopIfInactiveFor(time.Hour)
	if w.polling.Err() == nil || w.mu.result != (Result{Postponed: 3, Undelivered: 1}) {
		t.Errorf("stopped by %v, with %+v", w.polling.Err(), w.mu.result)
	}
}
