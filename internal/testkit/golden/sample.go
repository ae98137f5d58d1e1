package golden

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"path"
	"reflect"
	"slices"
	"strconv"
	"time"
	"unsafe"
)

// JSON returns the JSON of a Sample.
func JSON[T any]() []byte {
	encoded, err := json.Marshal(Sample[T]())
	if err != nil {
		panic(err)
	}
	return encoded
}

// Sample returns a value that Fill has filled.
func Sample[T any]() *T {
	sample := new(T)
	Fill(sample)
	return sample
}

// Fill gives each field of *pointer a value that is not zero, and that depends only on the names that
// lead to the field. A field that is added, renamed or moved in an encoding therefore changes the bytes.
//
// Slices and maps get one element, and interfaces stay nil. Unexported fields are filled only in a
// struct without exported ones, because they otherwise hold what is not encoded.
func Fill(pointer any) { fill(reflect.ValueOf(pointer).Elem(), "value", nil /* enclosing */) }

func fill(v reflect.Value, name string, enclosing []reflect.Type) {
	if slices.Contains(enclosing, v.Type()) {
		return // the type is recursive
	}
	enclosing = append(enclosing, v.Type())
	switch v.Kind() {
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fill(v.Elem(), name, enclosing)
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		fill(v.Index(0), name, enclosing)
	case reflect.Array:
		for i := range v.Len() {
			fill(v.Index(i), name+strconv.Itoa(i), enclosing)
		}
	case reflect.Map:
		key, element := reflect.New(v.Type().Key()).Elem(), reflect.New(v.Type().Elem()).Elem()
		fill(key, name+"/key", enclosing)
		fill(element, name, enclosing)
		v.Set(reflect.MakeMap(v.Type()))
		v.SetMapIndex(key, element)
	case reflect.Struct:
		fillStruct(v, name, enclosing)
	default:
		fillScalar(v, name)
	}
}

func fillStruct(v reflect.Value, name string, enclosing []reflect.Type) {
	if at, ok := v.Addr().Interface().(*time.Time); ok {
		*at = time.UnixMilli(int64(number(name, 64))).UTC()
		return
	}
	hasExported := slices.ContainsFunc(reflect.VisibleFields(v.Type()), reflect.StructField.IsExported)
	for field, value := range v.Fields() {
		settable := reflect.NewAt(field.Type, unsafe.Pointer(value.UnsafeAddr())).Elem()
		switch {
		case field.Anonymous:
			fill(settable, name, enclosing)
		case field.IsExported() || !hasExported:
			fill(settable, name+"/"+field.Name, enclosing)
		}
	}
}

func fillScalar(v reflect.Value, name string) {
	switch {
	case v.Kind() == reflect.Bool:
		v.SetBool(true)
	case v.Kind() == reflect.String:
		v.SetString(path.Base(name))
	case v.Kind() == reflect.Int: // its size depends on the platform
		v.SetInt(int64(number(name, 32)))
	case v.CanInt():
		v.SetInt(int64(number(name, v.Type().Bits())))
	case v.CanUint():
		v.SetUint(number(name, v.Type().Bits()))
	case v.CanFloat():
		v.SetFloat(float64(number(name, 16)) + 0.5)
	}
}

// number returns a positive number for a signed type of the given size. It does not fit a smaller
// type, and is a plausible time in Unix milliseconds if it has 64 bits.
func number(name string, bits int) uint64 {
	sum := sha256.Sum256([]byte(name))
	highest := uint64(1) << min(bits-2, 40)
	return highest | binary.BigEndian.Uint64(sum[:])%highest
}
