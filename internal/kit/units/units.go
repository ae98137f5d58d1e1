// Package units defines how users write durations and sizes, in flags, configs and files.
//
// A duration is one or more numbers with a unit from ns to w, such as 500ms, 1.5h or 1d12h. A size
// is a number with a binary or a decimal unit, such as 64KiB or 1.5GB.
package units

import (
	"fmt"
	"math"
	"math/big"
	"regexp"
	"strconv"
	"strings"
	"time"
)

// A Kind says what a whole number counts, and thus which units it may have.
type Kind int

// The kinds of numbers.
const (
	Count Kind = iota // takes no unit
	Milliseconds
	Bytes
)

// KindOf returns the kind of the value of a config or a quota, judging by its key.
func KindOf(key string) Kind {
	switch {
	case strings.HasSuffix(key, ".ms"):
		return Milliseconds
	case strings.Contains(key, ".bytes"), strings.HasSuffix(key, "_byte_rate"),
		strings.HasSuffix(key, ".throttled.rate"):
		return Bytes
	}
	return Count
}

var kinds = [...]struct {
	factors  map[string]*big.Rat // what each unit is worth
	printed  []string            // the units that Format uses, the largest first
	expected string
}{
	Count: {expected: "a whole number"},
	Milliseconds: {
		factors: map[string]*big.Rat{
			"ns": big.NewRat(1, 1e6), "us": big.NewRat(1, 1e3), "µs": big.NewRat(1, 1e3), "ms": whole(1),
			"s": whole(1000), "m": whole(60_000), "h": whole(3_600_000),
			"d": whole(24 * 3_600_000), "w": whole(7 * 24 * 3_600_000),
		},
		printed:  []string{"d", "h", "m", "s"},
		expected: "a whole number, or a duration such as 500ms, 30s, 5m, 12h or 7d",
	},
	Bytes: {
		factors: map[string]*big.Rat{
			"b":   whole(1),
			"kib": whole(1 << 10), "mib": whole(1 << 20), "gib": whole(1 << 30), "tib": whole(1 << 40),
			"kb": whole(1e3), "mb": whole(1e6), "gb": whole(1e9), "tb": whole(1e12),
		},
		printed:  []string{"TiB", "GiB", "MiB", "KiB"},
		expected: "a whole number, or a size such as 64KiB, 10MB or 2GiB",
	},
}

func whole(n int64) *big.Rat { return big.NewRat(n, 1) }

// factor returns what a unit is worth, or nil. Case matters in a duration, where 1M may mean a month.
func (k Kind) factor(unit string) *big.Rat {
	if k == Bytes {
		unit = strings.ToLower(unit)
	}
	return kinds[k].factors[unit]
}

var (
	// term matches a number and its unit. Helm prints large numbers with an exponent.
	term         = regexp.MustCompile(`^((?:\d{0,30}\.)?\d{1,30}(?:[eE][-+]?\d{1,2})?) ?(\pL*)`)
	leadingZero  = regexp.MustCompile(`^-?0\d`)
	endsWithUnit = regexp.MustCompile(`^[-+.\d].*\pL$`)
)

// evaluate returns the exact value of text, or nil if it is malformed.
func (k Kind) evaluate(text string) *big.Rat {
	unsigned, isNegative := strings.CutPrefix(strings.TrimPrefix(text, "+"), "-")
	sum := new(big.Rat)
	for rest := unsigned; ; {
		match := term.FindStringSubmatch(rest)
		if match == nil {
			return nil
		}
		factor := k.factor(match[2])
		if match[1] == unsigned { // a plain number
			factor = whole(1)
		}
		number, isNumber := new(big.Rat).SetString(match[1])
		if factor == nil || !isNumber {
			return nil
		}
		sum.Add(sum, number.Mul(number, factor))
		rest = rest[len(match[0]):]
		if rest == "" {
			break
		}
	}
	if isNegative {
		sum.Neg(sum)
	}
	return sum
}

// Parse parses a whole number that may have a unit. A size such as 1.1MiB is rounded down.
func (k Kind) Parse(text string) (int64, error) {
	value := k.evaluate(text)
	hasUnit := endsWithUnit.MatchString(text)
	mayRound := k == Bytes && hasUnit
	switch {
	case value == nil || (!value.IsInt() && !mayRound):
		return 0, fmt.Errorf("%q is not %s", text, kinds[k].expected)
	case leadingZero.MatchString(text):
		return 0, fmt.Errorf("%q may be octal or decimal; remove the leading zero", text)
	case hasUnit && value.Sign() < 0:
		return 0, fmt.Errorf("%q is negative; write -1 without a unit for no limit", text)
	}
	n := truncate(value)
	if !n.IsInt64() {
		return 0, fmt.Errorf("%q is out of range", text)
	}
	return n.Int64(), nil
}

func truncate(r *big.Rat) *big.Int { return new(big.Int).Quo(r.Num(), r.Denom()) }

// Expand replaces a number that has a unit with the plain number, which the Kafka protocol requires.
// It returns any other text as it is, for its recipient to check.
func (k Kind) Expand(text string) (string, error) {
	trimmed := strings.TrimSpace(text)
	if k == Count || !endsWithUnit.MatchString(trimmed) {
		return text, nil
	}
	n, err := k.Parse(trimmed)
	if err != nil {
		return "", err
	}
	return strconv.FormatInt(n, 10), nil
}

// Format returns n with the largest unit that divides it, such as 7d, or else as a plain number.
func (k Kind) Format(n int64) string {
	for _, unit := range kinds[k].printed {
		if factor := k.factor(unit).Num().Int64(); n > 0 && n%factor == 0 {
			return strconv.FormatInt(n/factor, 10) + unit
		}
	}
	return strconv.FormatInt(n, 10)
}

// FormatValue returns the value of a config or a quota with the largest unit that divides it. A value
// that is no whole number is returned as it is.
func FormatValue(key, value string) string {
	n, err := strconv.ParseInt(value, 10, 64)
	if err != nil || KindOf(key) == Count {
		return value
	}
	return KindOf(key).Format(n)
}

// ParseDuration parses a duration, which needs a unit unless it is 0. It may be negative, and
// saturates at about 292 years.
func ParseDuration(text string) (time.Duration, error) {
	millis := Milliseconds.evaluate(text)
	if millis == nil {
		return 0, fmt.Errorf("%q is not a duration such as 500ms, 30s, 5m, 12h or 7d", text)
	}
	if millis.Sign() != 0 && !endsWithUnit.MatchString(text) {
		return 0, fmt.Errorf("%s needs a unit, such as %[1]ss or %[1]sms", text)
	}
	nanos := truncate(millis.Mul(millis, whole(1e6)))
	if !nanos.IsInt64() {
		return time.Duration(nanos.Sign()) * math.MaxInt64, nil
	}
	return time.Duration(nanos.Int64()), nil
}
