package protobuf

import (
	"bytes"
	"encoding/json"
	"strings"
	"testing"

	"github.com/moldau/moldau/streams/serde/registry"
)

func TestDecimalsAreNumbers(t *testing.T) {
	const decimal = `syntax = "proto3"; package confluent.type;
		message Decimal { bytes value = 1; uint32 precision = 2; int32 scale = 3; }`
	const order = `syntax = "proto3"; import "decimal.proto";
		message Order { optional confluent.type.Decimal net_total = 1; optional Parts parts = 2; }
		message Parts { repeated confluent.type.Decimal list = 1; map<string, Order> by_name = 2; }`
	references := []registry.Reference{{Name: "decimal.proto", Schema: registry.Schema{Text: decimal}}}
	codec, err := NewJSONCodec(registry.Schema{Text: order, References: references})
	if err != nil {
		t.Fatal(err)
	}
	write, err := codec.Writer(registry.Selector{})
	if err != nil {
		t.Fatal(err)
	}
	total := func(value string) string { return `{"net_total":` + value + `}` }
	const nested = `{"parts":{"list":[1.0,-2],"by_name":{"a":{"net_total":0.30}}}}`
	huge := total(`{"value":"` + strings.Repeat("AQEB", 200) + `","precision":0,"scale":0}`)
	for _, c := range []struct{ written, read string }{
		{total(`{"value":"aX8=","scale":2}`), total("270.07")},
		{total(`{"value":"/w==","scale":3}`), total("-0.001")},
		{total(`{"value":"AQ==","scale":-2}`), total("1e2")},
		{total(`{}`), total("0")},
		{total(`null`), `{}`},
		{`{ "netTotal" : "12.50" }`, total("12.50")},
		{total("128"), total("128")},
		{total("-128"), total("-128")},
		{total("-129"), total("-129")},
		{total("12345678901234567890.123456789"), total("12345678901234567890.123456789")},
		{total("1.5E3"), total("15e2")},
		{total("1e-2147483647"), total("1e-2147483647")},
		{nested, nested},
		{huge, huge},
	} {
		payload, err := write([]byte(c.written))
		if err != nil {
			t.Fatalf("%s: %v", c.written, err)
		}
		text, _, err := codec.ToJSON(payload)
		var compact bytes.Buffer
		if err != nil || json.Compact(&compact, text) != nil || compact.String() != c.read {
			t.Errorf("%s is read as %s, %v; want %s", c.written, text, err, c.read)
		}
	}
	for _, invalid := range []string{`"x"`, `""`, `true`, `[1]`, `1e9999999999`, `1} {`, strings.Repeat("1", 2000)} {
		if _, err := write([]byte(total(invalid))); err == nil {
			t.Errorf("%.20s is accepted", invalid)
		}
	}
}
