package command

import "github.com/twmb/franz-go/pkg/kgo"

// CompressionNames returns the values of --compression.
func CompressionNames() []string { return []string{"none", "gzip", "snappy", "lz4", "zstd"} }

// CompressionCodec returns the codec for one of CompressionNames.
func CompressionCodec(name string) kgo.CompressionCodec {
	return map[string]kgo.CompressionCodec{
		"none":   kgo.NoCompression(),
		"gzip":   kgo.GzipCompression(),
		"snappy": kgo.SnappyCompression(),
		"lz4":    kgo.Lz4Compression(),
		"zstd":   kgo.ZstdCompression(),
	}[name]
}
