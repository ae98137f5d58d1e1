package saturate

import (
	"math"
	"math/big"
	"testing"
	"time"
)

func TestAddAndMulMatchExactArithmetic(t *testing.T) {
	values := []int64{math.MinInt64, math.MinInt64 + 1, math.MinInt64 / 2, -3, -1, 0, 1, 2, 3, 1e6,
		math.MaxInt64 / 1_000_000, math.MaxInt64/1_000_000 + 1, math.MaxInt64 - 1, math.MaxInt64}
	clamp := func(n *big.Int) int64 {
		switch {
		case n.IsInt64():
			return n.Int64()
		case n.Sign() < 0:
			return math.MinInt64
		}
		return math.MaxInt64
	}
	for _, a := range values {
		for _, b := range values {
			x, y := big.NewInt(a), big.NewInt(b)
			got, want := Add(a, b), clamp(new(big.Int).Add(x, y))
			if got != want {
				t.Errorf("Add(%d, %d) = %d, want %d", a, b, got, want)
			}
			if b < 0 {
				continue
			}
			if got, want := Mul(a, b), clamp(new(big.Int).Mul(x, y)); got != want {
				t.Errorf("Mul(%d, %d) = %d, want %d", a, b, got, want)
			}
		}
	}
}

func TestConversions(t *testing.T) {
	for i, c := range []struct{ got, want time.Duration }{
		{Millis(int64(1500)), 1500 * time.Millisecond},
		{Millis(int64(math.MaxInt64)), math.MaxInt64},
		{Millis(int64(math.MinInt64)), math.MinInt64},
		{Seconds(1.5), 1500 * time.Millisecond},
		{Seconds(1e10), math.MaxInt64},
		{Seconds(math.Inf(-1)), math.MinInt64},
		{time.Duration(Int32Millis(time.Second)), 1000},
		{time.Duration(Int32Millis(math.MaxInt64)), math.MaxInt32},
		{time.Duration(Int32Millis(math.MinInt64)), math.MinInt32},
	} {
		if c.got != c.want {
			t.Errorf("case %d: got %d, want %d", i, c.got, c.want)
		}
	}
}
