// Package saturate provides arithmetic that stops at the limits of a type instead of wrapping.
//
// Kafka users write "forever" or "unlimited" as the largest value that a setting or a request
// field accepts. With ordinary arithmetic such a value wraps to a negative one, and "keep forever"
// becomes "delete now". Use this package wherever an operand comes from a setting, a request or a
// record and is not known to be small.
//
// The longest time.Duration is about 292 years. time.Time.Add, time.Time.Sub and timers handle it
// correctly. time.Time.UnixNano does not: the resulting deadline is outside its range.
package saturate

import (
	"math"
	"time"
)

// Add returns a+b, limited to the range of int64.
func Add[T ~int64](a, b T) T {
	switch sum := a + b; {
	case b > 0 && sum < a:
		return math.MaxInt64
	case b < 0 && sum > a:
		return math.MinInt64
	default:
		return sum
	}
}

// Mul returns n*factor, limited to the range of int64. The factor must not be negative.
func Mul[T ~int64](n int64, factor T) T {
	switch {
	case factor == 0:
		return 0
	case T(n) > math.MaxInt64/factor:
		return math.MaxInt64
	case T(n) < math.MinInt64/factor:
		return math.MinInt64
	}
	return T(n) * factor
}

// Millis converts milliseconds to a Duration.
func Millis[T ~int64](ms T) time.Duration { return Mul(int64(ms), time.Millisecond) }

// Seconds converts seconds to a Duration. s may be infinite, but not NaN.
func Seconds(s float64) time.Duration {
	switch ns := s * float64(time.Second); {
	case ns >= math.MaxInt64:
		return math.MaxInt64
	case ns <= math.MinInt64:
		return math.MinInt64
	default:
		return time.Duration(ns)
	}
}

// Int32Millis converts d to milliseconds for a 32-bit field of the Kafka protocol.
func Int32Millis(d time.Duration) int32 {
	return int32(min(max(d.Milliseconds(), math.MinInt32), math.MaxInt32))
}
