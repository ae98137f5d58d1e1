package connector

import (
	"testing"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/testkit/golden"
)

func TestEncodings(t *testing.T) {
	t.Parallel()
	golden.Check(t, golden.Encodings{
		"status record": golden.JSON[admin.ConnectorStatus](),
	})
}
