package restproxy

import (
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"maps"
	"math/big"
	"net/url"
	"slices"
	"strconv"
	"strings"
)

// recordsMax limits the records of a request or a response, and every other list in a request.
const recordsMax = 10_000

// unmarshal decodes JSON strictly. A misspelt "value" must not produce a tombstone, and neither a repeated
// name nor invalid UTF-8 may change a record silently.
func unmarshal(text []byte, v any) error {
	err := json.Unmarshal(text, v, json.RejectUnknownMembers(true))
	if err == nil {
		return nil
	}
	if e, ok := errors.AsType[*apiError](err); ok {
		return e
	}
	semantic, ok := errors.AsType[*json.SemanticError](err)
	switch {
	case !ok:
		return syntaxError(err)
	case errors.Is(err, json.ErrUnknownName):
		return badRequest("unknown field %.200s", semantic.JSONPointer)
	}
	return badRequest("the JSON value at %.200q has the wrong type or is out of range", semantic.JSONPointer)
}

func syntaxError(err error) *apiError {
	if e, ok := errors.AsType[*jsontext.SyntacticError](err); ok {
		return badRequest("invalid JSON at byte %d: %v", e.ByteOffset, e.Err)
	}
	return badRequest("cannot read the body: %v", err)
}

// jsonInt32 and jsonInt64 also accept 3.0 and 3e2, which some languages write and JSON Schema counts as
// integers.
type (
	jsonInt32 int32
	jsonInt64 int64
)

// UnmarshalJSON implements json.Unmarshaler.
func (i *jsonInt32) UnmarshalJSON(text []byte) error {
	n, err := parseInteger(string(text), 32 /* bits */)
	*i = jsonInt32(n)
	return err
}

// UnmarshalJSON implements json.Unmarshaler.
func (i *jsonInt64) UnmarshalJSON(text []byte) error {
	n, err := parseInteger(string(text), 64 /* bits */)
	*i = jsonInt64(n)
	return err
}

func parseInteger(text string, bits int) (int64, error) {
	const lengthMax = 40
	n, err := strconv.ParseInt(text, 10, bits)
	if err == nil || len(text) > lengthMax {
		return n, err
	}
	// Exact parsing is slow for a huge exponent. Such a number overflows a float64 or rounds to 0,
	// so it is handled first.
	rounded, floatErr := strconv.ParseFloat(text, 64)
	mantissa, _, _ := strings.Cut(strings.ToLower(text), "e")
	switch {
	case floatErr != nil:
		return 0, floatErr
	case rounded == 0 && strings.ContainsAny(mantissa, "123456789"): // a tiny fraction
		return 0, err
	case rounded == 0:
		return 0, nil
	}
	exact, ok := new(big.Rat).SetString(text)
	if !ok {
		return 0, err
	}
	return strconv.ParseInt(exact.RatString(), 10, bits)
}

// list is a JSON array of at most recordsMax elements. Three bytes of JSON can decode to a large struct,
// so the limit applies while the array is read.
type list[T any] []T

// UnmarshalJSONFrom implements json.UnmarshalerFrom.
func (l *list[T]) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	if d.PeekKind() != '[' {
		return json.UnmarshalDecode(d, (*[]T)(l)) // null, or an error
	}
	if _, err := d.ReadToken(); err != nil {
		return err
	}
	for d.PeekKind() != ']' {
		if len(*l) == recordsMax {
			return errorf(codeTooLarge, "a list has more than %d elements", recordsMax)
		}
		if d.PeekKind() == 'n' { // null
			return badRequest("a list contains null")
		}
		var element T
		*l = append(*l, element)
		if err := json.UnmarshalDecode(d, &(*l)[len(*l)-1]); err != nil {
			return err
		}
	}
	_, err := d.ReadToken()
	return err
}

// query reads the parameters of a URL, and remembers the first error.
type query struct {
	unread url.Values
	err    error
}

func (rq *request) query() *query {
	values, err := url.ParseQuery(rq.r.URL.RawQuery)
	q := &query{unread: values}
	if err != nil {
		q.fail("the query is malformed: %v", err)
	}
	return q
}

func (q *query) fail(format string, args ...any) {
	if q.err == nil {
		q.err = badRequest(format, args...)
	}
}

// text returns a parameter, or fallback if it is absent.
func (q *query) text(name, fallback string) string {
	values := q.unread[name]
	delete(q.unread, name)
	if len(values) == 0 {
		return fallback
	}
	if len(values) > 1 || values[0] == "" {
		q.fail("the parameter %s must have one value", name)
	}
	return values[0]
}

func (q *query) integer(name string, fallback, lowest, highest int64) int64 {
	text := q.text(name, "")
	if text == "" {
		return fallback
	}
	n, err := strconv.ParseInt(text, 10, 64)
	if err != nil || n < lowest || n > highest {
		q.fail("the parameter %s must be an integer from %d to %d", name, lowest, highest)
	}
	return n
}

// choice returns one of the choices, by default the first.
func (q *query) choice(name string, choices ...string) string {
	text := q.text(name, choices[0])
	if !slices.Contains(choices, text) {
		q.fail("the parameter %s must be one of %s", name, strings.Join(choices, ", "))
	}
	return text
}

// finish returns the first error. An unknown parameter is one, because a misspelt offset would be ignored.
func (q *query) finish() error {
	if len(q.unread) > 0 {
		q.fail("unknown parameter %.100q", slices.Min(slices.Collect(maps.Keys(q.unread))))
	}
	return q.err
}
