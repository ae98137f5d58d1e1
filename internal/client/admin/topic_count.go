package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/proto/adminop"
)

// CountQuery selects the times for which CountOverTime estimates a topic's records.
type CountQuery struct {
	Topic string
	From  time.Time // zero: the oldest record
	Until time.Time
	Step  time.Duration // zero: a round one that gives about 24 steps
	// IsLocal leaves out the times for which a broker would read tiered storage.
	IsLocal bool
}

// Counts has the number of offsets that a topic has gained in each step. Lookups by time find them, so
// transaction markers and compacted records count too, and a late record counts where it was written.
type Counts struct {
	Steps       []Count `json:"steps"`
	StepSeconds float64 `json:"stepSeconds"`
	// Unplaced counts the offsets from the first record on whose timestamp is in the future. No step has them.
	Unplaced int64 `json:"unplacedRecords,omitempty"`
	// OmitsTiered means that the topic has older records, which CountQuery.IsLocal has left out.
	OmitsTiered bool `json:"omitsTiered,omitempty"`
}

// Count is a step of Counts. The first one may be shorter than the others.
type Count struct {
	Start   time.Time `json:"start"`
	Records int64     `json:"records"`
}

// CountStepsMax limits the lookups of one query.
const CountStepsMax = 2000

// CountOverTime reads only a few records after each gap. Steps start at round times in the zone of q.Until.
func (cl *Client) CountOverTime(ctx context.Context, q CountQuery) (Counts, error) {
	counts := Counts{Steps: []Count{}}
	partitions, err := cl.SelectPartitions(ctx, []string{q.Topic}, nil /* selected */)
	if err != nil {
		return counts, err
	}
	oldest, err := cl.findOldestTime(ctx, q, partitions, &counts)
	if err != nil || oldest.IsZero() {
		return counts, err
	}
	from := cmp.Or(q.From, oldest)
	step := cmp.Or(q.Step, roundStep(q.Until.Sub(from)))
	if n := int64(q.Until.Sub(from) / step); n > CountStepsMax {
		return counts, &Error{
			Message: fmt.Sprintf("the range has %s, and the limit is %d", humanize.Plural(n, "step"), CountStepsMax),
			Hint:    "choose a longer --per, or a later --from",
		}
	}
	times := stepTimes(from, q.Until, step, counts.OmitsTiered || !q.From.IsZero())
	const clockSkewMax = 10 * time.Second
	future := slices.MaxFunc([]time.Time{time.Now().Add(clockSkewMax), q.Until}, time.Time.Compare)
	sums, end, err := cl.sumOffsetsAt(ctx, q.Topic, partitions, append(times, future))
	if err != nil {
		return counts, err
	}
	counts.Unplaced = end - sums[len(times)]
	counts.StepSeconds = step.Seconds()
	for i := 1; i < len(times); i++ {
		counts.Steps = append(counts.Steps, Count{Start: times[i-1], Records: max(sums[i]-sums[i-1], 0)})
	}
	return counts, nil
}

// findOldestTime returns zero if the topic has no records. It sets counts.OmitsTiered.
func (cl *Client) findOldestTime(
	ctx context.Context, q CountQuery, partitions map[string][]int32, counts *Counts,
) (oldest time.Time, err error) {
	if q.IsLocal {
		oldest, err = cl.findEndOfTieredTimes(ctx, q.Topic, partitions)
		counts.OmitsTiered = !oldest.IsZero()
		if err != nil || counts.OmitsTiered {
			return oldest, err
		}
	}
	if !q.From.IsZero() {
		return q.From, nil
	}
	// A timestamp in seconds, a common mistake, lies in January 1970. It counts only if there is no other.
	const year1971 = 365 * 24 * time.Hour
	oldest, err = cl.findFirstTime(ctx, q.Topic, year1971.Milliseconds())
	if err != nil || !oldest.IsZero() {
		return oldest, err
	}
	return cl.findFirstTime(ctx, q.Topic, 0)
}

// findFirstTime returns the earliest timestamp of the partitions' first records at or after millis, or zero.
func (cl *Client) findFirstTime(ctx context.Context, topic string, millis int64) (oldest time.Time, err error) {
	first, err := cl.Kadm.ListOffsetsAfterMilli(ctx, millis, topic)
	if err = cmp.Or(err, first.Error()); err != nil {
		return oldest, TranslateFor(err, topic)
	}
	for _, p := range first[topic] {
		if at := time.UnixMilli(p.Timestamp); p.Timestamp >= 0 && (oldest.IsZero() || at.Before(oldest)) {
			oldest = at
		}
	}
	return oldest, nil
}

// findEndOfTieredTimes returns the first time after all records that only tiered storage has, or zero.
func (cl *Client) findEndOfTieredTimes(
	ctx context.Context, topic string, partitions map[string][]int32,
) (end time.Time, err error) {
	logs, err := cl.RemoteLogs(ctx, topic, true /* withSegments */)
	if len(logs) == 0 {
		if errors.Is(err, adminop.ErrUnsupported) || errors.Is(err, kerr.UnknownTopicOrPartition) {
			err = nil
		}
		return end, err
	}
	localStarts, err := cl.ListOffsets(ctx, partitions, TimestampEarliestLocal, ReadUncommitted)
	for _, log := range logs {
		for _, s := range log.Segments {
			after := time.UnixMilli(int64(s.MaxTimestamp) + 1)
			if int64(s.Base) < localStarts[topic][log.Partition] && after.After(end) {
				end = after
			}
		}
	}
	return end, err
}

// roundStep returns the shortest round duration that divides span into at most 32 steps.
func roundStep(span time.Duration) time.Duration {
	const stepsMax, day = 32, 24 * time.Hour
	var steps []time.Duration
	for _, n := range []time.Duration{1, 2, 5, 10, 15, 30} {
		steps = append(steps, n*time.Second, n*time.Minute, n*day)
	}
	steps = append(steps, time.Hour, 2*time.Hour, 3*time.Hour, 6*time.Hour, 12*time.Hour)
	slices.Sort(steps)
	for _, step := range steps {
		if span/step < stepsMax {
			return step
		}
	}
	return (span/stepsMax/day + 1) * day
}

// stepTimes returns the start of each step, and until. The first is from if it must not be earlier.
func stepTimes(from, until time.Time, step time.Duration, isExact bool) (times []time.Time) {
	zone := until.Location()
	_, seconds := from.In(zone).Zone()
	offset := time.Duration(seconds) * time.Second // Truncate rounds in UTC
	for clock := from.Add(offset).Truncate(step).UTC(); ; clock = clock.Add(step) {
		t := clock.Add(-offset).In(zone)
		if step%(24*time.Hour) == 0 { // a day begins at midnight, whatever its length
			t = time.Date(clock.Year(), clock.Month(), clock.Day(), 0, 0, 0, 0, zone)
		}
		if !t.Before(until) {
			break
		}
		times = append(times, t)
	}
	if len(times) == 0 || !from.Before(until) {
		return nil
	}
	if isExact {
		times[0] = from.In(until.Location())
	}
	return append(times, until)
}

// sumOffsetsAt returns for each time the sum of the partitions' first offsets at or after it, and that
// of their ends.
func (cl *Client) sumOffsetsAt(
	ctx context.Context, topic string, partitions map[string][]int32, times []time.Time,
) (sums []int64, end int64, err error) {
	bounds, err := cl.FetchOffsetBounds(ctx, partitions, ReadUncommitted)
	if err != nil {
		return nil, 0, err
	}
	for _, offset := range bounds.End[topic] {
		end += offset
	}
	var millis []int64
	for _, t := range times {
		millis = append(millis, t.UnixMilli())
	}
	found, err := cl.findOffsetsAt(ctx, topic, partitions[topic], bounds, millis)
	sums = make([]int64, len(times))
	for i, offsets := range found {
		for _, offset := range offsets {
			sums[i] += offset
		}
	}
	return sums, end, err
}
