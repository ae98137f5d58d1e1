package remote

import (
	"testing"

	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/testkit/golden"
)

func TestEncodings(t *testing.T) {
	t.Parallel()
	manifest := golden.Sample[Manifest]()
	encoder := newManifestEncoder(&manifest.ManifestHeader, segmentSlice(manifest.Segments))
	encoded := make([]byte, encoder.size())
	if _, err := encoder.ReadAt(encoded, 0); err != nil {
		t.Fatal(err)
	}
	golden.Check(t, golden.Encodings{
		"manifest":      encoded,
		"index":         golden.Sample[Index]().encode(),
		"manifest key":  []byte(golden.Sample[Key]().String()),
		"segment key":   []byte(golden.Sample[Partition]().SegmentKey(manifest.Segments[0])),
		"heartbeat key": []byte(HeartbeatKey(*golden.Sample[staterecord.Heartbeat]())),
		"claim key":     []byte(ClaimKey(*golden.Sample[staterecord.Claim]())),
		"dispute key":   []byte(DisputeKey(*golden.Sample[ident.UUID]())),
	})
}
