package recordjson

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strconv"
	"time"

	"github.com/itchyny/gojq"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/kit/timetext"
)

// Extractor takes the key and the timestamp of new records from their values. It is not safe for
// concurrent use.
type Extractor struct {
	// Times reads a timestamp that is text.
	Times timetext.Parser
	// KeyAsJSON keeps the quotes of a key that is a string, for an encoding that needs JSON.
	KeyAsJSON bool

	key       []*Expression // its parts
	timestamp *Expression   // may be nil
	both      Expressions
}

// ErrNoKey means that a record lacks what the expression for its key names.
var ErrNoKey = errors.New("the expression for the key has no result")

// NewExtractor compiles two expressions as [NewExpression] does. An empty one leaves its part alone.
func NewExtractor(key, timestamp string) (*Extractor, error) {
	e := &Extractor{}
	var list []*Expression
	var err error
	if key != "" {
		if e.key, err = compileKey(key); err != nil {
			return nil, fmt.Errorf("invalid expression for the key: %w", err)
		}
		list = append(list, e.key...)
	}
	if timestamp != "" {
		if e.timestamp, err = NewExpression(timestamp); err != nil {
			return nil, fmt.Errorf("invalid expression for the timestamp: %w", err)
		}
		list = append(list, e.timestamp)
	}
	e.both = Combine(list...)
	return e, nil
}

// compileKey also accepts a string with interpolations, which cannot grow without a limit here.
func compileKey(text string) (parts []*Expression, err error) {
	const partsMax = 16
	query, err := parseExpression(text)
	if err != nil {
		return nil, err
	}
	texts := []string{text}
	switch t := query.Term; {
	case query.Op == gojq.OpAdd: // the cells "1" and "23" would get the key of "12" and "12"
		return nil, errors.New(`+ adds numbers; join fields as in "\(.value.a)-\(.value.b)"`)
	case t != nil && t.Type == gojq.TermTypeString && t.Str.Queries != nil && t.SuffixList == nil:
		texts = nil
		for _, part := range t.Str.Queries {
			texts = append(texts, part.String())
		}
	}
	if len(texts) > partsMax {
		return nil, fmt.Errorf("it joins more than %d parts", partsMax)
	}
	for _, text := range texts {
		part, err := NewExpression(text)
		if err != nil {
			return nil, err
		}
		parts = append(parts, part)
	}
	return parts, nil
}

// ReadsValue reports whether an expression parses any of the value.
func (e *Extractor) ReadsValue() bool { return readsValue(e.both.wanted) }

// Extract sets the key and the timestamp of r, whose value is not encoded yet. Null is an error, so that a
// misspelled field is noticed. An empty string means no key.
func (e *Extractor) Extract(ctx context.Context, r *kgo.Record) error {
	if e.both.IsEmpty() {
		return nil
	}
	in, err := newInput(&Record{Source: r, Key: skim(r.Key), Value: skim(r.Value)}, e.both.wanted)
	if err != nil {
		return err
	}
	if e.key != nil {
		if r.Key, err = e.extractKey(ctx, in); err != nil {
			return err
		}
	}
	if e.timestamp != nil {
		r.Timestamp, err = e.extractTimestamp(ctx, in)
	}
	return err
}

func (e *Extractor) extractKey(ctx context.Context, in input) ([]byte, error) {
	result, err := e.joinKey(ctx, in)
	switch {
	case err != nil:
		return nil, err
	case result == nil:
		return nil, ErrNoKey
	case result == "":
		return nil, nil
	}
	if text, ok := result.(string); ok && e.KeyAsJSON {
		return quote(text), nil
	}
	return textOf(result)
}

// joinKey returns nil if a part is null.
func (e *Extractor) joinKey(ctx context.Context, in input) (any, error) {
	var joined []byte
	for _, part := range e.key {
		result, err := part.find(ctx, in, isNotNull)
		if result == nil || len(e.key) == 1 {
			return result, err
		}
		text, err := textOf(result)
		if err != nil {
			return nil, err
		}
		joined = append(joined, text...)
	}
	return string(joined), nil
}

func (e *Extractor) extractTimestamp(ctx context.Context, in input) (time.Time, error) {
	result, err := e.timestamp.find(ctx, in, isNotNull)
	if err != nil {
		return time.Time{}, err
	}
	return timestampOf(result, &e.Times)
}

func timestampOf(result any, times *timetext.Parser) (time.Time, error) {
	text, err := textOf(result)
	if err != nil || len(text) == 0 {
		return time.Time{}, errors.New("the expression for the timestamp has no result")
	}
	t, err := parseTimestamp(text, times)
	if err != nil {
		return t, err
	}
	return t, checkTimestamp(t, text)
}

func parseTimestamp(text []byte, times *timetext.Parser) (time.Time, error) {
	millis, isNumber := parseMillis(text)
	if !isNumber {
		t, err := times.Instant(string(text))
		if err != nil {
			err = fmt.Errorf("invalid timestamp: %w", err)
		}
		return t, err
	}
	if err := timetext.CheckUnixNumber(string(text), millis, time.Millisecond); err != nil {
		return time.Time{}, fmt.Errorf("the timestamp %w; convert its unit in the expression: "+
			"for seconds, add * 1000", err)
	}
	return time.UnixMilli(int64(math.Round(millis))), nil
}

func parseMillis(text []byte) (millis float64, isNumber bool) {
	isDate := len(text) > len("2026") && text[len("2026")] == '-' // saves the allocation of an error
	if isDate {
		return 0, false
	}
	millis, err := strconv.ParseFloat(string(text), 64)
	return min(millis, math.MaxInt64/2), err == nil && !math.IsNaN(millis)
}
