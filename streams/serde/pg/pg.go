// Package pg has Go types for the columns that `moldau pg source` writes as JSON, where Go's own types
// do not fit. Use them in the struct of a serde.JSON, with a pointer for a column that can be NULL:
//
//	type order struct {
//		ID       int64            `json:"id"`
//		PlacedAt pg.Timestamp     `json:"placed_at"`
//		Due      *pg.Date         `json:"due"`
//		Total    pg.Numeric       `json:"total"`
//		Address  pg.JSON[address] `json:"address"`
//		Label    pg.Bytes         `json:"label"`
//	}
//
// Each type is written in a form that it and `moldau pg sink` read.
package pg

import (
	"bytes"
	"cmp"
	"encoding/hex"
	"encoding/json"
	"errors"
	"math/big"
	"strconv"
	"strings"
	"time"
)

// Date is a date, at midnight in UTC. Years outside 1 to 9999 are limited as in a Timestamp.
type Date struct{ time.Time }

// MarshalJSON writes a string such as "2026-01-02".
func (d Date) MarshalJSON() ([]byte, error) { return json.Marshal(d.Format(time.DateOnly)) }

// UnmarshalJSON fails unless data is null or a string with a date.
func (d *Date) UnmarshalJSON(data []byte) error {
	const day = 24 * time.Hour
	err := unmarshalTime(data, &d.Time, time.DateOnly)
	d.Time = d.Truncate(day)
	return err
}

// Timestamp is a timestamp with or without a time zone. One without is taken to be in UTC.
// infinity and the years after 9999 become the last microsecond of 9999. -infinity and the years BC
// become the zero time.
type Timestamp struct{ time.Time }

// MarshalJSON writes RFC 3339 in UTC, cut to PostgreSQL's microseconds.
func (t Timestamp) MarshalJSON() ([]byte, error) {
	return t.UTC().Truncate(time.Microsecond).MarshalJSON()
}

// UnmarshalJSON fails unless data is null or a string with a timestamp.
func (t *Timestamp) UnmarshalJSON(data []byte) error {
	return unmarshalTime(data, &t.Time, time.RFC3339, "2006-01-02T15:04:05")
}

func unmarshalTime(data []byte, into *time.Time, layouts ...string) (err error) {
	var text string
	if err := json.Unmarshal(data, &text); err != nil || string(data) == "null" {
		return err
	}
	yearText, _, hasMonth := strings.Cut(text, "-")
	year, _ := strconv.Atoi(yearText) // if it is no number, parsing fails below
	switch {
	case text == "-infinity" || strings.HasSuffix(text, " BC"):
		*into = time.Time{}
	case text == "infinity" || (hasMonth && year > 9999):
		*into = time.Date(10000, time.January, 1, 0, 0, 0, 0, time.UTC).Add(-time.Microsecond)
	default:
		for _, layout := range layouts {
			if *into, err = time.Parse(layout, text); err == nil {
				break
			}
		}
	}
	return err
}

// Numeric is the text of a numeric with all its digits, such as 19.90, or NaN, Infinity or -Infinity.
// The zero value is 0.
type Numeric string

func (n Numeric) isSpecial() bool { return n == "NaN" || n == "Infinity" || n == "-Infinity" }

// Rat returns the exact value, or nil if n is not a finite number.
func (n Numeric) Rat() *big.Rat {
	value, _ := new(big.Rat).SetString(cmp.Or(string(n), "0"))
	return value
}

// Float64 returns the nearest float, or 0 if n is not a number.
func (n Numeric) Float64() float64 {
	value, _ := strconv.ParseFloat(string(n), 64) // out of range, it is an infinity
	return value
}

// MarshalJSON writes a number, or a string for the three other values. It fails for any other text.
func (n Numeric) MarshalJSON() ([]byte, error) {
	if n.isSpecial() {
		return json.Marshal(string(n))
	}
	return json.Marshal(json.Number(n))
}

// UnmarshalJSON reads what MarshalJSON writes, a number in a string, and null.
func (n *Numeric) UnmarshalJSON(data []byte) error {
	if text := Numeric(bytes.Trim(data, `"`)); text.isSpecial() {
		*n = text
		return nil
	}
	return json.Unmarshal(data, (*json.Number)(n))
}

// JSON is a json or jsonb document, decoded into T. A record has the document in a string, so that
// JSON's null differs from NULL. JSON[json.RawMessage] leaves it undecoded.
type JSON[T any] struct{ Value T }

// MarshalText returns the document.
func (j JSON[T]) MarshalText() ([]byte, error) { return json.Marshal(j.Value) }

// UnmarshalText fails if the document does not fit T.
func (j *JSON[T]) UnmarshalText(text []byte) error { return json.Unmarshal(text, &j.Value) }

// Bytes is a bytea.
type Bytes []byte

// MarshalText returns PostgreSQL's hex format, such as \x00ff.
func (b Bytes) MarshalText() ([]byte, error) { return hex.AppendEncode([]byte(`\x`), b), nil }

// UnmarshalText fails unless text is in the hex format.
func (b *Bytes) UnmarshalText(text []byte) (err error) {
	digits, isHex := bytes.CutPrefix(text, []byte(`\x`))
	if !isHex {
		return errors.New(`a bytea must start with \x`)
	}
	*b, err = hex.AppendDecode(Bytes{}, digits)
	return err
}
