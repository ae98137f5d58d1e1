package protobuf

import "google.golang.org/protobuf/reflect/protoreflect"

// jsonBytesMax limits the JSON of a payload. An empty message takes two bytes in the payload, but
// its JSON names all its fields. The limit is 4 MiB plus 256 times the payload, but for large
// payloads only 64 MiB plus 8 times the payload.
func jsonBytesMax(payloadBytes int) int { return min(4<<20+256*payloadBytes, 64<<20+8*payloadBytes) }

// widths holds, for each message type, the size of its JSON without the content of strings and messages.
type widths struct {
	byType  map[protoreflect.FullName]int
	largest int
}

func (w *widths) add(messages protoreflect.MessageDescriptors) {
	for i := range messages.Len() {
		m := messages.Get(i)
		width := 2 // the braces
		for j := range m.Fields().Len() {
			field := m.Fields().Get(j)
			width += len(field.Name()) + len(`"":0,`)
			if field.Enum() != nil && field.Enum().Values().Len() > 0 {
				width += len(field.Enum().Values().Get(0).Name())
			}
		}
		w.byType[m.FullName()] = width
		w.largest = max(w.largest, width)
		w.add(m.Messages())
	}
}

// estimate returns the approximate size of m as JSON, without its strings.
func (w *widths) estimate(m protoreflect.Message) int {
	size := w.byType[m.Descriptor().FullName()]
	isAny := m.Descriptor().FullName() == "google.protobuf.Any"
	m.Range(func(field protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		switch {
		case isAny && field.Kind() == protoreflect.BytesKind && !field.IsList():
			// The content is not parsed yet, so assume the widest message for every two bytes.
			size += (1 + len(v.Bytes())/2) * w.largest
		case field.IsMap():
			v.Map().Range(func(_ protoreflect.MapKey, entry protoreflect.Value) bool {
				size += w.estimateValue(field.MapValue(), entry)
				return true
			})
		case field.IsList():
			for i := range v.List().Len() {
				size += w.estimateValue(field, v.List().Get(i))
			}
		default:
			size += w.estimateValue(field, v)
		}
		return true
	})
	return size
}

func (w *widths) estimateValue(field protoreflect.FieldDescriptor, v protoreflect.Value) int {
	if field.Message() != nil {
		return w.estimate(v.Message())
	}
	if field.Enum() != nil {
		if named := field.Enum().Values().ByNumber(v.Enum()); named != nil {
			return len(named.Name())
		}
	}
	return 0
}
