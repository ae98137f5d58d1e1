package protobuf

import (
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

func TestSerde(t *testing.T) {
	t.Parallel()
	s := Serde[*wrapperspb.StringValue]()
	b, err := s.Append([]byte("before"), wrapperspb.String("x"))
	if err != nil || string(b) != "before\n\x01x" {
		t.Fatalf("written as %q, %v", b, err)
	}
	if v, err := s.Decode(b[len("before"):]); err != nil || v.GetValue() != "x" {
		t.Errorf("read as %v, %v", v, err)
	}
	if v, err := s.Decode([]byte{0x0a, 9}); err == nil {
		t.Errorf("a truncated message was decoded as %v", v)
	}
	if v, err := Serde[proto.Message]().Decode(nil); err == nil {
		t.Errorf("an interface type was decoded as %v", v)
	}
}
