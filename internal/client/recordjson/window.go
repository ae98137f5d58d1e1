package recordjson

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/moldau/moldau/internal/kit/timetext"
	"github.com/moldau/moldau/streams/serde"
)

// windowLayout says what follows the inner key of a windowed key, in the formats of Kafka Streams
// (ST-90a). Times are Unix milliseconds, in eight big-endian bytes.
type windowLayout string

const (
	timeWindow    windowLayout = "window"       // the start
	sessionWindow windowLayout = "session"      // the end and the start
	storedWindow  windowLayout = "window-store" // the start and a sequence number of four bytes, as in changelogs
)

func (l windowLayout) isKnown() bool { return l.suffixBytes() > 0 }

// suffixBytes returns 0 for an unknown layout.
func (l windowLayout) suffixBytes() int {
	switch l {
	case timeWindow:
		return 8
	case sessionWindow:
		return 16
	case storedWindow:
		return 12
	}
	return 0
}

// windowedKey is the JSON form of a windowed key.
type windowedKey struct {
	Key      json.RawMessage `json:"key"`
	Start    json.RawMessage `json:"start"`
	End      json.RawMessage `json:"end,omitempty"`
	Sequence *int32          `json:"sequence,omitempty"`
}

func millisAt(b []byte) int64 { return int64(binary.BigEndian.Uint64(b)) }

// detectWindow finds a layout in which b has an inner key and times from the years 1980 to 2099.
func detectWindow(b []byte) (windowLayout, bool) {
	const first, end = 315_532_800_000, 4_102_444_800_000
	// hasTime reports whether such a time starts fromEnd bytes before the end of b.
	hasTime := func(fromEnd int) bool {
		if len(b) <= fromEnd {
			return false
		}
		millis := millisAt(b[len(b)-fromEnd:])
		return first <= millis && millis < end
	}
	switch {
	case hasTime(16) && hasTime(8):
		return sessionWindow, true
	case hasTime(8):
		return timeWindow, true
	}
	return storedWindow, hasTime(12)
}

func (d *Decoder) decodeWindowed(
	ctx context.Context, c serde.Context, layout windowLayout, format Format, b []byte,
) Field {
	size := len(b) - layout.suffixBytes()
	if size < 0 {
		return undecoded(b, fmt.Errorf("the data has %d bytes, which is too short for a %s key", len(b), layout))
	}
	var inner Field
	if format.isAuto() {
		inner = d.detectUnwindowed(ctx, c, b[:size])
	} else {
		inner = d.decode(ctx, c, format, b[:size])
	}
	if inner.Err != nil {
		return undecoded(b, inner.Err)
	}
	return layout.wrap(inner, b)
}

// wrap returns the windowed key b, whose inner key has been decoded.
func (l windowLayout) wrap(inner Field, b []byte) Field {
	inner = inner.complete()
	suffix := b[len(inner.Bytes):]
	key := windowedKey{Key: inner.appendValue(nil), Start: marshalTime(millisAt(suffix))}
	switch l {
	case sessionWindow:
		key.End = key.Start
		key.Start = marshalTime(millisAt(suffix[8:]))
	case storedWindow:
		key.Sequence = new(int32(binary.BigEndian.Uint32(suffix[8:])))
	case timeWindow:
	}
	text, err := marshal(key)
	if err != nil {
		return undecoded(b, err)
	}
	f := inner
	f.Bytes = b
	f.Format = Format(l) + ":" + inner.Format
	f.JSON = text
	return f
}

// marshalTime returns an RFC 3339 string, or the number if its year does not have four digits.
func marshalTime(millis int64) []byte {
	t := time.UnixMilli(millis).UTC()
	if t.Year() < 0 || t.Year() > 9999 {
		return strconv.AppendInt(nil, millis, 10)
	}
	return quote(t.Format("2006-01-02T15:04:05.000Z"))
}

// unmarshalTime reads Unix milliseconds or a string with a time.
func unmarshalTime(text json.RawMessage, times *timetext.Parser) (time.Time, error) {
	if millis, err := strconv.ParseInt(string(text), 10, 64); err == nil {
		return time.UnixMilli(millis), nil
	}
	if !bytes.HasPrefix(text, []byte(`"`)) {
		return time.Time{}, fmt.Errorf(`invalid timestamp %.40s: expected Unix milliseconds or a time such as `+
			`"2026-01-01T15:04:05Z"`, cmp.Or(string(text), "null"))
	}
	content, err := unquote(text)
	if err != nil {
		return time.Time{}, err
	}
	t, err := times.Instant(string(content))
	if err != nil {
		err = fmt.Errorf("invalid timestamp: %w", err)
	}
	return t, err
}

// parse returns the inner key of a windowed key in JSON, and the bytes that follow it.
func (l windowLayout) parse(text []byte) (inner json.RawMessage, suffix []byte, err error) {
	var key windowedKey
	if err := unmarshalStrictly(text, &key); err != nil {
		return nil, nil, fmt.Errorf("invalid windowed key: %w", err)
	}
	hasExtra := (key.End != nil && l != sessionWindow) || (key.Sequence != nil && l != storedWindow)
	if key.Key == nil || hasExtra {
		return nil, nil, errors.New(`invalid windowed key: it has "key" and "start", ` +
			`and only a session has "end" and only a window-store "sequence"`)
	}
	times := []json.RawMessage{key.Start}
	if l == sessionWindow {
		times = []json.RawMessage{key.End, key.Start}
	}
	for _, text := range times {
		t, err := unmarshalTime(text, new(timetext.Parser))
		if err != nil {
			return nil, nil, fmt.Errorf("invalid windowed key: %w", err)
		}
		suffix = binary.BigEndian.AppendUint64(suffix, uint64(t.UnixMilli()))
	}
	if l == storedWindow {
		suffix = binary.BigEndian.AppendUint32(suffix, uint32(*cmp.Or(key.Sequence, new(int32))))
	}
	return key.Key, suffix, nil
}
