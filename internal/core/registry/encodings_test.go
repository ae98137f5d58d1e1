package registry

import (
	"testing"

	"github.com/moldau/moldau/internal/testkit/golden"
)

func TestEncodings(t *testing.T) {
	t.Parallel()
	golden.Check(t, golden.Encodings{
		"config":                golden.JSON[Config](),
		"metadata":              []byte(golden.Sample[Metadata]().Encode()),
		"ExportSchemas payload": golden.JSON[Export](),
	})
}
