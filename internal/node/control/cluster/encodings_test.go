package cluster

import (
	"testing"

	"github.com/moldau/moldau/internal/testkit/golden"
)

func TestEncodings(t *testing.T) {
	t.Parallel()
	golden.Check(t, golden.Encodings{
		"AccessRegistry request":  golden.JSON[RegistryRequest](),
		"AccessRegistry response": golden.JSON[RegistryResponse](),
	})
}
