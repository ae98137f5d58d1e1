package membership

import (
	"testing"

	"github.com/moldau/moldau/internal/testkit/golden"
)

func TestEncodings(t *testing.T) {
	t.Parallel()
	golden.Check(t, golden.Encodings{
		"subscription": marshalUserData(golden.Sample[subscription]()),
		"assignment":   marshalUserData(golden.Sample[Assignment]()),
	})
}
