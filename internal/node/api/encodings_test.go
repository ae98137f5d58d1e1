package api

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/wire"
	"github.com/moldau/moldau/internal/testkit/golden"
)

func TestEncodings(t *testing.T) {
	t.Parallel()
	var repeated kmsg.EnvelopeRequest
	markRepeated(&repeated, *golden.Sample[map[string]ident.TopicID]())
	golden.Check(t, golden.Encodings{
		"EnvelopeTag request": golden.JSON[origin](),
		"RepeatTag request":   wire.TaggedField(&repeated.UnknownTags, wire.RepeatTag),
	})
}
