package admin

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/moldau/moldau/internal/kit/timetext"
	"github.com/moldau/moldau/internal/kit/units"
)

// Position is a place in a log, such as its start or a time. It resolves to one offset in each
// partition.
type Position struct {
	Kind PositionKind
	N    int64
}

// PositionKind selects how Position.N is interpreted.
type PositionKind int

// Position kinds.
const (
	PositionStart  PositionKind = iota // N records after the start of the partition
	PositionEnd                        // N records before its end
	PositionOffset                     // the offset N
	PositionTime                       // the first record with timestamp >= N, in Unix milliseconds
)

const positionSyntax = "start, end, an offset (42), a distance from the end (-10) or from the start (+10), a time " +
	"(@2026-01-01, @2026-01-01T15:04:05Z, @1767225600000) or a relative time (@-1h, @-7d)"

// ParsePosition parses a position. A time without a zone is in the location of now. It also
// accepts the names that Kafka's tools, rpk and kcat use for start and end.
func ParsePosition(s string, now time.Time) (Position, error) {
	switch {
	case s == "start", s == "earliest", s == "oldest", s == "beginning":
		return Position{Kind: PositionStart}, nil
	case s == "end", s == "latest", s == "newest":
		return Position{Kind: PositionEnd}, nil
	case strings.HasPrefix(s, "@"):
		t, err := parseTime(s[1:], now)
		if err != nil {
			return Position{}, err
		}
		// ListOffsets gives negative timestamps special meanings, such as the end of the log.
		return Position{PositionTime, max(t.UnixMilli(), 0)}, nil
	}
	digits := strings.TrimLeft(s, "+-")
	n, err := strconv.ParseInt(digits, 10, 64)
	if err != nil || len(s)-len(digits) > 1 {
		return Position{}, fmt.Errorf("invalid position %q; expected %s", s, positionSyntax)
	}
	switch s[0] {
	case '-':
		return Position{PositionEnd, n}, nil
	case '+':
		return Position{PositionStart, n}, nil
	}
	return Position{PositionOffset, n}, nil
}

// parseTime parses a date, a date and time, Unix seconds (up to 11 digits), Unix milliseconds, or a
// duration relative to now.
func parseTime(s string, now time.Time) (time.Time, error) {
	if n, err := strconv.ParseUint(s, 10, 63); err == nil {
		const secondsDigitsMax = 11
		if len(s) <= secondsDigitsMax {
			return time.Unix(int64(n), 0), nil
		}
		return time.UnixMilli(int64(n)), nil
	}
	if d, err := units.ParseDuration(s); err == nil {
		return now.Add(d), nil
	}
	parser := timetext.Parser{Zone: now.Location()}
	t, err := parser.Instant(s)
	if err != nil {
		return t, fmt.Errorf("invalid time: %w; expected 2026-01-01, 2026-01-01T15:04:05Z, Unix milliseconds, "+
			"or a relative time such as -1h", err)
	}
	return t, nil
}

// ResolvePosition converts a position to an offset in each partition. Relative positions and times
// are clamped to b. An absolute offset is returned unchanged.
func (cl *Client) ResolvePosition(
	ctx context.Context, pos Position, partitions map[string][]int32, b OffsetBounds,
) (Offsets, error) {
	var timed Offsets
	if pos.Kind == PositionTime {
		var err error
		if timed, err = cl.ListOffsets(ctx, partitions, pos.N, ReadUncommitted); err != nil {
			return nil, err
		}
	}
	resolved := make(Offsets)
	for topic, numbers := range partitions {
		for _, p := range numbers {
			start, end := b.Start[topic][p], b.End[topic][p]
			offset := pos.N
			switch pos.Kind {
			case PositionStart:
				offset = start + min(pos.N, end-start) // start+pos.N could overflow
			case PositionEnd:
				offset = max(end-pos.N, start)
			case PositionTime:
				offset = end
				// t is nil if no record is that recent, and otherwise an offset that the log has.
				if t := timed.Lookup(topic, p); t != nil {
					offset = min(*t, end)
				}
			}
			resolved.Set(topic, p, offset)
		}
	}
	return resolved, nil
}
