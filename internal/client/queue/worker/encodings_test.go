package worker

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/proto/wire"
	"github.com/moldau/moldau/internal/testkit/golden"
)

func TestEncodings(t *testing.T) {
	t.Parallel()
	d := &delivery{failure: "HTTP 400"}
	failed := d.tagsFor(kgo.AckReject)
	postponed := d.tagsFor(d.postpone(time.Minute))
	golden.Check(t, golden.Encodings{
		"FailureTag":  wire.TaggedField(&failed, wire.FailureTag),
		"PostponeTag": wire.TaggedField(&postponed, wire.PostponeTag),
	})
}
