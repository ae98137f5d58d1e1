package record

import (
	"math/rand/v2"
	"testing"

	"github.com/moldau/moldau"
)

// benchBatch returns a batch of about 64 KiB before compression. Its values have the given size and
// compress to about half.
func benchBatch(b *testing.B, codec Codec, valueBytes int) Batch {
	random := rand.New(rand.NewPCG(1, 2))
	value := make([]byte, valueBytes)
	build := NewBuilder(0)
	build.Compression.Codec = codec
	for i := 0; build.Size() < 64<<10; i++ {
		for j := range value {
			value[j] = "0123456789abcdef"[random.IntN(16)]
		}
		build.Add(Record{Timestamp: testNow + moldau.Timestamp(i/10), Key: []byte("key-0123"), Value: value})
	}
	batch, err := build.Build(new(Codecs))
	if err != nil {
		b.Fatal(err)
	}
	return batch
}

var shapes = []struct {
	name  string
	codec Codec
	bytes int
}{
	{"none/1KiB", Uncompressed, 1024}, {"none/100B", Uncompressed, 100},
	{"lz4/1KiB", LZ4, 1024}, {"lz4/100B", LZ4, 100}, {"zstd/1KiB", Zstd, 1024}, {"zstd/100B", Zstd, 100},
}

func BenchmarkValidate(b *testing.B) {
	for _, s := range shapes {
		b.Run(s.name, func(b *testing.B) {
			batch := benchBatch(b, s.codec, s.bytes)
			p := lenientPolicy()
			b.SetBytes(int64(len(batch)))
			b.ReportAllocs()
			for b.Loop() {
				if _, refusal := Validate(batch, testNow, 9, p); refusal != nil {
					b.Fatal(refusal)
				}
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/float64(batch.Count()), "ns/record")
		})
	}
}

// BenchmarkCRC measures the checksum, which is the lower bound for BenchmarkValidate.
func BenchmarkCRC(b *testing.B) {
	batch := benchBatch(b, Uncompressed, 1024)
	b.SetBytes(int64(len(batch)))
	for b.Loop() {
		if !batch.CRCValid() {
			b.Fatal("wrong CRC")
		}
	}
}

// BenchmarkValidateRecords measures the per-record part of BenchmarkValidate.
func BenchmarkValidateRecords(b *testing.B) {
	for _, s := range shapes[:2] {
		b.Run(s.name, func(b *testing.B) {
			batch := benchBatch(b, Uncompressed, s.bytes)
			p := lenientPolicy()
			bounds := p.bounds(testNow)
			for b.Loop() {
				w := recordValidator{bounds: bounds, base: batch.BaseTimestamp()}
				if _, err := p.validateRecords(batch, &w); err != nil {
					b.Fatal(err)
				}
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/float64(batch.Count()), "ns/record")
		})
	}
}

func BenchmarkRecords(b *testing.B) {
	for _, s := range shapes {
		b.Run(s.name, func(b *testing.B) {
			batch, c := benchBatch(b, s.codec, s.bytes), new(Codecs)
			b.ReportAllocs()
			for b.Loop() {
				for _, err := range batch.Records(c) {
					if err != nil {
						b.Fatal(err)
					}
				}
			}
		})
	}
}
