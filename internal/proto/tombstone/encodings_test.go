package tombstone

import (
	"testing"

	"github.com/moldau/moldau/internal/testkit/golden"
)

func TestEncodings(t *testing.T) {
	golden.Check(t, golden.Encodings{"TombstonesTag": golden.Sample[Removed]().Encode()})
}
