package csvrows

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/twmb/avro"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/moldau/moldau/internal/client/recordjson"
	"github.com/moldau/moldau/internal/client/recordjson/jsonvalidate"
	"github.com/moldau/moldau/streams/serde/registry"
	avroserde "github.com/moldau/moldau/streams/serde/registry/avro"
)

// Fields are the fields of a schema that the columns of a file can fill.
type Fields struct {
	byName map[string]field
	isOpen bool // the schema may allow others
}

type field struct {
	name       string
	kind       kind
	isNullable bool
	unit       time.Duration // of a number for a timestamp; 0 if the field takes none
}

// FieldsOf returns the fields of the values that w writes. message is that of its Selector.
func FieldsOf(w *registry.JSONWriter, message string) (*Fields, error) {
	f := &Fields{byName: map[string]field{}}
	switch w.Type {
	case "AVRO":
		return f, f.addAvro(w.Schema)
	case "PROTOBUF":
		return f, f.addProtobuf(w.Schema, message)
	}
	return f, f.addJSONSchema(w.Schema)
}

// find returns the field for a heading. "Invoice No" finds invoiceNo, which is how a schema must spell it.
// Without a schema, f is nil and each heading is a field of text.
func (f *Fields) find(heading string) (field, error) {
	if f == nil {
		return field{name: heading}, nil
	}
	if exact, ok := f.byName[heading]; ok {
		return exact, nil
	}
	names := slices.Sorted(maps.Keys(f.byName))
	similar := slices.DeleteFunc(slices.Clone(names), func(name string) bool {
		return simplify(name) != simplify(heading)
	})
	switch {
	case len(similar) == 1:
		return f.byName[similar[0]], nil
	case f.isOpen:
		return field{name: heading}, nil
	}
	return field{}, fmt.Errorf("the schema has no field for the column %.40q; it has %.300s",
		heading, strings.Join(names, ", "))
}

func simplify(name string) string {
	return strings.Map(func(r rune) rune {
		if !unicode.IsLetter(r) && !unicode.IsDigit(r) {
			return -1
		}
		return unicode.ToLower(r)
	}, name)
}

func (f *Fields) addAvro(s registry.Schema) error {
	schema, err := avroserde.Parse(s)
	if err != nil {
		return err
	}
	if schema.Root().Type != "record" {
		return errors.New("a row needs a schema that is a record")
	}
	for _, declared := range schema.Root().Fields {
		types := declared.Type.Branches
		if types == nil {
			types = []avro.SchemaNode{declared.Type}
		}
		result := field{name: declared.Name}
		var kinds []kind
		for _, t := range types {
			if _, name, isTimestamp := strings.Cut(t.LogicalType, "timestamp-"); isTimestamp {
				result.unit = timestampUnit(name)
			}
			if t.Type == "null" {
				result.isNullable = true
			} else {
				kinds = append(kinds, avroKind(&t))
			}
		}
		result.kind = commonKind(kinds)
		f.byName[declared.Name] = result
	}
	return nil
}

// commonKind returns the kind for a field that has several types. Text keeps every cell as it is.
func commonKind(kinds []kind) kind {
	switch {
	case len(kinds) == 0 || slices.Contains(kinds, textKind):
		return textKind
	case slices.Contains(kinds, numberKind):
		return numberKind
	}
	return kinds[0]
}

func avroKind(t *avro.SchemaNode) kind {
	logical := ""
	if t.OkLogicalType() {
		logical = t.LogicalType
	}
	switch {
	case t.Type == "string":
		return textKind
	case t.Type == "boolean":
		return booleanKind
	case t.Type == "float", t.Type == "double", logical == "decimal":
		return numberKind
	case strings.HasPrefix(logical, "timestamp-"):
		return instantKind
	case strings.HasPrefix(logical, "local-timestamp-"):
		return localTimeKind
	case logical == "date":
		return dateKind
	case (t.Type == "int" || t.Type == "long") && logical == "":
		return integerKind
	}
	return otherKind
}

func (f *Fields) addProtobuf(s registry.Schema, name string) error {
	parsed, err := recordjson.ParseProtobuf(s)
	if err != nil {
		return err
	}
	file, err := parsed.Descriptor()
	if err != nil {
		return err
	}
	message := file.Messages().Get(0) // the writer has found it
	if name != "" {
		messages := file.Messages()
		for part := range strings.SplitSeq(strings.TrimPrefix(name, string(file.Package())+"."), ".") {
			message = messages.ByName(protoreflect.Name(part))
			messages = message.Messages()
		}
	}
	for i := range message.Fields().Len() {
		declared := message.Fields().Get(i)
		name := string(declared.Name())
		f.byName[name] = field{name: name, kind: protobufKind(declared), isNullable: declared.HasPresence()}
	}
	return nil
}

func protobufKind(f protoreflect.FieldDescriptor) kind {
	if f.Cardinality() == protoreflect.Repeated {
		return otherKind
	}
	switch f.Kind() {
	case protoreflect.StringKind:
		return textKind
	case protoreflect.BoolKind:
		return booleanKind
	case protoreflect.FloatKind, protoreflect.DoubleKind:
		return numberKind
	case protoreflect.EnumKind, protoreflect.BytesKind, protoreflect.GroupKind:
		return otherKind
	case protoreflect.MessageKind:
		return protobufMessageKind(f.Message())
	default:
		return integerKind
	}
}

func protobufMessageKind(m protoreflect.MessageDescriptor) kind {
	wrapped := m.Fields().ByName("value")
	switch {
	case m.FullName() == "google.protobuf.Timestamp":
		return instantKind
	case m.FullName() == "confluent.type.Decimal":
		return numberKind
	case m.ParentFile().Path() == "google/protobuf/wrappers.proto" && wrapped != nil && wrapped.Message() == nil:
		return protobufKind(wrapped)
	}
	return otherKind
}

func (f *Fields) addJSONSchema(s registry.Schema) error {
	properties, err := jsonvalidate.Properties(s)
	f.isOpen = true
	for name, p := range properties {
		var kinds []kind
		for _, t := range slices.Sorted(maps.Keys(p.Types)) {
			if t != "null" {
				kinds = append(kinds, jsonSchemaKind(t, p.Format))
			}
		}
		f.byName[name] = field{name: name, kind: commonKind(kinds), isNullable: p.Types["null"]}
	}
	return err
}

func jsonSchemaKind(name, format string) kind {
	switch {
	case name == "string" && format == "date-time":
		return instantKind
	case name == "string" && format == "date":
		return dateKind
	case name == "string":
		return textKind
	case name == "integer":
		return integerKind
	case name == "number":
		return numberKind
	case name == "boolean":
		return booleanKind
	}
	return otherKind
}

func timestampUnit(name string) time.Duration {
	units := map[string]time.Duration{"millis": time.Millisecond, "micros": time.Microsecond, "nanos": time.Nanosecond}
	return units[name]
}
