package cli

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/kit/saturate"
)

// Special timestamps in a ListOffsets request.
const (
	timestampLatest   = -1
	timestampEarliest = -2
)

// Isolation levels of ListOffsets and Fetch.
const (
	readUncommitted int8 = 0
	readCommitted   int8 = 1
)

// positionKind selects how position.n is interpreted.
type positionKind int

const (
	positionStart  positionKind = iota // n records after the start of the partition
	positionEnd                        // n records before its end
	positionOffset                     // the offset n
	positionTime                       // the first record with timestamp >= n, in Unix milliseconds
)

// position is a parsed --from, --until or --to value. It resolves to one offset in each partition.
type position struct {
	kind positionKind
	n    int64
}

const positionSyntax = "start, end, an offset (42), a distance from the end (-10) or from the start (+10), a time " +
	"(@2026-01-01, @2026-01-01T15:04:05Z, @1767225600000) or a relative time (@-1h, @-7d)"

// parsePosition parses a position. A time without a zone is in the location of now.
func parsePosition(s string, now time.Time) (position, error) {
	switch {
	case s == "start":
		return position{kind: positionStart}, nil
	case s == "end":
		return position{kind: positionEnd}, nil
	case strings.HasPrefix(s, "@"):
		t, err := parseTime(s[1:], now)
		if err != nil {
			return position{}, err
		}
		// ListOffsets gives negative timestamps special meanings, such as the end of the log.
		return position{positionTime, max(t.UnixMilli(), 0)}, nil
	}
	digits := strings.TrimLeft(s, "+-")
	n, err := strconv.ParseInt(digits, 10, 64)
	if err != nil || len(s)-len(digits) > 1 {
		return position{}, fmt.Errorf("invalid position %q; expected %s", s, positionSyntax)
	}
	switch s[0] {
	case '-':
		return position{positionEnd, n}, nil
	case '+':
		return position{positionStart, n}, nil
	}
	return position{positionOffset, n}, nil
}

// timeLayouts lists the accepted time formats: RFC 3339 and its prefixes.
var timeLayouts = []string{
	time.RFC3339Nano, "2006-01-02T15:04:05", "2006-01-02T15:04", "2006-01-02",
	"2006-01-02 15:04:05", "2006-01-02 15:04",
}

// parseTime parses a date, a date and time, Unix seconds (up to 11 digits), Unix milliseconds, or a
// duration relative to now.
func parseTime(s string, now time.Time) (time.Time, error) {
	if n, err := strconv.ParseUint(s, 10, 63); err == nil {
		if len(s) <= 11 {
			return time.Unix(int64(n), 0), nil
		}
		return time.UnixMilli(int64(n)), nil
	}
	if d, ok := parseDuration(s); ok {
		return now.Add(d), nil
	}
	for _, layout := range timeLayouts {
		if t, err := time.ParseInLocation(layout, s, now.Location()); err == nil {
			return t, nil
		}
	}
	return time.Time{}, fmt.Errorf("invalid time %q; expected 2026-01-01, 2026-01-01T15:04:05Z, Unix milliseconds, or a relative time such as -1h", s)
}

// parseDuration parses a Go duration or a whole number of days or weeks, such as -7d or -2w.
func parseDuration(s string) (time.Duration, bool) {
	if d, err := time.ParseDuration(s); err == nil {
		return d, true
	}
	const day = 24 * time.Hour
	for suffix, unit := range map[string]time.Duration{"d": day, "w": 7 * day} {
		if digits, ok := strings.CutSuffix(s, suffix); ok {
			n, err := strconv.ParseInt(digits, 10, 32)
			return saturate.Mul(n, unit), err == nil
		}
	}
	return 0, false
}

// offsets maps topic and partition to an offset.
type offsets map[string]map[int32]int64

func (o offsets) set(topic string, partition int32, offset int64) {
	if o[topic] == nil {
		o[topic] = make(map[int32]int64)
	}
	o[topic][partition] = offset
}

// lookup returns the offset of a partition, or nil if there is none.
func (o offsets) lookup(topic string, partition int32) *int64 {
	if offset, ok := o[topic][partition]; ok {
		return &offset
	}
	return nil
}

// listOffsets returns, for each partition, the first offset whose timestamp is at least timestamp,
// given in Unix milliseconds or as timestampLatest or timestampEarliest. Partitions without such an
// offset are omitted.
func (cl *client) listOffsets(ctx context.Context, partitions map[string][]int32, timestamp int64, isolation int8) (offsets, error) {
	req := kmsg.NewPtrListOffsetsRequest()
	req.IsolationLevel = isolation
	for topic, numbers := range partitions {
		t := kmsg.NewListOffsetsRequestTopic()
		t.Topic = topic
		for _, n := range numbers {
			p := kmsg.NewListOffsetsRequestTopicPartition()
			p.Partition, p.Timestamp = n, timestamp
			t.Partitions = append(t.Partitions, p)
		}
		req.Topics = append(req.Topics, t)
	}
	found := make(offsets)
	if len(req.Topics) == 0 {
		return found, nil
	}
	var errs []error
	for _, shard := range cl.RequestSharded(ctx, req) {
		if shard.Err != nil {
			errs = append(errs, translateError(shard.Err, firstTopic(shard.Req), ""))
			continue
		}
		for _, t := range shard.Resp.(*kmsg.ListOffsetsResponse).Topics {
			for _, p := range t.Partitions {
				if err := kerr.ErrorForCode(p.ErrorCode); err != nil {
					errs = append(errs, translateError(err, t.Topic, fmt.Sprintf("partition %d", p.Partition)))
				} else if p.Offset >= 0 {
					found.set(t.Topic, p.Partition, p.Offset)
				}
			}
		}
	}
	return found, errors.Join(errs...)
}

func firstTopic(req kmsg.Request) string {
	if r, ok := req.(*kmsg.ListOffsetsRequest); ok && len(r.Topics) > 0 {
		return r.Topics[0].Topic
	}
	return ""
}

// offsetBounds holds each partition's log start offset and its exclusive end offset at the
// requested isolation level.
type offsetBounds struct{ start, end offsets }

func (cl *client) fetchOffsetBounds(ctx context.Context, partitions map[string][]int32, isolation int8) (offsetBounds, error) {
	start, err := cl.listOffsets(ctx, partitions, timestampEarliest, isolation)
	if err != nil {
		return offsetBounds{}, err
	}
	end, err := cl.listOffsets(ctx, partitions, timestampLatest, isolation)
	return offsetBounds{start, end}, err
}

// resolvePosition converts a position to an offset in each partition. Relative positions and times
// are clamped to b. An absolute offset is returned unchanged.
func (cl *client) resolvePosition(ctx context.Context, pos position, partitions map[string][]int32, b offsetBounds) (offsets, error) {
	var timed offsets
	if pos.kind == positionTime {
		var err error
		if timed, err = cl.listOffsets(ctx, partitions, pos.n, readUncommitted); err != nil {
			return nil, err
		}
	}
	resolved := make(offsets)
	for topic, numbers := range partitions {
		for _, p := range numbers {
			start, end := b.start[topic][p], b.end[topic][p]
			offset := pos.n
			switch pos.kind {
			case positionStart:
				offset = min(start+pos.n, end)
			case positionEnd:
				offset = max(end-pos.n, start)
			case positionTime:
				offset = end
				if t := timed.lookup(topic, p); t != nil {
					offset = min(*t, end)
				}
			}
			resolved.set(topic, p, offset)
		}
	}
	return resolved, nil
}

// checkInRange returns an error with the given hint if an offset in o is outside the bounds.
func (b offsetBounds) checkInRange(o offsets, hint string) error {
	for topic, partitions := range o {
		for p, offset := range partitions {
			if start, end := b.start[topic][p], b.end[topic][p]; offset < start || offset > end {
				return &userError{
					message: fmt.Sprintf("offset %d is out of range for partition %d of %s (valid range: %d to %d)", offset, p, topic, start, end),
					hint:    hint,
				}
			}
		}
	}
	return nil
}

// partitionsAtEnd returns the partitions whose offset in o equals their end offset.
func (b offsetBounds) partitionsAtEnd(o offsets) map[string][]int32 {
	list := make(map[string][]int32)
	for topic, partitions := range o {
		for p, offset := range partitions {
			if offset == b.end[topic][p] {
				list[topic] = append(list[topic], p)
			}
		}
	}
	return list
}

// toConsumeOffsets converts o to the type that kgo accepts as start offsets.
func (o offsets) toConsumeOffsets() map[string]map[int32]kgo.Offset {
	out := make(map[string]map[int32]kgo.Offset, len(o))
	for topic, partitions := range o {
		out[topic] = make(map[int32]kgo.Offset, len(partitions))
		for p, offset := range partitions {
			out[topic][p] = kgo.NewOffset().At(offset)
		}
	}
	return out
}
