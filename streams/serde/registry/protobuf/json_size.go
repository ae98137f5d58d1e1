package protobuf

import (
	"errors"
	"fmt"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// jsonBytesMax limits the JSON of a payload. An empty message takes two bytes in the payload, but
// its JSON names all its fields. The limit is 4 MiB plus 256 times the payload, but for large
// payloads only 64 MiB plus 8 times the payload.
func jsonBytesMax(payloadBytes int) int { return min(4<<20+256*payloadBytes, 64<<20+8*payloadBytes) }

// widths are sizes of JSON, without the content of strings and messages.
type widths struct {
	byType map[protoreflect.FullName]int // of messages
	widest int                           // of all messages and the names of enum values
}

// scope is a file or a message.
type scope interface {
	Messages() protoreflect.MessageDescriptors
	Enums() protoreflect.EnumDescriptors
}

func (w *widths) add(s scope) {
	for i := range s.Enums().Len() {
		values := s.Enums().Get(i).Values()
		for j := range values.Len() {
			w.widest = max(w.widest, len(values.Get(j).Name()))
		}
	}
	for i := range s.Messages().Len() {
		m := s.Messages().Get(i)
		width := 2 // the braces
		for j := range m.Fields().Len() {
			field := m.Fields().Get(j)
			width += len(field.Name()) + len(`"":0,`)
			if field.Enum() != nil && field.Enum().Values().Len() > 0 {
				width += len(field.Enum().Values().Get(0).Name())
			}
		}
		w.byType[m.FullName()] = width
		w.widest = max(w.widest, width)
		w.add(m)
	}
}

const anyName = "google.protobuf.Any"

// anyCopiesBytesMax limits the copies that nested Any messages cause. The content of each is parsed
// and copied separately, so they take quadratic memory.
const anyCopiesBytesMax = 64 << 20

// checkJSONSize fails if the JSON of m would be out of proportion to its payload.
func (c jsonCodec) checkJSONSize(m protoreflect.Message, payloadBytes int) error {
	// Each byte stands for at most one message or enum value. An Any needs the other checks too.
	if !c.hasAny && payloadBytes < jsonBytesMax(payloadBytes)/c.widths.widest {
		return nil
	}
	e := sizeEstimate{
		widths:      c.widths,
		types:       c.types,
		bytesMax:    jsonBytesMax(payloadBytes),
		anyBytesMax: payloadBytes + anyCopiesBytesMax,
	}
	e.addMessage(m, 1 /* depth */)
	return e.err
}

// sizeEstimate adds up the approximate size of a message as JSON, without its strings.
type sizeEstimate struct {
	widths widths
	types  anyTypes

	bytes, bytesMax       int
	anyBytes, anyBytesMax int // the content of all Any messages
	err                   error
}

func (e *sizeEstimate) add(bytes int) {
	e.bytes += bytes
	if e.err == nil && e.bytes > e.bytesMax {
		e.err = fmt.Errorf("the message has more than %d bytes as JSON", e.bytesMax)
	}
}

func (e *sizeEstimate) addMessage(m protoreflect.Message, depth int) {
	e.add(e.widths.byType[m.Descriptor().FullName()])
	if e.err == nil && m.Descriptor().FullName() == anyName {
		e.addAnyContent(m, depth)
	}
	m.Range(func(field protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		switch {
		case field.IsMap():
			v.Map().Range(func(_ protoreflect.MapKey, entry protoreflect.Value) bool {
				e.addValue(field.MapValue(), entry, depth)
				return e.err == nil
			})
		case field.IsList():
			for i := 0; i < v.List().Len() && e.err == nil; i++ {
				e.addValue(field, v.List().Get(i), depth)
			}
		default:
			e.addValue(field, v, depth)
		}
		return e.err == nil
	})
}

func (e *sizeEstimate) addValue(field protoreflect.FieldDescriptor, v protoreflect.Value, depth int) {
	if field.Message() != nil {
		e.addMessage(v.Message(), depth+1)
	}
	if field.Enum() != nil {
		if named := field.Enum().Values().ByNumber(v.Enum()); named != nil {
			e.add(len(named.Name()))
		}
	}
}

// addAnyContent parses the content of an Any, as the JSON mapping will.
func (e *sizeEstimate) addAnyContent(m protoreflect.Message, depth int) {
	urlField, valueField := m.Descriptor().Fields().ByNumber(1), m.Descriptor().Fields().ByNumber(2)
	// A schema may declare its own message of that name.
	if urlField == nil || valueField == nil || valueField.Kind() != protoreflect.BytesKind || valueField.IsList() {
		e.err = errors.New("the schema's google.protobuf.Any is not the standard one")
		return
	}
	value := m.Get(valueField).Bytes()
	e.anyBytes += len(value)
	if e.anyBytes > e.anyBytesMax || depth >= depthMax {
		e.err = errors.New("the Any messages of the data are nested too deeply")
		return
	}
	contentType, _ := e.types.FindMessageByURL(m.Get(urlField).String()) // it cannot fail
	content := contentType.New()
	options := proto.UnmarshalOptions{AllowPartial: true, Resolver: e.types, RecursionLimit: depthMax - depth}
	if err := options.Unmarshal(value, content.Interface()); err != nil {
		e.err = fmt.Errorf("read an Any with a %s: %w", content.Descriptor().FullName(), err)
		return
	}
	e.addMessage(content, depth+1)
}
