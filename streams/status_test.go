package streams

import (
	"reflect"
	"sync/atomic"
	"testing"
	"time"

	"github.com/moldau/moldau/streams/state"
)

// TestStatus checks that an instance reports its assigned tasks, restoration progress, readiness
// and shutdown (ST-109).
func TestStatus(t *testing.T) {
	t.Parallel()
	b := NewBuilder()
	stringSource(b, "in").GroupByKey().Count(Materialized("counts"))
	s := newTestApp(t, b, 2, "in")
	for _, r := range []string{"a=x@1", "b=x@2", "c=x@3"} {
		s.send("in", 1, parseRecord(r))
	}
	statuses := make(chan Status, 100)
	a := &App{config: Config{OnStatus: func(s Status) { statuses <- s }}}
	done := make(chan struct{})
	go a.watchStatus(done) // exits when done is closed
	expect := func(want Status) {
		t.Helper()
		for {
			select {
			case got := <-statuses:
				if reflect.DeepEqual(got, want) {
					return
				}
			case <-time.After(10 * time.Second):
				t.Fatalf("status is %+v, want %+v", a.Status(), want)
			}
		}
	}
	both := []string{"0_0", "0_1"}
	a.instance.Store(s.app)
	expect(Status{Restoring: both})
	s.processAll()
	expect(Status{Ready: true, Running: both})

	s.config.Engine = state.NewMemory()
	s.restart()
	a.instance.Store(s.app)
	var maxRemaining atomic.Int64 // highest value seen during restoration
	s.cluster.Fail = func(request string, _ bool) error {
		maxRemaining.Store(max(maxRemaining.Load(), a.Status().RemainingRecords))
		return nil
	}
	s.processAll()
	if maxRemaining.Load() < 3 {
		t.Errorf("RemainingRecords peaked at %d, want at least 3", maxRemaining.Load())
	}
	a.instance.Store(nil)
	close(done)
	expect(Status{})
}
