package batchtest

import (
	"fmt"
	"testing"
	"time"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
)

// Each record of the topic other sets a timer, which reads its key 30 ms later.
func TestReadsBehindSuppressCountIfTheyMayBeWrong(t *testing.T) {
	t.Parallel()
	once := func(rows valueTable) valueTable { return rows.Suppress(millis(100)) }
	limited := func(rows valueTable) valueTable { return rows.Suppress(millis(100), streams.MaxRecords(10)) }
	for name, c := range map[string]struct {
		suppress func(valueTable) valueTable
		updates  []event
		lookups  []event
		isLate   bool
	}{
		"due row": {
			suppress: once,
			updates:  []event{rowOfA(10)},
			lookups:  []event{rowOfA(91)},
		},
		"row that is not due": {
			suppress: once,
			updates:  []event{rowOfA(10)},
			lookups:  []event{rowOfA(21)},
		},
		"early row": {
			suppress: limited,
			updates:  []event{rowOfA(10)},
			lookups:  []event{rowOfA(21)},
			isLate:   true,
		},
		"due deletion": {
			suppress: once,
			updates:  []event{rowOfA(10), deletionOfA(200)},
			lookups:  []event{rowOfA(291)},
		},
		"deletion that is not due": {
			suppress: once,
			updates:  []event{rowOfA(10), deletionOfA(200)},
			lookups:  []event{rowOfA(211)},
		},
		"early deletion": {
			suppress: limited,
			updates:  []event{rowOfA(10), deletionOfA(200)},
			lookups:  []event{rowOfA(211)},
			isLate:   true,
		},
		"row in an earlier suppression": {
			suppress: func(rows valueTable) valueTable { return once(once(rows)) },
			updates:  []event{rowOfA(10)},
			lookups:  []event{rowOfA(501), {"b", newValue(601, 1)}, {"b", newValue(603, 1)}},
			isLate:   true,
		},
	} {
		for read, readName := range []string{"get", "prefix", "all"} {
			for _, cacheBytes := range []int64{0, 1} {
				t.Run(fmt.Sprint(name, "/", readName, "/", cacheBytes), func(t *testing.T) {
					b := streams.NewBuilder()
					rows := c.suppress(streams.TableSource(b, "in", serde.String, serde.Int64))
					readInTimers(b, rows, read).To("out")
					config := textConfig()
					config.CacheBytes = cacheBytes
					r := newTextRun(t, 1)
					r.sendBatches("in", 1, c.updates...)
					r.sendBatches("other", 1, c.lookups...)
					r.start(1, build(t, b).Plan(), config)
					r.runBounded(false /* keepOpen */)
					if c.isLate {
						r.expectOutOfOrder()
					} else {
						r.expectLate(0)
					}
				})
			}
		}
	}
}

func TestLookupThatMissesARowOfAnEarlierSuppressionIsCounted(t *testing.T) {
	t.Parallel()
	r := newTextRun(t, 1)
	twice := func(s valueStream) valueTable { return s.ToTable().Suppress(millis(10)).Suppress(millis(10)) }
	lookupShape{table: twice}.start(r, 0)
	r.sendEach("in", rowOfA(2))
	r.sendEach("other", rowOfA(101))
	r.expectOutOfOrder()
}

// A batch job emits the update at 40 together with the first one, at 110.
func TestUpdateThatMissesItsSuppressedChangeIsCounted(t *testing.T) {
	t.Parallel()
	for _, lookupTime := range []int64{51, 131} {
		r := newTextRun(t, 1)
		suppressed := func(s valueStream) valueTable { return s.ToTable().Suppress(millis(100)) }
		lookupShape{table: suppressed}.start(r, 0)
		r.sendEach("in", rowOfA(10), event{"b", newValue(120, 1)}, event{"b", newValue(122, 1)})
		r.advance(idleTimeout)
		r.sendEach("in", rowOfA(40))
		r.sendEach("other", rowOfA(lookupTime))
		r.expectOutOfOrder()
	}
}

func TestFutureUpdatesDoNotMakeScansBehindSuppressLateForever(t *testing.T) {
	t.Parallel()
	b := streams.NewBuilder()
	rows := streams.TableSource(b, "in", serde.String, serde.String).Suppress(time.Second)
	scan := func(c *textContext, _ textRecord) error {
		for _, err := range rows.Open(c).Prefix("a") {
			if err != nil {
				return err
			}
		}
		return nil
	}
	textProcessor{process: scan}.addTo(textSource(b, "other"), streams.WithStores(rows))
	r := newTextRun(t, 1)
	r.start(1, build(t, b).Plan(), textConfig())
	now := r.instances[0].now()
	r.put("in", 0, now.AddDate(50, 0, 0), "z")
	r.put("in", 0, now.AddDate(51, 0, 0), "z")
	r.settle()
	r.put("other", 0, now.Add(2*time.Hour), "a")
	r.settle()
	r.expectLate(0)
}
