package writes

import (
	"math"
	"math/rand/v2"
	"slices"
	"testing"
)

// The critical values of the two-sided signed-rank test at 5% are one less than these ranks.
func TestBoundRankMatchesThePublishedTable(t *testing.T) {
	for n, want := range map[int]int{1: 0, 5: 0, 6: 1, 7: 3, 8: 4, 9: 6, 10: 9, 15: 26, 20: 53, 30: 138} {
		if got := boundRank(n); got != want {
			t.Errorf("boundRank(%d) = %d, want %d", n, got, want)
		}
	}
}

func TestPairedRatio(t *testing.T) {
	ones := slices.Repeat([]float64{1}, 10)
	for name, c := range map[string]struct {
		a, b []float64
		want string
	}{
		"a drift cancels out":    {[]float64{11, 22, 33, 44, 55, 66}, []float64{10, 20, 30, 40, 50, 60}, "1.10 (1.10-1.10)"},
		"six rounds":             {[]float64{1, 2, 4, 8, 16, 32}, ones, "5.66 (1.00-32.00)"},
		"too few rounds":         {[]float64{1, 2, 4}, ones, "2.00"},
		"zeros are skipped":      {[]float64{0, 3, 5}, []float64{1, 1, 0}, "3.00"},
		"nothing was measured":   {[]float64{0}, ones, "-"},
		"an outlier is outvoted": {append(slices.Repeat([]float64{2}, 9), 200), ones, "2.00 (2.00-20.00)"},
	} {
		if got := pairedRatio(c.a, c.b).String(); got != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}

func TestIntervalCoversTheTrueRatio(t *testing.T) {
	const trials, rounds, truth = 4000, 10, 1.1
	random := rand.New(rand.NewPCG(1, 2))
	noisy := func(v float64) float64 {
		if random.IntN(10) == 0 { // the host is busy
			v /= 2
		}
		return v * math.Exp(0.05*random.NormFloat64())
	}
	covered := 0
	for range trials {
		var a, b []float64
		for range rounds {
			speed := 1 + random.Float64()
			a, b = append(a, noisy(truth*speed)), append(b, noisy(speed))
		}
		if r := pairedRatio(a, b); r.Low <= truth && truth <= r.High {
			covered++
		}
	}
	if share := float64(covered) / trials; share < 0.94 || share > 0.965 {
		t.Errorf("%.3f of the intervals have the true ratio, want 0.95", share)
	}
}

func TestOrderGivesEverySubjectEveryPlaceAndPredecessor(t *testing.T) {
	const n = 3
	var places, predecessors [n][n]int
	for round := range 2 * n {
		indexes := order(round, n)
		for place, i := range indexes {
			places[i][place]++
			if place > 0 {
				predecessors[i][indexes[place-1]]++
			}
		}
	}
	if places != [n][n]int{{2, 2, 2}, {2, 2, 2}, {2, 2, 2}} || predecessors != [n][n]int{{0, 2, 2}, {2, 0, 2}, {2, 2, 0}} {
		t.Errorf("got the places %v and the predecessors %v", places, predecessors)
	}
}
