package recordjson

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

func order(t *testing.T) Record {
	return new(Decoder).Skim(t.Context(), &kgo.Record{
		Topic:     "orders",
		Offset:    7,
		Timestamp: time.UnixMilli(newYear),
		Key:       []byte("42"),
		Value: []byte(`{"currency":"EUR","total":270.07,"id":9007199254740993,"long":"50","paid":false,` +
			`"items":[{"sku":"X1"},{"sku":"Y2"}]}`),
		Headers: []kgo.RecordHeader{{Key: "trace-id", Value: []byte("a")}, {Key: "trace-id", Value: []byte("b")}},
	})
}

func TestExpressions(t *testing.T) {
	for text, want := range map[string]bool{
		`.value.currency == "EUR" and .value.total > 270`:          true,
		`.value.total == 270.07`:                                   true,
		`.value.id == 9007199254740993`:                            true,
		`.value.id == 9007199254740992`:                            false,
		`.value.long > 100`:                                        false,
		`.value.long > 6`:                                          true,
		`.value.missing < 100`:                                     false,
		`.value.missing == null`:                                   true,
		`.value.missing != 1`:                                      true,
		`.value.paid`:                                              false,
		`.value.paid | not`:                                        true,
		`.key == 42 and .key == "42"`:                              true,
		`.key.field == 1 or .offset == 7`:                          true,
		`.value.missing * 2 > 1 or .offset % 2 == 1`:               true,
		`(.value.missing | test("a")) or true`:                     true,
		`.headers["trace-id"] == "b"`:                              true,
		`.headers | has("other")`:                                  false,
		`.value.items[].sku == "Y2"`:                               true,
		`all(.value.items[]; .sku | startswith("X"))`:              false,
		`.value.items[-1].sku | IN("Y2", "Z")`:                     true,
		`select(.value.currency | test("^e"; "i"))`:                true,
		`.timestamp / 1000 == ("2026-01-01T00:00:00Z" | fromdate)`: true,
		`.valueFormat == "json" and .keyFormat == "text"`:          true,
		`.valueSchema`:                                             false,
		`"x" * 1000000000`:                                         false,
		`99999999` + strings.Repeat(" | . * .", 60):                false,
	} {
		got, err := must(NewFilter(text, "")).Match(t.Context(), order(t))
		if got != want || (err != nil && !errors.Is(err, ErrUndecided)) {
			t.Errorf("%s: got %v, %v", text, got, err)
		}
	}
}

func TestTimesInExpressions(t *testing.T) {
	for text, want := range map[string]string{
		"2026-01-01T00:00:00Z":           "0",
		"2026-01-01T00:00:00.000Z":       "0",
		"2026-01-01T00:00:00.123Z":       "0.123",
		"2026-01-01T00:00:00.123456789Z": "0.123456",
		"2026-01-01T01:00:00.5+01:00":    "0.5",
		"2026-01-01T01:00:00+0100":       "0",
		"2026-01-01T00:00:00.250":        "0.25",
		"2026-01-01":                     "0",
		"soon":                           "",
	} {
		expression := "(.value.at | fromdate) == 176722560" + want
		if want == "" {
			expression = "(.value.at | fromdate) == null"
		}
		r := new(Decoder).Decode(t.Context(), &kgo.Record{Value: fmt.Appendf(nil, `{"at":%q}`, text)})
		if !must(must(NewFilter(expression, "")).Match(t.Context(), r)) {
			t.Errorf("%s does not pass %s", text, expression)
		}
	}
}

func TestRejectedExpressions(t *testing.T) {
	for text, want := range map[string]string{
		`.value.a ==`:                    "at 11",
		`.key == 1 && .offset > 1`:       `with "and"`,
		`.key == 1 || .offset > 1`:       `with "and"`,
		`.key == 1 AND .offset > 1`:      `with "and"`,
		`.key == 'PAID'`:                 "double quotes",
		`.key == “PAID”`:                 "double quotes",
		`!.value.paid`:                   "| not",
		`.key === 1`:                     "== or !=",
		`.key <> 1`:                      "== or !=",
		`now > ("today" | fromdate)`:     "needs a time",
		`.value.a = 1`:                   "compare with ==",
		`value.a == 1`:                   "starts with a dot",
		`.offset > 1 and .total > 1`:     "write .value.total",
		`.key | test("(")`:               "missing closing",
		`.key | test("a{900}")`:          "too large",
		`.value | contains(.a)`:          "constants",
		`def f: f; f`:                    "cannot define",
		`. as $x | 1`:                    "cannot define",
		`[range(1e9)]`:                   "cannot contain",
		`[., .]`:                         "cannot contain",
		`{a: .}`:                         "cannot contain",
		`"\(.)\(.)"`:                     "cannot contain",
		`.value[.key]`:                   "cannot contain",
		`-(repeat(1))`:                   "not a function",
		`if 1 then 1 else env end`:       "not a function",
		`$ENV`:                           "not a function",
		strings.Repeat("1,", 1000) + "1": "more than 2000 bytes",
	} {
		if _, err := NewFilter(text, ""); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: error %v, want %q", text, err, want)
		}
	}
}

func TestExpressionIsInterrupted(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
	defer cancel()
	if _, err := must(NewFilter(strings.Repeat("(., .) | ", 60)+"false", "")).Match(ctx, order(t)); err == nil {
		t.Error("an exponential expression has no error")
	}
}

func TestSearch(t *testing.T) {
	for text, want := range map[string]bool{
		`"currency": "EUR"`: true,
		`"eur", "total"`:    true,
		`TRACE`:             true,
		`"currency": "USD"`: false,
	} {
		if got := must(must(NewFilter("", text)).Match(t.Context(), order(t))); got != want {
			t.Errorf("%s: got %v", text, got)
		}
	}
}

func TestEvaluate(t *testing.T) {
	var columns []*Expression
	for _, text := range strings.Fields(".value.currency .value.id .value.paid .value.items[0] .value.none .key.none") {
		columns = append(columns, must(NewExpression(text)))
	}
	got := must(Combine(columns...).Evaluate(t.Context(), order(t)))
	want := [][]byte{[]byte("EUR"), []byte("9007199254740993"), []byte("false"), []byte(`{"sku":"X1"}`), nil, nil}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
