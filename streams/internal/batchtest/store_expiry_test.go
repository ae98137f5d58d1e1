package batchtest

import (
	"fmt"
	"testing"
	"time"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
)

// storeUser has a processor that writes a row for the value "put", and reports for the value "get"
// whether it finds it. If seeds is set, Init writes that row too.
func storeUser(seeds *bool, opts ...streams.StoreOption) *streams.Builder {
	store := streams.NewKeyValueStore("rows", serde.String, serde.String, opts...)
	user := textProcessor{
		init: func(c *textContext) error {
			if seeds == nil || !*seeds {
				return nil
			}
			return store.Open(c).Put("row", "seed")
		},
		process: func(c *textContext, r textRecord) error {
			switch r.Value {
			case "put":
				return store.Open(c).Put("row", r.Value)
			case "get":
				_, found, err := store.Open(c).Get("row")
				c.Forward(textRecord{Value: fmt.Sprint(r.Time().Sub(minute(0)).Minutes(), " ", found)})
				return err
			}
			return nil
		},
	}
	b := streams.NewBuilder()
	out := user.addTo(textSource(b, "in"), streams.WithStores(store))
	out.WithKeySerde(serde.String).WithValueSerde(serde.String).To("out")
	return b
}

// The first record does not use the store, and still starts the row's life.
func TestRowOfInitLivesFromTheFirstRecord(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"live", "replay", "restarted before the first record", "restarted after it"} {
		t.Run(kind, func(t *testing.T) {
			seeds := true
			b := storeUser(&seeds, streams.TimeToLive(10*time.Minute))
			r := newTextRun(t, 1)
			r.start(1, build(t, b).Plan(), textConfig())
			restart := func() {
				r.settle()
				seeds = false
				r.instances[0].restart()
			}
			if kind == "restarted before the first record" {
				r.settle()
				r.runBounded(true /* keepOpen */) // commits the row
				r.instances[0].config.Bounded = false
				restart()
			}
			r.put("in", 0, minute(20), "other")
			if kind == "restarted after it" {
				restart()
			}
			for _, m := range []int{29, 30, 90} {
				if kind == "live" {
					r.settle()
				}
				r.put("in", 0, minute(m), "get")
			}
			r.settle()
			r.expectValues("29 true", "30 false", "90 false")
		})
	}
}

func TestInitAfterARestartWritesAtTheWatermark(t *testing.T) {
	t.Parallel()
	seeds := true
	r := newTextRun(t, 1)
	r.start(1, build(t, storeUser(&seeds, streams.TimeToLive(10*time.Minute))).Plan(), textConfig())
	r.putMinutes(20, 25, 25)
	r.instances[0].restart()
	r.put("in", 0, minute(34), "get")
	r.put("in", 0, minute(35), "get")
	r.settle()
	r.expectValues("34 true", "35 false")
}
