package serde

import "encoding"

// Text returns a serde that uses MarshalText and UnmarshalText, for types such as netip.Addr. P is
// inferred as *T: serde.Text[netip.Addr]().
func Text[T encoding.TextMarshaler, P interface {
	*T
	encoding.TextUnmarshaler
}]() Serde[T] {
	return textSerde[T, P]{}
}

type textSerde[T encoding.TextMarshaler, P interface {
	*T
	encoding.TextUnmarshaler
}] struct{}

func (textSerde[T, P]) Append(dst []byte, v T) ([]byte, error) {
	b, err := v.MarshalText()
	return append(dst, b...), err
}

func (textSerde[T, P]) Decode(b []byte) (v T, err error) {
	err = P(&v).UnmarshalText(b)
	return v, err
}
