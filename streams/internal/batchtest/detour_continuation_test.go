package batchtest

import (
	"strings"
	"testing"

	"github.com/moldau/moldau/streams"
)

// stopBetweenResults returns a run whose processor has got only some of the four results of the record
// "a", because the rest cannot be fetched. The processor appends the key of each record to keys.
func stopBetweenResults(t *testing.T, keys *string) textRun {
	b := streams.NewBuilder()
	in := textSource(b, "in")
	wanted := in.Filter(func(key, _ string) bool { return key == "a" })
	large := streams.MapValues(wanted, func(v string) string { return strings.Repeat(v, 100_000) })
	textProcessor{process: func(_ *textContext, r textRecord) error {
		*keys += r.Key
		return nil
	}}.addTo(withEmptyCopies(repeatValues(large, 4), in).Merge(textSource(b, "other")))
	r := newTextRun(t, 1)
	r.start(1, build(t, b).Plan(), textConfig())
	r.instances[0].shortDetour.Store(true)
	r.put("in", 0, minute(2), "a")
	r.settle()
	if len(*keys) == 0 || len(*keys) == 4 {
		t.Fatalf("the first batch has %d of 4 records", len(*keys))
	}
	return r
}

func TestOlderRecordDoesNotComeBetweenResults(t *testing.T) {
	t.Parallel()
	for _, arrivalOrder := range []bool{false, true} {
		var keys string
		r := stopBetweenResults(t, &keys)
		owner := r.instances[0]
		if arrivalOrder {
			owner.shortDetour.Store(false) // a starting instance reads the end of the topic
			r.restartWithArrivalOrder(true)
			owner.shortDetour.Store(true)
		}
		r.put("other", 0, minute(1), "b")
		r.settle()
		owner.shortDetour.Store(false)
		r.settle()
		if keys != "aaaab" {
			t.Errorf("arrival order %v: the processor gets %s, want aaaab", arrivalOrder, keys)
		}
	}
}
