package api

import (
	"reflect"
	"sync"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/proto/errcode"
)

// errorCodeLayout locates the ErrorCode fields in a response struct and in its nested lists. It is
// computed once per type, because inspecting a type's fields costs more than encoding the response.
type errorCodeLayout struct {
	codeField int // index of the ErrorCode field, or -1
	lists     []listLayout
}

// listLayout is a list of structs that contain error codes. field is its index in the outer struct.
type listLayout struct {
	field int
	elem  *errorCodeLayout
}

// errorCodeLayoutOf returns the layout of struct type t, or nil if t contains no error codes.
func errorCodeLayoutOf(t reflect.Type) *errorCodeLayout {
	c := &errorCodeLayout{codeField: -1}
	for i := range t.NumField() {
		f := t.Field(i)
		if f.Name == "ErrorCode" && f.Type.Kind() == reflect.Int16 {
			c.codeField = i
		}
		if f.Type.Kind() != reflect.Slice || f.Type.Elem().Kind() != reflect.Struct {
			continue
		}
		if elem := errorCodeLayoutOf(f.Type.Elem()); elem != nil {
			c.lists = append(c.lists, listLayout{i, elem})
		}
	}
	if c.codeField < 0 && len(c.lists) == 0 {
		return nil
	}
	return c
}

// each calls fn with each code in v. The layout may be nil.
func (c *errorCodeLayout) each(v reflect.Value, fn func(errcode.Code)) {
	if c == nil {
		return
	}
	if c.codeField >= 0 {
		fn(errcode.Code(v.Field(c.codeField).Int()))
	}
	for _, l := range c.lists {
		list := v.Field(l.field)
		for i := range list.Len() {
			l.elem.each(list.Index(i), fn)
		}
	}
}

// responseLayouts returns the layout of every kmsg response type.
var responseLayouts = sync.OnceValue(func() map[reflect.Type]*errorCodeLayout {
	types := map[reflect.Type]*errorCodeLayout{}
	for key := range int16(kmsg.MaxKey + 1) {
		if r := kmsg.ResponseForKey(key); r != nil {
			t := reflect.TypeOf(r).Elem()
			types[t] = errorCodeLayoutOf(t)
		}
	}
	return types
})

// forEachErrorCode calls fn with each field named ErrorCode in resp, including None. ShareFetch,
// which also has AcknowledgeErrorCode, counts its codes itself.
func forEachErrorCode(resp kmsg.Response, fn func(errcode.Code)) {
	v := reflect.ValueOf(resp).Elem()
	responseLayouts()[v.Type()].each(v, fn)
}
