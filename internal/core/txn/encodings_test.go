package txn

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/testkit/golden"
)

func TestEncodings(t *testing.T) {
	t.Parallel()
	v := kmsg.TxnMetadataValue{Version: valueVersion}
	setPreviousOffset(&v, 300)
	golden.Check(t, golden.Encodings{
		"previousOffsetTag": v.AppendTo(nil),
	})
}
