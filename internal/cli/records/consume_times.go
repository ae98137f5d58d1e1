package records

import (
	"fmt"
	"io"
	"math"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/client/admin"
)

const timeRangeHelp = `Times select records by their timestamps, also if those are out of order. A partition
is read until 1,000 records in a row are ten minutes past --until.`

// timeRange selects the records from --from to --until, where those are times.
type timeRange struct {
	admin.TimeRange
	partitions map[topicPartition]*timeOrder
}

type topicPartition struct {
	topic     string
	partition int32
}

// timeOrder follows the timestamps of one partition.
type timeOrder struct {
	end      int64 // of the range
	previous int64 // the last timestamp
	reached  int64 // the latest time that two records in a row have reached, so that one wrong clock does not count
	lateness int64 // the most by which a timestamp was behind reached
	pastEnd  int   // the latest records that are past the margin
}

func newTimeRange(from admin.Position, until *admin.Position) timeRange {
	return timeRange{TimeRange: admin.NewTimeRange(from, until), partitions: map[topicPartition]*timeOrder{}}
}

// order returns nil if the range has no end.
func (r *timeRange) order(topic string, partition int32) *timeOrder {
	if r.End == math.MaxInt64 {
		return nil
	}
	key := topicPartition{topic, partition}
	if r.partitions[key] == nil {
		r.partitions[key] = &timeOrder{end: r.End}
	}
	return r.partitions[key]
}

// observe notes the next record. o may be nil.
func (o *timeOrder) observe(r *kgo.Record) {
	if o == nil {
		return
	}
	millis := r.Timestamp.UnixMilli()
	o.reached = max(o.reached, min(o.previous, millis))
	o.lateness = max(o.lateness, o.reached-millis)
	o.previous = millis
	o.pastEnd++
	if millis-admin.RangeMargin.Milliseconds() < o.end {
		o.pastEnd = 0
	}
}

// hasEnded reports whether the partition needs no more reading. o may be nil.
func (o *timeOrder) hasEnded() bool { return o != nil && o.pastEnd >= admin.RangeEndRecords }

// warnOfDisorder says if a partition was left although its records were nearly as late as the margin.
func (r *timeRange) warnOfDisorder(w io.Writer) {
	var lateness time.Duration
	for _, o := range r.partitions {
		if o.hasEnded() {
			lateness = max(lateness, time.Duration(o.lateness)*time.Millisecond)
		}
	}
	if lateness >= admin.RangeMargin/2 {
		fmt.Fprintf(w, "moldau: timestamps are up to %v out of order, so records of the range may follow where the "+
			"command has stopped\n  hint: to find all, use --until end --filter '.timestamp < %d'\n",
			lateness.Round(time.Second), r.End)
	}
}
