// Package protobuf provides a serde for generated Protobuf messages. It is separate from package
// serde so that other programs do not link the Protobuf runtime.
package protobuf

import (
	"errors"

	"google.golang.org/protobuf/proto"
)

// Serde returns a serde for the Protobuf wire format, with no header. Encoding is deterministic
// within one build of a program. T is the generated pointer type, as in
// protobuf.Serde[*pb.Order]().
func Serde[T proto.Message]() Message[T] { return Message[T]{} }

// Message is a serde of messages of one type.
type Message[T proto.Message] struct{}

// Append implements serde.Serde.
func (Message[T]) Append(dst []byte, v T) ([]byte, error) {
	return proto.MarshalOptions{Deterministic: true}.MarshalAppend(dst, v)
}

// Decode implements serde.Serde.
func (Message[T]) Decode(b []byte) (T, error) {
	var zero T
	if any(zero) == nil {
		return zero, errors.New("unknown message type: the serde's type parameter must be a generated message " +
			"type, not an interface")
	}
	v := zero.ProtoReflect().New().Interface().(T)
	if err := proto.Unmarshal(b, v); err != nil {
		return zero, err
	}
	return v, nil
}
