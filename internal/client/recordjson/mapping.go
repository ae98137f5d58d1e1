package recordjson

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"time"

	"github.com/itchyny/gojq"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/kit/jsonvalue"
	"github.com/moldau/moldau/internal/kit/timetext"
)

// Mapping turns a record into any number of others. It is safe for concurrent use.
//
// A tombstone must reach every copy of its key, although its value says nothing. A condition that reads the
// value therefore passes it, and a mapping may change anything but its value.
type Mapping struct {
	tests []*Expression // the filter, if any
	edit  *gojq.Code    // may be nil
	masks []mask        // do the same as edit; may be nil
	// tombstoneTests are the conditions of the filter and of a select in edit that need no value.
	tombstoneTests []*Expression

	needs, writes                *need
	selection                    jsonvalue.Selection
	wanted                       []wantedMember
	editReadsValue, readsFormats bool

	routes     []Route
	jsonUse    jsonUse
	errorTexts []string // the constants that edit raises

	mayDrop, mayChooseTopic bool // the edit
	replacesValue           bool // perhaps with a part of it
	misplacesTombstones     bool
	requiresObject          bool // the edit changes fields of the value, and never looks at what else it may be
}

// Mapped is a result of a Mapping.
type Mapped struct {
	Topic      string // that of the input, unless it was changed
	Timestamp  time.Time
	Headers    []kgo.RecordHeader
	Key, Value []byte // as JSON; nil if it is unchanged
}

// resultsMax limits the results for one record, which are held in memory.
const resultsMax = 10_000

// ErrTombstone is wrapped by the errors that concern only tombstones.
var ErrTombstone = errors.New("the record is a tombstone")

// MayRoute reports whether a result can have another topic than its input.
func (m *Mapping) MayRoute() bool { return m.writes.has("topic") }

// MaySelect reports whether two records with one key can reach different topics, or only one of them any.
func (m *Mapping) MaySelect() bool { return m.tests != nil || m.mayDrop || m.mayChooseTopic }

// Apply appends the results for r, which may be skimmed. It fails if it needs a key or value that has a schema
// and is not decoded.
func (m *Mapping) Apply(ctx context.Context, results []Mapped, r *Record) ([]Mapped, error) {
	in, passes, err := m.admit(ctx, r)
	if !passes {
		return results, err
	}
	isTombstone := r.Source.Value == nil
	_, isObject := in.members["value"].(map[string]any)
	switch {
	case m.edit == nil, isTombstone && m.writesOnlyValue() && m.editReadsValue:
		return append(results, unchanged(r)), nil
	case isTombstone && m.misplacesTombstones:
		return nil, fmt.Errorf("%w: the mapping needs a value to choose its topic or key", ErrTombstone)
	case !isTombstone && m.requiresObject && !isObject: // a question mark would let it pass unmasked
		return nil, errNotAnObject
	}
	if err := m.checkParsed(r, in); err != nil {
		return nil, err
	}
	if !isTombstone {
		in.addOmitted(r.Source.Headers)
		return m.run(ctx, results, r, in)
	}
	before := len(results)
	results, err = m.runOnTombstone(ctx, results, r, in)
	if err == nil && len(results) == before && m.editReadsValue {
		err = errors.New("the mapping has no result for it")
	}
	if _, isMissing := errors.AsType[missingFieldError](err); err != nil && !isMissing {
		err = fmt.Errorf("%w: %w", ErrTombstone, err)
	}
	return results, err
}

var errNotAnObject = errors.New("the mapping has failed: it changes fields, but the value is not a JSON object")

// admit parses what the expressions need, and applies the filter.
func (m *Mapping) admit(ctx context.Context, r *Record) (in input, passes bool, err error) {
	if r.Key.Err != nil && m.needs.has("key") {
		return in, false, fmt.Errorf("cannot decode the key: %w", r.Key.Err)
	}
	if r.Value.Err != nil && m.needs.has("value") {
		return in, false, fmt.Errorf("cannot decode the value: %w", r.Value.Err)
	}
	if err := r.RegistryError(); err != nil && m.readsFormats {
		return in, false, err
	}
	if in, err = newInput(r, m.wanted); err != nil {
		return in, false, err
	}
	in.countsSteps = true
	tests := m.tombstoneTests
	if r.Source.Value != nil {
		tests = m.tests
	}
	for _, test := range tests {
		if passes, err := test.test(ctx, r, in); !passes {
			return in, false, err
		}
	}
	return in, true, nil
}

func (m *Mapping) writesOnlyValue() bool {
	isOtherWritten := func(name string) bool { return name != "value" && m.writes.has(name) }
	return !slices.ContainsFunc(writableMembers, isOtherWritten)
}

func unchanged(r *Record) Mapped {
	return Mapped{Topic: r.Source.Topic, Timestamp: r.Source.Timestamp, Headers: r.Source.Headers}
}

func (m *Mapping) run(ctx context.Context, results []Mapped, r *Record, in input) ([]Mapped, error) {
	values := valueWriter{field: &r.Value, selection: m.selection["value"], findsParts: m.replacesValue}
	if m.masks != nil {
		if output := applyMasks(m.masks, in.members); output != nil {
			result, err := m.convert(r, in, output, &values)
			if err != nil {
				return nil, err
			}
			return append(results, result), nil
		}
	}
	limit := newEvaluationLimit(ctx, in)
	defer limit.stop()
	outputs := m.edit.RunWithContext(limit, in.members)
	for range resultsMax + 1 {
		output, ok := outputs.Next()
		if limit.Err() != nil {
			return nil, context.Cause(limit.Context)
		}
		if !ok {
			return results, nil
		}
		if err, failed := output.(error); failed {
			return nil, fmt.Errorf("the mapping has failed: %w", m.explain(err))
		}
		result, err := m.convert(r, in, output, &values)
		if err != nil {
			return nil, err
		}
		results = append(results, result)
	}
	return nil, fmt.Errorf("the mapping has more than %d results for one record", resultsMax)
}

var errNotARecord = errors.New("the mapping must return a record with its key and value; " +
	"change the value as in .value |= {id, total}, and remove the key with .key = null")

var errNotATimestamp = errors.New("the timestamp is neither Unix milliseconds nor a time with its zone, " +
	"such as 2026-01-31T15:04:05Z; for seconds, as from fromdate, add * 1000")

// convert compares an output with the input.
func (m *Mapping) convert(r *Record, in input, output any, values *valueWriter) (result Mapped, err error) {
	before := in.members
	after, _ := output.(map[string]any)
	if err := m.checkMembers(before, after); err != nil {
		return result, err
	}
	result = unchanged(r)
	isChanged := func(name string) bool { return m.writes.has(name) && !isSame(before[name], after[name]) }
	if topic, isSet := after["topic"]; isSet && isChanged("topic") {
		name, isString := topic.(string)
		if !isString {
			return result, fmt.Errorf("the topic has the type %s instead of string", gojq.TypeOf(topic))
		}
		result.Topic = name
	}
	if isChanged("timestamp") && after["timestamp"] != nil {
		if result.Timestamp, err = timestampOf(after["timestamp"], new(timetext.Parser)); err != nil {
			return result, errNotATimestamp
		}
	}
	if isChanged("headers") {
		if result.Headers, err = editHeaders(r.Source.Headers, before["headers"], after["headers"]); err != nil {
			return result, err
		}
	}
	if isChanged("key") {
		if r.Source.Value == nil && after["key"] == nil {
			return result, errors.New("the mapping has removed its key")
		}
		if result.Key, err = r.Key.edit(m.selection["key"], after["key"]); err != nil {
			return result, err
		}
	}
	if isChanged("value") && r.Source.Value != nil {
		result.Value, err = values.write(before["value"], in.withoutOmitted(after["value"]))
		change := valueChange{selection: values.selection}
		change.before, _ = before["value"].(map[string]any)
		change.after, _ = after["value"].(map[string]any)
		result.Headers = change.maskSourceHeaders(result.Headers)
	}
	return result, err
}

// checkMembers notices a mapping that returns only the value, or forgets the key.
func (m *Mapping) checkMembers(before, after map[string]any) error {
	if after == nil {
		return errNotARecord
	}
	for _, name := range [...]string{"key", "value"} {
		if _, isKept := after[name]; !isKept && before[name] != nil {
			return errNotARecord
		}
	}
	if !m.writes.isWhole {
		return nil
	}
	for name := range after {
		if !slices.Contains(inputMembers, name) {
			return errNotARecord
		}
	}
	return nil
}

// isSame reports whether b is known to be a. gojq copies an object or array to change it.
func isSame(a, b any) bool {
	switch a.(type) {
	case map[string]any, []any:
		x, y := reflect.ValueOf(a), reflect.ValueOf(b)
		return x.Kind() == y.Kind() && x.UnsafePointer() == y.UnsafePointer() && x.Len() == y.Len()
	}
	return a == b
}

// editHeaders keeps the order, the repetitions and the bytes of the headers whose values are the same.
func editHeaders(headers []kgo.RecordHeader, before, after any) (edited []kgo.RecordHeader, err error) {
	old, _ := before.(map[string]any)
	values, isObject := after.(map[string]any)
	if !isObject && after != nil {
		return nil, fmt.Errorf("the headers have the type %s instead of object", gojq.TypeOf(after))
	}
	isKept := func(name string) bool {
		value, isPresent := values[name]
		previous, wasPresent := old[name]
		return isPresent && wasPresent && isSame(previous, value)
	}
	for _, h := range headers {
		if isKept(h.Key) {
			edited = append(edited, h)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(values)) {
		if isKept(name) {
			continue
		}
		value, err := textOf(values[name])
		if err != nil {
			return nil, err
		}
		edited = append(edited, kgo.RecordHeader{Key: name, Value: value})
	}
	return edited, nil
}
