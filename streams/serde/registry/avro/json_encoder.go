package avro

import (
	"cmp"
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/avro"

	"github.com/moldau/moldau/streams/serde"
)

// encoder converts parsed JSON to Avro's binary encoding. It also takes the Go values in which the
// schema has its defaults. A node is a type of the schema. Its children are its fields, branches or
// item type, and indexes finds an enum symbol or a union branch by name.
type encoder struct {
	isAvroJSON    bool // bytes have one character each, also those of a logical type
	rejectsBase64 bool // see registry.Selector
	// budget is the work that remains, roughly in bytes. Trying the branches of nested unions can take
	// exponential time.
	budget int
	// isInDefault is set within the default of a field, where unions do not name their branches.
	isInDefault bool
}

var errTooComplex = errors.New("the value is too large or ambiguous; name the branches of its unions")

// mismatch is an error in one part of a value.
type mismatch struct {
	reversedPath []string
	err          error
}

func (m *mismatch) Unwrap() error { return m.err }

func (m *mismatch) Error() string {
	const stepsMax = 20 // only the innermost steps are shown
	path := ""
	for _, step := range m.reversedPath[:min(len(m.reversedPath), stepsMax)] {
		path = step + path
	}
	return fmt.Sprintf("field %s: %v", path, m.err)
}

// within adds a step, such as ".name", to the start of the path of err.
func within(step string, err error) error {
	m, ok := errors.AsType[*mismatch](err)
	if !ok {
		m = &mismatch{err: err}
	}
	m.reversedPath = append(m.reversedPath, step)
	return m
}

func kindOf(v any) jsonKind {
	switch v.(type) {
	case nil:
		return nullKind
	case bool:
		return booleanKind
	case string, []byte:
		return stringKind
	case []any:
		return arrayKind
	case map[string]any:
		return objectKind
	}
	return numberKind
}

// spend charges the budget for v, without its nested values.
func (e *encoder) spend(v any) error {
	e.budget -= 4 // a fixed cost for each value
	switch v := v.(type) {
	case string:
		e.budget -= len(v)
	case json.Number:
		e.budget -= len(v)
	case []byte:
		e.budget -= len(v)
	case map[string]any:
		e.budget -= len(v) // their names are charged where they are read
	}
	if e.budget < 0 {
		return errTooComplex
	}
	return nil
}

func (e *encoder) append(dst []byte, n *node, v any, depth int) ([]byte, error) {
	if depth > depthMax {
		return nil, errTooDeep
	}
	if err := e.spend(v); err != nil {
		return nil, err
	}
	if n.Type == "union" {
		return e.appendUnion(dst, n, v, depth)
	}
	if !n.accepts(kindOf(v)) {
		return nil, fmt.Errorf("expected %s, got %s", cmp.Or(n.logical, n.name), kindOf(v))
	}
	switch n.Type {
	case "int", "long":
		return appendInteger(dst, n, v)
	case "float", "double":
		return appendFloat(dst, n, v)
	case "bytes", "fixed":
		return e.appendBytes(dst, n, v)
	}
	switch v := v.(type) {
	case bool:
		return serde.Bool.Append(dst, v)
	case string:
		return appendStringOrSymbol(dst, n, v)
	case []any:
		return e.appendArray(dst, n, v, depth)
	case map[string]any:
		if n.Type == "map" {
			return e.appendMap(dst, n, v, depth)
		}
		return e.appendRecord(dst, n, v, depth)
	case nil:
		return dst, nil
	}
	return nil, fmt.Errorf("expected %s, got bytes", n.name)
}

// accepts reports whether n can be written from a JSON value of that kind: the usual kind of its
// logical type, that of its underlying type, or a string such as "NaN" for a float.
func (n *node) accepts(kind jsonKind) bool {
	isFloat := n.Type == "float" || n.Type == "double"
	return kind == n.kind() || kind == n.plainKind() || (isFloat && kind == stringKind)
}

func appendString(dst []byte, s string) []byte {
	return append(binary.AppendVarint(dst, int64(len(s))), s...)
}

func appendStringOrSymbol(dst []byte, n *node, s string) ([]byte, error) {
	if n.Type == "string" {
		return appendString(dst, s), nil
	}
	index, ok := n.indexes[s]
	if !ok {
		return nil, fmt.Errorf("%.40q is not a symbol of %s", s, n.name)
	}
	return binary.AppendVarint(dst, int64(index)), nil
}

// textOf returns the text of a string or a number. A default may have any of Go's types of numbers.
func textOf(v any) string {
	switch v := v.(type) {
	case string:
		return v
	case json.Number:
		return string(v)
	}
	return fmt.Sprint(v)
}

func appendInteger(dst []byte, n *node, v any) (_ []byte, err error) {
	text := textOf(v)
	var number int64
	if kindOf(v) == stringKind {
		number, err = parseTime(n.logical, text)
	} else {
		number, err = strconv.ParseInt(withoutZeroFraction(text), 10, 64)
	}
	if errors.Is(err, errNoZone) {
		return nil, fmt.Errorf("%.40s is not a valid %s: %w", text, n.logical, err)
	}
	if err != nil || (n.Type == "int" && int64(int32(number)) != number) {
		return nil, fmt.Errorf("%.40s is not a valid %s", text, cmp.Or(n.logical, n.name))
	}
	return binary.AppendVarint(dst, number), nil
}

// withoutZeroFraction turns 17850.0 into 17850. Tools write that for a column of integers with gaps.
func withoutZeroFraction(number string) string {
	if whole, fraction, ok := strings.Cut(number, "."); ok && strings.Trim(fraction, "0") == "" {
		return whole
	}
	return number
}

func appendFloat(dst []byte, n *node, v any) ([]byte, error) {
	bits := 64
	if n.Type == "float" {
		bits = 32
	}
	text := textOf(v)
	number, err := strconv.ParseFloat(text, bits)
	isSpecial := text == "NaN" || text == "Infinity" || text == "-Infinity"
	if err != nil || (kindOf(v) == stringKind && !isSpecial) {
		return nil, fmt.Errorf("%.40q is not a valid %s", text, n.name)
	}
	if bits == 32 {
		return binary.LittleEndian.AppendUint32(dst, math.Float32bits(float32(number))), nil
	}
	return binary.LittleEndian.AppendUint64(dst, math.Float64bits(number)), nil
}

func (e *encoder) appendBytes(dst []byte, n *node, v any) ([]byte, error) {
	b, err := e.parseBytes(n, v)
	if err != nil {
		return nil, err
	}
	e.budget -= len(b)
	if n.Type == "bytes" {
		return appendString(dst, string(b)), nil
	}
	if len(b) != n.Size {
		return nil, fmt.Errorf("%s has %d bytes, got %d", n.name, n.Size, len(b))
	}
	return append(dst, b...), nil
}

func (e *encoder) parseBytes(n *node, v any) ([]byte, error) {
	if b, isDefault := v.([]byte); isDefault {
		return b, nil
	}
	text := textOf(v)
	hasCodePoints := e.isAvroJSON && kindOf(v) == stringKind
	switch {
	case hasCodePoints && n.logical == "decimal":
		return parseDecimalBytes(text, n.SchemaNode)
	case hasCodePoints && n.logical == "duration":
		return parseDurationBytes(text)
	case hasCodePoints && e.rejectsBase64 && isPrintedBytes(n, text):
		return nil, fmt.Errorf("%.40q looks like encoded bytes, but %w, one for each character",
			text, ErrAmbiguousString)
	case hasCodePoints:
		return parseCodePoints(text)
	case n.logical == "decimal":
		return parseDecimal(text, n.SchemaNode)
	case n.logical == "uuid":
		id, err := serde.UUID[[16]byte]().Decode([]byte(text))
		return id[:], err
	case n.logical == "duration":
		return parseDuration(text)
	}
	b, err := base64.StdEncoding.DecodeString(text)
	if err != nil {
		return nil, fmt.Errorf("expected bytes in base64: %w", err)
	}
	return b, nil
}

// isPrintedBytes reports whether the printer writes text for some value of n, other than the empty
// one, which is the same in both forms.
func isPrintedBytes(n *node, text string) bool {
	if n.logical == "uuid" {
		return len(text) == len("00000000-0000-0000-0000-000000000000")
	}
	b, err := base64.StdEncoding.DecodeString(text)
	fits := n.Type == "bytes" || len(b) == n.Size
	return err == nil && fits && len(b) > 0 && base64.StdEncoding.EncodeToString(b) == text
}

func parseCodePoints(text string) (b []byte, err error) {
	for _, r := range text {
		if r > 0xff {
			return nil, fmt.Errorf("expected bytes as the characters U+0000 to U+00FF, got %U", r)
		}
		b = append(b, byte(r))
	}
	return b, nil
}

func (e *encoder) appendArray(dst []byte, n *node, items []any, depth int) (_ []byte, err error) {
	if len(items) > 0 {
		dst = binary.AppendVarint(dst, int64(len(items)))
	}
	for i, item := range items {
		if dst, err = e.append(dst, n.children[0], item, depth+1); err != nil {
			return nil, within(fmt.Sprintf("[%d]", i), err)
		}
	}
	return append(dst, 0), nil // an empty block ends the array
}

func (e *encoder) appendMap(dst []byte, n *node, entries map[string]any, depth int) (_ []byte, err error) {
	if len(entries) > 0 {
		dst = binary.AppendVarint(dst, int64(len(entries)))
	}
	for _, key := range e.sortedNames(entries) {
		if dst, err = e.append(appendString(dst, key), n.children[0], entries[key], depth+1); err != nil {
			return nil, within(fmt.Sprintf("[%.40q]", key), err)
		}
	}
	return append(dst, 0), nil
}

func (e *encoder) sortedNames(members map[string]any) []string {
	names := slices.Sorted(maps.Keys(members))
	for _, name := range names {
		e.budget -= len(name)
	}
	return names
}

func (e *encoder) appendRecord(dst []byte, n *node, members map[string]any, depth int) (_ []byte, err error) {
	used := 0
	for i := range n.Fields {
		field := &n.Fields[i]
		e.budget -= len(field.Name)
		v, ok := members[field.Name]
		switch {
		case ok:
			used++
			dst, err = e.append(dst, n.children[i], v, depth+1)
		case field.HasDefault:
			dst, err = e.appendDefault(dst, n.children[i], field.Default, depth+1)
		default:
			err = errors.New("it is missing and has no default")
		}
		if err != nil {
			return nil, within("."+field.Name, err)
		}
	}
	if used < len(members) {
		return nil, fmt.Errorf("%s has no field %.40q", n.name, e.firstUnknown(members, n.Fields))
	}
	return dst, nil
}

func (e *encoder) appendDefault(dst []byte, n *node, v any, depth int) ([]byte, error) {
	wasInDefault := e.isInDefault
	e.isInDefault = true
	dst, err := e.append(dst, n, v, depth)
	e.isInDefault = wasInDefault
	return dst, err
}

func (e *encoder) firstUnknown(members map[string]any, fields []avro.SchemaField) string {
	unknown := maps.Clone(members)
	for i := range fields {
		delete(unknown, fields[i].Name)
	}
	return e.sortedNames(unknown)[0]
}

// choice is a branch of a union, and the value to try it with.
type choice struct {
	index int
	value any
}

// appendChoices appends the ways to read v as a value of a union, with the most likely first.
func (e *encoder) appendChoices(list []choice, union *node, v any) []choice {
	var unusual []choice // branches that accept this JSON value but usually have another form
	if members, ok := v.(map[string]any); ok && len(members) == 1 {
		for name, inner := range members {
			e.budget -= len(name)
			index, isBranch := union.indexes[name]
			switch {
			case !isBranch || e.isInDefault:
			case union.children[index].Type == "null": // neither form of JSON prints this name
				unusual = append(unusual, choice{index, inner})
			default:
				list = append(list, choice{index, inner})
			}
		}
	}
	kind := kindOf(v)
	hasFraction := kind == numberKind && strings.Contains(textOf(v), ".")
	for i, branch := range union.children {
		isInteger := branch.Type == "int" || branch.Type == "long"
		if branch.kind() == kind && (!hasFraction || !isInteger) { // 1.0 is rather a double
			list = append(list, choice{i, v})
		} else if branch.accepts(kind) {
			unusual = append(unusual, choice{i, v})
		}
	}
	return append(list, unusual...)
}

func (e *encoder) appendUnion(dst []byte, n *node, v any, depth int) ([]byte, error) {
	e.budget -= len(n.children)
	var firstErr error
	var room [4]choice
	for _, c := range e.appendChoices(room[:0], n, v) {
		b, err := e.append(binary.AppendVarint(dst, int64(c.index)), n.children[c.index], c.value, depth+1)
		// An ambiguous string fits its branch, so it must not end up in a later one.
		if err == nil || e.budget < 0 || errors.Is(err, ErrAmbiguousString) {
			return b, err
		}
		firstErr = cmp.Or(firstErr, err)
	}
	if firstErr == nil {
		return nil, fmt.Errorf("no branch of the union takes %s", kindOf(v))
	}
	return nil, firstErr
}
