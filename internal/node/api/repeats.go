package api

import (
	"errors"
	"iter"
)

// repeatsMax is how often a request may ask a coordinator for the same. Each time costs it a few bytes and the answer up to megabytes, so
// that without a bound a small request takes all memory.
const repeatsMax = 16

var errRepeats = errors.New("the request names one group, offset or transactional id over and over; name each once")

// repeats reports whether something is asked for more than repeatsMax times.
func repeats[K comparable](asked iter.Seq[K]) bool {
	times := map[K]int{}
	for k := range asked {
		if times[k]++; times[k] > repeatsMax {
			return true
		}
	}
	return false
}
