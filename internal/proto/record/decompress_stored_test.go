package record

import (
	"bytes"
	"encoding/binary"
	"io"
	"slices"
	"testing"
)

// Apache Kafka stores these frames and the Java client reads them, so an imported log can have
// them.
func TestStoredFramesThatOnlyJavaReads(t *testing.T) {
	var codecs Codecs
	compress := func(codec Codec, p []byte) []byte {
		out := limitedBuffer{limit: 1 << 20}
		err := codecs.compressTo(&out, Compression{Codec: codec}, func(w io.Writer) error {
			_, err := w.Write(p)
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
		return out.bytes
	}
	builder := NewBuilder(0)
	builder.Add(Record{Key: []byte("k"), Value: bytes.Repeat([]byte("v"), 1000)})
	plain, err := builder.Build(nil)
	if err != nil {
		t.Fatal(err)
	}
	records := plain.payload()
	for codec, frame := range map[Codec][]byte{
		Gzip:   append(compress(Gzip, records), 0, 0, 0),
		Snappy: append(compress(Snappy, records[:10]), compress(Snappy, records[10:])...),
	} {
		b := Batch(slices.Concat([]byte(plain[:HeaderLen]), frame))
		binary.BigEndian.PutUint32(b[lengthAt:], uint32(len(b)-Overhead))
		b.setCodec(codec)
		b.updateCRC()
		if _, err := b.CheckRecords(&codecs); err != nil {
			t.Errorf("%v: %v", codec, err)
		}
		if n := decompressionMemory(codec, frame); codec == Snappy && n != len(records)-10 {
			t.Errorf("the largest snappy block is reported as %d bytes, want %d", n, len(records)-10)
		}
		if _, refusal := Validate(b, 0, minZstdProduceVersion, &Policy{Codecs: &codecs}); refusal == nil {
			t.Errorf("%v: produce accepts a frame that not every consumer can read", codec)
		}
	}
}
