package streams

import (
	"reflect"
	"sync/atomic"
	"testing"
	"time"

	"github.com/moldau/moldau/streams/state"
)

// TestStatus: a process tells which tasks it was given, how far their stores are, when it works on all of them, and that it has ended. (S-109)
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
	go a.watchStatus(done) // ends with ended
	expect := func(want Status) {
		t.Helper()
		for {
			select {
			case got := <-statuses:
				if reflect.DeepEqual(got, want) {
					return
				}
			case <-time.After(10 * time.Second):
				t.Fatalf("it is %+v, and not %+v", a.Status(), want)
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
	var maxRemaining atomic.Int64 // at its most, as seen while the changelogs are read
	s.cluster.Fail = func(request string, _ bool) error {
		maxRemaining.Store(max(maxRemaining.Load(), a.Status().RemainingRecords))
		return nil
	}
	s.processAll()
	if maxRemaining.Load() < 3 {
		t.Errorf("3 records are restored, and %d were left", maxRemaining.Load())
	}
	a.instance.Store(nil)
	close(done)
	expect(Status{})
}
