package batchtest

import (
	"encoding/binary"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// zoneWithRules returns a zone whose clock is set from UTC to the given offset at the start of a year.
func zoneWithRules(t *testing.T, name string, year int, offsetHours int32) *time.Location {
	t.Helper()
	data := append([]byte("TZif"), make([]byte, 16)...) // version 1 of RFC 8536
	const transitions, types, nameBytes = 1, 2, 1
	for _, count := range []uint32{0, 0, 0, transitions, types, nameBytes} {
		data = binary.BigEndian.AppendUint32(data, count)
	}
	data = binary.BigEndian.AppendUint32(data, uint32(time.Date(year, time.January, 1, 0, 0, 0, 0, time.UTC).Unix()))
	data = append(data, 1) // the type after the transition
	for _, seconds := range []int32{0, offsetHours * 3600} {
		data = binary.BigEndian.AppendUint32(data, uint32(seconds))
		data = append(data, 0, 0) // standard time, with the empty abbreviation
	}
	zone, err := time.LoadLocationFromTZData(name, append(data, 0))
	if err != nil {
		t.Fatal(err)
	}
	return zone
}

func TestChangedZoneIsRejected(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		before, after *time.Location
		isRejected    bool
	}{
		"same offset":  {before: time.FixedZone("", 3600), after: time.FixedZone("", 3600)},
		"other offset": {before: time.FixedZone("", 3600), after: time.FixedZone("", 7200), isRejected: true},
		"other local zone": {
			before:     zoneWithRules(t, "Local", 2000, 1),
			after:      zoneWithRules(t, "Local", 2000, 2),
			isRejected: true,
		},
		"new rules of the local zone": {
			before: zoneWithRules(t, "Local", 2024, 1),
			after:  zoneWithRules(t, "Local", 2024, 2),
		},
		"corrected history of a named zone": {
			before: zoneWithRules(t, "Europe/Prague", 2000, 1),
			after:  zoneWithRules(t, "Europe/Prague", 2000, 2),
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			countMonths := func(in loopInput, zone *time.Location) *generatedStream {
				counts := streams.CountWindows(in.stream().GroupByKey(),
					streams.Months(1, streams.Grace(0), streams.InZone(zone)))
				return &generatedStream{Stream: in.windowStream(counts)}
			}
			in := newLoopInput(1, 0)
			r, _ := in.start(t, countMonths(in, c.before))
			r.sendAt("in0", "a", 1000)
			r.settle()

			changed := newLoopInput(1, 0)
			countMonths(changed, c.after).To("out")
			owner := r.instances[taskrunner.PartitionOf([]byte("a"), generatedPartitions)]
			owner.kill()
			owner.runner = taskrunner.New(owner, buildPlan(t, changed.b), owner.config)
			err := owner.runner.StartManual(t.Context())
			if err == nil {
				err = owner.runner.RunUntilIdle(owner.now())
			}
			switch {
			case c.isRejected && !strings.Contains(fmt.Sprint(err), "its time zone now has"):
				t.Errorf("the changed topology starts with the error %v, want one about its time zone", err)
			case !c.isRejected && err != nil:
				t.Error(err)
			}
		})
	}
}
