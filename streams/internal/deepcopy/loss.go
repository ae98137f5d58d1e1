package deepcopy

import (
	"fmt"
	"reflect"
	"strings"
)

// FindLoss describes data that original has and its decoded form lacks, or returns "".
//
// It accepts the differences that serdes introduce without losing data: nil for empty, a default
// for a zero value, and another representation in unexported fields or in a type that marshals
// itself. It ignores struct fields with a tag such as `json:"-"`.
func FindLoss[T any](original, decoded T) string {
	c := comparison{remaining: maxCompared}
	if loss := c.compare(reflect.ValueOf(&original).Elem(), reflect.ValueOf(&decoded).Elem()); loss != "" {
		return "value" + loss
	}
	return ""
}

// maxCompared limits the parts that are compared, which also ends the descent into a cycle.
const maxCompared = 10_000

type comparison struct{ remaining int }

// compare returns the path to the first part of the original a that the decoded b has lost, and a
// description of the loss. It returns "" if there is none.
func (c *comparison) compare(a, b reflect.Value) string {
	c.remaining--
	// Immutable data or a resource, such as a time zone or a connection, is not compared.
	if c.remaining < 0 || isEmpty(a) || isImmutableOrResource(a.Type()) {
		return ""
	}
	switch kind := a.Kind(); {
	case kind == reflect.Func || kind == reflect.Chan:
	case kind == reflect.Struct && !marshalsItself(a.Type()):
		return c.compareFields(a, b)
	case kind == reflect.Pointer && b.IsNil():
		return c.compare(a.Elem(), reflect.Zero(a.Type().Elem()))
	case isEmpty(b):
		return " is lost"
	case !a.CanInterface() || marshalsItself(a.Type()): // its representation may differ
	case kind == reflect.Interface && a.Elem().Type() != b.Elem().Type():
		return fmt.Sprintf(" changes from type %v to %v", a.Elem().Type(), b.Elem().Type())
	case kind == reflect.Interface || kind == reflect.Pointer:
		return c.compare(a.Elem(), b.Elem())
	case kind == reflect.Slice || kind == reflect.Array || kind == reflect.Map:
		return c.compareElements(a, b)
	case !a.Equal(b) && a.Equal(a): // NaN differs from itself
		return " changes"
	}
	return ""
}

func (c *comparison) compareFields(a, b reflect.Value) string {
	_, isProtobuf := reflect.PointerTo(a.Type()).MethodByName("ProtoReflect")
	for i := range a.NumField() {
		f := a.Type().Field(i)
		if strings.Contains(string(f.Tag), `:"-"`) || (isProtobuf && !f.IsExported()) {
			continue
		}
		if loss := c.compare(a.Field(i), b.Field(i)); loss != "" {
			return "." + f.Name + loss
		}
	}
	return ""
}

func (c *comparison) compareElements(a, b reflect.Value) string {
	if b.Len() < a.Len() {
		return fmt.Sprintf(" has %d instead of %d elements", b.Len(), a.Len())
	}
	if a.Kind() != reflect.Map {
		for i := 0; i < a.Len() && c.remaining > 0; i++ {
			if loss := c.compare(a.Index(i), b.Index(i)); loss != "" {
				return fmt.Sprintf("[%d]%s", i, loss)
			}
		}
		return ""
	}
	for entries := a.MapRange(); c.remaining > 0 && entries.Next(); {
		if other := b.MapIndex(entries.Key()); other.IsValid() { // a key such as a time may decode to an unequal one
			if loss := c.compare(entries.Value(), other); loss != "" {
				return "[key]" + loss
			}
		}
	}
	return ""
}

func isEmpty(v reflect.Value) bool {
	isCollection := v.Kind() == reflect.Slice || v.Kind() == reflect.Map
	return v.IsZero() || (isCollection && v.Len() == 0)
}

func marshalsItself(t reflect.Type) bool {
	p := reflect.PointerTo(t)
	_, json := p.MethodByName("MarshalJSON")
	_, text := p.MethodByName("MarshalText")
	_, binary := p.MethodByName("MarshalBinary")
	return json || text || binary
}
