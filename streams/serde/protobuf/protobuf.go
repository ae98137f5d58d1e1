// Package protobuf has the serde of generated Protobuf messages. It is apart from package serde so that only programs that
// have such messages link their runtime.
package protobuf

import (
	"errors"

	"google.golang.org/protobuf/proto"
)

// Serde writes messages in the wire format, without a header; the same message gives the same bytes within one build of a
// program. T is the pointer that generated code has methods on, as in protobuf.Serde[*pb.Order]().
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
		return zero, errors.New("the type of the message is not known: the serde is of an interface, not of a generated type")
	}
	v := zero.ProtoReflect().New().Interface().(T)
	if err := proto.Unmarshal(b, v); err != nil {
		return zero, err
	}
	return v, nil
}
