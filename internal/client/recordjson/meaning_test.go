package recordjson

import (
	"errors"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
)

func TestFilterSaysWhatItCannotTest(t *testing.T) {
	const passes, fails, undecided = "passes", "fails", "undecided"
	for _, c := range []struct{ filter, value, want string }{
		{`.value.a > 0`, "{\"a\":1,\"note\":\"it\u0092s \u007f\"}", passes},
		{`.value.a > 0`, `{"a":1,"b":NaN}`, undecided},
		{`.value.a > 0`, "{\"a\":1,\"b\":\"\xe9\"}", undecided},
		{`.value.a.b == 1`, `{"a":"{\"b\":1}"}`, undecided},
		{`.value.a > 0`, `heartbeat`, fails},
		{`.value.a > 0`, `{"a":"1,5"}`, undecided},
		{`.value.a[] > 0`, `{"a":["1,5"]}`, undecided},
		{`.value.a[] > 0`, `{"a":["1,5",2]}`, passes},
		{`.value.a > 0 or .value.b`, `{"a":"x","b":true}`, passes},
		{`(.value.a | numbers) > 0`, `{"a":"x"}`, fails},
		{`.value.a > 0`, `{"a":""}`, fails},
		{`.value.a > 0`, `{"a":"-1"}`, fails},
		{`.value.a > 0`, `{}`, fails},
		{`.value.a == 0`, `{"a":"x"}`, fails},
		{`.value.a * 2 > 0`, `{"a":"x"}`, undecided},
		{`.value.a * 2 > 0`, `{}`, fails},
		{`(.value.a | abs | round) == 301`, `{"a":"-300.6"}`, passes},
		{`(.value.a | floor) > 0`, `{"a":"1,5"}`, undecided},
		{`.value.a | IN(404, 500)`, `{"a":"500"}`, passes},
		{`IN(.value.a[]; 404, 500)`, `{"a":["200"]}`, fails},
		{`(.value.a | tonumber) > 0`, `{"a":"x"}`, undecided},
		{`(.value.a | tonumber) > 0`, `{"a":"007"}`, passes},
		{`(.value.a | fromdate) == 1769868245`, `{"a":"2026-01-31 15:04:05+01"}`, passes},
		{`(.value.a | fromdate) > 0`, `{"a":"01/02/2026"}`, undecided},
	} {
		r := new(Decoder).Skim(t.Context(), &kgo.Record{Value: []byte(c.value)})
		isMatch, err := must(NewFilter(c.filter, "")).Match(t.Context(), r)
		got := map[bool]string{true: passes, false: fails}[isMatch]
		if errors.Is(err, ErrUndecided) {
			got = undecided
		}
		_, err = must(NewMapping(c.filter, "", "", nil)).Apply(t.Context(), nil, &r)
		if got != c.want || (err != nil) != (c.want == undecided) {
			t.Errorf("%+v: got %s, and in a pipe %v", c, got, err)
		}
	}
}

func TestMappingReadsNumericText(t *testing.T) {
	for edit, want := range map[string]string{
		`.value |= .price * 2`:                        "37",
		`.value |= .price / .n - "1"`:                 "8.25",
		`.value |= .price + .n`:                       "18.502",
		`.value.price *= .value.n | .value |= .price`: "37",
		`.value.n -= 1 | .value |= .n`:                "1",
		`.value |= .tags * 2`:                         "error: -, *, / and % need numbers",
		`.value |= (.price | round)`:                  "19",
		`select(.value.tags > 1)`:                     "error: > cannot compare a number with a string",
		`select(.timestamp > now - 60 * 60)`:          "error: invalid mapping: .timestamp has milliseconds",
		`select(.timestamp > 1900000000)`:             "error: invalid mapping: .timestamp has milliseconds",
		`select("1900000000" <= .timestamp)`:          "error: invalid mapping: .timestamp has milliseconds",
		`select(.timestamp < 1e12) | .value |= .n`:    "2",
		"del(.value.n)\ndel(.value.tags)":             `error: invalid mapping: in line 2: unexpected token "del"; join steps with |`,
		`.value |= "*" * .n`:                          "**",
		`.value |= .tags / "," - ["a"]`:               `["b"]`,
	} {
		got := mapOne(t, edit, &kgo.Record{Value: []byte(`{"price":"18.50","n":"2","tags":"a,b"}`)})
		if got != want && (!strings.HasPrefix(want, "error") || !strings.HasPrefix(got, want)) {
			t.Errorf("%s: got %s, want %s", edit, got, want)
		}
	}
}
