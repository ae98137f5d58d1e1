package writes

import (
	"fmt"
	"math"
	"slices"

	"github.com/moldau/moldau/bench/subject"
)

// ratio is the estimated ratio of two subjects. Low and High bound its 95% interval, and are 0 if there were too
// few rounds for one.
type ratio struct {
	Value float64 `json:"value"`
	Low   float64 `json:"low,omitempty"`
	High  float64 `json:"high,omitempty"`
}

// pairedRatio estimates the ratio of two series with one sample for each round. It skips the rounds in which
// either is 0, and returns the zero ratio if none is left.
//
// The value is the Hodges-Lehmann estimate for the logarithms of the rounds' ratios, and the interval is the
// one of Wilcoxon's signed-rank test. They assume no distribution, and a disturbed run hardly moves them.
func pairedRatio(numerators, denominators []float64) ratio {
	var logs []float64
	for i, n := range numerators {
		if n > 0 && denominators[i] > 0 {
			logs = append(logs, math.Log(n/denominators[i]))
		}
	}
	if len(logs) == 0 {
		return ratio{}
	}
	var means []float64 // of all pairs of rounds, including each round with itself
	for i, a := range logs {
		for _, b := range logs[i:] {
			means = append(means, (a+b)/2)
		}
	}
	slices.Sort(means)
	r := ratio{Value: math.Exp(subject.Median(means))}
	if rank := boundRank(len(logs)); rank > 0 {
		r.Low, r.High = math.Exp(means[rank-1]), math.Exp(means[len(means)-rank])
	}
	return r
}

// boundRank returns the rank, counted from 1 at either end, of the pairwise means that bound the interval for n
// rounds. It is 0 if even the extremes give less than 95%.
func boundRank(n int) int {
	const tail = 0.025
	// chances[s] is the probability that those of the ranks 1 to n that a coin selects have the sum s.
	chances := make([]float64, n*(n+1)/2+1)
	chances[0] = 1
	for rank := 1; rank <= n; rank++ {
		for s := len(chances) - 1; s >= 0; s-- {
			chances[s] /= 2
			if s >= rank {
				chances[s] += chances[s-rank] / 2
			}
		}
	}
	rank := 0
	for below := chances[0]; below <= tail; below += chances[rank] {
		rank++
	}
	return rank
}

func (r ratio) String() string {
	switch {
	case r.Value == 0:
		return "-"
	case r.Low == 0:
		return fmt.Sprintf("%.2f", r.Value)
	}
	return fmt.Sprintf("%.2f (%.2f-%.2f)", r.Value, r.Low, r.High)
}
