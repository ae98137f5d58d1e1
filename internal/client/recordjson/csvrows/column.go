package csvrows

import (
	"cmp"
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/moldau/moldau/internal/kit/timetext"
)

// kind says how a cell becomes JSON.
type kind int

const (
	textKind kind = iota
	integerKind
	numberKind
	booleanKind
	instantKind
	localTimeKind
	dateKind
	otherKind // an object or array as JSON, and anything else as a string, such as an enum's symbol
)

// column converts the cells below one heading.
type column struct {
	field
	heading      string
	prefix       []byte // a comma and the name of the member; nil if the column has no name
	times        timetext.Parser
	decimalComma bool
}

func (c *column) setField(f field, o *Options) {
	c.field = f
	c.prefix, _ = jsontext.AppendQuote([]byte(","), f.name) // the name is valid UTF-8
	c.prefix = append(c.prefix, ':')
	c.times = o.Times
	c.decimalComma = o.DecimalComma
}

// appendMember appends a comma and a member. It omits an empty cell that is neither null nor text, so that
// the field gets its default or is reported as missing.
func (c *column) appendMember(dst []byte, cell string) ([]byte, error) {
	if c.kind != textKind {
		cell = strings.TrimSpace(cell)
	}
	switch {
	case cell == "" && c.isNullable:
		return append(append(dst, c.prefix...), "null"...), nil
	case cell == "" && (c.kind != textKind || c.name == ""):
		return dst, nil
	}
	dst = append(dst, c.prefix...)
	switch c.kind {
	case integerKind, numberKind:
		return c.appendNumber(dst, cell)
	case booleanKind:
		return appendBoolean(dst, cell)
	case instantKind, localTimeKind, dateKind:
		return c.appendTime(dst, cell)
	case otherKind:
		if strings.ContainsAny(cell[:1], "{[") && json.Valid([]byte(cell)) {
			return append(dst, cell...), nil
		}
	case textKind:
	}
	dst, err := jsontext.AppendQuote(dst, cell)
	if err != nil {
		return nil, errNotUTF8
	}
	return dst, nil
}

// appendNumber keeps all digits, apart from leading zeros.
func (c *column) appendNumber(dst []byte, cell string) ([]byte, error) {
	point, other := ".", ","
	if c.decimalComma {
		point, other = ",", "."
	}
	if strings.Contains(cell, other) {
		return nil, fmt.Errorf("%.40q is not a number with %q before its fraction; numbers must have no "+
			"separator of thousands, and --decimal-comma reads 1,5 instead of 1.5", cell, point)
	}
	digits, isNegative := strings.CutPrefix(cell, "-")
	if isNegative {
		dst = append(dst, '-')
	} else {
		digits = strings.TrimPrefix(cell, "+")
	}
	mantissa, exponent := digits, ""
	if at := strings.IndexAny(digits, "eE"); at >= 0 {
		mantissa, exponent = digits[:at], digits[at:]
	}
	whole, fraction, _ := strings.Cut(mantissa, point)
	isValidExponent := exponent == "" || json.Valid([]byte("1"+exponent))
	if len(whole)+len(fraction) == 0 || !isDigits(whole) || !isDigits(fraction) || !isValidExponent {
		return nil, fmt.Errorf("%.40q is not a number", cell)
	}
	if c.kind == integerKind {
		if err := checkInteger(fraction, exponent); err != nil {
			return nil, fmt.Errorf("%.40q %w", cell, err)
		}
		fraction = ""
	}
	dst = append(dst, cmp.Or(strings.TrimLeft(whole, "0"), "0")...)
	if fraction != "" {
		dst = append(append(dst, '.'), fraction...)
	}
	return append(dst, exponent...), nil
}

func isDigits(text string) bool {
	return !strings.ContainsFunc(text, func(r rune) bool { return r < '0' || r > '9' })
}

// checkInteger accepts 17850.0, which tools write for a column of integers with gaps.
func checkInteger(fraction, exponent string) error {
	switch {
	case exponent != "":
		return errors.New("has an exponent, so a spreadsheet may have rounded this integer")
	case strings.Trim(fraction, "0") != "":
		return errors.New("is not an integer")
	case fraction == "000":
		return errors.New("may have a separator of thousands")
	}
	return nil
}

func appendBoolean(dst []byte, cell string) ([]byte, error) {
	switch strings.ToLower(cell) {
	case "true", "t", "yes", "y", "1":
		return append(dst, "true"...), nil
	case "false", "f", "no", "n", "0":
		return append(dst, "false"...), nil
	}
	return nil, fmt.Errorf("%.40q is neither true nor false", cell)
}

func (c *column) appendTime(dst []byte, cell string) ([]byte, error) {
	if c.unit != 0 && len(cell) > len("20260131") && isDigits(cell) {
		n, _ := strconv.ParseFloat(cell, 64) // infinite if it is too large
		if err := timetext.CheckUnixNumber(cell, n, c.unit); err != nil {
			return nil, err
		}
		return c.appendNumber(dst, cell)
	}
	parse, layout := c.times.Local, "2006-01-02T15:04:05.999999999"
	switch c.kind {
	case instantKind:
		parse, layout = c.times.Instant, time.RFC3339Nano
	case dateKind:
		layout = time.DateOnly
	default:
	}
	t, err := parse(cell)
	if err != nil {
		return nil, err
	}
	if c.kind == dateKind && !t.Equal(t.Truncate(24*time.Hour)) {
		return nil, fmt.Errorf("%.40q has a time of day, which a date cannot keep", cell)
	}
	dst = t.UTC().AppendFormat(append(dst, '"'), layout)
	return append(dst, '"'), nil
}
