package health

import (
	"testing"

	"github.com/moldau/moldau/internal/testkit/golden"
)

func TestEncodings(t *testing.T) {
	t.Parallel()
	golden.Check(t, golden.Encodings{
		"HealthTag request":  Encode(*golden.Sample[Report]()),
		"HealthTag response": Encode(*golden.Sample[Verdict]()),
	})
}
