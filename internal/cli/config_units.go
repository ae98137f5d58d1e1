package cli

import (
	"math"
	"strconv"
	"strings"
)

// configUnits holds, by the suffix of a config key, what each unit is worth in the key's own unit.
var configUnits = map[string]map[string]int64{
	".ms": {"ms": 1, "s": 1000, "m": 60_000, "h": 3_600_000, "d": 86_400_000, "w": 604_800_000},
	".bytes": {
		"kib": 1 << 10, "mib": 1 << 20, "gib": 1 << 30, "tib": 1 << 40,
		"kb": 1e3, "mb": 1e6, "gb": 1e9, "tb": 1e12,
	},
}

// checkNoUnit returns an error with the plain number if a value has a unit, as in retention.ms=7d.
// Brokers accept only numbers.
func checkNoUnit(key, value string) error {
	unit := strings.TrimLeft(value, "0123456789")
	count, err := strconv.ParseInt(strings.TrimSuffix(value, unit), 10, 64)
	dot := max(strings.LastIndexByte(key, '.'), 0) // a key without a dot matches no suffix
	factor, isUnit := configUnits[key[dot:]][strings.ToLower(unit)]
	if err == nil && isUnit && count <= math.MaxInt64/factor {
		return usagef("%s=%s: the value takes no unit; write %[1]s=%[3]d", key, value, count*factor)
	}
	return nil
}
