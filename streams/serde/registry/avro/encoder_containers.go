package avro

import (
	"cmp"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/twmb/avro"
)

// A tag does not have the Go type of the value that it wraps. A tagger therefore copies the maps,
// slices and structs around a new tag to types that can hold it.

// rewriteMap rewrites the members of a Go map that stands for an Avro map or record.
func (t *tagger) rewriteMap(n *node, v reflect.Value) (_ reflect.Value, isChanged bool) {
	var copied map[string]any
	for _, key := range t.affectedKeys(n, v) {
		member, isChanged := t.rewrite(n.memberType(key.String()), v.MapIndex(key))
		if !isChanged {
			continue
		}
		if copied == nil {
			copied = copyMap(v)
		}
		copied[key.String()] = member.Interface()
	}
	if copied == nil {
		return v, false
	}
	return reflect.ValueOf(copied), true
}

func (t *tagger) affectedKeys(n *node, v reflect.Value) (keys []reflect.Value) {
	if n.Type == "map" {
		return v.MapKeys()
	}
	for i := range n.Fields {
		if t.isAffected[n.children[i]] {
			keys = append(keys, reflect.ValueOf(n.Fields[i].Name).Convert(v.Type().Key()))
		}
	}
	return keys
}

func copyMap(v reflect.Value) map[string]any {
	copied := make(map[string]any, v.Len())
	for key, value := range v.Seq2() {
		copied[key.String()] = value.Interface()
	}
	return copied
}

// rewriteList rewrites the items of an array, or the fields of an avro.ArrayRecord.
func (t *tagger) rewriteList(n *node, v reflect.Value) (_ reflect.Value, isChanged bool) {
	isArray := n.Type == "array"
	if !isArray && v.Len() != len(n.Fields) {
		return v, false
	}
	var copied []any
	for i := range v.Len() {
		itemType := n.children[0]
		if !isArray {
			itemType = n.children[i]
		}
		item, isChanged := t.rewrite(itemType, v.Index(i))
		if !isChanged {
			continue
		}
		if copied == nil {
			copied = copyList(v)
		}
		copied[i] = item.Interface()
	}
	switch {
	case copied == nil:
		return v, false
	case isArray:
		return reflect.ValueOf(copied), true
	}
	return reflect.ValueOf(avro.ArrayRecord(copied)), true
}

func copyList(v reflect.Value) []any {
	copied := make([]any, v.Len())
	for i := range copied {
		copied[i] = interfaceOf(v.Index(i))
	}
	return copied
}

func (t *tagger) rewriteStruct(n *node, v reflect.Value) (_ reflect.Value, isChanged bool) {
	fields := t.structs.fieldsOf(v.Type())
	changed := make(map[string]reflect.Value)
	for i := range n.Fields {
		if !t.isAffected[n.children[i]] {
			continue
		}
		name := n.Fields[i].Name
		f, exists := fields[name]
		if !exists {
			continue
		}
		value := f.valueIn(v)
		tagged, isChanged := t.rewrite(n.children[i], value)
		if !isChanged {
			continue
		}
		mayOmit := f.hasOption("omitzero") && (n.Fields[i].HasDefault || n.children[i].isOptional())
		if !mayOmit || !reportsZero(value) {
			changed[name] = tagged
		}
	}
	if len(changed) == 0 {
		return v, false
	}
	return copyStruct(n, v, fields, changed), true
}

// isOptional reports whether n is a union of null and one other type.
func (n *node) isOptional() bool {
	_, hasNull := n.indexes["null"]
	return n.Type == "union" && hasNull && len(n.children) == 2
}

// reportsZero calls the IsZero method of v, which a tagged copy would lack.
func reportsZero(v reflect.Value) bool {
	type zeroer interface{ IsZero() bool }
	z, ok := v.Interface().(zeroer)
	if !ok {
		z, ok = addressable(v).Addr().Interface().(zeroer)
	}
	return ok && z.IsZero()
}

// copyStruct returns a struct and not a map, so that options such as omitzero keep their effect.
func copyStruct(n *node, v reflect.Value, fields structFields, changed map[string]reflect.Value) reflect.Value {
	var layout []reflect.StructField
	var values []reflect.Value
	for i := range n.Fields {
		name := n.Fields[i].Name
		f, exists := fields[name]
		if !exists {
			continue
		}
		value := f.valueIn(v)
		goType := f.goType
		if replacement, isChanged := changed[name]; isChanged {
			value = replacement
			goType = reflect.TypeFor[any]()
		}
		values = append(values, value)
		layout = append(layout, reflect.StructField{
			Name: "F" + strconv.Itoa(i),
			Type: goType,
			Tag:  reflect.StructTag("avro:" + strconv.Quote(name+","+f.options)),
		})
	}
	copied := reflect.New(reflect.StructOf(layout))
	for i, value := range values {
		copied.Elem().Field(i).Set(value)
	}
	return copied
}

// structCache has the structFields of each struct type that a serde has written.
type structCache struct{ byType sync.Map }

func (c *structCache) fieldsOf(t reflect.Type) structFields {
	if cached, ok := c.byType.Load(t); ok {
		return cached.(structFields)
	}
	fields := make(structFields)
	fields.add(t, nil /* path */, nil /* outer */)
	c.byType.Store(t, fields)
	return fields
}

// structFields has the fields of a struct by their Avro names, as twmb/avro documents them.
type structFields map[string]structField

type structField struct {
	goType  reflect.Type
	path    []int
	isNamed bool   // by its struct tag
	options string // the rest of that tag
}

// add adds the fields of t, which is inlined at path in the outer types.
func (s structFields) add(t reflect.Type, path []int, outer []reflect.Type) {
	if slices.Contains(outer, t) {
		return
	}
	for f := range t.Fields() {
		name, options, _ := strings.Cut(f.Tag.Get("avro"), ",")
		field := structField{goType: f.Type, path: slices.Concat(path, f.Index), isNamed: name != "", options: options}
		target := f.Type
		if target.Kind() == reflect.Pointer {
			target = target.Elem()
		}
		isStruct := target.Kind() == reflect.Struct
		isVisible := f.IsExported() || (f.Anonymous && isStruct)
		isInlined := field.hasOption("inline")
		if f.Anonymous {
			isInlined = !field.isNamed
		}
		name = cmp.Or(name, f.Name)
		other, isTaken := s[name]
		switch {
		case !isVisible || name == "-":
		case isStruct && isInlined:
			s.add(target, field.path, append(outer, t))
		case !isTaken || field.hides(other):
			s[name] = field
		}
	}
}

func (f structField) hasOption(option string) bool {
	return slices.Contains(strings.Split(f.options, ","), option)
}

func (f structField) hides(other structField) bool {
	if f.isNamed != other.isNamed {
		return f.isNamed
	}
	return len(f.path) < len(other.path)
}

func (f structField) valueIn(v reflect.Value) reflect.Value {
	value, err := v.FieldByIndexErr(f.path)
	if err != nil { // an inlined pointer is nil
		return reflect.Zero(f.goType)
	}
	if value.CanInterface() {
		return value
	}
	// Reflection hands out an embedded struct of an unexported type only through its address.
	address := addressable(v).FieldByIndex(f.path).Addr().UnsafePointer()
	return reflect.NewAt(f.goType, address).Elem()
}

// addressable returns v if it has an address, and otherwise a copy.
func addressable(v reflect.Value) reflect.Value {
	if v.CanAddr() {
		return v
	}
	copied := reflect.New(v.Type()).Elem()
	copied.Set(v)
	return copied
}

// indirect follows pointers and interfaces. The result is invalid if one of them is nil.
func indirect(v reflect.Value) (_ reflect.Value, isInInterface bool) {
	for v.Kind() == reflect.Pointer || v.Kind() == reflect.Interface {
		isInInterface = isInInterface || v.Kind() == reflect.Interface
		v = v.Elem()
	}
	return v, isInInterface
}

// interfaceOf returns a pointer to v if possible, because a marshaler may have a pointer receiver.
func interfaceOf(v reflect.Value) any {
	if v.CanAddr() {
		return v.Addr().Interface()
	}
	return v.Interface()
}

func isStringMap(v reflect.Value) bool {
	return v.Kind() == reflect.Map && v.Type().Key().Kind() == reflect.String
}
