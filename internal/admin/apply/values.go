package apply

import (
	"fmt"
	"math/big"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/moldau/moldau/internal/proto/config"
)

// A unit is a suffix of a number, such as MiB.
type unit struct {
	name   string
	factor int64
}

// The units of milliseconds and of bytes. Output uses the first unit that divides the value. The
// unit with the factor 1 and those after it are only for input.
var (
	timeUnits = []unit{{"d", 24 * 3_600_000}, {"h", 3_600_000}, {"m", 60_000}, {"s", 1000}, {"ms", 1}}
	byteUnits = []unit{
		{"TiB", 1 << 40}, {"GiB", 1 << 30}, {"MiB", 1 << 20}, {"KiB", 1 << 10}, {"B", 1},
		{"TB", 1e12}, {"GB", 1e9}, {"MB", 1e6}, {"kB", 1e3},
	}
)

// unitsOf returns the units that the value of a config or of a quota may have.
func unitsOf(key string) []unit {
	switch {
	case strings.HasSuffix(key, ".ms"):
		return timeUnits
	case strings.Contains(key, ".bytes"), strings.HasSuffix(key, "_byte_rate"):
		return byteUnits
	}
	return nil
}

// quantity matches a number and its unit. Helm prints large numbers with an exponent.
var quantity = regexp.MustCompile(`^(-?(\d+)(?:\.\d+)?(?:[eE][-+]?\d{1,2})?) ?([a-zA-Z]*)$`)

// parseInteger parses a whole number that may have one of the units.
func parseInteger(text string, units []unit) (int64, error) {
	if n, err := strconv.ParseInt(text, 10, 64); err == nil && strconv.FormatInt(n, 10) == text {
		return n, nil
	}
	match := quantity.FindStringSubmatch(text)
	if match == nil {
		return 0, notAnInteger(text, units)
	}
	number := match[1]
	digits := match[2] // before the point
	suffix := match[3]
	if len(digits) > 1 && digits[0] == '0' {
		return 0, fmt.Errorf("%q may be octal or decimal; remove the leading zero", text)
	}
	factor, isKnown := factorOf(suffix, units)
	value, isNumber := new(big.Rat).SetString(number)
	if !isKnown || !isNumber {
		return 0, notAnInteger(text, units)
	}
	value.Mul(value, big.NewRat(factor, 1))
	switch {
	case suffix != "" && value.Sign() < 0:
		return 0, fmt.Errorf("%q is negative; write -1 without a unit for no limit", text)
	case !value.IsInt():
		return 0, notAnInteger(text, units)
	case !value.Num().IsInt64():
		return 0, fmt.Errorf("%q is out of range", text)
	}
	return value.Num().Int64(), nil
}

func factorOf(suffix string, units []unit) (factor int64, isKnown bool) {
	for _, u := range units {
		if u.name == suffix {
			return u.factor, true
		}
	}
	return 1, suffix == ""
}

func notAnInteger(text string, units []unit) error {
	if len(units) == 0 {
		return fmt.Errorf("%q is not a whole number", text)
	}
	var names []string
	for _, u := range units {
		names = append(names, u.name)
	}
	return fmt.Errorf("%q is not a whole number, or a number with the unit %s", text, oneOf(names))
}

// withUnit returns the value of a key with the largest unit that divides it, such as 7d.
func withUnit(key, value string) string {
	n, err := strconv.ParseInt(value, 10, 64)
	if err != nil || n <= 0 || unitsOf(key) == nil {
		return value
	}
	return inLargestUnit(n, unitsOf(key))
}

func inLargestUnit(n int64, units []unit) string {
	for _, u := range units {
		if u.factor == 1 {
			break
		}
		if n%u.factor == 0 {
			return strconv.FormatInt(n/u.factor, 10) + u.name
		}
	}
	return strconv.FormatInt(n, 10)
}

// parseCount parses a number of at least 1.
func parseCount[T int | int16 | int32](text string) (T, error) {
	n, err := parseInteger(text, nil /* units */)
	switch {
	case err != nil:
		return 0, err
	case n < 1:
		return 0, fmt.Errorf("%d is less than 1", n)
	case int64(T(n)) != n:
		return 0, fmt.Errorf("%d is out of range", n)
	}
	return T(n), nil
}

// parseDuration parses a duration in the declaration of a queue (a share group), such as backoff.
// The field's name does not give a unit, so the value must.
func parseDuration(text string) (time.Duration, error) {
	if n, err := parseInteger(text, nil /* units */); err == nil && n != 0 {
		return 0, fmt.Errorf("%s needs a unit, such as %[1]ss or %[1]sms", text)
	}
	ms, err := parseInteger(text, timeUnits)
	if err == nil && int64(int32(ms)) != ms { // the configs are 32-bit numbers
		return 0, fmt.Errorf("%s is out of range", text)
	}
	return time.Duration(ms) * time.Millisecond, err
}

func parseBool(text string) (bool, error) {
	isTrue := strings.EqualFold(text, "true")
	if !isTrue && !strings.EqualFold(text, "false") {
		return false, fmt.Errorf("%q is not true or false", text)
	}
	return isTrue, nil
}

// parseConfig returns the value of a config as DescribeConfigs would show it. It checks only the type.
// The brokers check the range, which differs between their releases.
func parseConfig(key *config.Key, text string) (string, error) {
	switch key.Type {
	case config.TypeShort, config.TypeInt, config.TypeLong:
		n, err := parseInteger(strings.TrimSpace(text), unitsOf(key.Name))
		if err != nil {
			return "", fmt.Errorf("%s: %w", key.Name, err)
		}
		text = strconv.FormatInt(n, 10)
	}
	withoutRange := config.Key{Name: key.Name, Type: key.Type}
	// Canonical checks the text against the key's type, and normalizes it.
	return withoutRange.Canonical(text)
}

// parseQuota parses the value of a quota, such as 10MiB for producer_byte_rate.
func parseQuota(key, text string) (float64, error) {
	if units := unitsOf(key); units != nil {
		n, err := parseInteger(text, units)
		return float64(n), err
	}
	value, err := strconv.ParseFloat(text, 64)
	if err != nil || !quantity.MatchString(text) {
		return 0, fmt.Errorf("%q is not a number", text)
	}
	return value, nil
}

func formatQuota(key string, value float64) string {
	return withUnit(key, strconv.FormatFloat(value, 'f', -1, 64))
}
