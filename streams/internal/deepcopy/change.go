package deepcopy

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math/big"
	"net/netip"
	"reflect"
	"sync"
	"time"
)

// FindChange describes a difference between a value and its decoded form, or returns "". It is stricter
// than FindLoss, and fast enough for each record.
//
// It compares unexported fields too, except those of Protobuf messages. It ignores the fields of
// structs that stand for a resource, such as a connection pool, or for immutable data, such as a
// Protobuf descriptor. It accepts nil for an empty slice or map, and another representation of the
// same time, number or raw JSON. Of a time zone, only the minutes of the offset count;
// see Locations.
func FindChange[T any](original, decoded T) string {
	values := [2]T{original, decoded}
	a := reflect.ValueOf(&values[0]).Elem()
	b := reflect.ValueOf(&values[1]).Elem()
	var f changeFinder
	if change := f.compare(a, b); change != "" {
		return "value" + change
	}
	return ""
}

const changed = " changes"

// changeFinder compares two values.
type changeFinder struct {
	depth int // of nested pointers
	// seen has the pointers that were compared at maxUntrackedDepth or deeper, where they may be
	// part of a cycle.
	seen map[pointerPair]bool
}

// pointerPair is a pointer in the original value and its counterpart in the decoded one.
type pointerPair struct{ original, decoded reference }

const maxUntrackedDepth = 16

// compare returns the path to the first part of a that differs in b, and a description of the difference.
// It returns "" if there is none.
func (f *changeFinder) compare(a, b reflect.Value) string {
	switch a.Kind() {
	case reflect.Struct:
		return f.compareStructs(addressable(a), addressable(b))
	case reflect.Slice, reflect.Array, reflect.Map:
		return f.compareCollections(a, b)
	case reflect.Pointer, reflect.Interface:
		return f.compareTargets(a, b)
	case reflect.Func, reflect.Chan:
		return changedUnless(a.IsNil() == b.IsNil())
	}
	areNaN := !a.Equal(a) && !b.Equal(b) // only NaN differs from itself
	return changedUnless(areNaN || a.Equal(b))
}

func changedUnless(isSame bool) string {
	if isSame {
		return ""
	}
	return changed
}

func addressable(v reflect.Value) reflect.Value {
	if v.CanAddr() {
		return v
	}
	copied := reflect.New(v.Type()).Elem()
	copied.Set(v)
	return copied
}

func (f *changeFinder) compareStructs(a, b reflect.Value) string {
	y := b.Addr().Interface()
	switch x := a.Addr().Interface().(type) {
	case *time.Time:
		other := y.(*time.Time)
		_, offset := x.Zone()
		restored := withOffsetSeconds(*other, offset)
		_, otherOffset := restored.Zone()
		if !x.Equal(restored) || offset != otherOffset {
			return fmt.Sprintf(" changes from %v to %v", x.Round(0), other)
		}
		return ""
	case *netip.Addr, *netip.AddrPort, *netip.Prefix:
		return changedUnless(a.Equal(b))
	case *big.Rat:
		return changedUnless(x.Cmp(y.(*big.Rat)) == 0)
	case *big.Float:
		return changedUnless(x.Cmp(y.(*big.Float)) == 0)
	}
	rule := structRuleOf(a.Type())
	if rule.equalMethod.IsValid() {
		return changedUnless(rule.equalMethod.Call([]reflect.Value{a, b})[0].Bool())
	}
	for _, i := range rule.fields {
		if change := f.compare(readableField(a, i), readableField(b, i)); change != "" {
			return "." + a.Type().Field(i).Name + change
		}
	}
	return ""
}

// readableField returns a field of an addressable struct, without the restrictions of an unexported one.
func readableField(of reflect.Value, index int) reflect.Value {
	field := of.Field(index)
	if field.CanInterface() {
		return field
	}
	return reflect.NewAt(field.Type(), field.Addr().UnsafePointer()).Elem()
}

// structRule says how the values of a struct type are compared.
type structRule struct {
	equalMethod reflect.Value // the Equal method of a type that hides its representation, such as a decimal
	fields      []int         // otherwise the indexes of the fields that have data
}

// structRules holds the structRule of each type, which is derived on first use.
var structRules sync.Map

func structRuleOf(t reflect.Type) *structRule {
	if rule, ok := structRules.Load(t); ok {
		return rule.(*structRule)
	}
	rule := new(structRule)
	_, isProtobuf := reflect.PointerTo(t).MethodByName("ProtoReflect")
	isOpaque := true
	for i := range t.NumField() {
		isExported := t.Field(i).IsExported()
		isOpaque = isOpaque && !isExported
		if !isImmutableOrResource(t) && (isExported || !isProtobuf) {
			rule.fields = append(rule.fields, i)
		}
	}
	signature := reflect.FuncOf([]reflect.Type{t, t}, []reflect.Type{reflect.TypeFor[bool]()}, false /* variadic */)
	method, ok := t.MethodByName("Equal")
	hasEqual := ok && method.Type == signature
	if isOpaque && hasEqual {
		rule.equalMethod = method.Func
	}
	structRules.Store(t, rule)
	return rule
}

func (f *changeFinder) compareTargets(a, b reflect.Value) string {
	if a.IsNil() || b.IsNil() {
		return changedUnless(a.IsNil() == b.IsNil())
	}
	if a.Elem().Type() != b.Elem().Type() {
		return fmt.Sprintf(" changes from type %v to %v", a.Elem().Type(), b.Elem().Type())
	}
	if a.Kind() == reflect.Pointer && f.depth >= maxUntrackedDepth {
		pair := pointerPair{reference{a.Type(), a.UnsafePointer()}, reference{b.Type(), b.UnsafePointer()}}
		if f.seen[pair] {
			return ""
		}
		if f.seen == nil {
			f.seen = make(map[pointerPair]bool)
		}
		f.seen[pair] = true
	}
	f.depth++
	defer func() { f.depth-- }()
	return f.compare(a.Elem(), b.Elem())
}

func (f *changeFinder) compareCollections(a, b reflect.Value) string {
	isBytes := a.Kind() == reflect.Slice && a.Type().Elem().Kind() == reflect.Uint8
	switch {
	case isBytes && bytes.Equal(a.Bytes(), b.Bytes()):
		return ""
	case a.Type() == reflect.TypeFor[json.RawMessage]():
		return changedUnless(isSameJSON(a.Bytes(), b.Bytes()))
	case a.Len() != b.Len():
		return fmt.Sprintf(" has %d instead of %d elements", b.Len(), a.Len())
	case a.Kind() == reflect.Map:
		return f.compareEntries(a, b)
	}
	for i := range a.Len() {
		if change := f.compare(a.Index(i), b.Index(i)); change != "" {
			return fmt.Sprintf("[%d]%s", i, change)
		}
	}
	return ""
}

// isSameJSON ignores what encoding/json changes in a RawMessage: it removes spaces, escapes some characters,
// and writes null for nil.
func isSameJSON(original, decoded json.RawMessage) bool {
	a, errA := json.Marshal(original)
	b, errB := json.Marshal(decoded)
	return errA == nil && errB == nil && bytes.Equal(a, b)
}
