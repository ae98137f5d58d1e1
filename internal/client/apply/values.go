package apply

import (
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/kit/units"
)

// parseCount parses a number of at least 1.
func parseCount[T int | int16 | int32](text string) (T, error) {
	n, err := units.Count.Parse(text)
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
	if _, err := units.ParseDuration(text); err != nil {
		return 0, err
	}
	ms, err := units.Milliseconds.Parse(text)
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
		n, err := units.KindOf(key.Name).Parse(strings.TrimSpace(text))
		if err != nil {
			return "", fmt.Errorf("%s: %w", key.Name, err)
		}
		text = strconv.FormatInt(n, 10)
	}
	withoutRange := config.Key{Name: key.Name, Type: key.Type}
	return withoutRange.Canonical(text)
}

// parseQuota parses the value of a quota, such as 10MiB for producer_byte_rate.
func parseQuota(key, text string) (float64, error) {
	if units.KindOf(key) == units.Bytes {
		n, err := units.Bytes.Parse(text)
		return float64(n), err
	}
	value, err := strconv.ParseFloat(text, 64)
	if err != nil || math.IsNaN(value) || math.IsInf(value, 0) {
		return 0, fmt.Errorf("%q is not a number", text)
	}
	return value, nil
}

func formatQuota(key string, value float64) string {
	return units.FormatValue(key, strconv.FormatFloat(value, 'f', -1, 64))
}
