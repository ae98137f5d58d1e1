package batchtest

import (
	"strings"
	"testing"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
)

// boxedInt64Serde restores a dynamic type that JSON loses, as a registry.Union does.
type boxedInt64Serde struct{}

func (boxedInt64Serde) Append(dst []byte, v any) ([]byte, error) {
	return serde.Int64.Append(dst, v.(int64))
}

func (boxedInt64Serde) Decode(b []byte) (any, error) { return serde.Int64.Decode(b) }

func TestTopOfInterfacesNeedsASerde(t *testing.T) {
	t.Parallel()
	plain := serde.JSON[any]()
	for name, c := range map[string]struct {
		keys, values serde.Serde[any]
		isDeclared   bool
		isRejected   bool
	}{
		"typed values": {keys: plain, values: boxedInt64Serde{}, isRejected: true},
		"typed keys":   {keys: boxedInt64Serde{}, values: plain, isRejected: true},
		"declared":     {keys: plain, values: boxedInt64Serde{}, isDeclared: true},
		"JSON":         {keys: plain, values: plain},
	} {
		b := streams.NewBuilder().UseJSON()
		rows := streams.TableSource(b, "in", c.keys, c.values)
		top := streams.TopN(rows, 1, func(_, _ any) (string, int64) { return "all", 0 })
		if c.isDeclared {
			top.WithValueSerde(serde.JSON[[]streams.KeyValue[any, any]]())
		}
		top.ToStream().To("out")
		_, err := b.Build()
		if c.isRejected != (err != nil) {
			t.Errorf("%s: Build returned %v", name, err)
		} else if err != nil && !strings.Contains(err.Error(), "dynamic types") {
			t.Errorf("%s: the error does not name the cause: %v", name, err)
		}
	}
}
