package record

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/ident"
)

// testNow is the time of the tests: 2023-11-14.
const testNow moldau.Timestamp = 1_700_000_000_000

// testLimit is the tests' size limit for a batch, in bytes.
const testLimit = 8 << 20

var allCodecs = []Codec{Uncompressed, Gzip, Snappy, LZ4, Zstd}

// sample returns n records that compress like real ones. The key of record i is "key-i".
func sample(n int) []Record {
	records := make([]Record, n)
	for i := range records {
		records[i] = Record{
			Offset:    moldau.Offset(i),
			Timestamp: testNow + moldau.Timestamp(i),
			Key:       fmt.Appendf(nil, "key-%d", i),
			Value:     fmt.Appendf(nil, "GET /page/%d HTTP/1.1 200 - a value that repeats itself, itself", i%7),
		}
		if i%3 == 0 {
			records[i].Headers = []moldau.Header{
				{Key: []byte("trace"), Value: []byte{byte(i), 0}},
				{Key: []byte{}, Value: nil},
			}
		}
	}
	return records
}

// build returns a batch of the records, as a non-idempotent producer would send it.
func build(t testing.TB, compression Compression, records ...Record) Batch {
	t.Helper()
	b := NewBuilder(0)
	b.Compression = compression
	for _, r := range records {
		b.Add(r)
	}
	batch, err := b.Build(new(Codecs))
	if err != nil {
		t.Fatal(err)
	}
	return batch
}

// collect returns deep copies of all records of b.
func collect(b Batch, c *Codecs) ([]Record, error) {
	var records []Record
	for r, err := range b.Records(c) {
		if err != nil {
			return records, err
		}
		r.Key = bytes.Clone(r.Key)
		r.Value = bytes.Clone(r.Value)
		r.Headers = slices.Clone(r.Headers)
		for i, h := range r.Headers {
			r.Headers[i] = moldau.Header{Key: bytes.Clone(h.Key), Value: bytes.Clone(h.Value)}
		}
		records = append(records, r)
	}
	return records, nil
}

// sameRecords returns an error if a and b differ. It distinguishes null from empty.
func sameRecords(a, b []Record) error {
	if len(a) != len(b) {
		return fmt.Errorf("%d records, want %d", len(a), len(b))
	}
	same := func(a, b []byte) bool { return bytes.Equal(a, b) && (a == nil) == (b == nil) }
	for i := range a {
		x, y := a[i], b[i]
		ok := x.Offset == y.Offset && x.Timestamp == y.Timestamp && same(x.Key, y.Key) && same(x.Value, y.Value) &&
			len(x.Headers) == len(y.Headers)
		for j := 0; ok && j < len(x.Headers); j++ {
			ok = same(x.Headers[j].Key, y.Headers[j].Key) && same(x.Headers[j].Value, y.Headers[j].Value)
		}
		if !ok {
			return fmt.Errorf("record %d is %+v, want %+v", i, x, y)
		}
	}
	return nil
}

// kmsgRecords encodes records with kmsg, as an independent reference. Offsets are used as deltas.
func kmsgRecords(records []Record) []byte {
	var out []byte
	for _, r := range records {
		k := kmsg.NewRecord()
		k.TimestampDelta64 = int64(r.Timestamp - records[0].Timestamp)
		k.OffsetDelta = int32(r.Offset)
		k.Key, k.Value = r.Key, r.Value
		for _, h := range r.Headers {
			k.Headers = append(k.Headers, kmsg.Header{Key: string(h.Key), Value: h.Value})
		}
		k.Length = int32(len(k.AppendTo(nil)) - 1) // length 0 takes one byte
		out = k.AppendTo(out)
	}
	return out
}

// kmsgBatch uses kmsg to wrap encoded, possibly compressed, records in a batch.
func kmsgBatch(codec Codec, count int, base, last moldau.Timestamp, payload []byte) Batch {
	k := kmsg.NewRecordBatch()
	k.Length = int32(HeaderLen - Overhead + len(payload))
	k.PartitionLeaderEpoch = -1
	k.Magic = 2
	k.Attributes = int16(codec)
	k.LastOffsetDelta = int32(count - 1)
	k.FirstTimestamp, k.MaxTimestamp = int64(base), int64(last)
	k.ProducerID = -1
	k.ProducerEpoch = -1
	k.FirstSequence = -1
	k.NumRecords = int32(count)
	k.Records = payload
	b := Batch(k.AppendTo(nil))
	b.updateCRC()
	return b
}

// edit returns a modified copy of b with an updated CRC.
func edit(b Batch, change func(Batch)) Batch {
	b = slices.Clone(b)
	change(b)
	b.updateCRC()
	return b
}

func put16(at int, v uint16) func(Batch) {
	return func(b Batch) { binary.BigEndian.PutUint16(b[at:], v) }
}

func put32(at int, v int32) func(Batch) {
	return func(b Batch) { binary.BigEndian.PutUint32(b[at:], uint32(v)) }
}

func put64(at int, v int64) func(Batch) {
	return func(b Batch) { binary.BigEndian.PutUint64(b[at:], uint64(v)) }
}

func TestBatchHeader(t *testing.T) {
	b := NewBuilder(1000)
	b.LeaderEpoch = 3
	b.ProducerID = 77
	b.ProducerEpoch = 5
	b.BaseSequence = 1<<31 - 2
	b.Transactional = true
	b.Compression.Codec = Zstd
	for _, r := range sample(4) {
		b.Add(r)
	}
	batch, err := b.Build(new(Codecs))
	if err != nil {
		t.Fatal(err)
	}
	var k kmsg.RecordBatch
	if err := k.ReadFrom(batch); err != nil {
		t.Fatal(err)
	}
	type header struct {
		base, last      moldau.Offset
		epoch           ident.LeaderEpoch
		first, max      moldau.Timestamp
		id              ident.ProducerID
		producerEpoch   ident.ProducerEpoch
		sequence        ident.Sequence
		count, size     int
		magic           int8
		txn, control    bool
		appendT, horizn bool
	}
	ours := header{batch.BaseOffset(), batch.LastOffset(), batch.LeaderEpoch(), batch.BaseTimestamp(),
		batch.MaxTimestamp(),
		batch.ProducerID(), batch.ProducerEpoch(), batch.BaseSequence(), int(batch.Count()), batch.Size(),
		batch.Magic(),
		batch.IsTransactional(), batch.IsControl(), batch.IsLogAppendTime(), batch.HasDeleteHorizon()}
	theirs := header{moldau.Offset(k.FirstOffset), moldau.Offset(k.FirstOffset + int64(k.LastOffsetDelta)),
		ident.LeaderEpoch(k.PartitionLeaderEpoch), moldau.Timestamp(k.FirstTimestamp), moldau.Timestamp(k.MaxTimestamp),
		ident.ProducerID(k.ProducerID), ident.ProducerEpoch(k.ProducerEpoch), ident.Sequence(k.FirstSequence),
		int(k.NumRecords), int(k.Length) + Overhead, k.Magic, k.Attributes&16 != 0, k.Attributes&32 != 0,
		k.Attributes&8 != 0, k.Attributes&64 != 0}
	if ours != theirs || ours.base != 1000 || ours.last != 1003 || ours.sequence != 1<<31-2 || ours.size != len(batch) {
		t.Errorf("we read %+v, kmsg reads %+v", ours, theirs)
	}
	if got := batch.LastSequence(); got != 1 {
		t.Errorf("the sequence wraps to %d, want 1 (L-21)", got)
	}
	want := fmt.Sprintf("batch 1000..1003 epoch 3, 4 records, %d bytes zstd, timestamps 1700000000000..1700000000003, "+
		"producer 77 epoch 5 sequence 2147483646..1, transactional", len(batch))
	if got := batch.String(); got != want {
		t.Errorf("String:\n%s, want\n%s", got, want)
	}
	if got := batch[:40].String(); got != "batch truncated after 40 bytes" {
		t.Errorf("String of a truncated batch: %s", got)
	}
}

// The CRC does not cover the base offset and the leader epoch (L-8), but it covers the log append
// time (L-6).
func TestHeaderSetters(t *testing.T) {
	for _, codec := range allCodecs {
		b := build(t, Compression{Codec: codec}, sample(10)...)
		payload := slices.Clone(b.payload())
		b.SetBaseOffset(1 << 40)
		b.SetLeaderEpoch(9)
		if !b.CRCValid() || b.LastOffset() != 1<<40+9 || b.LeaderEpoch() != 9 {
			t.Errorf("%v: wrong header or CRC after setting the base offset and leader epoch: %v", codec, b)
		}
		b.SetLogAppendTime(testNow + 5000)
		if !b.CRCValid() || !b.IsLogAppendTime() || !bytes.Equal(payload, b.payload()) {
			t.Errorf("%v: log append time broke %v", codec, b)
		}
		records, err := collect(b, new(Codecs))
		if err != nil {
			t.Fatal(err)
		}
		for i, r := range records {
			if r.Timestamp != testNow+5000 || r.Offset != 1<<40+moldau.Offset(i) {
				t.Fatalf("%v: record %d has offset %d, timestamp %d", codec, i, r.Offset, r.Timestamp)
			}
		}
	}
}

// franzRecords decodes a batch with franz-go.
func franzRecords(b Batch) ([]Record, error) {
	part := kmsg.NewFetchResponseTopicPartition()
	part.RecordBatches = b
	part.HighWatermark = 1 << 62
	fetched, _ := kgo.ProcessFetchPartition(kgo.ProcessFetchPartitionOpts{
		KeepControlRecords: true,
		Offset:             -1 << 62,
	}, &part,
		kgo.DefaultDecompressor(), nil)
	var records []Record
	for _, r := range fetched.Records {
		record := Record{
			Offset:    moldau.Offset(r.Offset),
			Timestamp: moldau.Timestamp(r.Timestamp.UnixMilli()),
			Key:       r.Key,
			Value:     r.Value,
		}
		for _, h := range r.Headers {
			record.Headers = append(record.Headers, moldau.Header{Key: []byte(h.Key), Value: h.Value})
		}
		records = append(records, record)
	}
	return records, fetched.Err
}
