package streams

import (
	"fmt"
	"strings"
	"testing"

	"github.com/moldau/moldau/streams/serde"
)

func numberLookups() *Builder {
	b := NewBuilder()
	numbers := GlobalTableSource(b, "numbers", serde.String, serde.JSON[int]())
	JoinGlobal(stringSource(b, "in"), numbers, func(k, _ string) string { return k }, func(_ string, n int) string {
		return fmt.Sprint(n)
	}).To("out")
	return b
}

func TestBadGlobalRecordFailsOnItsOwn(t *testing.T) {
	t.Parallel()
	s := newTestApp(t, numberLookups(), 1, "numbers", "in", "out", "failed")
	var failures []string
	s.config.OnFailure = adaptFailureHandler(func(f Failure) FailureAction {
		failures = append(failures, fmt.Sprintf("%s@%d=%s", f.Topic, f.Offset, f.Value))
		return DeadLetter("failed")
	})
	s.restart()
	for _, rows := range []string{"b=2@1 b=oops@2", "b=again@3 -=1@4"} { // in the initial load, and later
		s.sendAll("numbers", rows)
		s.processAll()
		s.sendAll("in", "b=x@5")
		s.processAll()
	}
	got := fmt.Sprint(failures, s.values("failed"), s.values("out"), s.dropped("failed"), s.dropped("null_key"))
	if got != "[numbers@1=oops numbers@2=again] [oops again] [2 2] 2 1" {
		t.Error(got)
	}
}

func TestBadGlobalRecordStopsUntilReplaced(t *testing.T) {
	t.Parallel()
	s := newTestApp(t, numberLookups(), 1, "numbers", "in", "out")
	s.processAll()
	s.sendAll("numbers", "b=2@1 b=oops@2 c=4@3")
	for _, err := range []error{s.app.RunUntilIdle(s.now), s.upgrade(numberLookups()), s.upgrade(numberLookups())} {
		if err == nil || !strings.Contains(err.Error(), "offset 1 of numbers-0") ||
			strings.Contains(err.Error(), "reset") {
			t.Fatal(err)
		}
	}
	s.sendAll("numbers", "b=3@4")
	s.sendAll("in", "b=x@5 c=x@5")
	if err := s.upgrade(numberLookups()); err != nil || fmt.Sprint(s.values("out")) != "[3 4]" {
		t.Error(err, s.values("out"))
	}
}
