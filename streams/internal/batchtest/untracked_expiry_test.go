package batchtest

import (
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/internal/logtest"
)

// lookUpDerived looks the records of in1 up in a table that derive computes from that of in0.
func lookUpDerived(
	in loopInput, derive func(loopInput, plainTable) plainTable, opts ...streams.TableSourceOption,
) *generatedStream {
	rows := in.table(0, append(opts, streams.Materialized("rows"))...)
	lookups := in.stream()
	rowOrZero := func(_ int64, row streams.Opt[int64]) int64 { return orZero(row) }
	return &generatedStream{Stream: streams.LeftJoinTable(lookups.Stream, derive(in, rows.Table), rowOrZero)}
}

func countOfRows(_ loopInput, rows plainTable) plainTable {
	oneGroup := func(_ string, v int64) (string, int64) { return "a", v }
	return streams.GroupTable(rows, oneGroup).Count(streams.Materialized("derived"))
}

// referencesToRows has the value 1 for each row of in2 whose key is also in rows.
func referencesToRows(in loopInput, rows plainTable) plainTable {
	left := in.table(0, streams.Materialized("left")).Table
	sameKey := func(key string, _ int64) (string, bool) { return key, true }
	one := func(_, _ int64) int64 { return 1 }
	return streams.JoinForeignKey(left, rows, sameKey, one, streams.Named("join"), streams.Materialized("derived"))
}

// The store that tells lookups when rows expire lacks those from before the time to live.
func TestUntrackedExpiryIsReported(t *testing.T) {
	t.Parallel()
	for name, derive := range map[string]func(loopInput, plainTable) plainTable{
		"aggregate":        countOfRows,
		"foreign-key join": referencesToRows,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			in := newLoopInput(1, 0)
			r, _ := in.start(t, lookUpDerived(in, derive))
			var warnings atomic.Int32
			for _, i := range r.instances {
				i.config.Logger = logtest.To(func(msg string, _ error) {
					if strings.Contains(msg, "lookups may find expired rows") {
						warnings.Add(1)
					}
				})
			}
			r.sendAt("in0", "a", 1000)
			if slices.Contains(r.topics, "in2") {
				r.sendAt("in2", "a", 1010)
			}
			r.settle()
			for start := range 2 {
				expiring := newLoopInput(1, 0)
				lookUpDerived(expiring, derive, streams.TimeToLive(100*time.Millisecond)).To("out")
				r.deploy(expiring.b)
				r.sendToAllPartitions("in1", 1020)
				r.settle()
				if got := warnings.Load(); got != 1 {
					t.Errorf("after start %d there are %d warnings, want one from the task of the row", start, got)
				}
			}
		})
	}
}

func TestTimeToLiveAddedUnderForeignKeyJoin(t *testing.T) {
	t.Parallel()
	in := newLoopInput(1, 0)
	r, _ := in.start(t, lookUpDerived(in, referencesToRows))
	r.sendAt("in0", "a", 1000)
	r.sendAt("in2", "a", 1010)
	r.settle()

	expiring := newLoopInput(1, 0)
	lookUpDerived(expiring, referencesToRows, streams.TimeToLive(100*time.Millisecond)).To("out")
	r.deploy(expiring.b)
	r.sendAt("in1", "a", 1050, 1150, 1250)
	r.settle()
	if got, want := decodeEvents(r.read("out")), []event{{"a", 1}, {"a", 0}, {"a", 0}}; !slices.Equal(got, want) {
		t.Errorf("the lookups found %v, want %v", got, want)
	}
}
