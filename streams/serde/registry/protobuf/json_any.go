package protobuf

import (
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/runtime/protoiface"
	"google.golang.org/protobuf/types/dynamicpb"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

// anyTypes has a type for the content of every Any. The schema of an envelope seldom imports all that
// it carries, and the JSON mapping would reject the whole record for that.
type anyTypes struct{ *dynamicpb.Types }

// FindMessageByURL returns the schema's type, or else the well-known one, or else opaqueType.
func (t anyTypes) FindMessageByURL(url string) (protoreflect.MessageType, error) {
	if found, err := t.Types.FindMessageByURL(url); err == nil {
		return found, nil
	}
	// The other types that a program links must not change the result.
	found, err := protoregistry.GlobalTypes.FindMessageByURL(url)
	if err == nil && found.Descriptor().ParentFile().Package() == "google.protobuf" {
		return found, nil
	}
	return opaqueType{new(wrapperspb.BytesValue).ProtoReflect().Type()}, nil
}

// opaqueType is a BytesValue to the JSON mapping, but its binary encoding is just its bytes.
type opaqueType struct{ protoreflect.MessageType }

func (t opaqueType) New() protoreflect.Message {
	content := new(wrapperspb.BytesValue)
	return opaqueMessage{Message: content.ProtoReflect(), content: content}
}

type opaqueMessage struct {
	protoreflect.Message
	content *wrapperspb.BytesValue
}

func (m opaqueMessage) Interface() protoreflect.ProtoMessage { return m }

func (m opaqueMessage) ProtoReflect() protoreflect.Message { return m }

func (m opaqueMessage) ProtoMethods() *protoiface.Methods {
	return &protoiface.Methods{
		Flags: protoiface.SupportMarshalDeterministic,
		Marshal: func(in protoiface.MarshalInput) (protoiface.MarshalOutput, error) {
			return protoiface.MarshalOutput{Buf: append(in.Buf, m.content.GetValue()...)}, nil
		},
		Unmarshal: func(in protoiface.UnmarshalInput) (protoiface.UnmarshalOutput, error) {
			m.content.Value = in.Buf
			return protoiface.UnmarshalOutput{}, nil
		},
	}
}
