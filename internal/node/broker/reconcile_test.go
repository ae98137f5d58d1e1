package broker

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/moldau/moldau/internal/proto/record"
)

// A topic's partitions use its compression.type, with the level from that codec's config key.
func TestTopicCompressionSettings(t *testing.T) {
	b, _ := start(t, t.TempDir())
	admin := kadm.NewClient(client(t, b))
	for codec, want := range map[string]*record.Compression{
		"producer": nil, "uncompressed": {Codec: record.Uncompressed}, "snappy": {Codec: record.Snappy},
		"gzip": {Codec: record.Gzip, Level: 8}, "lz4": {Codec: record.LZ4, Level: 12}, "zstd": {
			Codec: record.Zstd,
			Level: 19,
		},
	} {
		gzip := "8"
		lz4 := "12"
		zstd := "19"
		set := map[string]*string{
			"compression.type":       &codec,
			"compression.gzip.level": &gzip,
			"compression.lz4.level":  &lz4,
			"compression.zstd.level": &zstd,
		}
		if r, err := admin.CreateTopic(t.Context(), 1, 1, set, codec); err != nil || r.Err != nil {
			t.Fatal(err, r.Err)
		}
		got := b.partitions.Get(b.cluster.Image().Topic(codec).ID, 0).Settings().Checks.Compression
		if (got == nil) != (want == nil) || (got != nil && *got != *want) {
			t.Errorf("compression.type=%s: %+v, want %+v", codec, got, want)
		}
	}
}
