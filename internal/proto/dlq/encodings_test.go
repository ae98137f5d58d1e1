package dlq

import (
	"fmt"
	"testing"

	"github.com/moldau/moldau/internal/testkit/golden"
)

func TestEncodings(t *testing.T) {
	t.Parallel()
	var headers []byte
	for _, h := range golden.Sample[Origin]().AppendHeaders(nil) {
		headers = fmt.Appendf(headers, "%s=%s\n", h.Key, h.Value)
	}
	golden.Check(t, golden.Encodings{
		"headers of a dead letter": headers,
	})
}
